//! For a branch that cannot be merged as it is: why, and the commands that write its values on top of the deployed branch.
//!
//! The values go into a recommendation file in the git directory. The records know values and not commits, so a canary
//! that has passed still counts on the new branch.

use std::collections::BTreeSet;

use super::deployed::Deployed;
use super::steps::WorkTree;
use super::{BranchReader, Survey};
use crate::cli::session::Session;
use crate::cli::ui::streams::write_stderr_verbatim;
use crate::core::base::name_list::name_list;
use crate::core::model::recommendation::Recommendation;
use crate::core::model::resources::{ContainerResources, ResourceKey};
use crate::core::model::suggestion::Suggestion;
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::branch::checkout::Checkout;
use crate::error::CommandResult;
use crate::manifest::export::{Export, yaml};
use crate::render::term::text::{plural, sanitize, shell_quote};
use crate::repository::CONFIG_FILE;

const SHORT_ID: usize = 7;

pub(crate) struct StartOver {
    pub reason: String,
    /// A heading, the commands, and what to expect of them.
    pub lines: Vec<String>,
}

/// What the commits of the branch change.
#[derive(Default)]
struct OwnValues {
    /// A recommendation for each workload.
    documents: Vec<String>,
    /// The values that are in no document, because the deployed branch has changed them too.
    left_out: Vec<LeftOut>,
}

struct LeftOut {
    workload: WorkloadRef,
    keys: BTreeSet<ResourceKey>,
}

impl Deployed {
    /// Why a merge would fail, or ship other work.
    pub(super) fn misplacement(&self) -> Option<String> {
        let name = self.branch.name();
        if !matches!(self.checkout, Checkout::Ahead { .. }) {
            return None;
        }
        if let Some(detour) = &self.detour {
            let commits = plural(detour.commits, "other commit");
            return Some(format!(
                "a merge into {name}, which the cluster syncs, would also ship {commits} of {}",
                detour.branch
            ));
        }
        self.has_conflict.then(|| format!("the branch conflicts with {name}, so its merge would fail"))
    }
}

impl Survey {
    /// The reason is among the warnings of the branch.
    pub(super) async fn print_start_over(&self, session: &Session, reader: &BranchReader) -> CommandResult<()> {
        if let Some(StartOver { lines, .. }) = Box::pin(self.start_over(session, reader)).await? {
            let lines = lines.iter().map(|line| sanitize(line)).collect::<Vec<_>>();
            write_stderr_verbatim(&format!("{}\n", lines.join("\n  ")));
        }
        Ok(())
    }

    /// `None` if the branch is in the right place, or has no value that could move.
    pub(super) async fn start_over(
        &self,
        session: &Session,
        reader: &BranchReader,
    ) -> CommandResult<Option<StartOver>> {
        let misplaced = self.deployed.iter().find_map(|deployed| Some((deployed, deployed.misplacement()?)));
        let Some((deployed, reason)) = misplaced else { return Ok(None) };
        let start = deployed.detour.as_ref().map_or(&deployed.base, |detour| &detour.start);
        let OwnValues { documents, left_out } = Box::pin(self.own_values(reader, start)).await?;
        if documents.is_empty() {
            return Ok(None);
        }

        let head = &reader.head;
        let Ok(file) = reader.git.save(&format!("kapr-{head:.SHORT_ID$}.yaml"), &documents.join("---\n")).await else {
            return Ok(None);
        };
        let tree = WorkTree::read(&reader.git, session.connection_flags.clone()).await;
        let git = tree.git();
        let onto = shell_quote(&deployed.branch.name());

        let mut lines = vec![
            format!("to write only its values on top of {onto}:"),
            format!("{git} switch --no-track -c resize-{head:.SHORT_ID$} {onto}"),
        ];
        if has_own_declarations(reader, deployed).await {
            lines.push(format!("{git} restore --source {head:.SHORT_ID$} --staged --worktree {CONFIG_FILE}"));
            lines.push(format!("{git} commit -m \"Declare the sources\""));
        }
        let flags = format!(" -f {}{}", tree.shell_path(&file.to_string_lossy()), tree.flags.checkout());
        lines.push(tree.flags.message(Suggestion::kapr("commit").with_flags(&flags)));

        lines.push("A canary that has passed still counts there.".to_owned());
        for LeftOut { workload, keys } in left_out {
            let keys = name_list(keys.iter().map(ResourceKey::to_string), usize::MAX);
            lines.push(format!("That leaves out {keys} of {workload}, which {onto} has changed."));
        }
        Ok(Some(StartOver { reason, lines }))
    }

    /// Reads the commits after `start`. A hotfix on the deployed branch stays.
    async fn own_values(&self, reader: &BranchReader, start: &str) -> CommandResult<OwnValues> {
        let touched = self.touched.iter().map(|touched| (&touched.workload, &touched.source));
        let others = self.other_sources.iter().map(|other| (&other.reference, &other.source));

        let mut own = OwnValues::default();
        for (workload, source) in touched.chain(others) {
            let branch = &source.values;
            let at_start = Box::pin(reader.values_at(workload, start)).await?.unwrap_or_else(|| branch.base.clone());
            let changed = branch.head.settings().filter(|one| !at_start.has(one));
            let (movable, overtaken): (Vec<_>, Vec<_>) =
                changed.partition(|one| branch.deployed.amount(&one.slot) == branch.base.amount(&one.slot));

            let lost = overtaken.iter().filter(|one| !branch.deployed.has(one));
            let keys = lost.map(|one| one.slot.key).collect::<BTreeSet<_>>();
            if !keys.is_empty() {
                own.left_out.push(LeftOut { workload: workload.clone(), keys });
            }

            let values = ContainerResources::from_iter(movable);
            if let Ok(recommendation) = &Recommendation::new(workload.clone(), values) {
                own.documents
                    .push(yaml(&Export { recommendation, template: None, header_lines: &[] }.recommendation_file()));
            }
        }
        Ok(own)
    }
}

/// Whether only this branch has changed `.kapr.yaml`. Otherwise, `commit` asks for what is missing.
async fn has_own_declarations(reader: &BranchReader, deployed: &Deployed) -> bool {
    let files = BTreeSet::from([CONFIG_FILE.to_owned()]);
    let at = async |commit: &str| reader.git.contents_at(commit, &files).await;
    deployed.changed.contains(CONFIG_FILE) && at(&deployed.base).await == at(&deployed.branch.commit).await
}
