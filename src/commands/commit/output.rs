//! The output of `commit`: the plan, the diff, the commits and the next steps.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::IsTerminal as _;
use std::path::Path;

use serde_json::{Value, json};
use similar::TextDiff;

use crate::commands::session::{Session, print as print_text};
use crate::commands::ui::printer::document;
use crate::core::model::recommendation::Recommendation;
use crate::core::model::workload::WorkloadKind;
use crate::core::persist::ManagedBy;
use crate::error::CommandResult;
use crate::render::commit_message::CommitEvidence;
use crate::render::term::text::{sanitize, shell_quote};
use crate::repository::Placement;
use crate::repository::git::Git;

/// A workload to commit.
pub(crate) struct CommitItem {
    pub recommendation: Recommendation,
    pub evidence: CommitEvidence,
    /// The live template already has the values, so deploying them replaces no pod.
    pub is_adopted: bool,
    pub delivery: Option<ManagedBy>,
    /// The branch that Argo CD or Flux syncs from, if known.
    pub synced_branch: Option<String>,
    pub placement: Placement,
    /// The commit ID, once committed.
    pub commit: Option<String>,
}

impl CommitItem {
    /// The files and changes; empty if git already has the values.
    pub(crate) fn plan(&self) -> String {
        let workload = &self.recommendation.workload;
        let mut text = String::new();
        if !self.placement.changes.is_empty() {
            let files = self.placement.files.keys().map(|file| sanitize(file)).collect::<Vec<_>>().join(", ");
            let _ = writeln!(text, "{workload} in {}, {files}", workload.namespace);
        }
        for change in &self.placement.changes {
            let _ = writeln!(text, "  {}: {}", change.container, change.describe());
        }
        text
    }

    fn json(&self) -> Value {
        let changes = self.placement.changes.iter().map(|change| {
            let values = change.changed.present().map(|(key, new)| {
                json!({"key": key, "old": change.before.get(key).map(|old| key.exact(old)), "new": key.exact(new)})
            });
            json!({"container": change.container, "values": values.collect::<Vec<_>>()})
        });
        json!({
            "workload": self.recommendation.workload,
            "run": self.evidence.run,
            "revision": self.evidence.revision,
            "changes": changes.collect::<Vec<_>>(),
            "files": self.placement.files.keys().collect::<Vec<_>>(),
            "verified": self.placement.unverified.is_none(),
            "notVerifiedReason": self.placement.unverified,
            "commit": self.commit,
        })
    }
}

/// Prints the result in the requested format; `text` is the default format.
pub(crate) fn print(
    session: &Session,
    git: &Git,
    items: &[CommitItem],
    text: impl FnOnce() -> String,
) -> CommandResult<()> {
    let value = || {
        let items = items.iter().map(CommitItem::json).collect::<Vec<_>>();
        json!({"kind": "CommitList", "repository": git.root, "items": items})
    };
    let text = document(&session.output.output, value)?.unwrap_or_else(text);
    print_text(&text)
}

/// One line per commit, like `git log --oneline`.
pub(crate) fn lines(items: &[CommitItem]) -> String {
    let line = |item: &CommitItem| {
        item.commit.as_ref().map(|id| format!("{} {}\n", &id[..id.len().min(10)], item.evidence.subject()))
    };
    items.iter().filter_map(line).collect()
}

/// All planned changes, as input for `git apply`.
pub(crate) fn diff(git: &Git, items: &[CommitItem]) -> String {
    // Later edits of a file include the earlier ones.
    let files = items.iter().flat_map(|item| &item.placement.files).collect::<BTreeMap<_, _>>();
    let mut out = String::new();
    for (file, after) in files {
        let before = git.read(file);
        let old = before.as_ref().map_or_else(|| "/dev/null".to_owned(), |_| format!("a/{file}"));
        let before = before.unwrap_or_default();
        let diff = TextDiff::from_lines(&before, after);
        let _ = write!(out, "{}", diff.unified_diff().header(&old, &format!("b/{file}")));
    }
    if std::io::stdout().is_terminal() {
        return out.split('\n').map(sanitize).collect::<Vec<_>>().join("\n");
    }
    out
}

/// The commands that deploy the commits without a restart. The push or merge that triggers a sync must run while
/// `adopt` holds the workloads.
pub(crate) fn next(items: &[CommitItem], repo: &Path, branch: Option<&str>, default_branch: Option<&str>) -> String {
    let directory =
        (repo != Path::new(".")).then(|| format!(" -C {}", shell_quote(&sanitize(&repo.to_string_lossy()))));
    let push = format!("git{} push", directory.unwrap_or_default());
    let committed = items.iter().filter(|item| item.commit.is_some()).collect::<Vec<_>>();
    let is_deployed = |branch: &str| match committed.iter().find_map(|item| item.synced_branch.as_deref()) {
        Some(synced) if synced == branch => true,
        _ => default_branch.map_or(["main", "master", "trunk"].contains(&branch), |default| default == branch),
    };
    let topic_branch = branch.filter(|branch| !is_deployed(branch));
    let trigger = match (branch, topic_branch) {
        (None, _) => &format!("{push} origin HEAD:BRANCH"),
        (_, None) => &push,
        (_, Some(_)) => "MERGE-COMMAND",
    };
    let mut lines = deploy_commands(&committed, trigger);
    if let Some(branch) = topic_branch.map(sanitize) {
        lines.splice(
            0..0,
            [format!("{push} -u origin {branch}"), "open a pull request; once it is approved:".to_owned()],
        );
        lines.push(format!("MERGE-COMMAND is, for example, `gh pr merge {branch} --merge`."));
        if committed.iter().any(|item| !item.is_adopted) {
            lines.push("Without adopt, the merge is deployed as an ordinary rolling update.".to_owned());
        }
    }
    format!("next  {}\n", lines.join("\n      "))
}

/// The `adopt` commands for the items. Workloads that Argo CD or Flux syncs are listed first. `trigger` is the command
/// that updates the deployed branch.
fn deploy_commands(items: &[&CommitItem], trigger: &str) -> Vec<String> {
    let is_synced = |delivery| matches!(delivery, Some(ManagedBy::ArgoCd | ManagedBy::Flux));
    let mut workloads_by_command = BTreeMap::<(bool, &str, &str), Vec<String>>::new();
    for item in items.iter().filter(|item| !item.is_adopted) {
        let workload = &item.recommendation.workload;
        let apply =
            if item.placement.is_kustomization { "kubectl apply -k DIRECTORY" } else { "kubectl apply -f FILE" };
        let deploy = item.delivery.map_or(apply, ManagedBy::command);
        let deploy = if is_synced(item.delivery) { trigger } else { deploy };
        if !matches!(workload.kind, WorkloadKind::ReplicaSet | WorkloadKind::Job) {
            let group = (!is_synced(item.delivery), workload.namespace.as_str(), deploy);
            workloads_by_command.entry(group).or_default().push(workload.to_string());
        }
    }
    let synced_namespaces = workloads_by_command.keys().filter(|(is_manual, ..)| !is_manual).count();
    let mut lines = Vec::new();
    for ((is_manual, namespace, deploy), names) in &workloads_by_command {
        if *is_manual && lines.len() == synced_namespaces && synced_namespaces != 1 {
            lines.push(trigger.to_owned());
        }
        let adopt = format!("kubectl kapr adopt {} -n {namespace}", names.join(" "));
        // One push or merge triggers the sync of all namespaces.
        lines.push(if synced_namespaces > 1 && !is_manual {
            format!("{adopt} --hold")
        } else {
            format!("{adopt} -- {deploy}")
        });
    }
    if synced_namespaces != 1 && !lines.iter().any(|line| line == trigger) {
        lines.push(trigger.to_owned());
    }
    lines
}
