//! The warnings about a branch that hold for a rollout and for a merge alike.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::survey::Touched;
use super::{MAX_NAMES, Survey};
use crate::cli::session::Session;
use crate::core::base::name_list::name_list;
use crate::core::model::resources::{ContainerResources, format_values};
use crate::core::model::suggestion::{Hint, command, hint};
use crate::core::model::workload::WorkloadRef;
use crate::core::record::journal::GIT_ORIGIN;
use crate::core::review::Action;

use crate::error::CommandResult;
use crate::repository::files::is_documentation;
use crate::repository::git::Git;
use crate::workflows::validated_values::WorkloadState;

/// The most files that a warning lists as not checked. JSON has all.
const MAX_UNCHECKED: usize = 10;

/// Validated values of a branch that neither the template nor this branch has.
pub(super) struct Waiting {
    workload: WorkloadRef,
    label: String,
    run: u32,
    is_last_run: bool,
    /// The commit from which the run took them.
    commit: String,
    values: ContainerResources,
}

impl fmt::Display for Waiting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: run {} gave its pods {}", self.label, self.run, format_values(&self.values))
    }
}

impl Survey {
    /// What the gate says about each object.
    pub(crate) fn object_warnings(&self) -> Vec<Hint> {
        let mut warnings = Vec::new();
        let decisions = self.decisions();
        // The error has those that are refused.
        let is_refused = |review| matches!(self.gate.action(review), Action::Refuse(_));
        for (object, review) in decisions.objects.iter().filter(|(_, review)| !is_refused(review)) {
            let name = decisions.name_of(object);
            warnings.extend(self.gate.warnings(review).iter().map(|warning| hint![format!("{name}: "), warning]));
        }
        warnings
    }

    pub(super) async fn warnings(&self, session: &Session, git: &Git, head: &str) -> CommandResult<Vec<Hint>> {
        let mut warnings = self.object_warnings();
        let (with_resources, others) =
            self.not_checked().into_iter().partition::<Vec<_>, _>(|one| one.mentions_resources);
        for (what, files) in [("CPU or memory in ", with_resources), ("", others)] {
            if !files.is_empty() {
                let files = name_list(files.into_iter().map(|one| one.file), MAX_UNCHECKED);
                warnings.push(format!("not checked: the branch changes {what}{files}").into());
            }
        }
        warnings.extend(self.branch_warnings(session, git, head).await?);
        Ok(warnings)
    }

    /// One for each reason, which the workloads of a chart share.
    fn doubt_warnings(&self) -> Vec<Hint> {
        let mut about_renders = BTreeMap::<String, Vec<String>>::new();
        let mut about_edits = BTreeMap::<String, Vec<String>>::new();
        for Touched { workload, source, .. } in &self.touched {
            for (by_reason, is_about_rendering) in [(&mut about_renders, true), (&mut about_edits, false)] {
                if let Some(reason) =
                    source.doubts.only(|doubt| doubt.is_about_rendering() == is_about_rendering).text()
                {
                    by_reason.entry(reason).or_default().push(workload.label(self.has_namespaces()));
                }
            }
        }

        let mut warnings = Vec::new();
        for (reason, names) in about_renders {
            let whose = if names.len() == 1 { "its" } else { "their" };
            let names = name_list(&names, MAX_NAMES);
            warnings.push(format!("{names}: {whose} values are not verified by rendering: {reason}").into());
        }
        for (reason, names) in about_edits {
            warnings.push(format!("{}: the edit is not verified: {reason}", name_list(&names, MAX_NAMES)).into());
        }
        warnings
    }

    /// Those that the decisions do not have.
    pub(super) async fn branch_warnings(&self, session: &Session, git: &Git, head: &str) -> CommandResult<Vec<Hint>> {
        let mut warnings = self.doubt_warnings();
        for waiting in self.waiting(session).await? {
            // With `-A`, each team may have a branch of its own.
            if self.all_namespaces && git.is_of_other_branch(&waiting.commit).await {
                continue;
            }

            // A plain rollback would undo the later run, which may be a hotfix.
            let source = if waiting.is_last_run { "" } else { " --from git" };
            let rollback = command("rollback", &waiting.workload).with_flags(source);
            warnings
                .push(hint![format!("{waiting}, which this branch does not have; if they were taken out: "), rollback]);
        }
        for deployed in &self.deployed {
            warnings.extend(deployed.misplacement().filter(|_| self.reviews().next().is_some()).map(Hint::from));
            if let Some(upstream) = &deployed.upstream
                && deployed.checkout.has_newer_upstream()
            {
                warnings.push(format!("{} has commits that HEAD lacks; pull before the merge", upstream.name()).into());
            } else if deployed.base == head && self.reviews().next().is_none() {
                warnings.push(
                    format!("HEAD is already part of {}: is this the right branch?", deployed.branch.name()).into(),
                );
            }
        }
        let changed = self.touched.iter().filter(|touched| touched.source.values.has_changes()).collect::<Vec<_>>();
        let of_sources = changed.iter().flat_map(|one| &one.source.warnings).collect::<BTreeSet<_>>();
        warnings.extend(of_sources.into_iter().map(Hint::from));
        let shared = changed.iter().flat_map(|touched| &touched.source.shared_with).collect::<BTreeSet<_>>();
        if !shared.is_empty() {
            let others = name_list(shared, usize::MAX);
            warnings.push(
                format!("not checked: the changed files are shared with {others}, whose pods a merge may replace")
                    .into(),
            );
        }
        let maps =
            changed.iter().flat_map(|touched| &touched.source.build_changes.config_maps).collect::<BTreeSet<_>>();
        if !maps.is_empty() {
            warnings.push(
                format!("not tested: the merge also changes ConfigMap {}", name_list(maps, MAX_UNCHECKED)).into(),
            );
        }
        let is_read = |file: &String| self.touched.iter().any(|touched| touched.source.files.contains(file));
        let mut dirty = git.dirty().await?;
        dirty.retain(|file| !is_documentation(file) && (is_read(file) || self.touched.is_empty()));
        if !dirty.is_empty() {
            warnings.push(
                format!("only commits count, not the uncommitted changes of {}", name_list(&dirty, MAX_NAMES)).into(),
            );
        }
        Ok(warnings)
    }

    /// Whether the repository has the workload, and the branch changes none of its values.
    pub(super) fn leaves_values_of(&self, workload: &WorkloadRef) -> bool {
        let mut unchanged = self.touched.iter().filter(|touched| !touched.source.values.has_changes());
        self.untouched.contains(workload) || unchanged.any(|touched| touched.workload == *workload)
    }

    /// The workloads whose values this branch does not change, and that have had a run of any branch.
    pub(super) async fn unchanged_with_git_runs(&self, session: &Session) -> CommandResult<Vec<WorkloadState>> {
        let mut records = self.records(session).await;
        records.retain(|workload, record| {
            self.leaves_values_of(workload) && record.all_runs().iter().any(|run| run.started.is_from_git())
        });
        WorkloadState::read_all(&session.read_only_snapshot(), records).await
    }

    /// The workloads that this branch does not change, but whose last run came from a branch and is not deployed.
    pub(super) async fn waiting(&self, session: &Session) -> CommandResult<Vec<Waiting>> {
        let mut waiting = Vec::new();
        for present in self.unchanged_with_git_runs(session).await? {
            let Some(live) = &present.workload else { continue };
            let missing = present.standing.missing_from(&live.template);
            for (run, values) in &present.standing.validated {
                let values: ContainerResources = values.settings().filter(|setting| missing.has(setting)).collect();
                let origin = present.record.summary_of(*run).map_or_default(|run| run.started.origin.clone());
                if let Some(commit) = origin.strip_prefix(GIT_ORIGIN).filter(|_| !values.is_empty()) {
                    waiting.push(Waiting {
                        workload: present.reference.clone(),
                        label: present.reference.label(self.has_namespaces()),
                        run: *run,
                        is_last_run: present.record.run.as_ref().is_some_and(|last| last.started.run == *run),
                        commit: commit.to_owned(),
                        values,
                    });
                }
            }
        }
        Ok(waiting)
    }
}
