//! What the checks of a plan or result do not cover, in a few plain lines. `-o wide` and `status` have the details.

use crate::core::evidence::scope::{CheckScope, Gap, OptionalCheck};
use crate::core::evidence::{CheckResult, Checks};
use crate::render::term::text;

/// The most lines that caveats take on a terminal.
const MAX_LINES: usize = 3;

/// A phrase in the reason of a gap or in a remark, and the cause in plain words.
const CAUSES: [(&str, &str); 8] = [
    ("HTTP server metrics", "no request metrics"),
    ("container_pressure_", "no PSI"),
    ("PSI", "no PSI"),
    ("nodes were quiet", "quiet nodes"),
    ("no Prometheus is configured", "no Prometheus"),
    ("Prometheus has no", "no metrics"),
    ("applied to no pod", "too little data"),
    ("no node", "no room; see --verify-startup=replace"),
];

/// A phrase in a remark that only says that something was not checked, and what that is, if it is worth a mention.
const SUBJECTS: [(&str, Option<&str>); 3] = [
    ("under contention", Some("CPU contention")),
    ("OOM-killed child processes", Some("OOM kills of child processes")),
    ("only for OOM kills", None),
];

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
    pub remarks: Vec<&'a str>,
    /// The checks that were not requested.
    pub unrequested: Vec<&'static str>,
    /// How many of the workloads have one replica.
    pub single_replicas: usize,
    pub workloads: usize,
}

fn cause_of(reason: &str) -> &str {
    const MAX_WIDTH: usize = 30;
    let known = CAUSES.iter().find(|(phrase, _)| reason.contains(phrase)).map(|(_, cause)| *cause);
    known.unwrap_or(if text::width(reason) <= MAX_WIDTH { reason } else { "" })
}

fn subjects_of(gap: &Gap) -> Vec<&str> {
    match (gap.subject.as_str(), gap.check) {
        ("", OptionalCheck::Metrics) => vec!["metrics"],
        ("", OptionalCheck::Startup) => vec!["startup"],
        ("cpu-starvation", _) => vec!["CPU starvation"],
        (subject, _) => subject.split(" or ").collect(),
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
            remarks: runs.iter().flat_map(|(_, scope, _)| &scope.remarks).map(String::as_str).collect(),
            unrequested: metrics.into_iter().chain(startup).collect(),
            single_replicas: runs.iter().filter(|(.., is_single)| *is_single).count(),
            workloads: runs.len(),
        }
    }

    pub(crate) fn single_replica_line(&self) -> Option<String> {
        let subject = match (self.single_replicas, self.workloads) {
            (0, _) => return None,
            (_, 1) => "one replica".to_owned(),
            (count, _) => format!("one replica in {}", text::plural(count, "workload")),
        };
        Some(format!("{subject}: no canary and no control group"))
    }

    /// The subjects that were not checked, grouped by their cause.
    fn not_checked(&self) -> Vec<(&str, Vec<&str>)> {
        let gaps = self
            .gaps
            .iter()
            .flat_map(|gap| subjects_of(gap).into_iter().map(|subject| (subject, cause_of(&gap.reason))));
        let remarks = self.remarks.iter().filter_map(|remark| {
            Some((SUBJECTS.iter().find(|(phrase, _)| remark.contains(phrase))?.1?, cause_of(remark)))
        });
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
        let mut remarks = self.remarks.clone();
        remarks.retain(|remark| SUBJECTS.iter().all(|(phrase, _)| !remark.contains(phrase)));
        remarks.sort_unstable();
        remarks.dedup();
        let with = |has_causes: bool| {
            let group = |(cause, subjects): (&str, Vec<&str>)| match subjects.split_last() {
                Some((last, first @ [_, ..])) if has_causes && !cause.is_empty() => {
                    format!("{} and {last} ({cause})", first.join(", "))
                }
                Some((only, [])) if has_causes && !cause.is_empty() => format!("{only} ({cause})"),
                _ => subjects.join(", "),
            };
            let groups = self.not_checked().into_iter().map(group).collect::<Vec<_>>();
            let not_checked = (!groups.is_empty()).then(|| format!("not checked: {}", groups.join(", ")));
            let lines = self
                .single_replica_line()
                .into_iter()
                .chain(not_checked)
                .chain(remarks.iter().map(|remark| (*remark).to_owned()));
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
