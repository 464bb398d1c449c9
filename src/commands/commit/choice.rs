//! What to write for one workload: the validated values that stand, and the restored ones where git has rejected values.
//!
//! The record does not see git, so the values are placed once to learn what git has, and again if that changes them.

use std::collections::BTreeSet;

use super::CommitArgs;
use super::history::History;
use super::next_steps::Checkout;
use super::output::CommitItem;
use crate::cli::environment::signals::Signals;
use crate::cli::session::Session;
use crate::core::model::resources::{ContainerResources, format_values, restrict_to_keys};
use crate::core::model::workload::WorkloadView;
use crate::core::record::persist::defaulting::with_live_requests;
use crate::core::record::standing::{Restored, Standing, lowered};
use crate::core::rollout::undo::Undo;
use crate::error::CommandResult;
use crate::render::commit_message::CommitEvidence;
use crate::repository::Placement;
use crate::repository::error::PlacementError;
use crate::repository::git::Git;
use crate::workflows::branch::BranchReader;
use crate::workflows::planner::{Planner, Refusal};
use crate::workflows::validated_values::{WorkloadState, recommendation_of};

pub(super) enum Choice {
    Placed(Box<CommitItem>),
    Refused(Box<CommitItem>, Box<Refusal>),
    /// There is nothing to write, for this reason, if the workload has had a run.
    Nothing(Option<String>),
}

impl Choice {
    pub(super) fn writes_nothing(&self) -> bool {
        match self {
            Self::Placed(item) => item.placement.changes.is_empty(),
            Self::Nothing(_) => true,
            Self::Refused(..) => false,
        }
    }
}

#[derive(Clone, Copy)]
pub(super) struct Chooser<'a> {
    pub args: &'a CommitArgs,
    pub session: &'a Session,
    pub git: &'a Git,
    pub planner: &'a Planner,
    pub reader: &'a BranchReader,
    pub signals: &'a Signals,
}

/// The values that git is to get, given what it has.
struct Chosen {
    standing: Standing,
    restored: Option<Restored>,
    /// Why other values are left out.
    left_out: Vec<String>,
    /// Git lacks nothing but what a rollback has restored.
    is_undo: bool,
}

impl Chooser<'_> {
    pub(super) async fn choose(&self, present: &WorkloadState) -> CommandResult<Choice> {
        let mut standing = present.standing.clone();
        if let Some(workload) = &present.workload {
            standing = standing.for_template(&workload.template);
        }
        let mut values = standing.values_with_all_restored();
        let lapse = standing.last_lapse().map(ToString::to_string);
        if values.is_empty() {
            return Ok(Choice::Nothing(lapse));
        }
        present.drop_injected(&mut values)?;

        let may_be_undo = present.is_undoing();
        let first_evidence = evidence(present, &standing, standing.restored.as_ref());
        let first = self.place_as(may_be_undo, present, values.clone(), first_evidence).await?;
        let Chosen { standing, restored, mut left_out, is_undo } = match &first {
            Choice::Placed(item) => self.compare_with_git(present, standing, item).await?,
            Choice::Refused(..) | Choice::Nothing(_) => Chosen {
                restored: standing.restored.clone(),
                is_undo: standing.is_undoing,
                standing,
                left_out: Vec::new(),
            },
        };

        let chosen = restrict_to_keys(&standing.values_with(restored.as_ref()), &values);
        let is_awaited = standing.restored.is_some() || !self.args.workloads.is_empty();
        let reason = if chosen.is_empty() && !(is_undo && is_awaited) { left_out.pop().or(lapse) } else { None };
        present.warn(left_out);
        let evidence = evidence(present, &standing, restored.as_ref());
        match first {
            Choice::Refused(_, refusal)
                if chosen.is_empty() && !refusal.error.is_about_the_edit() && !(may_be_undo && is_awaited) =>
            {
                Ok(Choice::Nothing(reason))
            }
            Choice::Refused(..) if chosen.is_empty() || chosen == values => Ok(first),
            // Git has the restored values, and the template may not yet.
            Choice::Placed(item) if standing.restored.is_some() && item.placement.changes.is_empty() => {
                Ok(Choice::Placed(item))
            }
            Choice::Placed(item) if chosen.is_empty() && is_undo && is_awaited => {
                let mut placement = Placement::default();
                placement.deploy.clone_from(&item.placement.deploy);
                Ok(Choice::Placed(Box::new(CommitItem {
                    evidence,
                    placement,
                    is_adopted: standing.restored.is_none(),
                    ..*item
                })))
            }
            _ if chosen.is_empty() => Ok(Choice::Nothing(reason)),
            Choice::Placed(item) if chosen == values && is_undo == may_be_undo => {
                Ok(Choice::Placed(Box::new(CommitItem { evidence, ..*item })))
            }
            _ => self.place_as(is_undo, present, chosen, evidence).await,
        }
    }

    async fn compare_with_git(
        &self,
        present: &WorkloadState,
        mut standing: Standing,
        item: &CommitItem,
    ) -> CommandResult<Chosen> {
        const ANYWAY: &str = "to commit them anyway, name the workload";
        let history = History::read(self, present, item).await?;
        let is_named = !self.args.workloads.is_empty();
        let mut left_out = Vec::new();

        // Values that `allow` has lifted may stay in git for another canary, unless they are deployed.
        let allowed_runs = &present.record.compacted.allowed_runs;
        let mut restored =
            history.restored().filter(|restored| standing.restored.is_some() || !allowed_runs.contains(&restored.run));
        if !is_named && let Some(how) = restored.as_ref().and_then(|restored| history.undo_replaced(restored)) {
            restored = None;
            left_out.push(format!("{how}; {ANYWAY}"));
        }

        let rejected = restored.as_ref().map(|restored| restored.values.clone()).unwrap_or_default();
        for run in present.standing.validated.keys().filter(|_| !is_named) {
            if let Some(how) = history.replaced(*run, &rejected) {
                standing.validated.remove(run);
                left_out.push(format!("{how}; {ANYWAY}"));
            }
        }

        let validated = standing.values_with(None);
        let unmerged = standing.unmerged.settings().filter(|value| validated.has(value) && !rejected.has(value));
        let cuts = lowered(&unmerged.collect(), [&history.in_git]);
        if !cuts.is_empty() && (restored.is_some() || self.is_on_deployed_branch(item).await) {
            standing = standing.without(&cuts);
            left_out.push(format!(
                "{} is the cut of a pull request that this branch lacks; merge it and pull",
                format_values(&cuts)
            ));
        }

        let hotfix = undeployed_hotfix(present, &history.in_git);
        if !hotfix.is_empty() {
            left_out.push(format!(
                "git has {}, which replaces the rolled-back value and stays; deploy it as any release",
                format_values(&hotfix)
            ));
        }

        let old = present.undo.as_ref().map(Undo::restored_values).unwrap_or_default();
        let kept = restrict_to_keys(&standing.values_with(None), item.recommendation.containers());
        let has_others =
            kept.settings().any(|value| !history.in_git.gives(&value) && !old.has(&value) && !rejected.has(&value));
        let is_undo = present.is_undoing()
            && !has_others
            && restored == history.restored()
            && (hotfix.is_empty() || restored.is_some());
        Ok(Chosen { standing, restored, left_out, is_undo })
    }

    async fn is_on_deployed_branch(&self, item: &CommitItem) -> bool {
        let checkout = Checkout::read(self.git, self.session.connection_flags.clone(), self.args, &[]).await;
        checkout.deployed_branch([&item.placement.deploy]).is_some()
    }

    /// An undo may change what its merge could: whatever follows the values, and the containers that share their key.
    async fn place_as(
        &self,
        is_undo: bool,
        present: &WorkloadState,
        values: ContainerResources,
        evidence: CommitEvidence,
    ) -> CommandResult<Choice> {
        if !is_undo {
            return self.place(present, values, evidence).await;
        }

        let mut sharers = BTreeSet::new();
        loop {
            let planner = self.planner.allowing_followers(true).sharing(sharers.clone(), self.args.allow_shared);
            let mut choice =
                Chooser { planner: &planner, ..*self }.place(present, values.clone(), evidence.clone()).await?;
            if let Choice::Refused(_, refusal) = &choice
                && let PlacementError::SideEffect { shared: Some(shared), .. } = &refusal.error
                && !shared.sharers.is_subset(&sharers)
            {
                sharers.extend(shared.sharers.iter().cloned());
                continue;
            }

            if let Choice::Placed(item) = &mut choice {
                item.undo.clone_from(&present.undo);
                let named = sharers
                    .iter()
                    .map(|sharer| format!("{sharer}, whose pods are replaced unless it is rolled back and held too"));
                let lower = lowered(&values, present.workload.iter().map(|live| &live.template));
                let warning = if lower.is_empty() {
                    String::new()
                } else {
                    format!("; they get less: {}", format_values(&lower))
                };
                item.placement.shared_with.extend(named.map(|sharer| sharer + &warning));
            }
            return Ok(choice);
        }
    }

    pub(super) async fn place(
        &self,
        present: &WorkloadState,
        values: ContainerResources,
        evidence: CommitEvidence,
    ) -> CommandResult<Choice> {
        let live = present.workload.as_ref();
        // The API server would default a missing request to its limit.
        let values = match live {
            Some(live) => with_live_requests(values, &live.template, present.pods.iter()),
            None => values,
        };
        let item = CommitItem {
            is_adopted: live.is_some_and(|live| live.new_pods_have(&values)),
            recommendation: recommendation_of(&present.reference, values)?,
            is_partial: present.standing.notes().next().is_some()
                || evidence.validated.len() < present.standing.validated.len(),
            evidence,
            owner: live.and_then(WorkloadView::owner),
            placement: Placement::default(),
            sharers: self.planner.options().sharers.clone(),
            left_out: Vec::new(),
            undo: None,
            commit: None,
            is_staged: false,
            objection: None,
        };
        Ok(match self.planner.place(self.session, &item.recommendation, self.signals).await? {
            Ok(placement) => Choice::Placed(Box::new(CommitItem { placement, ..item })),
            Err(refusal) => Choice::Refused(Box::new(item), refusal),
        })
    }
}

/// What git has in place of both a rolled-back value and the restored one.
fn undeployed_hotfix(present: &WorkloadState, in_git: &ContainerResources) -> ContainerResources {
    let (Some(restored), Some(live)) = (&present.standing.restored, &present.workload) else {
        return ContainerResources::new();
    };
    let in_slots = restrict_to_keys(in_git, &restored.values);
    let known = present.standing.values();
    in_slots
        .settings()
        .filter(|value| !restored.values.has(value) && !known.has(value) && !live.template.gives(value))
        .collect()
}

pub(super) fn evidence(present: &WorkloadState, standing: &Standing, restored: Option<&Restored>) -> CommitEvidence {
    let summary = |number: &u32| present.record.summary_of(*number);
    CommitEvidence {
        workload: present.reference.clone(),
        validated: standing.validated.keys().filter_map(summary).collect(),
        undone: restored.and_then(|restored| summary(&restored.run)),
        unhealthy: present.unhealthy.clone(),
        review: None,
    }
}
