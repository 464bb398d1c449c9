//! The settings of a run. Every field is a `rollout` flag and a field of the recommendation file.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::pause::{Pause, ResizeEffect};
use crate::core::analysis::policy::{AnalysisPatch, AnalysisPolicy};
use crate::core::model::recommendation::duration_text::{self, parse_unbounded};
use crate::core::model::recommendation::steps::Steps;
use crate::core::record::persist::Persist;
use crate::core::record::startup::StartupMode;

/// What to do with a pod whose resize stays Deferred for longer than the timeout.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OnDeferred {
    /// The step fails and the run is rolled back.
    #[default]
    Fail,
    /// The pod is restored to its baseline and listed in the result; the run continues without it.
    Skip,
    /// The pod is evicted. Its replacement gets the values from the template, on a node with capacity.
    Evict,
}

/// What to do with a pod whose resize is Infeasible.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OnInfeasible {
    /// The step fails and the run is rolled back.
    #[default]
    Fail,
    /// The pod is evicted, as with [`OnDeferred::Evict`].
    Evict,
}

/// The resolved settings of a run.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[expect(clippy::struct_excessive_bools, reason = "each is a separate flag")]
pub struct Policy {
    pub steps: Steps,
    pub pause: Pause,
    /// How long every pod of the step must be continuously ready.
    #[serde(with = "duration_text")]
    pub min_ready: Duration,
    /// Maximum pods that are patched but not yet at target, across all nodes.
    pub max_in_flight: usize,
    /// Maximum pods that are restarting because of their `resizePolicy`.
    pub max_unavailable: usize,
    /// A pod that is not at target this long after its patch (and not Deferred) fails the step.
    #[serde(with = "duration_text")]
    pub resize_timeout: Duration,
    /// How long a resize may stay Deferred before `on_deferred` applies.
    #[serde(with = "duration_text")]
    pub deferred_timeout: Duration,
    pub on_deferred: OnDeferred,
    #[serde(default, skip_serializing_if = "is_default")]
    pub on_infeasible: OnInfeasible,
    /// Allow changes that cannot be reverted in place.
    pub allow_one_way: bool,
    /// Allow resizes that preempt other pods (Kubernetes >= 1.38).
    #[serde(default, skip_serializing_if = "is_default")]
    pub allow_preemption: bool,
    /// Skip pods of older templates.
    pub only_current: bool,
    /// The limits of the source were left out.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub requests_only: bool,
    /// Require this much usage history, all of it below the new memory limits.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "duration_text::option")]
    pub require_history: Option<Duration>,
    /// How to persist the values once they are validated.
    #[serde(default, skip_serializing_if = "Persist::is_none")]
    pub persist: Persist,
    /// Warn users who change the workload with kubectl.
    #[serde(default, skip_serializing_if = "is_default")]
    pub persist_warn: bool,
    /// Preflight adds the checks that suit the change and are possible.
    #[serde(default, skip_serializing_if = "is_default")]
    pub verify: bool,
    /// Check that a new pod can start with the values.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verify_startup: Option<StartupMode>,
    /// Persist the values even if pods that run with them were OOM-killed or are crash-looping.
    #[serde(default, skip_serializing_if = "is_default")]
    pub allow_unhealthy: bool,
    /// Only the first step has the default pause. The preflight sets it.
    #[serde(skip)]
    pub pauses_once: bool,
    /// Pods that the metrics API shows at their new CPU limit fail a step. The preflight sets it.
    #[serde(skip)]
    pub guards_cpu_limit: bool,
    /// No flag has asked for the trial pod. The preflight sets it.
    #[serde(skip)]
    pub is_trial_optional: bool,
    /// The analysis after each pause.
    #[serde(default, skip_serializing_if = "AnalysisPolicy::is_default")]
    pub analysis: AnalysisPolicy,
}

pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Default for Policy {
    fn default() -> Self {
        Self {
            steps: Steps::default(),
            pause: Pause::Default,
            min_ready: Duration::from_secs(10),
            max_in_flight: 10_000,
            max_unavailable: 1,
            resize_timeout: Duration::from_mins(5),
            deferred_timeout: Duration::from_mins(10),
            on_deferred: OnDeferred::Fail,
            on_infeasible: OnInfeasible::Fail,
            allow_one_way: false,
            allow_preemption: false,
            only_current: false,
            requests_only: false,
            require_history: None,
            persist: Persist::None,
            persist_warn: false,
            verify: false,
            verify_startup: None,
            allow_unhealthy: false,
            pauses_once: false,
            guards_cpu_limit: false,
            is_trial_optional: false,
            analysis: AnalysisPolicy::default(),
        }
    }
}

impl Policy {
    /// Whether pods that do not fit on their node are evicted.
    pub fn evicts(&self) -> bool {
        self.on_deferred == OnDeferred::Evict || self.on_infeasible == OnInfeasible::Evict
    }

    /// The minimum duration of any step with this effect.
    pub(crate) fn min_step_duration(&self, effect: ResizeEffect) -> Duration {
        self.step_duration(effect, self.analysis.is_enabled() && !self.analysis.chosen.skips_middle_steps)
    }

    /// The minimum duration of steps with these effects.
    pub(crate) fn min_duration(&self, effects: &[ResizeEffect]) -> Duration {
        let durations = effects.iter().enumerate().map(|(index, effect)| {
            let is_middle = index > 0 && index + 1 < effects.len();
            if index > 0 && self.pauses_once {
                self.min_ready
            } else if is_middle {
                self.min_step_duration(*effect)
            } else {
                self.step_duration(*effect, self.analysis.is_enabled())
            }
        });
        durations.fold(Duration::ZERO, Duration::saturating_add)
    }

    /// The minimum time in which `adopt` resizes this many new pods. They go through the steps, without an analysis.
    pub(crate) fn min_duration_for_new_pods(&self, pods: usize, effect: ResizeEffect) -> Duration {
        let counts = self.steps.shares().iter().map(|share| share.of(pods).min(pods)).chain([pods]);
        let steps = counts.filter(|count| *count > 0).collect::<BTreeSet<_>>().len();
        let step_duration = if self.pauses_once { self.min_ready } else { self.step_duration(effect, false) };
        step_duration.saturating_mul(u32::try_from(steps).unwrap_or(u32::MAX))
    }

    /// `min_ready`, then the longer of the pause and the analysis window.
    fn step_duration(&self, effect: ResizeEffect, is_analyzed: bool) -> Duration {
        let pause = self.pause.after(effect, is_analyzed);
        let window = self.analysis.lookback.saturating_add(self.analysis.collection_lag);
        self.min_ready + if is_analyzed { pause.max(window) } else { pause }
    }

    /// The recorded form: without passwords, tokens or preflight-only settings.
    #[must_use]
    pub fn for_record(&self) -> Self {
        Self { require_history: None, ..self.redacted() }
    }

    pub(crate) fn queries_prometheus(&self) -> bool {
        self.verify || self.analysis.is_enabled() || self.require_history.is_some()
    }

    /// A copy with the Prometheus passwords and tokens redacted.
    #[must_use]
    pub fn redacted(&self) -> Self {
        let prometheus = self.analysis.prometheus.redacted();
        Self { analysis: AnalysisPolicy { prometheus, ..self.analysis.clone() }, ..self.clone() }
    }
}

/// Settings from one source: a file or the flags. Absent fields fall through to the next source.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct PolicyPatch {
    pub steps: Option<Steps>,
    pub pause: Option<Pause>,
    #[serde(with = "duration_text::option")]
    pub min_ready: Option<Duration>,
    pub max_in_flight: Option<usize>,
    pub max_unavailable: Option<usize>,
    #[serde(with = "duration_text::option")]
    pub resize_timeout: Option<Duration>,
    #[serde(with = "duration_text::option")]
    pub deferred_timeout: Option<Duration>,
    pub on_deferred: Option<OnDeferred>,
    pub on_infeasible: Option<OnInfeasible>,
    pub allow_one_way: Option<bool>,
    pub allow_preemption: Option<bool>,
    pub only_current: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requests_only: Option<bool>,
    #[serde(with = "duration_text::option")]
    pub require_history: Option<Duration>,
    pub persist: Option<Persist>,
    pub persist_warn: Option<bool>,
    pub verify: Option<bool>,
    pub verify_startup: Option<StartupMode>,
    pub allow_unhealthy: Option<bool>,
    pub analysis: Option<AnalysisPatch>,
}

impl PolicyPatch {
    /// Applies this patch on top of `policy`.
    pub(crate) fn apply_to(&self, policy: Policy) -> Policy {
        let analysis = policy.analysis;
        Policy {
            steps: self.steps.clone().unwrap_or(policy.steps),
            pause: self.pause.unwrap_or(policy.pause),
            pauses_once: policy.pauses_once,
            guards_cpu_limit: policy.guards_cpu_limit,
            is_trial_optional: policy.is_trial_optional,
            min_ready: self.min_ready.unwrap_or(policy.min_ready),
            max_in_flight: self.max_in_flight.unwrap_or(policy.max_in_flight),
            max_unavailable: self.max_unavailable.unwrap_or(policy.max_unavailable),
            resize_timeout: self.resize_timeout.unwrap_or(policy.resize_timeout),
            deferred_timeout: self.deferred_timeout.unwrap_or(policy.deferred_timeout),
            on_deferred: self.on_deferred.unwrap_or(policy.on_deferred),
            on_infeasible: self.on_infeasible.unwrap_or(policy.on_infeasible),
            allow_one_way: self.allow_one_way.unwrap_or(policy.allow_one_way),
            allow_preemption: self.allow_preemption.unwrap_or(policy.allow_preemption),
            only_current: self.only_current.unwrap_or(policy.only_current),
            requests_only: self.requests_only.unwrap_or(policy.requests_only),
            require_history: self.require_history.or(policy.require_history),
            persist: self.persist.unwrap_or(policy.persist),
            persist_warn: self.persist_warn.unwrap_or(policy.persist_warn),
            verify: self.verify.unwrap_or(policy.verify),
            verify_startup: self.verify_startup.or(policy.verify_startup),
            allow_unhealthy: self.allow_unhealthy.unwrap_or(policy.allow_unhealthy),
            analysis: match &self.analysis {
                Some(patch) => patch.apply_to(analysis),
                None => analysis,
            },
        }
    }

    /// Describes the first field that is out of range, if any.
    pub(crate) fn validation_error(&self) -> Option<String> {
        let counts = [("maxInFlight", self.max_in_flight), ("maxUnavailable", self.max_unavailable)];
        if let Some((name, _)) = counts.into_iter().find(|(_, count)| *count == Some(0)) {
            return Some(format!("{name}: must be at least 1"));
        }
        let analysis = self.analysis.as_ref();
        // The field name, its value, and whether it must be positive.
        let durations = [
            ("pause", self.pause.map(Pause::duration), false),
            ("minReady", self.min_ready, false),
            ("resizeTimeout", self.resize_timeout, true),
            ("deferredTimeout", self.deferred_timeout, false),
            ("requireHistory", self.require_history, true),
            ("analysis.lookback", analysis.and_then(|analysis| analysis.lookback), true),
            ("analysis.collectionLag", analysis.and_then(|analysis| analysis.collection_lag), false),
            ("analysis.analysisTimeout", analysis.and_then(|analysis| analysis.analysis_timeout), false),
        ];
        durations.into_iter().find_map(|(name, duration, must_be_positive)| {
            let duration = within_a_year(duration?);
            let duration = if must_be_positive { duration.and_then(not_zero) } else { duration };
            duration.err().map(|why| format!("{name}: {why}"))
        })
    }
}

/// Longer durations are probably typos, and could overflow timestamps.
pub const MAX_DURATION: Duration = Duration::from_hours(365 * 24);

/// Parses a duration of at most a year.
pub(crate) fn parse_duration(text: &str) -> Result<Duration, String> {
    within_a_year(parse_unbounded(text)?)
}

/// Parses a non-zero duration of at most a year.
pub(crate) fn parse_timeout(text: &str) -> Result<Duration, String> {
    not_zero(parse_duration(text)?)
}

pub(crate) fn within_a_year(duration: Duration) -> Result<Duration, String> {
    if duration > MAX_DURATION {
        return Err("must be at most 365d".to_owned());
    }
    Ok(duration)
}

fn not_zero(duration: Duration) -> Result<Duration, String> {
    if duration.is_zero() {
        return Err("must be greater than zero, such as 5m".to_owned());
    }
    Ok(duration)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_patch_overrides_only_the_fields_it_sets() {
        let patch: PolicyPatch = serde_json::from_str(r#"{"pause":"5s","steps":["1","100%"]}"#).unwrap();
        let got = patch.apply_to(Policy::default());
        assert_eq!(got.pause, Pause::Timed(Duration::from_secs(5)));
        assert_eq!(got.steps.to_string(), "1,100%");
        assert_eq!(got.min_ready, Policy::default().min_ready);
    }

    #[test]
    fn durations_range_from_zero_to_a_year() {
        assert_eq!(parse_duration("0s"), Ok(Duration::ZERO));
        assert_eq!(parse_duration("365d"), Ok(MAX_DURATION));
        for absurd in ["366d", "9999999y", "18446744073709551615s"] {
            assert_eq!(parse_duration(absurd).unwrap_err(), "must be at most 365d");
        }
        for text in ["abc", "", "5", "-5s", "99999999999999999999999s", "1m\u{1b}[2J"] {
            assert!(parse_duration(text).unwrap_err().contains("is not a duration"), "{text}");
        }
        assert!(parse_timeout("0s").unwrap_err().starts_with("must be greater than zero"));
    }

    #[test]
    fn a_policy_round_trips() {
        let policy = Policy { pause: Pause::Manual, ..Policy::default() };
        let text = serde_json::to_string(&policy).unwrap();
        assert_eq!(serde_json::from_str::<Policy>(&text).unwrap(), policy);
    }

    #[test]
    fn unknown_settings_and_bare_numbers_are_errors() {
        assert!(serde_json::from_str::<PolicyPatch>(r#"{"pauses":"5s"}"#).is_err());
        assert!(serde_json::from_str::<PolicyPatch>(r#"{"pause":"5"}"#).is_err());
    }
}
