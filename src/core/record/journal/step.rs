//! The recorded history of one step.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::core::analysis::measurement::Measurement;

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
