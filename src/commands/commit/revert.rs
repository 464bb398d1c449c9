//! `commit --revert`: writes back the amounts from before a merge, with the ordinary edit. `core::review::revert` decides
//! which.

use std::collections::{BTreeMap, BTreeSet};

use super::CommitArgs;
use super::choice::{Choice, Chooser, evidence};
use super::output::{CommitItem, Refused};
use super::revert_range::{NamedCommits, RangeChooser, Side};
use super::selection::{Selection, workload_label};
use crate::cli::session::{Session, read_concurrently};
use crate::cli::ui::streams::{inform, write_stderr};
use crate::clock::Clock as _;
use crate::core::base::name_list::name_list;
use crate::core::model::resources::Slot;
use crate::core::model::resources::new_pods::NewPods;
use crate::core::model::suggestion::{command, hint};
use crate::core::model::workload::managed_by::ManagedBy;
use crate::core::model::workload::{WorkloadRef, WorkloadView};
use crate::core::review::revert::{Health, Revert};
use crate::error::CommandResult;
use crate::render::commit_message::Review;
use crate::render::term::text::{plural, sanitize};
use crate::repository::git::Git;
use crate::repository::git_revert::CommitRange;
use crate::repository::{PlacementOptions, TakeOut, Undone};
use crate::workflows::branch::reader::reverted::{MergedChange, MergedChanges};
use crate::workflows::planner::ExpectedEdit;
use crate::workflows::validated_values::WorkloadState;

/// The most files in a warning.
const MAX_FILES: usize = 4;

const MAX_COMMITS: usize = 8;

pub(super) struct Reverted {
    range: CommitRange,
    workloads: BTreeMap<WorkloadRef, MergedChange>,
}

impl Reverted {
    /// Also selects the workloads whose values the commits have changed.
    pub(super) async fn read(
        args: &CommitArgs,
        session: &Session,
        git: &Git,
        options: &PlacementOptions,
        named: NamedCommits,
    ) -> CommandResult<(Self, Selection)> {
        let reader = args.git_args().reader(session, git).await?.with_options(options.clone());
        let commits = args.revert.as_deref().unwrap_or_default();

        let chooser = RangeChooser { args, session, git, reader: &reader };
        let Side { range, changes } = Box::pin(chooser.choose(named)).await?;
        let MergedChanges { workloads, unreadable, other_files, is_partial } = changes;
        if !other_files.is_empty() && args.selection.names().is_empty() {
            let files = name_list(&other_files, MAX_FILES);
            session.warn(&[format!("not reverted: no selected workload reads the CPU or memory of {files}")]);
        }
        if workloads.is_empty() && unreadable.is_empty() {
            write_stderr(&format!(
                "nothing to commit: {commits} changes no request or limit of the selected workloads\n"
            ));
        }

        let refused = unreadable.into_iter().map(|(workload, error)| Refused::skip(&workload, &error.into())).collect();
        let selected =
            read_concurrently(workloads.keys().map(|workload| WorkloadState::find(session, workload))).await?;
        Ok((Self { range, workloads }, Selection { selected, refused, is_partial }))
    }

    /// Lists the commits whose values the `items` take back.
    pub(super) async fn name_commits(&self, git: &Git, items: &[CommitItem]) -> CommandResult<()> {
        let changes = items.iter().filter_map(|item| self.workloads.get(&item.recommendation.workload));
        let files = changes.flat_map(|change| change.files.iter()).map(String::as_str).collect::<BTreeSet<_>>();
        if files.is_empty() {
            return Ok(());
        }

        let commits = git.commits_with_values(&self.range, &files).await?;
        let mut lines = vec![format!("this takes back the values of {}:", plural(commits.len(), "commit"))];
        lines.extend(commits.iter().take(MAX_COMMITS).map(|commit| format!("  {}", sanitize(commit))));
        if commits.len() > MAX_COMMITS {
            lines.push(format!("  and {} more in {}", commits.len() - MAX_COMMITS, self.range));
        }
        write_stderr(&(lines.join("\n") + "\n"));
        Ok(())
    }
}

impl Chooser<'_> {
    pub(super) async fn revert(&self, present: &WorkloadState, reverted: &Reverted) -> CommandResult<Choice> {
        let Some((change, live)) = reverted.workloads.get(&present.reference).zip(present.workload.as_ref()) else {
            return Ok(Choice::Nothing(None));
        };
        let revert = self.revert_of(present, live, change);
        self.name_what_stays(present, &revert, &reverted.range);
        if revert.is_empty() {
            let is_undone = revert == Revert::default();
            let reason =
                if is_undone { "git already has its earlier values" } else { "nothing else is left to restore" };
            return Ok(Choice::Nothing(Some(reason.to_owned())));
        }

        if live.managed_by == Some(ManagedBy::Helm) {
            self.name_reused_values(&present.reference, &revert);
        }

        let take_out = self.take_out_of(&revert, change, &reverted.range).await;
        let undone = Undone { values: revert.rejected.clone(), source: change.assumed.clone() };
        let planner = self.planner.allowing_followers(true).with_take_out(Some(take_out)).undoing(undone);

        let only_removes = revert.restored.is_empty();
        let new_pods = NewPods::after_update(live.reference.kind, live.update_scope, live.replicas);
        let mut evidence = evidence(present, &present.standing, None);
        evidence.validated.clear();
        evidence.review = Some(Review {
            reverts: Some(reverted.range.to_string()),
            new_pods: only_removes.then_some(new_pods),
            trailers: self.trailers_without_values(live),
            ..Review::default()
        });

        let chooser = Chooser { planner: &planner, ..*self };
        let choice = Box::pin(chooser.restore(present, &revert.restored, &evidence)).await?;

        let removed = revert.removed();
        if !only_removes && !removed.is_empty() && !choice.writes_nothing() && matches!(choice, Choice::Placed(_)) {
            let name = workload_label(&present.reference);
            inform(&[hint![format!("{name}: no resize removes {}; ", list(&removed)), new_pods.message()]]);
        }
        Ok(choice)
    }

    pub(super) async fn expected_revert(&self, present: &WorkloadState, reverted: &Reverted) -> Option<ExpectedEdit> {
        let change = reverted.workloads.get(&present.reference)?;
        let revert = Some(self.revert_of(present, present.workload.as_ref()?, change)).filter(|one| !one.is_empty())?;

        let take_out = Some(self.take_out_of(&revert, change, &reverted.range).await);
        Some(ExpectedEdit { workload: present.reference.clone(), desired: revert.restored, take_out })
    }

    fn revert_of(&self, present: &WorkloadState, live: &WorkloadView, change: &MergedChange) -> Revert {
        let mut health = Health::of(live, &present.pods, &present.record, self.session.clock.now());
        health.is_unwell |= present.pods_error.is_some();
        change.values.revert(&health)
    }

    async fn take_out_of(&self, revert: &Revert, change: &MergedChange, range: &CommitRange) -> TakeOut {
        TakeOut {
            rejected: revert.rejected.clone(),
            base: change.values.before.clone(),
            base_files: self.reader.manifests_at(&range.before, &change.files).await,
        }
    }

    /// The user's `helm upgrade` may reuse the installed values.
    fn name_reused_values(&self, workload: &WorkloadRef, revert: &Revert) {
        let removed = revert.removed();
        if removed.is_empty() {
            return;
        }

        self.session.warn(&[format!(
            "{}: an upgrade that reuses the release's values keeps {}; to remove that too, upgrade with all of the \
             release's files and flags, and without --reset-then-reuse-values, which replaces the pods",
            workload_label(workload),
            list(&removed)
        )]);
    }

    fn name_what_stays(&self, present: &WorkloadState, revert: &Revert, range: &CommitRange) {
        let workload = &present.reference;
        let name = workload_label(workload);
        if !revert.changed_since.is_empty() {
            self.session
                .warn(&[format!("{name}: a later commit has changed {}, so that stays", list(&revert.changed_since))]);
        }
        if !revert.kept.is_empty() {
            let flags = format!(" --revert {range}{}", self.session.connection_flags.checkout());
            let state = if present.pods_error.is_some() { "could not be read, and may be" } else { "are unready or" };
            self.session.warn(&[hint![
                format!("{name}: the increase of {} stays, because its pods {state} in trouble; ", list(&revert.kept)),
                "to take it back once they are well, on a new branch: ",
                command("commit", workload).with_flags(&flags)
            ]]);
        }
    }
}

fn list(slots: &[Slot]) -> String {
    name_list(slots.iter().map(|slot| format!("{} of container {}", slot.key, slot.container)), usize::MAX)
}
