//! What the checks of a plan or result do not cover, in a few plain lines. `-o wide` and `status` have the details.

use crate::core::analysis::caveat::{Gap, GapReason, OptionalCheck, Remark};
use crate::core::analysis::evaluators::cpu_starvation;
use crate::core::analysis::series::metric_names::{CPU_WAITING, MEMORY_STALLED};
use crate::core::record::evidence::scope::CheckScope;
use crate::core::record::evidence::{CheckResult, Checks};
use crate::render::term::text;

/// The most lines that caveats take on a terminal.
const MAX_LINES: usize = 3;

pub(crate) const ONE_REPLICA: &str = "one pod: no canary, and no other pod to compare with";
const NO_METRICS: &str = "no metrics";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Detail {
    /// For lines of this width.
    Brief(usize),
    Full,
}

impl Detail {
    pub(crate) const fn new(is_wide: bool, columns: usize) -> Self {
        if is_wide { Self::Full } else { Self::Brief(columns) }
    }
}

/// The caveats of one workload, or of several together.
#[derive(Default)]
pub(crate) struct Caveats<'a> {
    pub gaps: Vec<&'a Gap>,
    pub remarks: Vec<&'a Remark>,
    /// The checks that were not requested.
    pub unrequested: Vec<&'static str>,
    /// How many of the workloads have one replica.
    pub single_replicas: usize,
    pub workloads: usize,
    /// The run is still to come.
    pub is_forecast: bool,
}

/// The reason in a few words; empty if it has no short form.
fn cause_of(reason: &GapReason) -> &str {
    const MAX_WIDTH: usize = 30;
    match reason {
        GapReason::NoRequestMetrics => "no request metrics",
        GapReason::NoSeries(metric) if metric == CPU_WAITING || metric == MEMORY_STALLED => "no pressure metrics",
        GapReason::NoPsi | GapReason::UnknownContention => "no pressure metrics",
        GapReason::NoSeriesWithLabels => "no series match --prometheus-label",
        GapReason::QuietNodes => "quiet nodes",
        GapReason::NotRequested => "not requested",
        GapReason::NoPrometheus(_) => "no Prometheus",
        GapReason::NoSeriesAtAll | GapReason::NoSeries(_) | GapReason::NoBuckets(_) => NO_METRICS,
        GapReason::AppliedToNoPod => "too little data",
        GapReason::NoNodeForTrial | GapReason::NoRoomForTrial => "no room; see --verify-startup=replace",
        GapReason::Other(text) if text::width(text) <= MAX_WIDTH => text,
        GapReason::NeedsMemoryShortage | GapReason::Other(_) => "",
    }
}

fn subjects_of(gap: &Gap) -> Vec<&str> {
    match gap.check {
        OptionalCheck::Metrics if gap.subject.is_empty() => vec!["metrics"],
        OptionalCheck::Startup if gap.subject.is_empty() => vec!["startup"],
        _ => {
            gap.subject.parts().map(|part| if part == cpu_starvation::NAME { "CPU starvation" } else { part }).collect()
        }
    }
}

impl<'a> Caveats<'a> {
    /// For the checks of each run, their scope, and whether it had a single pod.
    pub(crate) fn of_runs(runs: &[(Checks, &'a CheckScope, bool)]) -> Self {
        let unrequested = |result: fn(&Checks) -> CheckResult, of_all, of_some| {
            let count = runs.iter().filter(|(checks, ..)| result(checks) == CheckResult::NotChecked).count();
            (count > 0).then_some(if count == runs.len() { of_all } else { of_some })
        };
        let metrics = unrequested(|checks| checks.metrics, "metrics", "metrics of some workloads");
        let startup = unrequested(|checks| checks.startup, "startup", "startup of some workloads");
        Self {
            gaps: runs.iter().flat_map(|(_, scope, _)| &scope.not_checked).collect(),
            remarks: runs.iter().flat_map(|(_, scope, _)| &scope.remarks).collect(),
            unrequested: metrics.into_iter().chain(startup).collect(),
            single_replicas: runs.iter().filter(|(.., is_single)| *is_single).count(),
            workloads: runs.len(),
            is_forecast: false,
        }
    }

    pub(crate) fn single_replica_line(&self) -> Option<String> {
        match (self.single_replicas, self.workloads) {
            (0, _) => None,
            (_, 1) => Some(ONE_REPLICA.to_owned()),
            (count, _) => Some(format!("{}: {ONE_REPLICA}", text::plural(count, "workload"))),
        }
    }

    /// The subjects that were not checked, grouped by their cause.
    fn not_checked(&self) -> Vec<(&str, Vec<&str>)> {
        let gaps = self
            .gaps
            .iter()
            .flat_map(|gap| subjects_of(gap).into_iter().map(|subject| (subject, cause_of(&gap.reason))));
        let lacks_counter = self.remarks.contains(&&Remark::NoChildKillCounter);
        let remarks = lacks_counter.then_some(("OOM kills of child processes", NO_METRICS));
        let mut groups = Vec::<(&str, Vec<&str>)>::new();
        for (subject, cause) in gaps.chain(remarks).chain(self.unrequested.iter().map(|subject| (*subject, ""))) {
            if groups.iter().all(|(_, subjects)| !subjects.contains(&subject)) {
                match groups.iter_mut().find(|(known, _)| *known == cause) {
                    Some((_, subjects)) => subjects.push(subject),
                    None => groups.push((cause, vec![subject])),
                }
            }
        }
        groups
    }

    /// Sanitized lines that take at most [`MAX_LINES`] when they are wrapped to `columns`. If they need more, the causes are
    /// dropped, and then the last lines.
    pub(crate) fn brief(&self, columns: usize) -> Vec<String> {
        // The other remarks only say that something was not checked.
        let remarks = self.remarks.iter().filter(|remark| matches!(remark, Remark::Other(_)));
        let mut remarks = remarks.map(ToString::to_string).collect::<Vec<_>>();
        remarks.sort_unstable();
        remarks.dedup();
        let label = if self.is_forecast { "will not be checked" } else { "not checked" };
        let with = |has_causes: bool| {
            let group = |(cause, subjects): (&str, Vec<&str>)| match subjects.split_last() {
                Some((last, first @ [_, ..])) if has_causes && !cause.is_empty() => {
                    format!("{} and {last} ({cause})", first.join(", "))
                }
                Some((only, [])) if has_causes && !cause.is_empty() => format!("{only} ({cause})"),
                _ => subjects.join(", "),
            };
            let groups = self.not_checked().into_iter().map(group).collect::<Vec<_>>();
            let not_checked = (!groups.is_empty()).then(|| format!("{label}: {}", groups.join(", ")));
            let lines = self.single_replica_line().into_iter().chain(not_checked).chain(remarks.iter().cloned());
            lines.map(|line| text::sanitize(&line).into_owned()).collect::<Vec<_>>()
        };
        let wrapped = |lines: &[String]| {
            lines.iter().flat_map(|line| text::wrap(line, columns, usize::MAX)).map(String::from).collect::<Vec<_>>()
        };
        [true, false].map(with).into_iter().find(|lines| wrapped(lines).len() <= MAX_LINES).unwrap_or_else(|| {
            let more = format!("{} more with -o wide, or in `status`", text::ELLIPSIS);
            wrapped(&with(false)).into_iter().take(MAX_LINES - 1).chain([more]).collect()
        })
    }
}
