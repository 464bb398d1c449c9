//! The messages of concurrent adoptions. Each waits for a moment, so that workloads with the same one share its line.

use jiff::{SignedDuration, Timestamp};

use crate::render::term::diagnostic::{Diagnostic, Said};

const DELAY: SignedDuration = SignedDuration::from_secs(1);

#[derive(Default)]
pub(super) struct Messages {
    said: Said,
    /// A single workload has nothing to wait for.
    has_several: bool,
    reporters: usize,
    waiting: Vec<Diagnostic>,
    since: Option<Timestamp>,
}

impl Messages {
    pub(super) fn new(said: Said, workloads: usize) -> Self {
        Self { said, has_several: workloads > 1, ..Self::default() }
    }

    pub(super) fn add(&mut self, message: Diagnostic) {
        self.waiting.push(message);
    }

    pub(super) const fn start_reporter(&mut self) {
        self.reporters += 1;
    }

    /// The text of all that wait, if no other reporter is left to print it.
    pub(super) fn end_reporter(&mut self, columns: usize) -> String {
        self.reporters = self.reporters.saturating_sub(1);
        if self.reporters == 0 { self.take_all(columns) } else { String::new() }
    }

    /// The text of all that wait, once the first has waited long enough.
    pub(super) fn take_due(&mut self, now: Timestamp, columns: usize) -> String {
        if self.waiting.is_empty() {
            return String::new();
        }

        let since = *self.since.get_or_insert(now);
        if self.has_several && now.duration_since(since) < DELAY { String::new() } else { self.take_all(columns) }
    }

    fn take_all(&mut self, columns: usize) -> String {
        self.since = None;
        self.said.say(std::mem::take(&mut self.waiting), columns)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workloads_with_the_same_message_share_a_line() {
        let mut messages = Messages::new(Said::default(), 2);
        for name in ["api", "web"] {
            messages.start_reporter();
            messages.add(Diagnostic::info("held").about([name.to_owned()]));
            assert_eq!(messages.take_due(Timestamp::UNIX_EPOCH, 80), "");
        }
        assert_eq!(messages.take_due(Timestamp::UNIX_EPOCH + DELAY, 80), "api, web: held\n");

        messages.add(Diagnostic::warning("released").about(["web".to_owned()]));
        assert_eq!([messages.end_reporter(80), messages.end_reporter(80)], ["", "Warning: web: released\n"]);
    }
}
