//! Workload arguments in kubectl's `TYPE/NAME` or `TYPE NAME` form.

use clap::Args;

use super::pod::refuse_pods;
use crate::core::model::recommendation::is_valid_name;
use crate::core::model::workload::{WorkloadKind, WorkloadRef};
use crate::core::preflight::operator::managed_type_error;
use crate::error::CommandError;

pub(crate) const UNDO: &str = "`kubectl kapr rollback` reverts the last run";

/// The workload on the command line.
#[derive(Args, Clone, Debug)]
pub struct WorkloadArg {
    /// The workload, as TYPE/NAME or TYPE NAME; types are deployment, statefulset, daemonset, replicaset, job and rollout
    #[arg(value_name = "TYPE/NAME", num_args = 1..=2, required = true, add = clap_complete::ArgValueCompleter::new(crate::cli::args::candidates::workloads))]
    pub workload: Vec<String>,
}

impl WorkloadArg {
    pub(crate) fn resolve(&self, namespace: &str) -> Result<WorkloadRef, CommandError> {
        parse(&self.workload, namespace)
    }
}

/// The workload as `-o name` prints it: `deployment.apps/web`. All other text has `deployment/web`.
pub(crate) fn full_name(workload: &WorkloadRef) -> String {
    format!("{}.{}/{}", workload.kind.singular(), workload.kind.group(), workload.name)
}

/// Parses `TYPE/NAME…` or `TYPE NAME…`, dropping duplicates.
pub(crate) fn parse_all(words: &[String], namespace: &str) -> Result<Vec<WorkloadRef>, CommandError> {
    parse_each(words, namespace, None)
}

/// Like [`parse_all`], for the workloads of a recommendation file, which can also be `CronJob`s.
pub(crate) fn parse_in_file(words: &[String], namespace: &str) -> Result<Vec<WorkloadRef>, CommandError> {
    parse_each(words, namespace, Some(WorkloadKind::CronJob))
}

fn parse_each(words: &[String], namespace: &str, also: Option<WorkloadKind>) -> Result<Vec<WorkloadRef>, CommandError> {
    refuse_pods(words, namespace)?;

    let (kind, names) = match words {
        [kind, names @ ..] if !names.is_empty() && !kind.contains('/') => (Some(kind), names),
        _ => (None, words),
    };
    let mut workloads = Vec::new();
    for name in names {
        let workload = parse_with(&kind.into_iter().chain([name]).cloned().collect::<Vec<_>>(), namespace, also)?;
        if !workloads.contains(&workload) {
            workloads.push(workload);
        }
    }
    Ok(workloads)
}

/// Whether the words name a type that is neither a pod nor a workload that can be resized.
pub(crate) fn names_other_type(words: &[String]) -> bool {
    let leading = words.first().filter(|word| words.len() > 1 && !word.contains('/')).map(String::as_str);
    let mut types = words.iter().filter_map(|word| Some(word.split_once('/')?.0)).chain(leading);
    refuse_pods(words, "").is_ok() && types.any(|kind| WorkloadKind::parse(kind).is_none())
}

/// Parses one workload.
pub(crate) fn parse(words: &[String], namespace: &str) -> Result<WorkloadRef, CommandError> {
    parse_with(words, namespace, None)
}

/// `also`: a kind that is accepted although it cannot be resized.
pub(crate) fn parse_with(
    words: &[String],
    namespace: &str,
    also: Option<WorkloadKind>,
) -> Result<WorkloadRef, CommandError> {
    // For users who type `rollout undo`, as in kubectl.
    if words.first().is_some_and(|word| word == "undo") {
        return Err(CommandError::usage(UNDO));
    }
    let unnamed = || {
        let words = words.join(" ");
        CommandError::usage(format!("{words:?} names no workload: write TYPE/NAME, such as deployment/web"))
    };
    let (kind, name) = match words {
        [one] => one.split_once('/').ok_or_else(unnamed)?,
        [kind, name] if !name.contains('/') => (kind.as_str(), name.as_str()),
        _ => return Err(unnamed()),
    };
    if !kind.contains('/') {
        refuse_pods(words, namespace)?;
    }
    let Some(kind) = also.filter(|also| also.is_spelled(kind)).or_else(|| WorkloadKind::parse(kind)) else {
        let known = "deployment, statefulset, daemonset, replicaset, job and rollout";
        let unknown = || CommandError::usage(format!("{kind:?} cannot be resized in place: known types are {known}"));
        return Err(managed_type_error(kind, name).map_or_else(unknown, Into::into));
    };
    if name.is_empty() || name.contains('/') {
        return Err(unnamed());
    }
    require_valid_name(name)?;
    Ok(WorkloadRef { kind, namespace: namespace.to_owned(), name: name.to_owned() })
}

pub(super) fn require_valid_name(name: &str) -> Result<(), CommandError> {
    if !is_valid_name(name, 253) {
        return Err(CommandError::usage(format!(
            "{name:?} is not a valid name: lower-case letters, digits, '-' and '.' only, at most 253 characters"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    fn parse_line(text: &str) -> Result<String, String> {
        let words = text.split(' ').map(str::to_owned).collect::<Vec<_>>();
        parse(&words, "shop").map(|w| format!("{} {}", w.namespace, w)).map_err(|e| e.error.to_string())
    }

    #[rstest]
    #[case("deploy/web", "shop deployment/web")]
    #[case("deployments.apps/web", "shop deployment/web")]
    #[case("sts web", "shop statefulset/web")]
    #[case("DaemonSet/agent", "shop daemonset/agent")]
    #[case("jobs.batch/import", "shop job/import")]
    fn accepts_kubectl_forms(#[case] text: &str, #[case] want: &str) {
        assert_eq!(parse_line(text).unwrap(), want);
    }

    #[rstest]
    #[case("web")]
    #[case("deploy/")]
    #[case("cronjob/x")]
    #[case("deploy/a/b")]
    #[case("deploy a/b")]
    #[case("deploy/..")]
    #[case("deploy/WEB")]
    #[case("deploy/a\u{1b}[2J")]
    #[case("deploy/a%2fb")]
    #[case("deploy/a?dryRun=All")]
    fn rejects_invalid_forms(#[case] text: &str) {
        assert!(parse_line(text).is_err(), "{text:?} was accepted");
    }
}
