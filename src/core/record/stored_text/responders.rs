//! The messages in the status of an `Eviction`, which has no fields for these facts. The evictor's are worded as in
//! Kubernetes.

use std::fmt;

const DECLINED: &str = "declined with ";

pub(crate) fn failure_report(status: impl fmt::Display) -> String {
    format!("{DECLINED}{status}")
}

pub(crate) fn is_failure_report(message: &str) -> bool {
    let Some(status) = message.strip_prefix(DECLINED) else { return false };
    let is_of_process = status.starts_with("exit ") || status.starts_with("signal: ");
    is_of_process || status.bytes().take_while(u8::is_ascii_digit).count() == 3
}

pub(crate) fn accepted_message(pod: &str) -> String {
    format!(
        "\"{pod}\" pod has been marked for deletion via the /eviction subresource and will be terminated gracefully"
    )
}

/// The status message for a terminating pod. It names the eviction subresource only if the previous message says that
/// the pod was deleted through it.
pub(crate) fn terminating_message(pod: &str, previous: &str) -> String {
    let via = if previous.contains("marked for deletion via") { " via the /eviction subresource" } else { "" };
    format!("\"{pod}\" pod has been marked for deletion{via} and is being terminated gracefully")
}

pub(crate) fn rejected_message(pod: &str, count: u32, message: &str) -> String {
    format!("\"{pod}\" pod deletion via the /eviction subresource failed (attempts={count}): {message}")
}

/// Parses the attempt count from a status message: `… (attempts=3): …`.
pub(crate) fn attempts(message: &str) -> Option<u32> {
    let (_, rest) = message.split_once("(attempts=")?;
    rest.split(')').next()?.parse().ok()
}

/// The API server's part of a [`rejected_message`].
pub(crate) fn rejection_in(message: &str) -> &str {
    message.split_once("): ").map_or(message, |(_, rejection)| rejection)
}

#[cfg(test)]
mod tests {
    #[rstest::rstest]
    #[case("declined with exit status: 1: disk full", true)]
    #[case("declined with exit code: 1", true)]
    #[case("declined with signal: 11 (SIGSEGV)", true)]
    #[case("declined with 500 Internal Server Error", true)]
    #[case("declined with nothing to move", false)]
    #[case("done", false)]
    fn the_reports_of_released_responders_are_read(#[case] message: &str, #[case] expected: bool) {
        assert_eq!(super::is_failure_report(message), expected);
    }
}
