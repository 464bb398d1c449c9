//! Plans the edit that `core::review::choice` decides on for one workload.
//!
//! The record does not see git, so the values are placed once to learn what git has, and again if that changes them.

use std::collections::BTreeSet;

use super::CommitArgs;
use super::next_steps::CommitBranch;
use super::output::CommitItem;
use super::revert::Reverted;
use super::take_out::Rejections;
use crate::cli::environment::signals::Signals;
use crate::cli::session::Session;
use crate::core::model::recommendation::Recommendation;
use crate::core::model::resources::{ContainerResources, format_values};
use crate::core::model::suggestion::Hint;
use crate::core::model::workload::WorkloadView;
use crate::core::record::persist::defaulting::with_live_requests;
use crate::core::record::standing::{Restored, Standing, lowered};
use crate::core::review::choice::{Chosen, CommitFacts, FirstEdit, InGit, Situation};
use crate::error::CommandResult;
use crate::render::commit_message::CommitEvidence;
use crate::repository::error::PlacementError;
use crate::repository::git::Git;
use crate::repository::{Placement, Undone};
use crate::workflows::branch::BranchReader;
use crate::workflows::branch::blocked::Blocked;
use crate::workflows::planner::{Planner, Refusal};
use crate::workflows::validated_values::{WorkloadState, recommendation_of};

pub(super) enum Choice {
    Placed(Box<CommitItem>),
    Refused(Box<CommitItem>, Box<Refusal>),
    /// There is nothing to write, for this reason, if the workload has had a run.
    Nothing(Option<String>),
}

impl Choice {
    fn with_item(self, change: impl FnOnce(CommitItem) -> CommitItem) -> Self {
        match self {
            Self::Placed(item) => Self::Placed(Box::new(change(*item))),
            Self::Refused(..) | Self::Nothing(_) => self,
        }
    }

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
    /// Empty without `--drop-blocked`.
    pub blocked: &'a Blocked,
    /// Set with `--revert`.
    pub reverted: Option<&'a Reverted>,
    pub rejections: &'a Rejections,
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
        let undoing = self.planner.undoing(undone_by_rollback(present));
        let undoer = Chooser { planner: &undoing, ..*self };
        let chooser = if may_be_undo || standing.validated.is_empty() { &undoer } else { self };
        let first = chooser.place_as(may_be_undo, present, values.clone(), first_evidence).await?;
        let first_edit = match &first {
            Choice::Placed(item) => FirstEdit::Found(self.read_git(present, item).await?),
            Choice::Refused(_, refusal) => FirstEdit::Refused { is_about_the_edit: refusal.error.is_about_the_edit() },
            Choice::Nothing(_) => return Ok(first),
        };

        let facts = CommitFacts {
            workload: present.workload.as_ref(),
            undo: present.undo.as_ref(),
            values: &values,
            is_named: !self.args.selection.workload.is_empty(),
            may_be_undo,
        };
        let (situation, Chosen { standing, restored, left_out, is_undo }) = facts.decide(standing, &first_edit);
        for reason in left_out {
            self.session.warn(&[format!("{}: {reason}", present.reference)]);
        }

        let evidence = evidence(present, &standing, restored.as_ref());
        Ok(match situation {
            Situation::NothingNeeded(reason) => Choice::Nothing(reason.or(lapse)),
            Situation::Refused | Situation::UndoAwaitsDeploy => first,
            Situation::LacksAll => first.with_item(|item| CommitItem { evidence, ..item }),
            Situation::LacksOthers(values) => {
                let chooser = if is_undo { &undoer } else { self };
                chooser.place_as(is_undo, present, values, evidence).await?
            }
            Situation::AlreadyUndone => first.with_item(|item| {
                let mut placement = Placement::default();
                placement.deploy.clone_from(&item.placement.deploy);
                CommitItem { evidence, is_adopted: standing.restored.is_none(), placement, ..item }
            }),
        })
    }

    async fn read_git<'a>(&self, present: &'a WorkloadState, item: &'a CommitItem) -> CommandResult<InGit<'a>> {
        let history = self.history(present, item).await?;
        // The branch takes several runs of git to read, and matters only for such a cut.
        let lacks_a_cut = !lowered(&present.standing.unmerged, [&history.in_git]).is_empty();
        Ok(InGit {
            history,
            placed: item.recommendation.containers(),
            has_all: item.placement.changes.is_empty(),
            is_deployed: lacks_a_cut && self.is_on_deployed_branch(item).await,
        })
    }

    async fn is_on_deployed_branch(&self, item: &CommitItem) -> bool {
        let checkout = CommitBranch::read(self.git, self.session.connection_flags.clone(), &[]).await;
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
            return Box::pin(self.place(present, values, evidence)).await;
        }

        let planner = self.planner.allowing_followers(true);
        let chooser = Chooser { planner: &planner, ..*self };
        let mut choice = Box::pin(chooser.restore(present, &values, &evidence)).await?;
        if let Choice::Placed(item) = &mut choice {
            item.undo.clone_from(&present.undo);
            let lower = lowered(&values, present.workload.iter().map(|live| &live.template));
            let warning =
                if lower.is_empty() { String::new() } else { format!("; they get less: {}", format_values(&lower)) };
            item.placement.shared_with.extend(item.sharers.iter().map(|sharer| {
                Hint::from(format!("{sharer}, whose pods are replaced unless it is rolled back and held too{warning}"))
            }));
        }
        Ok(choice)
    }

    /// Places old values, also for the containers that share their key, which had them too.
    pub(super) async fn restore(
        &self,
        present: &WorkloadState,
        values: &ContainerResources,
        evidence: &CommitEvidence,
    ) -> CommandResult<Choice> {
        let mut sharers = BTreeSet::new();
        loop {
            let planner = self.planner.sharing(sharers.clone(), self.args.allow_shared);
            let choice =
                Chooser { planner: &planner, ..*self }.place(present, values.clone(), evidence.clone()).await?;
            let known = sharers.len();
            if let Choice::Refused(_, refusal) = &choice
                && let PlacementError::SideEffect { shared: Some(shared), .. } = &refusal.error
            {
                sharers.extend(shared.sharers.keys().cloned());
            }
            if sharers.len() == known {
                return Ok(choice);
            }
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
        let is_adopted = live.is_some_and(|live| live.new_pods_have(&values));
        let recommendation = if values.is_empty() && self.planner.options().take_out.is_some() {
            Recommendation::without_values(present.reference.clone())
        } else {
            recommendation_of(&present.reference, values)?
        };
        let item = CommitItem {
            is_adopted,
            recommendation,
            is_partial: present.standing.notes().next().is_some()
                || evidence.validated.len() < present.standing.validated.len(),
            evidence,
            owner: live.and_then(WorkloadView::owner),
            placement: Placement::default(),
            sharers: self.planner.options().sharers.clone(),
            sharing_notes: Vec::new(),
            left_out: Vec::new(),
            undo: None,
            commit: None,
            is_staged: false,
            objection: None,
        };
        Ok(match Box::pin(self.planner.place(self.session, &item.recommendation, self.signals)).await? {
            Ok(placement) => {
                if let Some(candidate) = placement.undone.as_ref().and_then(|undone| undone.source.as_ref()) {
                    self.reader.assume(&present.reference, candidate.clone());
                }
                Choice::Placed(Box::new(CommitItem { placement, ..item }))
            }
            Err(refusal) => Choice::Refused(Box::new(item), refusal),
        })
    }
}

/// The values of the run that was last rolled back.
pub(super) fn undone_by_rollback(present: &WorkloadState) -> Undone {
    let run = present.standing.all_restored().and_then(|restored| present.record.summary_of(restored.run));
    Undone { values: run.map_or_default(|run| run.started.target), source: None }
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
