//! The numbers of a measurement that a run displays.

use serde::Serialize;

use super::decimal::Decimal;
use super::{Measurement, PodMeasurement};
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
    #[serde(skip)]
    pub decisive: Decisive,
}

/// The figure that the verdict follows. It is that of the worst pod, of the first pod beyond those that may fail, or the
/// mean.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Decisive {
    pub value: Option<Decimal>,
    pub before: Option<Decimal>,
    pub allowed: Option<Decimal>,
    pub is_suspect: bool,
    /// The canary pods that it covers.
    pub pods: usize,
}

impl Decisive {
    fn of_pod(pod: Option<&PodMeasurement>, pods: usize) -> Self {
        Self {
            value: pod.and_then(|pod| pod.sample.state.value()),
            before: pod.and_then(|pod| pod.baseline),
            allowed: pod.and_then(|pod| pod.cutoff),
            is_suspect: pod.is_some_and(|pod| pod.fails != Fails::No),
            pods,
        }
    }

    fn of(measurement: &Measurement) -> Self {
        let canary = &measurement.canary;
        let mut measured = measurement.pods.iter().filter(|pod| pod.sample.state.value().is_some());
        match measurement.basis {
            // An OOM kill fails the step under every aggregation.
            _ if !measurement.oom_containers().is_empty() => Self::of_pod(measured.next(), canary.pods),
            Basis::WorstPod => Self::of_pod(measured.next(), canary.pods),
            Basis::PodAfter(tolerated) => {
                Self::of_pod(measured.clone().nth(tolerated).or_else(|| measured.next_back()), canary.pods)
            }
            Basis::Mean { allowed, is_suspect } => {
                let pods = if canary.mean.is_some() { canary.measured() } else { canary.pods };
                Self { value: canary.mean, before: canary.baseline, allowed: Some(allowed), is_suspect, pods }
            }
        }
    }
}

/// How a measurement's pods give its verdict.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Basis {
    #[default]
    WorstPod,
    /// This many pods may fail.
    PodAfter(usize),
    Mean {
        allowed: Decimal,
        is_suspect: bool,
    },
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
            decisive: Decisive::of(measurement),
        }
    }
}
