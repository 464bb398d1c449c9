//! The command line to suggest if a command has refused a pod.

use std::collections::BTreeMap;
use std::ffi::OsString;

use super::command_line::CommandLine;
use crate::cli::args::global::{KubeFlags, OutputFlags};
use crate::cli::args::pod::{NamedPods, is_pod_type, pod_name};
use crate::cli::session::Session;
use crate::core::model::suggestion::Hint;
use crate::core::model::workload::WorkloadRef;
use crate::error::CommandResult;
use crate::workflows::named_pods::workload_of;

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
