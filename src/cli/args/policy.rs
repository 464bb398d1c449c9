//! The run policy flags. An unset flag falls back to the recommendation file, then to the default.

use std::time::Duration;

use clap::Args;
use clap::builder::{PossibleValue, TypedValueParser};

use super::analysis::AnalysisFlags;
use super::global::{DEFAULT_HEADING, choice};
use crate::core::model::recommendation::steps::Steps;
use crate::core::record::persist::Persist;
use crate::core::record::run::pause::Pause;
use crate::core::record::run::policy::{OnDeferred, OnInfeasible, PolicyPatch, parse_duration, parse_timeout};
use crate::core::record::startup::StartupMode;

// Each flag is a field of `spec.policy` in the recommendation file.
#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "Run options")]
pub struct PolicyFlags {
    /// Analyze every decrease, or none with =false
    ///
    /// By default, a lower limit gets a trial pod and an analysis, and a CPU request below the usage gets an analysis.
    /// The plan and the result list what is not checked. With --verify, several workloads run at once: see --parallel.
    #[arg(long, help_heading = DEFAULT_HEADING, num_args = 0..=1, default_missing_value = "true", require_equals = true, value_name = "BOOL", hide_possible_values = true)]
    pub verify: Option<bool>,
    /// Total pods after each step [default: 10%,25%,50%,100%]
    ///
    /// A comma-separated list of percentages of the eligible pods, such as 25%, or pod counts, such as 3.
    #[arg(long, help_heading = DEFAULT_HEADING, value_name = "SHARES")]
    pub steps: Option<Steps>,
    /// Wait after each step, or manual [default: 1m, or none for most increases]
    ///
    /// With manual, you approve each step after the first. On a terminal, kapr prompts; otherwise it exits with 9, and
    /// you run `resume`. --yes does not approve steps.
    #[arg(long, help_heading = DEFAULT_HEADING, value_name = "DURATION", value_parser = Pause::parse)]
    pub pause: Option<Pause>,
    /// How long the pods of a step must stay ready [default: 10s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub min_ready: Option<Duration>,
    /// Maximum number of resizes in flight; at most 10 per node [default: 10000]
    #[arg(long, value_name = "N", value_parser = at_least_one)]
    pub max_in_flight: Option<usize>,
    /// Maximum number of pods restarting at once, when `resizePolicy` is `RestartContainer` [default: 1]
    #[arg(long, value_name = "N", value_parser = at_least_one)]
    pub max_unavailable: Option<usize>,
    /// Fail the run if a pod does not reach the target this long after its patch [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = parse_timeout)]
    pub resize_timeout: Option<Duration>,
    /// Fail the run if a resize stays Deferred for this long [default: 10m]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub deferred_timeout: Option<Duration>,
    /// What to do with a pod that stays Deferred [default: fail]
    #[arg(long, value_name = "ACTION", value_parser = on_deferred())]
    pub on_deferred: Option<OnDeferred>,
    /// What to do with a pod whose resize is Infeasible [default: fail]
    #[arg(long, value_name = "ACTION", value_parser = on_infeasible())]
    pub on_infeasible: Option<OnInfeasible>,
    /// Allow changes that cannot be undone in place
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true, value_name = "BOOL")]
    pub allow_one_way: Option<bool>,
    /// Allow resizes that preempt lower-priority pods (Kubernetes 1.38 and later)
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true, value_name = "BOOL")]
    pub allow_preemption: Option<bool>,
    /// Skip pods from older templates
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true, value_name = "BOOL")]
    pub only_current: Option<bool>,
    /// Require this much usage history in Prometheus, and refuse memory limits below the usage in that period
    #[arg(long, value_name = "DURATION", value_parser = parse_timeout)]
    pub require_history: Option<Duration>,
    /// How to persist the validated values: `adopt` writes them to the pod template without replacing pods;
    /// `AdmissionOnNextPodTemplateChange` (or `template`) applies them at the next template change; `pods` also applies
    /// them to new pods until then [default: none]
    #[arg(long, value_name = "MODE", value_parser = persist())]
    pub persist: Option<Persist>,
    /// With --persist: warn users who change the workload with kubectl
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true, value_name = "BOOL")]
    pub persist_warn: Option<bool>,
    /// Check that a new pod can start with the values
    ///
    /// The pod must become ready within --resize-timeout and stay ready for --min-ready.
    /// MODE `pod`, the default, starts an extra pod, and `replace` evicts one.
    #[arg(long, num_args = 0..=1, default_missing_value = "pod", require_equals = true, value_name = "MODE", value_parser = startup_mode())]
    pub verify_startup: Option<StartupMode>,
    /// With --persist: keep the values even if pods have been OOM-killed or are crash-looping with these values
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true, value_name = "BOOL")]
    pub allow_unhealthy: Option<bool>,
    #[command(flatten)]
    pub analysis: AnalysisFlags,
}

const EVICT_HELP: &str = "Evict the pod, if the template already has the values";

fn on_deferred() -> impl TypedValueParser<Value = OnDeferred> {
    choice([
        (PossibleValue::new("fail"), OnDeferred::Fail),
        (PossibleValue::new("skip"), OnDeferred::Skip),
        (PossibleValue::new("evict").help(EVICT_HELP), OnDeferred::Evict),
    ])
}

fn on_infeasible() -> impl TypedValueParser<Value = OnInfeasible> {
    choice([
        (PossibleValue::new("fail"), OnInfeasible::Fail),
        (PossibleValue::new("evict").help(EVICT_HELP), OnInfeasible::Evict),
    ])
}

pub(crate) fn persist() -> impl TypedValueParser<Value = Persist> {
    let next_change = PossibleValue::new("AdmissionOnNextPodTemplateChange").alias("template");
    choice([
        (PossibleValue::new("none"), Persist::None),
        (next_change, Persist::AdmissionOnNextPodTemplateChange),
        (PossibleValue::new("pods"), Persist::Pods),
        (PossibleValue::new("adopt"), Persist::Adopt),
    ])
}

pub(crate) fn startup_mode() -> impl TypedValueParser<Value = StartupMode> {
    choice([
        (PossibleValue::new("pod").help("First start a trial pod that receives no Service traffic"), StartupMode::Pod),
        (PossibleValue::new("replace").help("Evict one pod after the template is adopted"), StartupMode::Replace),
    ])
}

fn at_least_one(text: &str) -> Result<usize, String> {
    match text.parse::<usize>() {
        Ok(n) if n >= 1 => Ok(n),
        _ => Err("expected a number of pods, 1 or more".to_owned()),
    }
}

impl PolicyFlags {
    pub fn patch(&self) -> PolicyPatch {
        PolicyPatch {
            steps: self.steps.clone(),
            pause: self.pause,
            min_ready: self.min_ready,
            max_in_flight: self.max_in_flight,
            max_unavailable: self.max_unavailable,
            resize_timeout: self.resize_timeout,
            deferred_timeout: self.deferred_timeout,
            on_deferred: self.on_deferred,
            on_infeasible: self.on_infeasible,
            allow_one_way: self.allow_one_way,
            allow_preemption: self.allow_preemption,
            only_current: self.only_current,
            // The flag belongs to the source, which commands without a run have too.
            requests_only: None,
            require_history: self.require_history,
            persist: self.persist,
            persist_warn: self.persist_warn,
            verify: self.verify,
            verify_startup: self.verify_startup,
            allow_unhealthy: self.allow_unhealthy,
            analysis: self.analysis.patch(),
        }
    }
}
