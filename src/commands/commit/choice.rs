//! What to write for one workload: the validated values that stand, and the restored ones where git has rejected values.
//!
//! The record does not see git, so the values are placed once to learn what git has, and again if that changes them.

use super::CommitArgs;
use super::output::CommitItem;
use super::planner::{Planner, Refusal};
use crate::commands::session::Session;
use crate::commands::ui::signals::Signals;
use crate::commands::validated_values::{Present, recommendation_of};
use crate::core::adopt::with_live_requests;
use crate::core::model::resources::{
    ContainerResources, entries, format_values, from_entries, restrict_to_keys, value_of,
};
use crate::core::model::workload::WorkloadView;
use crate::core::standing::{Restored, Standing, foreign_values};
use crate::error::CommandResult;
use crate::render::commit_message::{CommitEvidence, run_marker, undo_marker};
use crate::repository::Placement;
use crate::repository::git::Git;

pub(super) enum Choice {
    Placed(Box<CommitItem>),
    Refused(Box<CommitItem>, Box<Refusal>),
    /// There is nothing to write, for this reason, if the workload has had a run.
    Nothing(Option<String>),
}

#[derive(Clone, Copy)]
pub(super) struct Chooser<'a> {
    pub args: &'a CommitArgs,
    pub session: &'a Session,
    pub git: &'a Git,
    pub planner: &'a Planner,
    pub signals: &'a Signals,
}

impl Chooser<'_> {
    pub(super) async fn choose(&self, present: &Present) -> CommandResult<Choice> {
        let mut standing = present.standing.clone();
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
            let in_git = git_values(item);
            restored = standing.restored_in(Some(&in_git));
            if let Some(how) = self.undo_replaced_in_git(present, item, restored.as_ref()).await {
                restored = None;
                replaced.push(with_hint(how));
            }
            for run in present.standing.validated.keys().filter(|_| self.args.workloads.is_empty()) {
                if let Some(how) = self.replaced_in_git(present, *run, item, restored.as_ref()).await {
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
            commit: None,
        };
        Ok(match self.planner.place(self.session, &item.recommendation, self.signals).await? {
            Ok(placement) => Choice::Placed(Box::new(CommitItem { placement, ..item })),
            Err(refusal) => Choice::Refused(Box::new(item), refusal),
        })
    }

    /// The team has put rejected values back after the commit that took them out.
    async fn undo_replaced_in_git(
        &self,
        present: &Present,
        item: &CommitItem,
        restored: Option<&Restored>,
    ) -> Option<String> {
        let run = present.record.summary_of(restored.filter(|_| self.args.workloads.is_empty())?.run)?.started;
        let was_committed =
            self.git.has_commit(&undo_marker(&run), item.placement.files.keys().map(String::as_str)).await;
        was_committed
            .then(|| format!("the values from before run {} were committed, and git has replaced them since", run.run))
    }

    /// How the team has replaced the run's values in git, which the cluster may not show yet, or any more.
    async fn replaced_in_git(
        &self,
        present: &Present,
        run: u32,
        item: &CommitItem,
        restored: Option<&Restored>,
    ) -> Option<String> {
        let in_git = git_values(item);
        let is_missing = |(name, key, value): &(&String, _, u64)| {
            let is_rejected = restored.is_some_and(|restored| value_of(&restored.values, name, *key).is_some());
            in_git.get(*name).is_some_and(|own| own.get(*key) != Some(*value)) && !is_rejected
        };
        let missing = from_entries(entries(&present.standing.validated[&run]).filter(is_missing));
        let summary = present.record.summary_of(run).filter(|_| !missing.is_empty())?;
        if self.git.has_commit(&run_marker(&summary.started), item.placement.files.keys().map(String::as_str)).await {
            return Some(format!("the values of run {run} were committed, and git has replaced them since"));
        }
        let foreign = foreign_values(&present.record, &summary, &restrict_to_keys(&in_git, &missing));
        for (file, before) in item.placement.original_files.iter().filter(|_| !foreign.is_empty()) {
            let changed = self.git.last_change(file, before, &item.placement.files[file]).await;
            if changed.is_some_and(|second| second > summary.at.as_second()) {
                return Some(format!("git has changed since run {run}, and now sets {}", format_values(&foreign)));
            }
        }
        None
    }
}

/// What git has for the containers of a placement.
fn git_values(item: &CommitItem) -> ContainerResources {
    let mut values = item.recommendation.containers().clone();
    values.extend(item.placement.changes.iter().map(|change| (change.container.clone(), change.before)));
    values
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
