//! The recorded history of one step.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::Run;
use crate::core::analysis::cpu_limit::Throttling;
use crate::core::analysis::measurement::Measurement;
use crate::core::model::resources::ResourceKey;
use crate::core::model::resources::quantity::Millicores;
use crate::core::record::journal::{ContainerResources, Record};

/// The history of a step, for display.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StepRecord {
    pub step: usize,
    pub started: Timestamp,
    pub pods: usize,
    pub at_target: Option<Timestamp>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub approval: Option<Approval>,
    pub passed: Option<Timestamp>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub throttling: Option<Box<Throttling>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[serde(rename = "looks")]
    pub measurements: Vec<Measurement>,
}

/// The manual approval that follows a step.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "state")]
pub enum Approval {
    Pending,
    Granted { by: String },
}

impl Record {
    /// What the last run has found about a limit that the pods still have, and that is among `values`.
    pub(crate) fn throttling_warning(&self, values: &ContainerResources) -> Option<String> {
        let run = self.run.as_ref().filter(|run| run.is_validated())?;
        let finding = run.throttling()?;
        let limit = values.get(&*finding.container)?.get(ResourceKey::LimitsCpu)?;
        (Millicores::new(limit) == finding.limit).then(|| format!("run {} has found that {finding}", run.started.run))
    }
}

impl Run {
    /// The record of a step, created on demand. A step that selects no new pod has one too.
    pub(super) fn step_record(&mut self, step: usize, started: Timestamp) -> &mut StepRecord {
        let index = self.steps.iter().position(|record| record.step == step).unwrap_or_else(|| {
            self.steps.push(StepRecord {
                step,
                started,
                pods: 0,
                at_target: None,
                approval: None,
                passed: None,
                throttling: None,
                measurements: Vec::new(),
            });
            self.steps.len() - 1
        });
        &mut self.steps[index]
    }

    pub(crate) fn is_approved(&self, step: usize) -> bool {
        self.steps.iter().any(|record| record.step == step && matches!(record.approval, Some(Approval::Granted { .. })))
    }

    /// The latest finding of a pause.
    fn throttling(&self) -> Option<&Throttling> {
        self.steps.iter().rev().find_map(|record| record.throttling.as_deref())
    }
}

impl StepRecord {
    /// The compacted form, which keeps only the worst pod samples of each measurement.
    pub(super) fn compacted(&self) -> Self {
        let mut compacted = self.clone();
        for measurement in &mut compacted.measurements {
            measurement.pods.truncate(RETAINED_SAMPLES);
        }
        compacted
    }
}

/// Pod samples retained per measurement in a finished run.
const RETAINED_SAMPLES: usize = 5;
