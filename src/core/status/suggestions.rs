//! Suggested `kubectl kapr` commands: which subcommand (verb) to run next on a workload, and its command line.

use std::fmt;

use serde::{Serialize, Serializer};

use super::LeaseHolder;
use crate::core::journal::{Run, Stage};
use crate::core::model::managed_by::ManagedBy;
use crate::core::model::workload::WorkloadRef;
use crate::core::run::outcome::RunOutcome;

/// A `kubectl kapr` command to run next. It has no connection flags, which are added when it is shown.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Suggestion {
    /// The words before the workloads, such as `persist status`.
    pub verb: String,
    /// All are in one namespace.
    pub workloads: Vec<WorkloadRef>,
    /// The word after the workloads, such as a revision.
    pub operand: Option<String>,
    /// Each with a leading space.
    pub flags: String,
}

impl Suggestion {
    /// `subcommand` is a verb and its flags, if any.
    pub fn new(subcommand: &str, workload: &WorkloadRef) -> Self {
        let (verb, flags) = subcommand.split_at(subcommand.find(" -").unwrap_or(subcommand.len()));
        // The default format of `export` would replace the whole container list of a custom resource.
        let needs_json_patch = subcommand == "export" && !workload.kind.merges_containers();
        let flags = if needs_json_patch { " --format json6902" } else { flags };
        Self { verb: verb.to_owned(), workloads: vec![workload.clone()], operand: None, flags: flags.to_owned() }
    }

    /// Appends flags, each with a leading space.
    #[must_use]
    pub(crate) fn with_flags(mut self, flags: &str) -> Self {
        self.flags.push_str(flags);
        self
    }

    /// Adds the workloads of `other`, if one command can do both.
    pub(crate) fn merge(&mut self, other: &Self) -> bool {
        let namespace = |suggestion: &Self| suggestion.workloads.first().map(|first| first.namespace.clone());
        let takes_several = |suggestion: &Self| {
            matches!(suggestion.verb.as_str(), "adopt" | "commit" | "resume") && suggestion.flags.is_empty()
        };
        let can_merge = takes_several(self)
            && takes_several(other)
            && self.verb == other.verb
            && namespace(self) == namespace(other);
        if can_merge {
            self.workloads.extend(other.workloads.iter().cloned());
        }
        can_merge
    }
}

impl fmt::Display for Suggestion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "kubectl kapr {}", self.verb)?;
        self.workloads.iter().try_for_each(|workload| write!(f, " {workload}"))?;
        self.operand.iter().try_for_each(|operand| write!(f, " {operand}"))?;
        self.workloads.first().map_or(Ok(()), |first| write!(f, " -n {}", first.namespace))?;
        f.write_str(&self.flags)
    }
}

impl Serialize for Suggestion {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// The command line that runs `subcommand` on a workload, for use within a message.
pub fn command(subcommand: &str, workload: &WorkloadRef) -> String {
    Suggestion::new(subcommand, workload).to_string()
}

/// The subcommand that persists values which exist only on the running pods.
pub(crate) const fn persist_subcommand(workload: &WorkloadRef, managed_by: Option<ManagedBy>) -> &'static str {
    let kind = workload.kind;
    match managed_by {
        None if kind.rolls_out_template() => "adopt",
        // A workload with an immutable template is recreated from its manifest.
        Some(_) if kind.rolls_out_template() || kind.has_immutable_template() => "commit",
        Some(_) | None => "export",
    }
}

/// The subcommands to suggest, most likely first. `managed_by` is the tool that manages the manifest, if known.
pub(crate) fn next_subcommands(
    workload: &WorkloadRef,
    managed_by: Option<ManagedBy>,
    run: &Run,
    holder: &LeaseHolder,
) -> Vec<&'static str> {
    if !run.is_ended() && holder.may_be_alive() {
        return vec!["status -w"];
    }
    let subcommands: &[&str] = match &run.stage {
        Stage::Ended { outcome, .. } => match outcome {
            RunOutcome::ValidatedWithoutPersistence => &[persist_subcommand(workload, managed_by), "rollback"],
            RunOutcome::RollbackIncomplete { .. } => &["rollback"],
            RunOutcome::ValidatedAwaitingPersistence => &["persist status", "rollback"],
            RunOutcome::Persisted => match &run.adoption {
                None => &["persist status"],
                Some(_) if run.is_adopted_from_manifest() => &["history", "rollback"],
                Some(_) => &["commit", "rollback"],
            },
            RunOutcome::Aborted { .. } => &["rollback", "history"],
            RunOutcome::RolledBack { .. } | RunOutcome::Superseded { .. } => &["history"],
        },
        Stage::RollingBack { .. } => &["resume"],
        Stage::Stepping { .. } | Stage::Pausing { .. } | Stage::Analyzing { .. } | Stage::Persisting { .. } => {
            &["resume", "rollback", "abort"]
        }
    };
    subcommands.to_vec()
}
