//! Workload arguments in kubectl's `TYPE/NAME` or `TYPE NAME` form, or as `NAMESPACE/TYPE/NAME`, which `-n` does not affect.

use clap::Args;

use super::pod::{pod_name, refuse_pods};
use crate::cli::args::pod::is_pod_type;
use crate::core::model::recommendation::is_valid_name;
use crate::core::model::suggestion::{Hint, Suggestion, hint};
use crate::core::model::workload::{WorkloadKind, WorkloadRef};
use crate::core::preflight::operator::managed_type_error;
use crate::error::CommandError;

const QUALIFIED_FORM: &str = "with a namespace, write NAMESPACE/TYPE/NAME, such as shop/deployment/web";
const MAX_NAMESPACE_LEN: usize = 63;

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

/// The namespace in `NAMESPACE/TYPE/NAME`.
pub(crate) fn namespace_of(word: &str) -> Option<&str> {
    let (namespace, rest) = word.split_once('/')?;
    (rest.matches('/').count() == 1).then_some(namespace)
}

/// The `TYPE/NAME` in `NAMESPACE/TYPE/NAME`. Any other word is unchanged.
pub(crate) fn without_namespace(word: &str) -> &str {
    namespace_of(word).map_or(word, |namespace| &word[namespace.len() + 1..])
}

/// Refuses a malformed `NAMESPACE/TYPE/NAME`, whatever its type. Any other word passes.
pub(crate) fn validate_qualified(word: &str) -> Result<(), CommandError> {
    let Some(namespace) = namespace_of(word) else { return Ok(()) };
    if word.split('/').any(str::is_empty) {
        return Err(CommandError::usage(format!("{word:?} names no workload")).hint(QUALIFIED_FORM));
    }
    if !is_valid_name(namespace, MAX_NAMESPACE_LEN) || namespace.contains('.') {
        let message = format!(
            "{namespace:?} is not a valid namespace: lower-case letters, digits and '-' only, at most \
             {MAX_NAMESPACE_LEN} characters"
        );
        return Err(CommandError::usage(message).hint(QUALIFIED_FORM));
    }
    if let Some(pod) = pod_name(without_namespace(word)) {
        require_valid_name(pod)?;
        return Err(CommandError::usage(format!("{word:?} is a pod: write pod/{pod} -n {namespace}")));
    }
    Ok(())
}

/// Parses `[NAMESPACE/]TYPE/NAME…` or `TYPE NAME…`, dropping duplicates.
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
    let mut types = words.iter().filter_map(|word| Some(without_namespace(word).split_once('/')?.0)).chain(leading);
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
    if let [word] = words
        && let Some(own) = namespace_of(word)
    {
        validate_qualified(word)?;
        let parsed = parse_with(&[without_namespace(word).to_owned()], own, also);
        let starts_with_type = WorkloadKind::parse(own).is_some();
        return parsed.map_err(|error| if starts_with_type { error.hint(QUALIFIED_FORM) } else { error });
    }

    if let Some(tip) = words.first().and_then(|word| tip_for_verb(word)) {
        return Err(CommandError::usage(tip));
    }

    let unnamed = || {
        let words = words.join(" ");
        CommandError::usage(format!("{words:?} names no workload: write TYPE/NAME, such as deployment/web"))
    };
    let (kind, name) = match words {
        [one] if one.matches('/').count() > 2 => return Err(unnamed().hint(QUALIFIED_FORM)),
        [one] => one.split_once('/').ok_or_else(|| {
            unnamed().hint(hint!["to list them: ", Suggestion::kapr("status").in_namespace(namespace)])
        })?,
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

/// Whether the word can only be a name: it is neither a type nor a verb of `kubectl rollout`.
pub(crate) fn is_bare_name(word: &str) -> bool {
    let is_type = WorkloadKind::parse(word).is_some() || WorkloadKind::CronJob.is_spelled(word) || is_pod_type(word);
    let is_verb = matches!(word, "status" | "history") || tip_for_verb(word).is_some();
    is_valid_name(word, 253) && !is_type && !is_verb
}

/// For a verb of `kubectl rollout`, or another word that is mistaken for a workload.
fn tip_for_verb(word: &str) -> Option<Hint> {
    match word {
        "undo" => Some(hint!["`", Suggestion::kapr("rollback"), "` reverts the last run"]),
        "all" => Some(hint![
            "`",
            Suggestion::kapr("status"),
            "` lists all workloads; as a value, it needs the `=`: --exit-code=all"
        ]),
        "pause" | "resume" => Some(hint!["Ctrl-C pauses a run, and `", Suggestion::kapr("resume"), "` continues it"]),
        "restart" => {
            Some(hint!["`", Suggestion::kapr("evict").operand("TYPE/NAME"), "` replaces the pods of a workload"])
        }
        _ => None,
    }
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
    #[case("pay/deploy/web", "pay deployment/web")]
    #[case("job/deployments.apps/web", "job deployment/web")]
    #[case("pods/sts/web", "pods statefulset/web")]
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
