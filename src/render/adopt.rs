//! The text output of `adopt`. Workloads are adopted concurrently, so each line starts with the workload's name.

use std::io;

use jiff::Timestamp;

use super::sink::Sink;
use super::{Reporter, Streams, evidence, text, wording};
use crate::core::rollout::event::{Event, Level};
use crate::core::rollout::outcome::{Conclusion, Ending, RunResult};
use crate::core::rollout::waiting::WaitReason;

/// The reporter of one workload. Results go to stdout, everything else to stderr.
pub struct Adopted {
    workload: String,
    stdout: Sink,
    stderr: Sink,
    /// The hold is reported only once.
    told_held: bool,
}

impl Adopted {
    pub fn new(workload: String, streams: Streams) -> Self {
        let (stdout, stderr) = (Sink::new(streams.stdout), Sink::new(streams.stderr));
        Self { workload, stdout, stderr, told_held: false }
    }

    fn say(&mut self, sentence: &str) {
        self.stderr.put(&format!("{}: {}\n", self.workload, text::clean(sentence)));
    }
}

impl Reporter for Adopted {
    fn event(&mut self, _: Timestamp, event: &Event) {
        match event {
            Event::Notice { level: Level::Warning, message } => self.say(&format!("Warning: {message}")),
            Event::Notice { level: Level::Info, message } => self.say(message),
            Event::Waiting { on: Some(on) } if !self.told_held && matches!(on.reason, WaitReason::Delivery) => {
                self.told_held = true;
                let until = on.until.map_or(String::new(), |until| format!(" until {}", text::time(until)));
                self.say(&format!("held{until}: no pod is replaced while its manifest is applied"));
            }
            Event::Result(result) => {
                self.stdout.put(&format!("{} {}\n", self.workload, told(result)));
                if let Some(cause) = wording::cause(result) {
                    self.say(&cause);
                }
                self.say(&evidence::lines(result.checks).join(", "));
                if let Some(warning) = evidence::startup_warning(result) {
                    self.say(&format!("Warning: {warning}"));
                }
                // The values did not come from a manifest.
                if let Some(commit) = result.next.iter().find(|command| command.starts_with("kubectl kapr commit ")) {
                    self.say(
                        "applying a manifest with the old values would replace the pods. To put the new ones into git:",
                    );
                    self.stderr.put(&format!("    {}\n", text::clean(commit)));
                }
            }
            _ => {}
        }
    }

    fn finish(&mut self) -> io::Result<()> {
        self.stderr.finish().and(self.stdout.finish())
    }
}

fn told(result: &RunResult) -> String {
    match &result.conclusion {
        Conclusion::Ended(Ending::Persisted) => "adopted: the template has the validated values".to_owned(),
        Conclusion::Ended(Ending::ValidatedWithoutPersistence) => "not adopted; the workload is released".to_owned(),
        _ => wording::outcome(result).2,
    }
}
