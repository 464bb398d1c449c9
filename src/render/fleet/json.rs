//! Fleet events as JSON lines. Run events have the format of `rollout`, plus their workload and context.

use std::io;

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::core::fleet::{Event, Member};
use crate::render::sink::Sink;
use crate::render::{Reporter, text};

pub struct Json {
    to: Sink,
    members: Vec<Member>,
}

impl Json {
    pub fn new(to: Sink) -> Self {
        Self { to, members: Vec::new() }
    }

    fn value(&mut self, event: &Event) -> Value {
        match event {
            Event::Begun(begun) => {
                self.members.clone_from(&begun.members);
                let max_failed = begun.max_failed.to_string();
                json!({"kind": "Fleet", "workloads": begun.members, "parallel": begun.parallel, "maxFailed": max_failed})
            }
            Event::Of { member, event } => self.about(*member, serde_json::to_value(event).unwrap_or_default()),
            Event::Ended { member, outcome } => {
                let mut line = serde_json::to_value(outcome).unwrap_or_default();
                line["kind"] = "WorkloadEnded".into();
                self.about(*member, line)
            }
            Event::Spent => json!({"kind": "BudgetSpent"}),
            Event::Notice(message) => json!({"kind": "Notice", "level": "info", "message": message}),
            Event::Total(total) => {
                let mut line = serde_json::to_value(total).unwrap_or_default();
                line["kind"] = "FleetResult".into();
                line
            }
        }
    }

    fn about(&self, member: usize, mut line: Value) -> Value {
        let member = &self.members[member];
        line["workload"] = json!(member.workload);
        line["context"] = json!(member.context);
        line
    }
}

impl Reporter<Event> for Json {
    fn event(&mut self, at: Timestamp, event: &Event) {
        let mut line = self.value(event);
        line["at"] = json!(at);
        self.to.put(&format!("{}\n", text::json(&line.to_string())));
    }

    fn finish(&mut self) -> io::Result<()> {
        self.to.finish()
    }
}
