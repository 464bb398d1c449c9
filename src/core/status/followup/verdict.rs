//! The verdict on one lowered value, and its sentences.

use std::time::Duration;

use jiff::Timestamp;
use serde::Serialize;

use super::Cut;
use crate::core::analysis::measurement::decimal::Decimal;
use crate::core::analysis::usage::short_duration;
use crate::core::model::recommendation::duration_text;
use crate::core::model::symptom::Symptom;
use crate::core::record::standing::timeline::Author;

/// From best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
pub(crate) enum Held {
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
    /// The change before which the baseline lies. For small cuts that add up, it is an earlier one.
    pub compared_with: Author,
    pub verdict: CutVerdict,
    pub attention: Attention,
    /// Every symptom that needs attention. The verdict has the strongest.
    pub open_findings: Vec<Finding>,
}

/// Whether a user has to act, from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
pub enum Attention {
    None,
    /// `allow` has accepted the symptom.
    Accepted,
    /// The pods cannot be seen.
    Blind,
    /// The value should be raised again, or its symptom accepted.
    Symptom,
}

/// What a confirmation rests on.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub enum Basis {
    /// The symptoms, compared with the time before the cut.
    Baseline,
    /// The symptoms of the last week alone.
    LastWeek,
    /// There is no PSI, and usage has stayed below the value.
    Usage,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CutVerdict {
    Confirmed {
        /// How much time since the run has data.
        observed: Duration,
        basis: Basis,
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
    /// The nodes report no pressure. For a request, the hours since the run in which usage reached it.
    Psi {
        metric: &'static str,
        #[serde(skip_serializing_if = "Option::is_none")]
        above_request: Option<HoursAbove>,
    },
    /// There is neither a baseline nor a whole week since the run.
    History,
    /// There is no baseline, and the last week has gaps.
    Week {
        covered_percent: u64,
    },
    /// There is no baseline, and the workload was idle in the last week.
    Work,
    /// No baseline shows whether a symptom is new.
    Baseline,
    /// There is a symptom, and the value may or may not be the cause.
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

    pub(crate) const fn needs_attention(&self) -> bool {
        matches!(self.attention, Attention::Blind | Attention::Symptom)
    }

    /// The symptom that needs attention, or would if it were not accepted.
    pub(crate) fn symptom(&self) -> Option<&Finding> {
        match &self.verdict {
            CutVerdict::Regressed(finding) => Some(finding),
            CutVerdict::Unconfirmed { doubt, .. } if self.attention != Attention::None => doubt.as_ref(),
            CutVerdict::Unconfirmed { .. } | CutVerdict::Confirmed { .. } => None,
        }
    }

    /// The symptom for which the value is to be raised. Restarts have too many other causes to reserve capacity.
    pub(crate) fn reason_to_raise(&self, reserves_capacity: bool) -> Option<Symptom> {
        let mut symptoms = self.open_findings.iter().map(|finding| finding.symptom);
        // A working set may be page cache, so the usual rule for usage decides whether it raises a request.
        let is_working_set = |symptom| symptom == Symptom::UsageAtRequest && !self.cut.slot.key.is_cpu();
        symptoms.find(|symptom| !is_working_set(*symptom) && (*symptom != Symptom::Restarts || !reserves_capacity))
    }

    /// How certain a symptom that needs attention is, as the verb of a sentence.
    pub(crate) fn regression_verb(&self) -> &'static str {
        if self.held() == Held::Regressed { "has regressed" } else { "may have regressed" }
    }

    /// The reason for the verdict.
    pub(crate) fn message(&self) -> String {
        let reason = self.reason();
        match self.attention {
            Attention::Accepted => format!("accepted: {reason}"),
            Attention::Blind if self.lacks_series() => {
                format!("{reason}: check the server, its tenant, --prometheus-label and the scrape of cAdvisor")
            }
            Attention::Symptom => {
                // The suggested `allow` accepts them all, so each is shown.
                let others = self.open_findings.iter().filter(|finding| Some(*finding) != self.symptom());
                others.fold(reason, |text, finding| format!("{text}; also {}", finding.describe(self.compared_with)))
            }
            Attention::None | Attention::Blind => reason,
        }
    }

    fn lacks_series(&self) -> bool {
        matches!(&self.verdict, CutVerdict::Unconfirmed { missing, .. } if matches!(missing[..], [Missing::Series { .. }]))
    }

    fn reason(&self) -> String {
        let author = self.compared_with;
        match &self.verdict {
            CutVerdict::Confirmed { doubt: Some(finding), .. } => {
                format!("{}, but only once", finding.describe(author))
            }
            CutVerdict::Confirmed { observed, basis: Basis::Usage, .. } => {
                format!("judged by usage, for lack of PSI: it stayed below the value for {}", short_duration(*observed))
            }
            CutVerdict::Confirmed { basis: Basis::LastWeek, .. } => "no symptom in the last week".to_owned(),
            CutVerdict::Confirmed { observed, basis: Basis::Baseline, .. } => {
                format!("no new symptom in {}, with load near the earlier peak", short_duration(*observed))
            }
            CutVerdict::Unconfirmed { missing, doubt } => {
                let doubt = doubt.iter().map(|finding| finding.describe(author));
                doubt.chain(missing.iter().map(|one| one.describe(self.cut.by))).collect::<Vec<_>>().join("; ")
            }
            CutVerdict::Regressed(finding) => finding.describe(author),
        }
    }
}

impl Symptom {
    fn figure(self, value: Decimal) -> String {
        match self {
            Self::CpuPressure | Self::MemoryPressure | Self::Throttling | Self::UsageAtRequest => {
                format!("{:.0}%", value.times(Decimal::from_integer(100)))
            }
            Self::OomKills | Self::Evictions | Self::Restarts | Self::MorePods => format!("{value:.0}"),
        }
    }
}

impl Finding {
    /// `CPU pressure reached 62% around 2026-03-02 14:00 UTC, against 3% before run 4`.
    pub(crate) fn describe(&self, author: Author) -> String {
        let label = self.symptom.label();
        let after = self.symptom.figure(self.after);
        let at = self.at.strftime("%Y-%m-%d %H:%M UTC");
        let seen = match self.symptom {
            Symptom::CpuPressure | Symptom::MemoryPressure | Symptom::Throttling => {
                format!("{label} reached {after} around {at}")
            }
            Symptom::OomKills | Symptom::Evictions => {
                format!("{label}: {after}, the last around {at}")
            }
            Symptom::UsageAtRequest => "judged by usage, the request may be too low".to_owned(),
            Symptom::Restarts => format!("{label}: at least {after}, the last around {at}"),
            Symptom::MorePods => format!("the HPA ran {after} pods around {at}"),
        };
        let Some(before) = self.before else { return seen };
        let condition = if self.symptom == Symptom::MorePods { " for the same usage" } else { "" };
        format!("{seen}, against {}{condition} before {author}", self.symptom.figure(before))
    }
}

impl Missing {
    fn describe(&self, author: Author) -> String {
        let change = if author == Author::Release { "deploy" } else { "run" };
        match self {
            Self::Time { observed } if observed.is_zero() => format!("needs a day of data since the {change}"),
            Self::Time { observed } => {
                format!("needs a day of data since the {change}, and has {}", short_duration(*observed))
            }
            Self::Data { covered_percent } => {
                format!("only {covered_percent}% of the time since the {change} has data")
            }
            Self::CpuLoad { percent_of_peak } => {
                format!("the load has reached only {percent_of_peak}% of its earlier peak without a symptom")
            }
            Self::MemoryLoad { percent_of_peak } => {
                format!("memory usage has reached only {percent_of_peak}% of its earlier peak")
            }
            Self::Series { metric } => format!("Prometheus has no {metric} series for these pods"),
            Self::Psi { metric, above_request: None } => format!("there are no pressure metrics (PSI: {metric})"),
            Self::Psi { metric, above_request: Some(HoursAbove { hours, of }) } => {
                format!(
                    "usage reached the request in {hours} of {of} hours, and there are no pressure metrics (PSI: {metric})"
                )
            }
            Self::History => format!("needs a day of history from before the {change}, or a whole week since"),
            Self::Week { covered_percent } => format!("only {covered_percent}% of the last week has data"),
            Self::Work => "the workload was idle in the last week".to_owned(),
            Self::Baseline => {
                format!("no history from before the {change} covers that, so it is unknown whether it is new")
            }
            Self::Cause => "that has no certain cause".to_owned(),
            Self::PodsWithValue => "not every running pod has the value".to_owned(),
            Self::Read { reason } => reason.clone(),
        }
    }
}
