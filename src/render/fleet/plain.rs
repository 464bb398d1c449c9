//! Fleet log output: one line per workload state change.

use std::collections::BTreeSet;
use std::io;

use jiff::Timestamp;

use super::{has_contexts, name};
use crate::core::fleet::{FleetEvent, FleetMember};
use crate::core::rollout::types::event::{Event as RunEvent, Level};
use crate::core::rollout::types::wait_reason::{WaitReason, WaitingOn};
use crate::render::Reporter;
use crate::render::rollout::wording;
use crate::render::term::sink::Sink;
use crate::render::term::text;
use crate::render::term::text::log_line;

pub(crate) struct Plain {
    sink: Sink,
    members: Vec<FleetMember>,
    /// The number of steps in each workload's run.
    steps: Vec<usize>,
    /// The members that are waiting for their API server.
    disconnected: BTreeSet<usize>,
}

impl Plain {
    pub(crate) fn new(sink: Sink) -> Self {
        Self { sink, members: Vec::new(), steps: Vec::new(), disconnected: BTreeSet::new() }
    }

    /// Logs waits for a lease, and an API server outage once per cluster.
    fn wait_line(&mut self, member: usize, wait: Option<&WaitingOn>) -> Option<(&'static str, String)> {
        let is_logged = if let Some(WaitingOn { reason: WaitReason::ApiServer { .. }, .. }) = wait {
            let is_first =
                self.disconnected.iter().all(|other| self.members[*other].context != self.members[member].context);
            self.disconnected.insert(member);
            is_first
        } else {
            self.disconnected.remove(&member);
            matches!(wait?.reason, WaitReason::Lease { .. })
        };
        wait.filter(|_| is_logged).map(|wait| ("wait", format!("waiting {}", wording::waiting_for(wait))))
    }

    /// The log line for a run event, if it matters in a log shared by hundreds of workloads.
    fn run_event_line(&mut self, member: usize, event: &RunEvent) -> Option<(&'static str, String)> {
        match event {
            RunEvent::Started(started) => {
                self.steps[member] = started.steps.len();
                let resumed = if started.resumed { ", resumed" } else { "" };
                let changes = self.members[member].changes.join("; ");
                let pods = text::plural(started.eligible, "pod");
                Some(("begin", format!("run {}, {pods}, {}{resumed}", started.run, text::sanitize(&changes))))
            }
            RunEvent::StepPassed { step, share, pods } => {
                let pods = text::plural(*pods, "pod");
                Some(("step", format!("{}/{} ({share}) passed with {pods}", step + 1, self.steps[member])))
            }
            RunEvent::RollbackStarted { cause, .. } => {
                Some(("rollback", text::sanitize(&cause.to_string()).into_owned()))
            }
            RunEvent::Notice { level: Level::Warning, message } => {
                Some(("warning", text::sanitize(message).into_owned()))
            }
            RunEvent::Notice { .. }
            | RunEvent::StepStarted { .. }
            | RunEvent::Pod(_)
            | RunEvent::StepAtTarget { .. }
            | RunEvent::AnalysisStarted { .. }
            | RunEvent::Measured { .. } => None,
            RunEvent::Waiting { on } => self.wait_line(member, on.as_ref()),
            RunEvent::Result(_) => self.wait_line(member, None),
        }
    }
}

impl Reporter<FleetEvent> for Plain {
    fn event(&mut self, at: Timestamp, event: &FleetEvent) {
        let (member, reported) = match event {
            FleetEvent::Started(started) => {
                self.members.clone_from(&started.members);
                self.steps = vec![0; started.members.len()];
                let workloads = text::plural(started.members.len(), "workload");
                (
                    None,
                    Some((
                        "fleet",
                        format!("{workloads}, {} at a time; failure budget {}", started.parallel, started.max_failed),
                    )),
                )
            }
            FleetEvent::Run { member, event } => (Some(*member), self.run_event_line(*member, event)),
            FleetEvent::Ended { member, outcome } => {
                let reason = if outcome.reason.is_empty() { String::new() } else { format!(": {}", outcome.reason) };
                (Some(*member), Some(("end", text::sanitize(&format!("{}{reason}", outcome.outcome)).into_owned())))
            }
            FleetEvent::BudgetExceeded => {
                (None, Some(("fleet", "--max-failed exceeded: not starting more workloads".to_owned())))
            }
            FleetEvent::Notice(message) => (None, Some(("fleet", text::sanitize(message).into_owned()))),
            FleetEvent::Total(_) => (None, None),
        };
        let Some((label, line)) = reported else { return };
        let prefix = member.map(|member| format!("{}: ", name(&self.members[member], has_contexts(&self.members))));
        self.sink.write(&log_line(at, label, &format!("{}{line}", prefix.unwrap_or_default())));
    }

    fn finish(&mut self) -> io::Result<()> {
        self.sink.finish()
    }
}
