//! Fleet events as JSON lines. A run event has the same fields as in a single run, plus its workload and context.

use std::io;

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::core::rollout::fleet::{FleetEvent, FleetMember};
use crate::render::Reporter;
use crate::render::format::json::{FailureSource, add_failures};
use crate::render::term::sink::Sink;
use crate::render::term::text;

pub(crate) struct Json {
    sink: Sink,
    failures: FailureSource,
    members: Vec<FleetMember>,
}

impl Json {
    pub(crate) fn new(sink: Sink, failures: FailureSource) -> Self {
        Self { sink, failures, members: Vec::new() }
    }

    fn event_json(&mut self, event: &FleetEvent) -> Value {
        match event {
            FleetEvent::Started(started) => {
                self.members.clone_from(&started.members);
                let max_failed = started.max_failed.to_string();
                json!({"kind": "Fleet", "workloads": started.members, "parallel": started.parallel, "maxFailed": max_failed})
            }
            FleetEvent::Run { member, event } => {
                self.with_workload(*member, serde_json::to_value(event).unwrap_or_default())
            }
            FleetEvent::Ended { member, outcome } => {
                let mut line = serde_json::to_value(outcome).unwrap_or_default();
                line["kind"] = "WorkloadEnded".into();
                self.with_workload(*member, line)
            }
            FleetEvent::BudgetExceeded => json!({"kind": "BudgetSpent"}),
            FleetEvent::Notice(message) => json!({"kind": "Notice", "level": "info", "message": message}),
            FleetEvent::Total(total) => {
                let mut line = serde_json::to_value(total).unwrap_or_default();
                line["kind"] = "FleetResult".into();
                add_failures(&mut line, &self.failures.failures());
                line
            }
        }
    }

    fn with_workload(&self, member: usize, mut line: Value) -> Value {
        let member = &self.members[member];
        line["workload"] = json!(member.workload);
        line["context"] = json!(member.context);
        line
    }
}

impl Reporter<FleetEvent> for Json {
    fn event(&mut self, at: Timestamp, event: &FleetEvent) {
        let mut line = self.event_json(event);
        line["at"] = json!(at);
        self.sink.write(&format!("{}\n", text::sanitize_json(&line.to_string())));
    }

    fn finish(&mut self) -> io::Result<()> {
        self.sink.finish()
    }
}
