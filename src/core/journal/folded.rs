//! What is kept of finished runs: their summaries and the deny-list.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::KEPT_RUNS;
use super::entry::RunStarted;
use super::kept::KeptRun;
use super::run::{StepRecord, Takeover};
use crate::core::persist::Persist;
use crate::core::resources::ContainerResources;
use crate::core::revision::Revision;
use crate::core::rollout::cause::Cause;
use crate::core::rollout::outcome::Ending;
use crate::core::startup::StartupCheck;

/// A finished run, folded.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RunSummary {
    pub started: RunStarted,
    pub at: Timestamp,
    pub by: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub takeovers: Vec<Takeover>,
    pub ended: Timestamp,
    pub ending: Ending,
    pub not_restored: Vec<Box<str>>,
    pub steps: Vec<StepRecord>,
    /// Distinct baselines and how many pods had each.
    pub before: Vec<(ContainerResources, usize)>,
    /// Pods of others that had to leave for those of the run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub preempted: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub startup: Option<StartupCheck>,
}

impl RunSummary {
    /// When the last step passed, if it did.
    pub fn validated_at(&self) -> Option<Timestamp> {
        let steps = self.started.policy.steps.shares().len();
        self.steps.iter().find(|step| step.step + 1 == steps)?.passed
    }
}

/// A denied revision with its evidence.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Denial {
    pub run: u32,
    pub at: Timestamp,
    pub by: String,
    pub cause: Cause,
    pub target: ContainerResources,
}

/// What stays of a record when its finished runs are folded: written as one value beside the entries.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Folded {
    pub runs: Vec<RunSummary>,
    pub denied: BTreeMap<String, Denial>,
    /// The run whose values admission policies bring or keep.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub persistence: Option<Persistence>,
    /// What waited for the template until the last run began, and waits again when that is undone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub displaced: Option<Persistence>,
    /// A run that is not over and whose entries are not in the record any more. Only as it is written: the fold begins
    /// with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unfinished: Option<Box<KeptRun>>,
}

/// What may be in force of admission policies. Written before the first of them is.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Persistence {
    pub run: u32,
    pub revision: Revision,
    pub mode: Persist,
    pub since: Timestamp,
    /// When the template was first seen to carry the values.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub persisted: Option<Timestamp>,
}

impl Folded {
    pub(super) fn trim(&mut self) {
        let surplus = self.runs.len().saturating_sub(KEPT_RUNS);
        self.runs.drain(..surplus);
    }
}
