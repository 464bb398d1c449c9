//! Fleet log output: one line per workload state change.

use std::collections::BTreeSet;
use std::io;

use jiff::Timestamp;

use super::{BUDGET_EXCEEDED, is_multi_context, member_name, outcome_text};
use crate::core::base::level::Level;
use crate::core::model::suggestion::Hint;
use crate::core::rollout::event::Event as RunEvent;
use crate::core::rollout::fleet::{FleetEvent, FleetMember, FleetStarted, MaxFailed};
use crate::core::rollout::wait_reason::{WaitReason, WaitingOn};
use crate::render::Reporter;
use crate::render::connection_flags::ConnectionFlags;
use crate::render::rollout::shown_steps::ShownSteps;
use crate::render::rollout::waits;
use crate::render::term::sink::Sink;
use crate::render::term::text::{self, log_line};

pub(crate) struct Plain {
    sink: Sink,
    flags: ConnectionFlags,
    members: Vec<FleetMember>,
    /// The steps of each workload's run.
    steps: Vec<ShownSteps>,
    /// The members that are waiting for their API server.
    disconnected: BTreeSet<usize>,
}

impl Plain {
    pub(crate) fn new(sink: Sink, flags: ConnectionFlags) -> Self {
        Self { sink, flags, members: Vec::new(), steps: Vec::new(), disconnected: BTreeSet::new() }
    }

    fn log_member(&mut self, at: Timestamp, member: usize, label: &str, message: Hint) {
        let name = member_name(&self.members[member], is_multi_context(&self.members));
        let message = self.flags.for_member(self.members[member].context.as_deref()).message(message);
        self.sink.write(&log_line(at, label, &format!("{name}: {message}")));
    }

    /// The label and message for a wait. Only two kinds are logged: a wait for a lease, and an API server outage (once
    /// per context). Also updates `disconnected`; `None` means that the member no longer waits.
    fn wait_line(&mut self, member: usize, wait: Option<&WaitingOn>) -> Option<(&'static str, Hint)> {
        let is_logged = if let Some(WaitingOn { reason: WaitReason::ApiServer { .. }, .. }) = wait {
            let is_first_in_context =
                self.disconnected.iter().all(|other| self.members[*other].context != self.members[member].context);
            self.disconnected.insert(member);
            is_first_in_context
        } else {
            self.disconnected.remove(&member);
            matches!(wait?.reason, WaitReason::Lease { .. })
        };
        let wait = wait.filter(|_| is_logged)?;
        let left = waits::time_left(wait, wait.since).map_or(String::new(), |left| format!(" ({left})"));
        Some(("wait", format!("waiting {}{left}", waits::waiting_for(wait)).into()))
    }

    /// The label and message for a run event, if it matters in a log shared by hundreds of workloads.
    fn run_event_line(&mut self, member: usize, event: &RunEvent) -> Option<(&'static str, Hint)> {
        let steps = &mut self.steps[member];
        steps.apply(event);
        match event {
            RunEvent::Started(started) => {
                let resumed = if started.resumed { ", resumed" } else { "" };
                let changes = self.members[member].changes.join("; ");
                let pods = text::plural(started.eligible, "pod");
                Some(("begin", format!("run {}, {pods}, {}{resumed}", started.run, text::sanitize(&changes)).into()))
            }
            RunEvent::StepPassed { step, share, pods } => {
                let pods = text::plural(*pods, "pod");
                let line = format!("{}/{} ({share}) passed with {pods}", steps.number(*step), steps.count());
                steps.contains(*step).then_some(("step", line.into()))
            }
            RunEvent::RollbackStarted { cause, .. } => Some(("rollback", cause.to_string().into())),
            RunEvent::Notice { level: Level::Warning, message } => Some(("warning", message.clone())),
            RunEvent::Notice { .. }
            | RunEvent::StepStarted { .. }
            | RunEvent::Pod(_)
            | RunEvent::StepAtTarget { .. }
            | RunEvent::AnalysisStarted { .. }
            | RunEvent::Measured { .. }
            | RunEvent::Figures { .. } => None,
            RunEvent::Waiting { on } => self.wait_line(member, on.as_ref()),
            RunEvent::Result(_) => self.wait_line(member, None),
        }
    }
}

/// Each Prometheus, and every evaluator that any workload has.
fn analysis_lines(members: &[FleetMember]) -> Vec<String> {
    let servers = members.iter().filter_map(|member| member.prometheus.as_deref()).collect::<BTreeSet<_>>();
    let evaluators = members.iter().flat_map(|member| &member.checks.evaluators).map(String::as_str);
    let evaluators = evaluators.collect::<BTreeSet<_>>();
    let mut lines = servers.into_iter().map(|server| format!("Prometheus: {server}")).collect::<Vec<_>>();
    if !evaluators.is_empty() {
        lines.push(format!("evaluators: {}", Vec::from_iter(evaluators).join(", ")));
    }
    lines
}

impl Reporter<FleetEvent> for Plain {
    fn event(&mut self, at: Timestamp, event: &FleetEvent) {
        match event {
            FleetEvent::Started(started @ FleetStarted { members, max_failed, .. }) => {
                self.members.clone_from(members);
                self.steps = vec![ShownSteps::default(); members.len()];
                let workloads = text::plural(members.len(), "workload");
                let budget = match max_failed {
                    MaxFailed::UntilCommonCause => "keeps going after a failure".to_owned(),
                    MaxFailed::Count(_) | MaxFailed::Percent(_) => format!("failure budget {max_failed}"),
                };
                let line = format!("{workloads}, {}; {budget}", super::concurrency_text(started));
                for line in std::iter::once(line).chain(analysis_lines(members)) {
                    self.sink.write(&log_line(at, "fleet", &text::sanitize(&line)));
                }
            }
            FleetEvent::Run { member, event } => {
                if let Some((label, message)) = self.run_event_line(*member, event) {
                    self.log_member(at, *member, label, message);
                }
            }
            FleetEvent::Ended { member, outcome } => self.log_member(at, *member, "end", outcome_text(outcome)),
            FleetEvent::BudgetExceeded => self.sink.write(&log_line(at, "fleet", BUDGET_EXCEEDED)),
            FleetEvent::Notice(message) => self.sink.write(&log_line(at, "fleet", &text::sanitize(message))),
            FleetEvent::Total(_) => {}
        }
    }

    fn finish(&mut self) -> io::Result<()> {
        self.sink.finish()
    }
}
