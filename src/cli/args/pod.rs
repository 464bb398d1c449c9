//! A pod in place of a workload, as an alert names it. Commands that show a workload take the pod's. The others refuse,
//! because they would act on more than was named, and print the command for that workload.

use super::workload::{namespace_of, require_valid_name};
use crate::error::{CommandError, CommandResult, ErrorKind};

/// The error of workload arguments that name pods.
#[derive(Debug, thiserror::Error)]
#[error("{first:?} is a pod: specify the workload that owns it")]
pub(crate) struct NamedPods {
    pub namespace: String,
    pub first: String,
    pub others: Vec<String>,
}

pub(crate) fn is_pod_type(word: &str) -> bool {
    ["pod", "pods", "po"].iter().any(|spelling| word.eq_ignore_ascii_case(spelling))
}

/// The name in `pod/NAME`.
pub(crate) fn pod_name(word: &str) -> Option<&str> {
    let (kind, name) = word.split_once('/')?;
    (is_pod_type(kind) && namespace_of(word).is_none()).then_some(name)
}

/// Fails with [`NamedPods`] for `pod/NAME…` and `pod NAME…`.
pub(super) fn refuse_pods(words: &[String], namespace: &str) -> CommandResult<()> {
    let names = match words {
        [kind, names @ ..] if is_pod_type(kind) => names.to_vec(),
        _ => words.iter().filter_map(|word| pod_name(word)).map(str::to_owned).collect(),
    };
    for name in &names {
        require_valid_name(name)?;
    }

    let Some((first, others)) = names.split_first() else { return Ok(()) };
    let pods = NamedPods { namespace: namespace.to_owned(), first: first.clone(), others: others.to_vec() };
    Err(CommandError::new(ErrorKind::Usage, pods))
}
