//! The verdict on one lowered value, and its sentences.

use std::fmt;
use std::time::Duration;

use jiff::Timestamp;
use serde::Serialize;

use super::Cut;
use crate::core::analysis::decimal::Decimal;
use crate::core::model::duration_text;
use crate::core::usage::short_duration;

/// From best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
pub enum Held {
    Confirmed,
    Unconfirmed,
    Regressed,
}

impl Held {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Confirmed => "Confirmed",
            Self::Unconfirmed => "Unconfirmed",
            Self::Regressed => "Regressed",
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CheckedCut {
    pub cut: Cut,
    /// The run before which the baseline lies. For small cuts that add up, it is an earlier one.
    pub compared_with: u32,
    pub verdict: CutVerdict,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CutVerdict {
    Confirmed {
        /// How much time since the run has data.
        observed: Duration,
        /// A symptom that came only once.
        doubt: Option<Finding>,
    },
    Unconfirmed {
        missing: Vec<Missing>,
        /// A symptom that proves nothing: it came only once, or may have been there before.
        doubt: Option<Finding>,
    },
    Regressed(Finding),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub enum Symptom {
    CpuPressure,
    MemoryPressure,
    Throttling,
    OomKills,
    Evictions,
    MorePods,
}

/// A symptom since the run. The figures are shares, or numbers of incidents or pods.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Finding {
    pub symptom: Symptom,
    /// When it was worst, or last happened.
    pub at: Timestamp,
    /// `None` without history from before the run.
    pub before: Option<Decimal>,
    pub after: Decimal,
    /// Every time at which it showed.
    #[serde(skip)]
    pub times: Vec<Timestamp>,
}

/// What a confirmation lacks.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(tag = "missing", rename_all_fields = "camelCase")]
pub enum Missing {
    Time {
        #[serde(with = "duration_text")]
        observed: Duration,
    },
    /// The data since the run has gaps.
    Data {
        covered_percent: u64,
    },
    CpuLoad {
        percent_of_peak: u64,
    },
    MemoryLoad {
        percent_of_peak: u64,
    },
    Series {
        metric: &'static str,
    },
    /// The nodes report no pressure. For a request, the hours since the run in which usage exceeded it.
    Psi {
        #[serde(skip_serializing_if = "Option::is_none")]
        above_request: Option<HoursAbove>,
    },
    History,
    /// There are more OOM kills, evictions or pods than before, and the value may or may not be the cause.
    Cause,
    /// Symptoms of pods with another value say nothing about this one.
    PodsWithValue,
    /// The history or the HPAs could not be read whole.
    Read {
        reason: String,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct HoursAbove {
    pub hours: usize,
    pub of: usize,
}

impl CheckedCut {
    pub(crate) const fn held(&self) -> Held {
        match self.verdict {
            CutVerdict::Confirmed { .. } => Held::Confirmed,
            CutVerdict::Unconfirmed { .. } => Held::Unconfirmed,
            CutVerdict::Regressed(_) => Held::Regressed,
        }
    }

    pub(crate) const fn regression(&self) -> Option<&Finding> {
        if let CutVerdict::Regressed(finding) = &self.verdict { Some(finding) } else { None }
    }

    /// The reason for the verdict.
    pub(crate) fn message(&self) -> String {
        let run = self.compared_with;
        match &self.verdict {
            CutVerdict::Confirmed { doubt: Some(finding), .. } => {
                format!("{}, but only once", finding.describe(run))
            }
            CutVerdict::Confirmed { observed, doubt: None } => {
                format!("no new symptom in {}, with load near the earlier peak", short_duration(*observed))
            }
            CutVerdict::Unconfirmed { missing, doubt } => {
                let doubt = doubt.iter().map(|finding| finding.describe(run));
                missing.iter().map(ToString::to_string).chain(doubt).collect::<Vec<_>>().join("; ")
            }
            CutVerdict::Regressed(finding) => finding.describe(run),
        }
    }
}

impl Symptom {
    pub(crate) const fn label(self) -> &'static str {
        match self {
            Self::CpuPressure => "CPU pressure",
            Self::MemoryPressure => "memory pressure",
            Self::Throttling => "throttling",
            Self::OomKills => "OOM kills",
            Self::Evictions => "evictions for node memory",
            Self::MorePods => "more pods",
        }
    }

    fn figure(self, value: Decimal) -> String {
        match self {
            Self::CpuPressure | Self::MemoryPressure | Self::Throttling => {
                format!("{:.0}%", value.times(Decimal::from_integer(100)))
            }
            Self::OomKills | Self::Evictions | Self::MorePods => format!("{value:.0}"),
        }
    }
}

impl Finding {
    /// `CPU pressure reached 62% around 2026-03-02 14:00 UTC, against 3% before run 4`.
    pub(crate) fn describe(&self, run: u32) -> String {
        let label = self.symptom.label();
        let after = self.symptom.figure(self.after);
        let at = self.at.strftime("%Y-%m-%d %H:%M UTC");
        let seen = match self.symptom {
            Symptom::CpuPressure | Symptom::MemoryPressure | Symptom::Throttling => {
                format!("{label} reached {after} around {at}")
            }
            Symptom::OomKills | Symptom::Evictions => format!("{label}: {after}, the last around {at}"),
            Symptom::MorePods => format!("the HPA ran {after} pods around {at}"),
        };
        let Some(before) = self.before else { return seen };
        let condition = if self.symptom == Symptom::MorePods { " for the same usage" } else { "" };
        format!("{seen}, against {}{condition} before run {run}", self.symptom.figure(before))
    }
}

impl fmt::Display for Missing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Time { observed } if observed.is_zero() => f.write_str("needs a day of data since the run"),
            Self::Time { observed } => {
                write!(f, "needs a day of data since the run, and has {}", short_duration(*observed))
            }
            Self::Data { covered_percent } => write!(f, "only {covered_percent}% of the time since the run has data"),
            Self::CpuLoad { percent_of_peak } => {
                write!(f, "the load has reached only {percent_of_peak}% of its earlier peak without a symptom")
            }
            Self::MemoryLoad { percent_of_peak } => {
                write!(f, "memory usage has reached only {percent_of_peak}% of its earlier peak")
            }
            Self::Series { metric } => write!(f, "Prometheus has no {metric} series for these pods"),
            Self::Psi { above_request: None } => f.write_str("there is no PSI to show pressure"),
            Self::Psi { above_request: Some(HoursAbove { hours, of }) } => {
                write!(f, "there is no PSI to show pressure, and usage was above the request in {hours} of {of} hours")
            }
            Self::History => f.write_str("there is less than a day of history from before the run"),
            Self::Cause => f.write_str("a symptom has no certain cause"),
            Self::PodsWithValue => f.write_str("not every running pod has the value"),
            Self::Read { reason } => f.write_str(reason),
        }
    }
}
