//! Decides whether the metrics of a canary pod are worse than they would be without the resize.
//!
//! A fixed threshold alone fails workloads that were already throttled. A pod must therefore also exceed the mean of
//! the control group by a margin. It must exceed its own baseline by that margin too, after a correction for how far
//! the control group has drifted since then. The highest of these three bounds is the pod's cutoff.
//!
//! For example, take a threshold of 0.25 and a margin of 0.10. If all pods have always been throttled in 30 % of their
//! periods, the cutoff is 0.40, and a canary pod at 0.35 passes.
//!
//! A second comparison with much higher cutoffs finds severe harm, which needs no control group.
//!
//! # Margins
//!
//! On a real node, a margin of 0.10 over the control group failed about 1 % of unchanged pods in a window of a minute,
//! where the threshold alone failed 37 %. It still detects a decrease of the limit by a third or more.
//! `benches/README.md` has the experiment.
//!
//! # Without a control group
//!
//! An idle control group has a throttling ratio of 0 if every pod was idle in the baseline. Otherwise it counts as no
//! control group, because a leader may always be busier than the other pods.
//!
//! For latency and errors, a pod is compared with the higher of its own baseline and the mean baseline.

use std::collections::BTreeMap;

use crate::core::analysis::evaluator::{EvaluatorRules, SevereRule};
use crate::core::analysis::measurement::decimal::Decimal;
use crate::core::analysis::measurement::expected::AnalysisGroup;
use crate::core::analysis::measurement::sample::{PodSample, SampleClass, SampleState, SampleValue};
use crate::core::analysis::verdict::oom::OomKills;
use crate::core::model::pod::PodUid;

/// Margin over the baseline when there is no control group. It is wide because load varies with the time of day, and
/// exceeding it denies nothing.
const MARGIN_WITHOUT_CONTROL: Decimal = Decimal::percent(30);

/// Above this ratio, throttling is saturated and CPU usage is judged instead: halving the limit of a busy loop moved
/// the ratio by less than the noise, while CPU usage halved exactly.
const SATURATION_RATIO: Decimal = Decimal::percent(60);

/// The highest cutoff for severe throttling in a pod that was not saturated. The margin alone would put it above 1.
const SEVERE_CEILING: Decimal = Decimal::percent(95);

/// The smallest margin of a metric that compresses near its upper bound.
const MIN_COMPRESSED_MARGIN: Decimal = Decimal::percent(2);

/// The cutoff of a pod whose harm cannot be called severe. No metric reaches it.
const UNREACHABLE: Decimal = Decimal::MAX;

/// What a comparison fails a pod for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Harm {
    /// Harm that the control group does not share.
    Any,
    /// The same values, without a control group to rule out another cause.
    Unattributed,
    Severe,
}

/// The samples of one measurement, and baseline samples of the same pods from before the run's first write.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ComparisonSamples<'a> {
    /// Canary and control.
    pub current: &'a [PodSample],
    pub baseline: &'a [PodSample],
}

/// Whether a pod fails.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Fails {
    No,
    /// The value is unknown, or there is no control group to compare it with.
    Perhaps,
    Yes,
}

/// A canary pod compared with its cutoff.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct JudgedPod<'a> {
    pub sample: &'a PodSample,
    pub baseline: Option<&'a SampleValue>,
    /// The pod fails above this cutoff.
    pub cutoff: Decimal,
    pub fails: Fails,
    /// The pod uses all of a new limit that is below its previous usage.
    pub capped: bool,
    /// OOM kills that began with the resize. They fail the step, whatever the aggregation.
    pub oom_kills: Option<OomKills>,
}

/// Statistics of the control group.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct ControlStats {
    /// Mean of the measured control pods; `None` without a usable control group.
    pub mean: Option<Decimal>,
    /// Mean change since the baseline, over control pods measured both times.
    pub drift: Option<Decimal>,
    /// Current and baseline CPU usage of those pods, in millicores.
    pub usage: Option<(u64, u64)>,
    /// The number of control pods that had enough load to be measured.
    pub measured_pods: usize,
}

/// The comparison of canary and control pods in one measurement.
pub(crate) struct Comparison<'a> {
    pub rules: &'a EvaluatorRules,
    pub control: ControlStats,
    /// Canary pods that are expected to have a value.
    pub judged: Vec<JudgedPod<'a>>,
    harm: Harm,
    baselines: BTreeMap<&'a PodUid, &'a SampleValue>,
    /// Every pod with a known baseline was idle.
    was_idle: bool,
    mean_baseline: Option<Decimal>,
    /// The most OOM kills in a control pod during the run.
    control_oom_kills: u64,
}

impl<'a> Comparison<'a> {
    pub(crate) fn new(rules: &'a EvaluatorRules, samples: ComparisonSamples<'a>) -> Self {
        Self::for_harm(Harm::Any, rules, samples)
    }

    pub(crate) fn for_harm(harm: Harm, rules: &'a EvaluatorRules, samples: ComparisonSamples<'a>) -> Self {
        let baselines = samples.baseline.iter().filter_map(|sample| Some((&sample.uid, sample.state.measured()?)));
        let baselines = baselines.collect::<BTreeMap<_, _>>();
        let control =
            if rules.margin.is_some() { ControlStats::of(samples, &baselines) } else { ControlStats::default() };
        let mean_baseline = Decimal::mean(baselines.values().map(|baseline| baseline.value));
        let control_pods = samples.current.iter().filter(|sample| sample.group == AnalysisGroup::Control);
        let kills = control_pods
            .filter_map(|sample| OomKills::since(baselines.get(&sample.uid).copied(), sample.state.measured()?));
        let control_oom_kills = kills.map(|kills| kills.count).max().unwrap_or(0);
        let was_idle = baselines.is_empty() && samples.baseline.iter().any(|sample| sample.state == SampleState::Idle);
        let judged = Vec::new();
        let mut comparison =
            Self { rules, control, judged, harm, baselines, was_idle, mean_baseline, control_oom_kills };
        comparison.judged = samples
            .current
            .iter()
            .filter(|sample| sample.group == AnalysisGroup::Canary && sample.state.class() != SampleClass::Excluded)
            .map(|sample| comparison.judge(sample))
            .collect();
        comparison
    }

    fn judge(&self, sample: &'a PodSample) -> JudgedPod<'a> {
        let baseline = self.baselines.get(&sample.uid).copied();
        let baseline_value = baseline.map(|baseline| baseline.value);
        let cutoff = self.cutoff(baseline_value);
        let oom_kills =
            sample.state.measured().and_then(|now| OomKills::caused_by_resize(baseline, now, self.control_oom_kills));
        let fails = match (sample.state.measured(), sample.state.class()) {
            _ if oom_kills.is_some() => Fails::Yes,
            (Some(now), _) if self.is_saturated(baseline_value) => {
                return self.judge_by_usage(sample, now, baseline, cutoff);
            }
            // The lower confidence bound is not above the cutoff, so the excess may be a sampling error.
            (Some(now), _) if now.value > cutoff && sample.at_least.is_some_and(|bound| bound <= cutoff) => {
                Fails::Perhaps
            }
            (Some(now), _) if now.value > cutoff => self.result_above_cutoff(),
            (Some(_), _) | (None, SampleClass::Idle | SampleClass::Excluded | SampleClass::Measured) => Fails::No,
            (None, SampleClass::Unknown) if sample.at_least.is_some_and(|bound| bound > cutoff) => {
                self.result_above_cutoff()
            }
            (None, SampleClass::Unknown) if self.rules.upper_bound.is_some_and(|bound| bound <= cutoff) => Fails::No,
            (None, SampleClass::Unknown) => Fails::Perhaps,
        };
        JudgedPod { sample, baseline, cutoff, fails, capped: false, oom_kills }
    }

    /// The number of judged pods of this class.
    pub(crate) fn count(&self, class: SampleClass) -> usize {
        self.judged.iter().filter(|pod| pod.sample.state.class() == class).count()
    }

    /// The cutoff for a pod with this baseline.
    pub(crate) fn cutoff(&self, baseline: Option<Decimal>) -> Decimal {
        match self.harm {
            Harm::Any | Harm::Unattributed => self.ordinary_cutoff(baseline),
            Harm::Severe => self.severe_cutoff(baseline).unwrap_or(UNREACHABLE).max(self.ordinary_cutoff(baseline)),
        }
    }

    /// The pod's cutoff for display, which is the ordinary one if no value could be severe.
    pub(crate) fn shown_cutoff(&self, pod: &JudgedPod<'_>) -> Decimal {
        if pod.cutoff == UNREACHABLE {
            self.ordinary_cutoff(pod.baseline.map(|baseline| baseline.value))
        } else {
            pod.cutoff
        }
    }

    /// `None` if the evaluator has no such rule. With nothing else to compare with, the reference is the threshold.
    fn severe_cutoff(&self, baseline: Option<Decimal>) -> Option<Decimal> {
        let SevereRule { factor, margin } = self.rules.severe?;
        let before = baseline.or(self.mean_baseline).or(self.was_idle.then_some(Decimal::ZERO));
        let reference = self.rules.margin.and(before.max(self.control.mean)).unwrap_or(self.rules.threshold);
        let cutoff = reference.times(Decimal::from_integer(factor)).plus(margin);
        Some(if self.rules.saturates && reference <= SATURATION_RATIO { cutoff.min(SEVERE_CEILING) } else { cutoff })
    }

    fn ordinary_cutoff(&self, baseline: Option<Decimal>) -> Decimal {
        let EvaluatorRules { threshold, margin, relative_margin, min_margin, .. } = *self.rules;
        let Some(margin) = margin else { return threshold };
        let margin_over = |value: Decimal| match (relative_margin, min_margin) {
            (Some(share), _) => value.times(share).max(margin),
            (None, Some(min)) => value.max(min).min(margin),
            (None, None) => margin,
        };
        let plus_margin = |value: Decimal| value.plus(self.compressed(margin_over(value), value));
        let has_scaled_margin = relative_margin.or(min_margin).is_some();
        let control_cutoff = self.control.mean.map(plus_margin);
        let baseline_cutoff = match (baseline, self.control.mean, self.control.drift) {
            (Some(baseline), Some(_), Some(drift)) => Some(plus_margin(baseline.plus(drift))),
            // With a scaled margin, the threshold may be below the workload's usual value, so a low or missing baseline
            // is raised to the mean of all baselines. Load may have changed, which scales a value, so the scaled part of
            // the margin counts twice.
            (_, None, _) if has_scaled_margin => baseline.max(self.mean_baseline).map(|baseline| {
                let scaled = relative_margin.map_or(baseline.min(margin), |share| baseline.times(share));
                baseline.plus(margin_over(baseline).max(scaled.plus(scaled)))
            }),
            (Some(baseline), None, _) => {
                Some(baseline.plus(self.compressed(MARGIN_WITHOUT_CONTROL.max(margin), baseline)))
            }
            (None, _, _) | (Some(_), Some(_), None) => None,
        };
        [control_cutoff, baseline_cutoff].into_iter().flatten().fold(threshold, Decimal::max)
    }

    /// For a metric that compresses, limits a margin to half of the distance from `value` to 1.
    fn compressed(&self, margin: Decimal, value: Decimal) -> Decimal {
        let half_of_the_rest = Decimal::ONE.minus(value).times(Decimal::percent(50));
        if self.rules.compresses { margin.min(half_of_the_rest.max(MIN_COMPRESSED_MARGIN)) } else { margin }
    }

    /// The result for a pod above its cutoff. Relative rules need a control group for a definite failure, unless the
    /// harm is severe.
    pub(crate) fn result_above_cutoff(&self) -> Fails {
        let lacks_control = self.rules.margin.is_some() && self.control.mean.is_none();
        if lacks_control && self.harm == Harm::Any { Fails::Perhaps } else { Fails::Yes }
    }

    pub(crate) fn is_saturated(&self, baseline: Option<Decimal>) -> bool {
        self.rules.saturates
            && [self.control.mean, baseline].into_iter().flatten().any(|value| value > SATURATION_RATIO)
    }

    /// Judges a saturated pod by its CPU usage. The pod fails if it uses all of its new limit, its usage is well below
    /// its baseline, and the control group's usage is unchanged.
    fn judge_by_usage(
        &self,
        sample: &'a PodSample,
        now: &SampleValue,
        baseline: Option<&'a SampleValue>,
        cutoff: Decimal,
    ) -> JudgedPod<'a> {
        let baseline_usage = baseline.and_then(|baseline| baseline.usage);
        let (fails, capped) = match (now.usage, now.limit, baseline_usage) {
            (Some(usage), Some(limit), Some(baseline_usage)) => {
                let capped = self.is_capped(usage, limit, baseline_usage);
                (if capped { self.result_when_capped() } else { Fails::No }, capped)
            }
            _ if now.value > self.rules.threshold => (Fails::Perhaps, false),
            _ => (Fails::No, false),
        };
        JudgedPod { sample, baseline, cutoff, fails, capped, oom_kills: None }
    }

    /// Whether usage is at least 90 % of the limit, and at most 80 % of the baseline, or a third for severe harm.
    pub(crate) fn is_capped(&self, usage: u64, limit: u64, baseline: u64) -> bool {
        let has_fallen = match self.harm {
            Harm::Any | Harm::Unattributed => usage * 10 <= baseline * 8,
            Harm::Severe => usage * 3 <= baseline,
        };
        usage * 10 >= limit * 9 && has_fallen
    }

    /// A capped pod fails only if the control group's usage stayed within 10 % of its baseline, or if the harm is severe.
    pub(crate) fn result_when_capped(&self) -> Fails {
        match self.control.usage {
            _ if self.harm != Harm::Any => Fails::Yes,
            Some((now, baseline)) if now * 10 >= baseline * 9 && now * 10 <= baseline * 11 => Fails::Yes,
            Some(_) | None => Fails::Perhaps,
        }
    }

    /// Current and baseline CPU usage of the canary pods measured both times, in millicores.
    pub(crate) fn canary_usage(&self) -> Option<(u64, u64)> {
        paired_usage(self.judged.iter().filter_map(|pod| Some((pod.sample.state.measured()?, pod.baseline?))))
    }

    /// Whether both groups use less than 70 % of their baseline CPU, through contention or lower load. The absence of
    /// throttling then does not show that the new limit is sufficient.
    pub(crate) fn usage_fell_in_both_groups(&self) -> bool {
        // Usage is rounded down to millicores, which alone makes 3 look like 2.
        let fell = |usage: Option<(u64, u64)>, pods: usize| {
            usage.is_some_and(|(now, baseline)| (now + pods as u64) * 10 <= baseline * 7)
        };
        self.rules.saturates
            && fell(self.canary_usage(), self.judged.len())
            && fell(self.control.usage, self.control.measured_pods)
    }

    /// Whether the control group crossed the threshold and rose by more than the margin, which points to a cause other
    /// than the resize.
    pub(crate) fn control_crossed_threshold(&self) -> bool {
        let ControlStats { mean: Some(mean), drift: Some(drift), .. } = self.control else { return false };
        let threshold = self.rules.threshold;
        // With a relative margin, the threshold is only a floor, and crossing it is not an incident.
        let crossed = self.rules.relative_margin.is_none() && mean > threshold && mean.minus(drift) <= threshold;
        crossed && self.rules.margin.is_some_and(|margin| drift > margin)
    }
}

fn paired_usage<'a>(pairs: impl Iterator<Item = (&'a SampleValue, &'a SampleValue)>) -> Option<(u64, u64)> {
    pairs
        .filter_map(|(now, baseline)| Some((now.usage?, baseline.usage?)))
        .reduce(|sum, (now, baseline)| (sum.0 + now, sum.1 + baseline))
}

impl ControlStats {
    /// Requires values for at least half of the expected control pods; fewer are not representative.
    fn of(samples: ComparisonSamples<'_>, baselines: &BTreeMap<&PodUid, &SampleValue>) -> Self {
        let control = || samples.current.iter().filter(|sample| sample.group == AnalysisGroup::Control);
        let count = |class| control().filter(|sample| sample.state.class() == class).count();
        let measured_pods = count(SampleClass::Measured);
        let (known, unknown) = (measured_pods + count(SampleClass::Idle), count(SampleClass::Unknown));
        if known < unknown {
            return Self::default();
        }
        let paired = control()
            .filter_map(|sample| Some((sample.state.measured()?, *baselines.get(&sample.uid)?)))
            .collect::<Vec<_>>();
        // Idle pods are a valid control group only if all pods were idle before, since a leader may always be busier.
        let was_idle = samples.baseline.iter().all(|sample| sample.state.class() == SampleClass::Idle);
        let idle_mean = (known > 0 && was_idle && !samples.baseline.is_empty()).then_some(Decimal::ZERO);
        Self {
            mean: Decimal::mean(control().filter_map(|sample| sample.state.value())).or(idle_mean),
            drift: Decimal::mean(paired.iter().map(|(now, baseline)| now.value.minus(baseline.value))),
            usage: paired_usage(paired.into_iter()),
            measured_pods,
        }
    }
}
