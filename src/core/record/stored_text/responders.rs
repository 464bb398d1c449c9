//! The messages in the status of an `Eviction`, which has no fields for these facts. The evictor's are worded as in
//! Kubernetes.

const FAILED: &str = "failed with ";
const ATTEMPT: &str = " (attempt ";

/// A failure of the hook of `kapr respond`, which is then retried.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct FailureReport<'a> {
    /// Such as `exit code 1`. Everyone who may read the `Eviction` sees it, so it has no output of the hook.
    pub status: &'a str,
    pub attempt: u32,
}

impl<'a> FailureReport<'a> {
    /// The progress of the next attempt may follow it.
    pub(crate) fn starting(message: &'a str) -> Option<Self> {
        let (status, rest) = message.strip_prefix(FAILED)?.split_once(ATTEMPT)?;
        let (attempt, _) = rest.split_once(')')?;
        Some(Self { status, attempt: attempt.parse().ok()? })
    }

    pub(crate) fn message(&self) -> String {
        format!("{FAILED}{}{ATTEMPT}{})", self.status, self.attempt)
    }
}

/// Until 0.12.0, `kapr respond` completed with such a message after a failure, and its pod was deleted.
pub(crate) fn reports_completed_failure(message: &str) -> bool {
    let Some(status) = message.strip_prefix("declined with ") else { return false };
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
    use super::FailureReport;

    #[rstest::rstest]
    #[case("failed with exit code 1 (attempt 2)", Some(2))]
    #[case("failed with exit code 1 (attempt 2); now: copying (attempt 7)", Some(2))]
    #[case("failed with nothing to move", None)]
    #[case("done", None)]
    fn a_failure_report_is_read(#[case] message: &str, #[case] attempt: Option<u32>) {
        let expected = attempt.map(|attempt| FailureReport { status: "exit code 1", attempt });
        assert_eq!(FailureReport::starting(message), expected);
    }

    #[rstest::rstest]
    #[case("declined with exit status: 1: disk full", true)]
    #[case("declined with signal: 11 (SIGSEGV)", true)]
    #[case("declined with 500 Internal Server Error", true)]
    #[case("declined with nothing to move", false)]
    fn the_reports_of_released_responders_are_read(#[case] message: &str, #[case] expected: bool) {
        assert_eq!(super::reports_completed_failure(message), expected);
    }
}
