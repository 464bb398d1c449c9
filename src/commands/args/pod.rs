//! A pod in place of a workload, as an alert names it. Commands that show a workload take the pod's. The others refuse,
//! because they would act on more than was named, and print the command for that workload.

use std::collections::BTreeMap;
use std::ffi::OsString;

use super::command_line::CommandLine;
use super::global::{KubeFlags, OutputFlags};
use super::workload::require_valid_name;
use crate::cluster::resources::owners::{self, PodOwner};
use crate::commands::session::Session;
use crate::core::model::suggestion::{Hint, Suggestion, hint};
use crate::core::model::workload::WorkloadRef;
use crate::error::{CommandError, CommandResult, ErrorKind};

/// The error of workload arguments that name pods.
#[derive(Debug, thiserror::Error)]
#[error("{first:?} is a pod: specify the workload that owns it")]
pub(crate) struct NamedPods {
    namespace: String,
    pub first: String,
    others: Vec<String>,
}

fn is_pod_type(word: &str) -> bool {
    ["pod", "pods", "po"].iter().any(|spelling| word.eq_ignore_ascii_case(spelling))
}

/// The name in `pod/NAME`.
fn pod_name(word: &str) -> Option<&str> {
    let (kind, name) = word.split_once('/')?;
    is_pod_type(kind).then_some(name)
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

pub(super) async fn workload_of(session: &Session, namespace: &str, pod: &str) -> CommandResult<WorkloadRef> {
    match owners::of_pod(&session.connection.read, namespace, pod).await? {
        Some(PodOwner::Workload(workload)) => Ok(workload),
        Some(PodOwner::Unsupported { kind, name }) => {
            Err(CommandError::refused(format!("pod/{pod} belongs to {kind} {name}, which kapr cannot resize")))
        }
        Some(PodOwner::NoController) => {
            Err(CommandError::refused(format!("pod/{pod} has no controller, so it belongs to no workload")))
        }
        None => Err(CommandError::refused(format!("pod/{pod} not found in namespace {namespace}"))
            .hint(hint!["it may have been replaced; to list the pods: ", Suggestion::list("pods", namespace)])),
    }
}

impl NamedPods {
    /// The command line with the workloads in place of the pods, or why they are unknown.
    pub(crate) async fn hints(&self, words: &[OsString], kube: &KubeFlags, output: &OutputFlags) -> Vec<Hint> {
        match self.workloads(kube, output).await {
            Ok(workloads) => {
                let mut line = CommandLine::parse(words);
                line.operands = replace_pods(&line.operands, &workloads);
                // Not a `Suggestion`, because the line already has its connection flags.
                vec![format!("for all pods of the workload: {line}").into()]
            }
            Err(failure) => [vec![failure.error.to_string().into()], failure.hints].concat(),
        }
    }

    /// By the name of the pod.
    async fn workloads(&self, kube: &KubeFlags, output: &OutputFlags) -> CommandResult<BTreeMap<&str, WorkloadRef>> {
        let session = Session::open(kube, output, "status").await?;
        let mut workloads = BTreeMap::new();
        for pod in [&self.first].into_iter().chain(&self.others) {
            workloads.insert(pod.as_str(), workload_of(&session, &self.namespace, pod).await?);
        }
        Ok(workloads)
    }
}

fn replace_pods(operands: &[String], workloads: &BTreeMap<&str, WorkloadRef>) -> Vec<String> {
    let operands = match operands {
        [kind, names @ ..] if is_pod_type(kind) => names,
        _ => operands,
    };

    let mut replaced = Vec::new();
    for operand in operands {
        let workload = workloads.get(pod_name(operand).unwrap_or(operand));
        let word = workload.map_or_else(|| operand.clone(), ToString::to_string);
        if !replaced.contains(&word) {
            replaced.push(word);
        }
    }
    replaced
}
