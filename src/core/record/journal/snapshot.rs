//! A lossless snapshot of a run, stored next to the entries when the run is superseded or its entries were lost.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::JournalError;
use super::entry::RunStarted;
use super::pod::{PodDisposition, RecordedPod};
use super::run::{Run, Stage};
use super::step::StepRecord;
use super::takeover::Takeover;
use crate::core::analysis::state::AnalysisState;
use crate::core::model::pod::PodUid;
use crate::core::model::pod::pod_health::Restarts;
use crate::core::model::resources::ContainerResources;
use crate::core::record::journal::adoption::AdoptionState;
use crate::core::record::run::outcome::StopReason;
use crate::core::record::run::pause::ResizeEffect;
use crate::core::record::startup::StartupCheck;

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RunSnapshot {
    started: RunStarted,
    at: Timestamp,
    by: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    takeovers: Vec<Takeover>,
    /// Distinct baselines. Each of `pods` refers to one by index.
    #[serde(rename = "blocks")]
    baselines: Vec<ContainerResources>,
    pods: Vec<PodSnapshot>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[serde(rename = "former")]
    superseded_targets: Vec<ContainerResources>,
    stage: Stage,
    steps: Vec<StepRecord>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    stopped: Option<StopReason>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    resumed: Option<Timestamp>,
    last_entry_at: Timestamp,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    first_ended: Option<Timestamp>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    analysis: Option<AnalysisState>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    adoption: Option<AdoptionState>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    unrestored_template: ContainerResources,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    startup: Option<StartupCheck>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_trial_pod: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    was_adopted: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    preempted: Vec<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    keeps_validation: bool,
    #[serde(default, skip_serializing_if = "ContainerResources::is_empty")]
    undone_edits: ContainerResources,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct PodSnapshot {
    uid: PodUid,
    name: Box<str>,
    /// Index into the snapshot's list of baselines.
    baseline: usize,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    restarts: Restarts,
    #[serde(rename = "fate")]
    disposition: PodDisposition,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    settled: Option<(Timestamp, i64)>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_from_adoption: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_late: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    was_unwell: bool,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    crash_looping: BTreeSet<Box<str>>,
    #[serde(default, skip_serializing_if = "ResizeEffect::may_harm")]
    effect: ResizeEffect,
}

impl RunSnapshot {
    pub(super) fn of(run: &Run) -> Self {
        let baselines = run.distinct_baselines();
        let index_of = baselines.iter().enumerate().map(|(i, baseline)| (baseline, i)).collect::<BTreeMap<_, _>>();
        let pods = run.pods.iter().map(|(uid, recorded)| PodSnapshot {
            uid: uid.clone(),
            name: recorded.name.clone(),
            baseline: index_of[&*recorded.baseline],
            restarts: recorded.restarts.clone(),
            disposition: recorded.disposition,
            settled: recorded.ready_at_target,
            is_from_adoption: recorded.is_from_adoption,
            is_late: recorded.is_late,
            was_unwell: recorded.was_unwell,
            crash_looping: recorded.crash_looping.clone(),
            effect: recorded.effect,
        });
        let pods = pods.collect();
        Self {
            started: run.started.clone(),
            at: run.at,
            by: run.by.clone(),
            takeovers: run.takeovers.clone(),
            pods,
            superseded_targets: run.superseded_targets.clone(),
            stage: run.stage.clone(),
            steps: run.steps.clone(),
            stopped: run.stopped.clone(),
            resumed: run.resumed,
            last_entry_at: run.last_entry_at,
            first_ended: run.first_ended,
            analysis: run.analysis.clone(),
            adoption: run.adoption.clone(),
            startup: run.startup.clone(),
            has_trial_pod: run.has_trial_pod,
            was_adopted: run.was_adopted,
            unrestored_template: run.unrestored_template.clone(),
            preempted: run.preempted.clone(),
            keeps_validation: run.keeps_validation,
            undone_edits: run.undone_edits.clone(),
            baselines,
        }
    }

    pub(super) fn into_run(self) -> Result<Run, JournalError> {
        let baselines = self.baselines.into_iter().map(Arc::new).collect::<Vec<_>>();
        let mut pods = BTreeMap::new();
        for pod in self.pods {
            let baseline = baselines.get(pod.baseline).cloned().ok_or_else(|| JournalError::Inconsistent {
                entry: "run snapshot",
                state: format!("with no baseline for pod {}", pod.name),
            })?;
            let PodSnapshot { uid, name, restarts, disposition, settled, is_from_adoption, is_late, .. } = pod;
            pods.insert(
                uid,
                RecordedPod {
                    name,
                    baseline,
                    restarts,
                    disposition,
                    ready_at_target: settled,
                    is_from_adoption,
                    is_late,
                    was_unwell: pod.was_unwell,
                    crash_looping: pod.crash_looping,
                    effect: pod.effect,
                },
            );
        }
        Ok(Run {
            started: self.started,
            at: self.at,
            by: self.by,
            takeovers: self.takeovers,
            pods,
            superseded_targets: self.superseded_targets,
            stage: self.stage,
            steps: self.steps,
            stopped: self.stopped,
            resumed: self.resumed,
            last_entry_at: self.last_entry_at,
            first_ended: self.first_ended,
            analysis: self.analysis,
            adoption: self.adoption,
            startup: self.startup,
            has_trial_pod: self.has_trial_pod,
            was_adopted: self.was_adopted,
            unrestored_template: self.unrestored_template,
            preempted: self.preempted,
            keeps_validation: self.keeps_validation,
            undone_edits: self.undone_edits,
        })
    }
}
