//! The differences that the final check can find between a run and the cluster.

use std::fmt;

use serde::Serialize;

use crate::core::base::name_list::name_list;
use crate::core::model::pod::{PodUid, PodView};
use crate::core::record::evidence::recheck::{self, UnhealthyPod};

pub(crate) const MAX_LISTED_PODS: usize = 3;

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(tag = "problem", rename_all_fields = "camelCase")]
pub enum Problem {
    /// Pods were OOM-killed or are crash-looping at validated values.
    Crashed {
        pods: Vec<UnhealthyPod>,
    },
    /// Pods have the validated values and are not ready.
    Unready {
        pods: Vec<NamedPod>,
    },
    /// Only after a deploy.
    NoneReady,
    /// The kubelet has evicted pods for using more memory than the request that this run lowered.
    Evicted {
        pods: Vec<NamedPod>,
        run: u32,
    },
    /// The values were persisted, and the template no longer has them.
    TemplateLacksValues,
    LacksValues {
        pods: Vec<NamedPod>,
    },
    /// The workload is paused after an adoption.
    Held,
    /// Pods have values of a run that was rolled back.
    KeepsValues {
        pods: Vec<NamedPod>,
    },
    /// The values of this earlier run are missing.
    EarlierValuesLost {
        run: u32,
    },
    /// Pods have the values of a run that was rolled back, but not because of that run.
    HadValuesBefore {
        pods: Vec<NamedPod>,
        any_restored: bool,
    },
    /// New pods get values of a run that was rolled back. `source` is where another tool takes the template from.
    TemplateKeepsValues {
        run: u32,
        source: Option<String>,
    },
    /// The controller is about to create pods from a template with the values of a run that was rolled back.
    UpdateBringsValues,
    /// An abort did not cancel the resize of these pods.
    ResizePending {
        pods: Vec<NamedPod>,
    },
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct NamedPod {
    pub name: Box<str>,
    pub uid: PodUid,
}

impl NamedPod {
    pub(crate) fn of(pod: &PodView) -> Self {
        Self { name: pod.name.clone(), uid: pod.uid.clone() }
    }
}

impl Problem {
    /// Whether the workload is unhealthy at kapr's values or lacks those that it should have.
    pub(crate) const fn needs_attention(&self) -> bool {
        !matches!(self, Self::Held | Self::HadValuesBefore { .. } | Self::UpdateBringsValues)
    }
}

/// `2 pods are not ready: web-0, web-1`.
fn write_pods(f: &mut fmt::Formatter<'_>, pods: &[NamedPod], [one, several]: [&str; 2], rest: &str) -> fmt::Result {
    let names = name_list(pods.iter().map(|pod| &pod.name), MAX_LISTED_PODS);
    match pods.len() {
        1 => write!(f, "1 pod {one} {rest}: {names}"),
        count => write!(f, "{count} pods {several} {rest}: {names}"),
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Crashed { pods } => f.write_str(&recheck::describe(pods).unwrap_or_default()),
            Self::Unready { pods } => write_pods(f, pods, ["is", "are"], "not ready with the values"),
            Self::NoneReady => f.write_str("no pod is ready"),
            Self::Evicted { pods, run } => {
                write_pods(f, pods, ["was", "were"], &format!("evicted for exceeding the memory request of run {run}"))
            }
            Self::TemplateLacksValues => f.write_str("the template now has other values"),
            Self::LacksValues { pods } => write_pods(f, pods, ["does", "do"], "not have the values"),
            Self::Held => f.write_str("the workload is paused, so new pods may come from an older template"),
            Self::KeepsValues { pods } => write_pods(f, pods, ["still has", "still have"], "values of the run"),
            Self::EarlierValuesLost { run } => write!(f, "the workload no longer has the values of run {run}"),
            Self::HadValuesBefore { pods, .. } => {
                write_pods(f, pods, ["keeps", "keep"], "the values, which were set before the run")
            }
            Self::TemplateKeepsValues { run, source } => {
                write!(f, "the template still has values of run {run}, which new pods get again")?;
                source.as_ref().map_or(Ok(()), |source| write!(f, " until the old ones are deployed from {source}"))
            }
            Self::UpdateBringsValues => f.write_str("an unfinished update is creating pods with the run's values"),
            Self::ResizePending { pods } => write_pods(f, pods, ["still has", "still have"], "a pending resize"),
        }
    }
}
