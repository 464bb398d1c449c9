//! What to write for one workload: the validated values that stand, and the restored ones where git has rejected values.
//!
//! The record does not see git, so the values are placed once to learn what git has, and again if that changes them.

use super::CommitArgs;
use super::history::History;
use super::output::CommitItem;
use super::planner::{Planner, Refusal};
use crate::commands::branch::BranchReader;
use crate::commands::session::Session;
use crate::commands::ui::signals::Signals;
use crate::commands::validated_values::{Present, recommendation_of};
use crate::core::model::resources::{ContainerResources, restrict_to_keys};
use crate::core::model::workload::WorkloadView;
use crate::core::record::persist::defaulting::with_live_requests;
use crate::core::record::standing::{Restored, Standing};
use crate::error::CommandResult;
use crate::render::commit_message::CommitEvidence;
use crate::repository::Placement;
use crate::repository::git::Git;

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
    pub reader: &'a BranchReader<'a>,
    pub signals: &'a Signals,
}

impl Chooser<'_> {
    pub(super) async fn choose(&self, present: &Present) -> CommandResult<Choice> {
        let mut standing = present.standing.clone();
        if let Some(workload) = &present.workload {
            standing = standing.for_template(&workload.template);
        }
        let mut values = standing.values_with_all_restored();
        let (mut reason, mut restored) = (standing.last_lapse().map(ToString::to_string), standing.restored.clone());
        if values.is_empty() {
            return Ok(Choice::Nothing(reason));
        }
        present.drop_injected(&mut values)?;
        let first = self.place(present, values.clone(), evidence(present, &standing, restored.as_ref())).await?;
        let mut replaced = Vec::new();
        let with_hint = |how: String| format!("{how}; to commit them anyway, name the workload");
        if let Choice::Placed(item) = &first {
            let history = History::read(self, present, item).await?;
            // Values that `allow` has lifted may stay in git for another canary, unless they are deployed.
            let is_deployed = standing.restored.is_some();
            let is_allowed = |restored: &Restored| present.record.compacted.allowed_runs.contains(&restored.run);
            restored = history.restored().filter(|restored| is_deployed || !is_allowed(restored));
            if self.args.workloads.is_empty()
                && let Some(how) = restored.as_ref().and_then(|restored| history.undo_replaced(restored))
            {
                restored = None;
                replaced.push(with_hint(how));
            }
            let rejected = restored.as_ref().map(|restored| restored.values.clone()).unwrap_or_default();
            for run in present.standing.validated.keys().filter(|_| self.args.workloads.is_empty()) {
                if let Some(how) = history.replaced(*run, &rejected) {
                    standing.validated.remove(run);
                    replaced.push(with_hint(how));
                }
            }
        }
        let chosen = restrict_to_keys(&standing.values_with(restored.as_ref()), &values);
        if chosen.is_empty() {
            reason = replaced.pop().or(reason);
        }
        present.warn(replaced);
        let evidence = evidence(present, &standing, restored.as_ref());
        match first {
            Choice::Refused(_, refusal) if chosen.is_empty() && !refusal.error.is_about_the_edit() => {
                Ok(Choice::Nothing(reason))
            }
            Choice::Refused(..) if chosen.is_empty() || chosen == values => Ok(first),
            // Git has the restored values, and the template does not yet.
            Choice::Placed(item) if standing.restored.is_some() && item.placement.changes.is_empty() => {
                Ok(Choice::Placed(item))
            }
            _ if chosen.is_empty() => Ok(Choice::Nothing(reason)),
            Choice::Placed(item) if chosen == values => Ok(Choice::Placed(Box::new(CommitItem { evidence, ..*item }))),
            _ => self.place(present, chosen, evidence).await,
        }
    }

    pub(super) async fn place(
        &self,
        present: &Present,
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

pub(super) fn evidence(present: &Present, standing: &Standing, restored: Option<&Restored>) -> CommitEvidence {
    let summary = |number: &u32| present.record.summary_of(*number);
    CommitEvidence {
        workload: present.reference.clone(),
        validated: standing.validated.keys().filter_map(summary).collect(),
        undone: restored.and_then(|restored| summary(&restored.run)),
        unhealthy: present.unhealthy.clone(),
        review: None,
    }
}
