//! Report text shared by HTML and Markdown. Text from the cluster passes through [`Format::quote`].

use std::collections::BTreeSet;

use jiff::Timestamp;

use super::figures::{Figure, evaluator_description, key_label};
use crate::core::base::name_list::name_list;
use crate::core::model::resources::{ContainerResources, NO_ADDED_VALUES, Resources};
use crate::core::model::suggestion::{Purpose, Verb};
use crate::core::record::run::cause::Cause;
use crate::core::record::run::outcome::RunOutcome;
use crate::core::rollout::final_check::FinalCheck;
use crate::core::status::report::{
    NewPodValues, ObservationGap, Prices, Report, ReportScope, ReportStatus, RequestsChange, RollbackOption, RunEffect,
    RunReport, TargetValue, UnknownEffect,
};
use crate::render::connection_flags::ConnectionFlags;
use crate::render::rollout::shown_steps::ShownSteps;
use crate::render::term::text::{self, join_with_and, plural};

/// A sentence and its optional command.
pub(crate) struct Advice {
    pub text: String,
    pub command: Option<String>,
}

impl Advice {
    fn new(text: &str, command: Option<String>) -> Self {
        Self { text: text.to_owned(), command }
    }
}

/// The output format, which decides how text from the cluster is quoted.
#[derive(Clone, Copy)]
pub(crate) enum Format {
    /// For HTML and JSON, whose writers do their own escaping.
    Plain,
    Markdown,
}

/// `2026-03-01 10:00 UTC`.
pub(crate) fn format_minute(at: Timestamp) -> String {
    at.strftime("%Y-%m-%d %H:%M UTC").to_string()
}

/// The symbol, label and CSS class for a run's state.
pub(crate) const fn status_badge(status: ReportStatus) -> (&'static str, &'static str, &'static str) {
    match status {
        ReportStatus::Done => ("✔", "Done", "good"),
        ReportStatus::RolledBack => ("↩", "Rolled back", "attention"),
        ReportStatus::Undone => ("↩", "Undone", "attention"),
        ReportStatus::RollbackIncomplete => ("✖", "Needs attention", "bad"),
        ReportStatus::Stopped => ("‖", "Stopped", "attention"),
        ReportStatus::InProgress => ("…", "In progress", "attention"),
        ReportStatus::Aborted => ("■", "Aborted", "quiet"),
        ReportStatus::Superseded => ("→", "Superseded", "quiet"),
    }
}

/// `2 cores of CPU instead of 6.4 cores, and …`; `None` if the requests are unchanged.
fn requests_text(change: &RequestsChange) -> Option<String> {
    let figures = [("CPU", Figure::cpu(change)), ("memory", Figure::memory(change))];
    let changed = figures.iter().filter(|(_, figure)| figure.is_changed());
    let parts = changed.map(|(name, figure)| format!("{} of {name} instead of {}", figure.after, figure.before));
    let parts = parts.collect::<Vec<_>>();
    (!parts.is_empty()).then(|| parts.join(", and "))
}

fn finds(run_report: &RunReport, problem: fn(&FinalCheck) -> bool) -> bool {
    run_report.final_check.as_ref().is_some_and(problem)
}

impl Format {
    /// Makes text from the cluster safe to include. In Markdown it becomes a code span, where markup, mentions and
    /// links are inert.
    pub(crate) fn quote(self, text: &str) -> String {
        match self {
            Self::Plain => sanitized(text),
            Self::Markdown => code_span(&sanitized(text)),
        }
    }

    fn name(self, run: &RunReport) -> String {
        self.quote(&run.workload.name)
    }

    fn reserved(self, run_report: &RunReport, change: &RequestsChange) -> String {
        let (name, pods) = (self.name(run_report), plural(change.pods, "pod"));
        let since = run_report.counted_from.map_or_default(|run| format!(", counted from before run {run}"));
        match requests_text(change) {
            Some(requests) => format!("The cluster now reserves {requests} for {pods} of {name}{since}."),
            None => format!("The cluster reserves the same capacity as before for {pods} of {name}."),
        }
    }

    /// What earlier runs still reserve, with a leading space.
    fn still_reserved(self, run_report: &RunReport) -> String {
        run_report.effect.change().map_or_default(|change| format!(" {}", self.reserved(run_report, change)))
    }

    fn success(self, run_report: &RunReport) -> String {
        let (name, run) = (self.name(run_report), &run_report.history_entry.summary);
        let passed = if run.started.task.is_adoption() {
            format!("The template of {name} got the values of earlier runs")
        } else {
            format!("The new values of {name} passed every step")
        };

        match &run_report.effect {
            _ if finds(run_report, FinalCheck::has_unhealthy_pods) => format!("{passed}, but {UNHEALTHY}."),
            _ if run_report.needs_attention() => {
                let verb = if run_report.has_regressed() { "has" } else { "may have" };
                format!("{passed}, but a lowered value {verb} regressed since.{}", self.still_reserved(run_report))
            }
            RunEffect::Changed(change) if run.started.task.is_rollout() => {
                // A step that added no pod tested nothing.
                let steps =
                    run.steps.iter().map(|step| step.pods).filter(|pods| *pods > 0).collect::<BTreeSet<_>>().len();
                let tried = if steps > 1 {
                    format!("The change was tried on a few pods first, in {steps} steps, and every step passed.")
                } else {
                    "The change was checked on the running pods, and passed.".to_owned()
                };
                format!("{} {tried}", self.reserved(run_report, change))
            }
            RunEffect::Lost => format!("{passed}, but {VALUES_LOST}."),
            _ => format!("{passed}."),
        }
    }

    /// A run's outcome in one or two sentences, without kapr-specific terms.
    pub(crate) fn outcome(self, run_report: &RunReport) -> String {
        let (name, entry) = (self.name(run_report), &run_report.history_entry);
        let run = &entry.summary;
        let passed_steps = run.nonempty_steps().filter(|step| step.passed.is_some()).count();
        let reserved = |change| self.reserved(run_report, change);
        let is_rollback_requested = matches!(entry.cause(), Some(Cause::Requested { .. }));
        let planned_steps = ShownSteps::planned(run.started.policy.steps.shares(), run.started.eligible).count();
        let progress = format!("{passed_steps} of {} passed", plural(planned_steps.max(passed_steps), "step"));
        let author = entry.undone_author().or(entry.finishes_undo_of);
        let by = author.map_or_default(|author| format!(" by {author}"));

        let standing = self.still_reserved(run_report);
        let keeps_values = finds(run_report, FinalCheck::keeps_values);
        let restored =
            if keeps_values { "Some pods have its values now." } else { ALL_RESTORED }.to_owned() + &standing;

        match (run_report.status, &run_report.effect) {
            (ReportStatus::Done, _) => self.success(run_report),
            (ReportStatus::Undone, _) if finds(run_report, FinalCheck::has_unhealthy_pods) => {
                format!("The change of {name}{by} was undone, but {UNHEALTHY}.")
            }
            (ReportStatus::Undone, _) => {
                format!("The change of {name}{by} was undone. Its template got the old values back.{standing}")
            }
            (ReportStatus::RolledBack, _) if is_rollback_requested => {
                let validated =
                    if entry.is_rolled_back_after_validation() { "had passed every step, and " } else { "" };
                format!("The change of {name}{by} {validated}was rolled back on request. {restored}")
            }
            (ReportStatus::RolledBack, _) => {
                format!("The change of {name} did not pass and was rolled back. {restored}")
            }
            (ReportStatus::RollbackIncomplete, _) => format!(
                "The change of {name} failed, and {} could not be restored: check {}.",
                plural(run.not_restored.len(), "pod"),
                self.name_list(run.not_restored.iter().map(AsRef::as_ref))
            ),
            (ReportStatus::Aborted, RunEffect::Changed(change)) => format!(
                "The change of {name} was aborted. {} Pods that it had not reached are unchanged.",
                reserved(change)
            ),
            (ReportStatus::Aborted, _) => format!("The change of {name} was aborted."),
            (ReportStatus::Superseded, _) => match &run.outcome {
                RunOutcome::Superseded { by_run } => {
                    format!("Run {by_run} took over before this change of {name} was finished.")
                }
                _ => format!("A later run took over before this change of {name} was finished."),
            },
            (ReportStatus::InProgress, _) => format!("The change of {name} is in progress: {progress}."),
            (ReportStatus::Stopped, _) => format!(
                "The change of {name} stopped before finishing and needs to be resumed or rolled back: {progress}."
            ),
        }
    }

    /// The recorded cause of the rollback.
    pub(crate) fn cause(self, run: &RunReport) -> Option<String> {
        run.history_entry.cause().map(|cause| self.quote(&cause.to_string()))
    }

    pub(crate) fn title(self, report: &Report) -> String {
        match (&report.scope, &report.runs[..]) {
            (ReportScope::Workload, [run]) => {
                format!("{} in {}", self.name(run), self.quote(&run.workload.namespace))
            }
            (ReportScope::Workload, _) => "Workload".to_owned(),
            (ReportScope::Namespace(namespace), _) => format!("Workloads in {}", self.quote(namespace)),
            (ReportScope::AllNamespaces, _) => "Workloads in all namespaces".to_owned(),
        }
    }

    /// The summary of the whole report.
    pub(crate) fn summary(self, report: &Report) -> String {
        if let Some(run) = report.single_run() {
            return self.outcome(run);
        }
        let totals = report.totals();
        let workloads = report.runs.len() + report.unread.len();
        let mut out = format!(
            "{} of {} new values.",
            totals.changed + totals.needing_attention,
            count_with_verb(workloads, "workload", "has", "have")
        );
        if let Some(requests) = requests_text(&totals.change) {
            let pods = plural(totals.change.pods, "pod");
            let pods = if totals.needing_attention > 0 {
                format!("the {pods} without a finding")
            } else {
                format!("their {pods}")
            };
            out = format!("{out} The cluster now reserves {requests} for {pods}.");
        }
        let count = |status, one: &str, many: &str| match report.count(status) {
            0 => None,
            1 => Some(format!("1 {one}")),
            n => Some(format!("{n} {many}")),
        };
        let unconfirmed = totals.needing_attention - totals.regressed;
        let findings = [
            (totals.regressed > 0).then(|| format!("{} regressed", totals.regressed)),
            (unconfirmed > 0).then(|| format!("{unconfirmed} may have regressed")),
        ];
        let findings = findings.into_iter().flatten().collect::<Vec<_>>();
        if !findings.is_empty() {
            out = format!("{out} {}.", join_with_and(&findings));
        }
        if report.count(ReportStatus::Done) == workloads {
            return out;
        }

        // A workload can have new values from an earlier run, so these are counted by themselves.
        let others = [
            count(ReportStatus::Done, "is done", "are done"),
            count(ReportStatus::RollbackIncomplete, "needs attention", "need attention"),
            count(ReportStatus::Stopped, "is stopped", "are stopped"),
            count(ReportStatus::InProgress, "is in progress", "are in progress"),
            count(ReportStatus::RolledBack, "was rolled back", "were rolled back"),
            count(ReportStatus::Undone, "was undone", "were undone"),
            count(ReportStatus::Aborted, "was aborted", "were aborted"),
            count(ReportStatus::Superseded, "was superseded", "were superseded"),
            (!report.unread.is_empty()).then(|| format!("{} could not be read", report.unread.len())),
        ];
        let others = others.into_iter().flatten().collect::<Vec<_>>();
        format!("{out} Of their latest runs, {}.", join_with_and(&others))
    }

    /// A sentence about something that the run did not observe.
    pub(crate) fn gap(self, gap: &ObservationGap, run: &RunReport) -> String {
        let title = |evaluator: &str| {
            evaluator_description(evaluator).map_or_else(|| self.quote(evaluator), |(name, _)| name.to_owned())
        };
        match gap {
            ObservationGap::NothingMeasured => {
                "No metrics, such as CPU throttling, were analyzed. Pods were checked for readiness and restarts."
                    .to_owned()
            }
            ObservationGap::StepsNotMeasured(steps) => {
                format!("{} passed without a measurement.", plural(*steps, "step"))
            }
            ObservationGap::Inconclusive { evaluator, count, of: total } => {
                let (title, measurements) = (title(evaluator), plural(*total, "measurement"));
                format!("{title}: {count} of {measurements} gave no result, which never counts as a pass.")
            }
            ObservationGap::NoControl { evaluator, count, of: total } => {
                let (title, measurements) = (title(evaluator), plural(*total, "measurement"));
                format!("{title}: in {count} of {measurements} there were no unchanged pods left to compare with.")
            }
            ObservationGap::Excluded(pods) => {
                format!(
                    "{} left out: {}.",
                    count_with_verb(pods.len(), "pod", "was", "were"),
                    self.name_list(pods.iter().map(AsRef::as_ref))
                )
            }
            ObservationGap::WithoutValues { pods, of } => {
                format!("{pods} of the {} now running do not have the new values.", plural(*of, "pod"))
            }
            ObservationGap::PodsNotRead(why) => {
                format!("The current pod state could not be read: {}", self.quote(why))
            }
            ObservationGap::PodsNotRecorded => {
                "Per-pod details are recorded only for the last run; this run has only pod counts.".to_owned()
            }
            ObservationGap::WorkloadGone => {
                "The workload has since been deleted. This report is based on its record.".to_owned()
            }
            ObservationGap::AfterTheEnd => match run.history_entry.first_ended() {
                Some(ended) => format!("Nothing was measured after the run ended ({}).", format_minute(ended)),
                None => "The run has not finished.".to_owned(),
            },
        }
    }

    /// Whether new pods get the values, and the next step.
    pub(crate) fn next_step(self, run: &RunReport, flags: &ConnectionFlags) -> Option<Advice> {
        let of_new_pods = match &run.new_pods {
            NewPodValues::NotApplicable => String::new(),
            NewPodValues::NotKnown => "It is unknown whether new pods get these values.".to_owned(),
            NewPodValues::InTemplate => "New pods also get these values: the template has them.".to_owned(),
            NewPodValues::WithNextDeploy => {
                let text =
                    "The next deploy writes these values into the template. Until then, new pods may get the old ones.";
                return Some(Advice::new(text, None));
            }
            NewPodValues::OnThesePodsOnly { template_values } => {
                let old = if template_values.is_empty() {
                    "old values".to_owned()
                } else {
                    self.values_text(template_values)
                };
                match &run.history_entry.summary.started.not_admitted {
                    Some(objection) => {
                        format!("These values cannot be kept: {}. New pods get {old}.", self.quote(objection))
                    }
                    None => format!(
                        "Only the running pods have these values. New pods, such as those of the next deploy, get {old}."
                    ),
                }
            }
        };

        let Some(command) = run.next.step.commands().first().filter(|_| run.next.step.is_due()) else {
            return (!of_new_pods.is_empty()).then(|| Advice::new(&of_new_pods, None));
        };
        let lead = match command.verb {
            Verb::Resume => "To resume the run:",
            _ if command.purpose == Purpose::KeepEarlier => "To keep the values of the earlier runs:",
            _ if run.keep_command().is_some() => "To keep the new values:",
            _ => "The next step:",
        };
        Some(Advice::new(format!("{of_new_pods} {lead}").trim_start(), Some(flags.message(command.clone()))))
    }

    /// `CPU request 250m, memory limit 192Mi`, with the container where there are several.
    fn values_text(self, values: &ContainerResources) -> String {
        let describe = |(name, resources): (&String, &Resources)| {
            let container = if values.len() > 1 { format!("{}: ", self.quote(name)) } else { String::new() };
            if resources.is_empty() {
                return format!("{container}{NO_ADDED_VALUES}");
            }
            let parts = resources.present().map(|(key, value)| format!("{} {}", key_label(key), key.display(value)));
            format!("{container}{}", parts.collect::<Vec<_>>().join(", "))
        };
        values.iter().map(describe).collect::<Vec<_>>().join("; ")
    }

    /// The first few names, and a count of the rest.
    fn name_list<'a>(self, names: impl ExactSizeIterator<Item = &'a str>) -> String {
        name_list(names.map(|name| self.quote(name)), MAX_PODS)
    }
}

/// The text shown in place of a run's change in requests; `None` if there is a change to show.
pub(crate) fn no_change_reason(effect: &RunEffect) -> Option<String> {
    let unknown = match effect {
        RunEffect::Changed(_) => return None,
        RunEffect::Unchanged => return Some("unchanged".to_owned()),
        RunEffect::Lost => return Some(VALUES_LOST.to_owned()),
        RunEffect::Unknown(unknown) => *unknown,
    };
    Some(match unknown {
        UnknownEffect::Unfinished => "not finished".to_owned(),
        UnknownEffect::Superseded { by_run } => format!("run {by_run} took over"),
        UnknownEffect::NotRestored { pods } => format!("{} could not be restored", plural(pods, "pod")),
        UnknownEffect::AbortedInFlight => "aborted while pods were being resized".to_owned(),
        UnknownEffect::WorkloadGone => "the workload was deleted".to_owned(),
        UnknownEffect::PodsNotRead => "the pods could not be read".to_owned(),
        UnknownEffect::MixedBaselines { at_target, selected } => {
            format!("{at_target} of {selected} pods were resized, and the baselines differ between pods")
        }
    })
}

pub(crate) fn undo_advice(run: &RunReport, flags: &ConnectionFlags) -> Advice {
    if let Some(undo) = run.follow_up.as_ref().and_then(|follow_up| follow_up.undo.as_ref())
        && run.needs_attention()
    {
        return Advice::new("To restore the values that need attention:", Some(flags.message(undo.clone())));
    }
    let text = match &run.undo {
        RollbackOption::Command(command) if run.history_entry.summary.started.policy.allow_one_way => {
            let text = "To restore the values from before this run, except any one-way change, which needs new pods:";
            return Advice::new(text, Some(flags.message((**command).clone())));
        }
        RollbackOption::Command(command) => {
            return Advice::new(
                "To restore every pod's values from before this run:",
                Some(flags.message((**command).clone())),
            );
        }
        RollbackOption::Nothing => "There is nothing to undo: the old values are back.",
        RollbackOption::LaterRun(later) => &format!("Only the last run (run {later}) can be undone."),
        RollbackOption::InTemplate => {
            "The template has the values now. To undo them, deploy a manifest with the old ones."
        }
        RollbackOption::WorkloadGone => "The workload no longer exists.",
    };
    Advice::new(text, None)
}

/// The note on the prices used.
pub(crate) fn prices_note(prices: &Prices) -> String {
    let describe = |price: Option<_>, unit| price.map(|price| format!("{price}{} for {unit}", prices.unit()));
    let list = [describe(prices.cpu, "a core"), describe(prices.memory, "a GiB of memory")];
    let list = list.into_iter().flatten().collect::<Vec<_>>().join(" and ");
    format!(
        "The cost of requests uses the given monthly prices: {list}. Savings are realized once the freed capacity \
         is released or reused."
    )
}

/// Why a validated run is excluded from the totals.
const VALUES_LOST: &str = "no running pod has the values any more";
const UNHEALTHY: &str = "pods that have them are now unhealthy";

/// The sentence for a complete rollback.
const ALL_RESTORED: &str = "Every resized pod has its old values again.";

/// Maximum pods listed in a sentence.
const MAX_PODS: usize = 5;

/// The previous value: `250m`, or each distinct value with its pod count.
pub(crate) fn baseline_text(target: &TargetValue) -> String {
    let show = |value: Option<u64>| value.map_or_else(|| "none".to_owned(), |value| target.key.display(value));
    match &target.before[..] {
        [] => "no pod was resized".to_owned(),
        [(value, _)] => show(*value),
        several => {
            let describe =
                |(value, pods): &(Option<u64>, usize)| format!("{} ({})", show(*value), plural(*pods, "pod"));
            several.iter().map(describe).collect::<Vec<_>>().join(", ")
        }
    }
}

/// A counted noun with the matching form of its verb: `1 pod was`, `2 pods were`.
pub(crate) fn count_with_verb(count: usize, noun: &str, one: &str, many: &str) -> String {
    format!("{} {}", plural(count, noun), if count == 1 { one } else { many })
}

/// Escapes terminal control characters. The template does the HTML escaping.
pub(crate) fn sanitized(text: &str) -> String {
    text::sanitize(text).into_owned()
}

/// A Markdown code span whose fence is longer than any run of backticks in the text.
pub(crate) fn code_span(text: &str) -> String {
    let longest_run = text.split(|c| c != '`').map(str::len).max().unwrap_or(0);
    let fence = "`".repeat(longest_run + 1);
    let padding = if text.starts_with('`') || text.ends_with('`') || text.is_empty() { " " } else { "" };
    format!("{fence}{padding}{text}{padding}{fence}")
}
