//! The numbers of a measurement that a run displays.

use serde::Serialize;

use super::Measurement;
use super::decimal::Decimal;
use crate::core::analysis::verdict::compare::Fails;

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct DisplayedFigure {
    pub evaluator: String,
    /// Of the worst canary pod that has a value.
    pub canary: Option<Decimal>,
    pub canary_pods: usize,
    /// The mean.
    pub control: Option<Decimal>,
    pub control_pods: usize,
    /// Of the same canary pod, as is the cutoff.
    pub baseline: Option<Decimal>,
    pub cutoff: Option<Decimal>,
    pub is_suspect: bool,
    /// A canary pod has had too little work for a value.
    pub lacks_load: bool,
}

impl From<&Measurement> for DisplayedFigure {
    fn from(measurement: &Measurement) -> Self {
        let worst = measurement.pods.iter().find(|pod| pod.sample.state.value().is_some());
        Self {
            evaluator: measurement.evaluator.clone(),
            canary: worst.and_then(|pod| pod.sample.state.value()),
            canary_pods: measurement.canary.pods,
            control: measurement.control.mean,
            control_pods: measurement.control.pods,
            baseline: worst.and_then(|pod| pod.baseline),
            cutoff: worst.and_then(|pod| pod.cutoff),
            is_suspect: worst.is_some_and(|pod| pod.fails != Fails::No),
            lacks_load: measurement.pods.iter().any(|pod| pod.sample.state.lacks_work()),
        }
    }
}
