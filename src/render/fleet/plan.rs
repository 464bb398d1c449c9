//! The plan for several workloads: one table, what will not be checked, refusals, warnings and totals.

use std::collections::BTreeSet;
use std::time::Duration;

use super::next_commands::forced_lines;
use super::table::table;
use super::{member_name, outcome_text, requests_delta_text};
use crate::core::base::name_list::name_list;
use crate::core::model::workload::spans_namespaces;
use crate::core::rollout::fleet::starts::Start;
use crate::core::rollout::fleet::{FleetItem, FleetMember, RequestsDelta};
use crate::core::rollout::outcome::Outcome;
use crate::render::connection_flags::ConnectionFlags;
use crate::render::rollout::caveats::Caveats;
use crate::render::rollout::checks::{about_members, single_replicas};
use crate::render::rollout::state_style;
use crate::render::term::diagnostic::{Diagnostic, Said, grouped};
use crate::render::term::text::{self, plural, sanitize, wrap_hanging};

/// The most workloads that a table before a prompt lists.
const MAX_PROMPT_ROWS: usize = 40;

/// The most refusals, and the most warnings, that are listed.
const MAX_NOTES: usize = 20;

const NOTABLE_WAIT: Duration = Duration::from_mins(1);

pub(crate) const KEEP_GOING_ADVICE: &str =
    "to roll out the others, name only them, or add --keep-going, which also goes on after a failure";

pub(crate) struct PlanTable<'a> {
    pub items: &'a [FleetItem],
    pub min_duration: Duration,
    /// Whether a prompt follows, which a long table would push off the screen.
    pub is_abridged: bool,
    /// Whether to name the evaluators, and each caveat with its workloads.
    pub is_wide: bool,
    pub flags: &'a ConnectionFlags,
}

fn is_planned(item: &FleetItem) -> bool {
    item.outcome.outcome == Outcome::Planned
}

fn is_refused(item: &FleetItem) -> bool {
    !is_planned(item) && !item.outcome.is_success() && item.member.start != Start::HeldBack
}

/// Set if a refused workload keeps others from starting.
pub(crate) fn stop_verdict(members: &[&FleetMember]) -> Option<String> {
    let has_namespaces = spans_namespaces(members.iter().map(|member| &member.workload));
    let refused = members.iter().find(|member| member.start == Start::StopsAll)?.workload.label(has_namespaces);
    let has_others = members.iter().any(|member| member.start == Start::HeldBack);
    has_others
        .then(|| format!("the rollout would change no workload, because {refused} is refused; {KEEP_GOING_ADVICE}"))
}

impl PlanTable<'_> {
    /// Its notes count as `said` afterwards.
    pub(crate) fn text(&self, columns: usize, said: &Said) -> String {
        let limit = if self.is_abridged { MAX_PROMPT_ROWS } else { usize::MAX };
        let hidden = self.items.len().saturating_sub(limit);
        let table = table(&self.items[..self.items.len() - hidden].iter().collect::<Vec<_>>(), columns);
        let more = (hidden > 0).then(|| format!("{} {hidden} more: `plan` lists all\n", text::ELLIPSIS));

        let notes = self.notes(columns);
        said.say(notes.clone(), columns);
        let notes = notes.iter().map(|note| note.wrap(columns)).collect::<String>();

        let totals = self.revert_lines().into_iter().chain(self.totals());
        let totals = totals.map(|line| wrap_hanging(&sanitize(&line), columns) + "\n").collect::<String>();
        // The error or the summary of a rollout has these commands.
        let forced = if self.is_abridged { String::new() } else { forced_lines(self.items, self.flags) };
        format!("{table}{}\n{notes}{totals}{forced}", more.unwrap_or_default())
    }

    fn differs<T: PartialEq>(&self, field: impl Fn(&FleetMember) -> &T) -> bool {
        self.items.iter().any(|item| field(&item.member) != field(&self.items[0].member))
    }

    fn notes(&self, columns: usize) -> Vec<Diagnostic> {
        let planned = || self.items.iter().filter(|item| is_planned(item)).map(|item| &item.member);
        let caveats = if self.is_wide {
            let notices =
                planned().flat_map(|member| member.notices.iter().map(move |notice| (member, notice.clone())));
            let gaps =
                planned().flat_map(|member| member.checks.not_checked.iter().map(move |gap| (member, gap.to_string())));
            about_members(notices.chain(gaps).map(|(member, text)| (member, Diagnostic::info(text))))
        } else {
            // The source of the metrics is no caveat, and is the same for all.
            let sources = planned().flat_map(source_notices).collect::<BTreeSet<_>>();
            let gaps = planned().flat_map(|member| &member.checks.not_checked).collect();
            let gaps = Caveats { gaps, is_forecast: true, ..Caveats::default() }.brief(columns);
            sources.into_iter().chain(gaps).map(Diagnostic::info).collect()
        };

        let lists = [self.reasons(), caveats, single_replicas(planned()), planned_warnings(self.items, self.flags)];
        lists.into_iter().flat_map(abridged).collect()
    }

    /// The refusals come first.
    fn reasons(&self) -> Vec<Diagnostic> {
        // Before a rollout, the error that follows the table has this one's reason.
        let stopping = self.items.iter().position(|item| self.is_abridged && item.member.start == Start::StopsAll);
        let others = self.items.iter().enumerate().filter(|(index, _)| Some(*index) != stopping).map(|(_, item)| item);
        let mut explained = others.filter(|item| !item.outcome.reason.is_empty()).collect::<Vec<_>>();
        // The decisions on the branch, above the table, have the reason.
        explained.retain(|item| !item.member.is_refused_by_branch);
        explained.sort_by_key(|item| !is_refused(item));

        let is_multi_context = self.differs(|member| &member.context);
        let reasons = explained.into_iter().map(|FleetItem { member, outcome }| {
            let reason = self.flags.for_member(member.context.as_deref()).line(outcome_text(outcome));
            Diagnostic::info(reason).about([member_name(member, is_multi_context)])
        });
        grouped(reasons)
    }

    /// A revert also takes back increases, which are then decreases.
    fn revert_lines(&self) -> Vec<String> {
        let planned = self.items.iter().filter(|item| is_planned(item)).map(|item| &item.member);
        let restored = planned.clone().filter(|member| member.is_restoration).count();
        if restored == 0 {
            return Vec::new();
        }

        let is_multi_context = self.differs(|member| &member.context);
        let cuts = planned.filter(|member| member.is_cut).map(|member| member_name(member, is_multi_context));
        let names = name_list(cuts, MAX_NOTES);
        let mut lines = vec![format!("Back to earlier values, all pods at once: {}", plural(restored, "workload"))];
        lines.extend((!names.is_empty()).then(|| format!("Decreases, with the usual canary: {names}")));
        lines
    }

    fn totals(&self) -> Vec<String> {
        let planned = self.items.iter().filter(|item| is_planned(item)).map(|item| &item.member).collect::<Vec<_>>();
        let refused = self.items.iter().filter(|item| is_refused(item)).count();
        let pods = plural(planned.iter().map(|member| member.pods).sum(), "pod");
        let delta = planned.iter().fold(RequestsDelta::default(), |sum, member| sum.plus(member.requests_delta));
        let mut parts = vec![format!("{} checked", plural(self.items.len(), "workload"))];
        parts.extend((refused > 0).then(|| format!("{refused} refused")));
        let (symbol, effect) = match (planned.len(), refused) {
            (0, _) => (state_style::WARNING, "nothing would change".to_owned()),
            (count, 0) => (state_style::GOOD, format!("{count} to change ({pods})")),
            (count, _) => (state_style::WARNING, format!("{count} to change ({pods})")),
        };
        let summary = format!("{symbol} {}, {effect}{}", parts.join(", "), requests_delta_text(delta));
        let waiting = planned.iter().filter(|member| member.min_duration >= NOTABLE_WAIT).count();
        let is_in_sequence = self.min_duration >= planned.iter().map(|member| member.min_duration).sum::<Duration>();
        let faster =
            if waiting > 1 && is_in_sequence { " With --parallel, the workloads wait side by side." } else { "" };
        let time = (!self.min_duration.is_zero()).then(|| {
            format!("  The rollout takes at least {}.{faster}", humantime::format_duration(self.min_duration))
        });
        // The error that follows the table of a rollout says the same.
        let is_stopped = !self.is_abridged && self.items.iter().any(|item| item.member.start == Start::HeldBack);
        let stop = is_stopped.then(|| format!("  A refused workload stops the rollout; {KEEP_GOING_ADVICE}."));
        std::iter::once(summary).chain(time).chain(stop).collect()
    }
}

fn source_notices(member: &FleetMember) -> impl Iterator<Item = String> {
    let notices = member.notices.iter().enumerate();
    notices.filter(|(index, _)| Some(*index) != member.evaluator_notice).map(|(_, notice)| notice.clone())
}

/// What the prompt of each planned workload would warn of, and what they lack together.
pub(crate) fn planned_warnings(items: &[FleetItem], flags: &ConnectionFlags) -> Vec<Diagnostic> {
    let planned = || items.iter().filter(|item| is_planned(item));
    let own = planned().flat_map(|FleetItem { member, outcome }| {
        let flags = flags.for_member(member.context.as_deref());
        let warnings = member.notes.iter().filter(|note| **note != outcome.reason);
        let warnings = warnings.map(|warning| Diagnostic::warning(flags.line(warning))).collect::<Vec<_>>();
        let remarks = member.remarks.iter().map(|remark| Diagnostic::note(*remark));
        warnings.into_iter().chain(remarks).map(move |diagnostic| (member, diagnostic))
    });

    let shortages = planned().flat_map(|item| &item.member.shared_shortages).collect::<BTreeSet<_>>();
    about_members(own).into_iter().chain(shortages.into_iter().cloned().map(Diagnostic::warning)).collect()
}

fn abridged(mut notes: Vec<Diagnostic>) -> Vec<Diagnostic> {
    let more = notes.len().saturating_sub(MAX_NOTES);
    notes.truncate(MAX_NOTES);
    let more = (more > 0).then(|| format!("and {more} more: `plan -o wide` shows each workload in full"));
    notes.extend(more.map(Diagnostic::info));
    notes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::analysis::caveat::{Gap, GapReason, OptionalCheck};
    use crate::core::model::workload::{WorkloadKind, WorkloadRef};
    use crate::core::record::evidence::scope::PlannedChecks;
    use crate::core::rollout::fleet::WorkloadOutcome;

    fn item(index: usize, outcome: Outcome, reason: &str) -> FleetItem {
        let workload =
            WorkloadRef { kind: WorkloadKind::Deployment, namespace: "shop".into(), name: format!("web-{index}") };
        let gap = Gap::whole(OptionalCheck::Startup, GapReason::NoRoomForTrial);
        let member = FleetMember {
            pods: 2,
            is_judged_by_metrics: true,
            short_changes: vec!["cpu 1500m→250m".to_owned(), "memory limit 512Mi→256Mi".to_owned()],
            checks: PlannedChecks { evaluators: vec!["latency".to_owned()], startup: false, not_checked: vec![gap] },
            requests_delta: RequestsDelta { millicores: -2500, bytes: 0 },
            ..FleetMember::new(workload, None)
        };
        FleetItem { member, outcome: WorkloadOutcome::new(outcome, reason) }
    }

    fn render(items: &[FleetItem]) -> String {
        let flags = ConnectionFlags::default();
        PlanTable { items, min_duration: Duration::from_mins(12), is_abridged: true, is_wide: false, flags: &flags }
            .text(80, &Said::default())
    }

    #[test]
    fn the_values_stay_whole_at_80_columns() {
        insta::assert_snapshot!(render(&[item(1, Outcome::Planned, ""), item(2, Outcome::Refused, "denied")]), @r"
        WORKLOAD          PODS  CHANGE                    CHECKS   OUTCOME
        deployment/web-1  2     cpu 1500m→250m            metrics  planned
                                memory limit 512Mi→256Mi
        deployment/web-2  2     cpu 1500m→250m            -        refused
                                memory limit 512Mi→256Mi

        deployment/web-2 in shop: refused: denied
        will not be checked: startup (no room; see --verify-startup=replace)
        ⚠ 2 workloads checked, 1 refused, 1 to change (2 pods), requests -2500m CPU
          The rollout takes at least 12m.
        ");
    }

    #[test]
    fn a_long_container_name_does_not_shorten_the_workloads() {
        let mut meshed = item(1, Outcome::Planned, "");
        meshed.member.short_changes = vec!["istio-proxy-sidecar: memory limit 1024Mi→256Mi".to_owned()];
        let text = render(&[meshed]);
        assert!(text.contains("deployment/web-1") && text.contains("1024Mi→256Mi"), "{text}");
        assert!(text.lines().all(|line| text::width(line) <= 80), "{text}");
    }

    #[test]
    fn a_plan_that_does_nothing_has_no_check_mark_and_no_saving() {
        let text = render(&[item(1, Outcome::Refused, "denied")]);
        assert!(!text.contains(state_style::GOOD) && !text.contains("requests"), "{text}");
    }

    #[test]
    fn a_plan_of_500_workloads_fits_on_a_few_screens() {
        let text = render(&(0..500).map(|index| item(index, Outcome::Planned, "")).collect::<Vec<_>>());
        assert!(text.lines().count() < 100 && text.lines().all(|line| text::width(line) <= 80), "{text}");
        assert!(text.contains("460 more") && text.contains("500 to change (1000 pods)"), "{text}");
    }
}
