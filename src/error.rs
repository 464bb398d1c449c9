//! The top-level command error: a kind, a cause and hints. Errors from other layers get their hints here.

mod message;

use std::fmt::Write as _;

use jiff::Timestamp;
use serde_json::json;

use self::message::Message;
use crate::cluster::ClusterError;
use crate::cluster::client::connection::ConnectError;
use crate::cluster::errors::OperationError;
use crate::core::base::exit::Exit;
use crate::core::model::suggestion::{Hint, Suggestion, command, hint};
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::error::PreflightError;
use crate::core::record::lease::format_holder;
use crate::core::record::persist::PersistRefusal;
use crate::core::record::run::outcome::StopReason;
use crate::core::record::standing::lapse::ValuesError;
use crate::core::rollout::intent::Declined;
use crate::core::rollout::outcome::Outcome;
use crate::engine::preflight::PreflightFailure;
use crate::engine::{EngineError, LeaseError, RunError};
use crate::render::connection_flags::ConnectionFlags;
use crate::render::term::diagnostic::{Diagnostic, Said};
use crate::render::term::style::Line;
use crate::render::term::text::sanitize;
use crate::render::{control, preflight};
use crate::repository::SourceQuestion;
use crate::repository::error::PlacementError;
use crate::repository::git::GitError;
use crate::source::SourceError;
use crate::store::StoreError;

/// What went wrong. The exit code and the workload's outcome follow from it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ErrorKind {
    Usage,
    /// Nothing was changed.
    Refused,
    /// Another process holds the lease.
    LeaseHeld,
    /// A request got no answer, so a retry may succeed.
    Unreachable,
    Unexpected,
    Stopped(StopReason),
    /// The command had already changed other workloads.
    PartiallyDone,
}

impl ErrorKind {
    pub(crate) const fn from_signal(signal: i32) -> Self {
        Self::Stopped(StopReason::Interrupted { signal })
    }
}

/// Printed as `error: …`, then the causes, then `hint: …` lines.
#[derive(Debug)]
pub struct CommandError {
    pub kind: ErrorKind,
    pub error: anyhow::Error,
    pub hints: Vec<Hint>,
    /// Text to copy, printed last and unwrapped.
    pub block: Option<String>,
}

pub(crate) type CommandResult<T = Exit> = Result<T, CommandError>;

impl CommandError {
    pub fn new(kind: ErrorKind, error: impl Into<anyhow::Error>) -> Self {
        Self { kind, error: error.into(), hints: Vec::new(), block: None }
    }

    pub(crate) fn from_message(kind: ErrorKind, message: impl Into<Hint>) -> Self {
        Self::new(kind, Message(message.into()))
    }

    pub fn usage(message: impl Into<Hint>) -> Self {
        Self::from_message(ErrorKind::Usage, message)
    }

    pub fn refused(message: impl Into<Hint>) -> Self {
        Self::from_message(ErrorKind::Refused, message)
    }

    #[must_use]
    pub fn hint(mut self, hint: impl Into<Hint>) -> Self {
        self.hints.push(hint.into());
        self
    }

    #[must_use]
    pub fn block(mut self, text: impl Into<String>) -> Self {
        self.block = Some(text.into());
        self
    }

    pub(crate) fn declined(workload: &WorkloadRef, declined: Declined) -> Self {
        match declined {
            Declined::Preflight(error) => (*error).into(),
            Declined::Control(action, error) => {
                let (message, hints) = control::error(&error, action, workload);
                Self { hints, ..Self::refused(message) }
            }
            Declined::ValuesChanged => {
                Self::refused(format!("another command has changed {workload} since the confirmation; run adopt again"))
            }
            Declined::JobOverruled { run } => {
                Self::refused(format!("run {run} of {workload} was undone or replaced after this Job was made"))
                    .hint(hint!["to see why: ", command("history", workload)])
                    .hint("to roll the values out again, print a new Job with another --name")
            }
            Declined::UnconfirmedHolder(holder) => {
                let message =
                    format!("{workload} is now locked by {}, which the prompt did not mention", format_holder(&holder));
                Self::from_message(ErrorKind::LeaseHeld, message)
                    .hint(hint!["to follow it: ", command("status -w", workload)])
                    .hint("to stop it and take over: rerun the command")
            }
        }
    }

    /// Whether this is a refusal that lowering the values of another workload could remove.
    pub(crate) fn is_lack_of_room(&self) -> bool {
        self.error.downcast_ref().is_some_and(PreflightError::is_lack_of_room)
    }

    /// Whether the record or the branch refuses these values, which says nothing about other workloads.
    pub(crate) fn is_denial(&self) -> bool {
        self.error.downcast_ref().is_some_and(PreflightError::is_denial)
    }

    /// The user's command with `--force`, if that overrides this refusal.
    pub(crate) fn forced(&self) -> Option<&Suggestion> {
        self.error.downcast_ref().and_then(PreflightError::forced)
    }

    /// Whether the user may not read or write something.
    pub(crate) fn is_forbidden(&self) -> bool {
        matches!(self.error.downcast_ref(), Some(ClusterError::Forbidden { .. }))
            || matches!(self.error.downcast_ref(), Some(StoreError::Forbidden { .. }))
    }

    /// Tells the workload that the message names from one of the same name elsewhere.
    #[must_use]
    pub(crate) fn in_namespace(self, namespace: &str) -> Self {
        Self { error: self.error.context(format!("in namespace {namespace}")), ..self }
    }

    pub(crate) fn needs_new_pods(&self) -> bool {
        self.error.downcast_ref().is_some_and(PreflightError::needs_new_pods)
    }

    /// The outcome of a workload whose command ended with this error.
    pub(crate) fn outcome(&self) -> Outcome {
        match &self.kind {
            ErrorKind::Refused => Outcome::Refused,
            ErrorKind::LeaseHeld => Outcome::Busy,
            ErrorKind::Usage => Outcome::Invalid,
            ErrorKind::Stopped(reason) => Outcome::Unfinished(reason.clone()),
            ErrorKind::Unreachable | ErrorKind::Unexpected | ErrorKind::PartiallyDone => Outcome::Error,
        }
    }

    pub fn exit(&self) -> Exit {
        if self.kind == ErrorKind::PartiallyDone { Exit::PartiallyDone } else { self.outcome().exit() }
    }

    /// Whether something failed, as opposed to being refused or stopped.
    pub(crate) const fn is_failure(&self) -> bool {
        matches!(self.kind, ErrorKind::Unreachable | ErrorKind::Unexpected)
    }

    /// The final JSON event. It includes the exit code, which wrappers may not propagate.
    pub fn event(&self, at: Timestamp) -> serde_json::Value {
        let message = self.message();
        json!({"at": at, "kind": "Error", "exitCode": self.exit(), "message": message, "hints": self.hints})
    }

    /// Formats the error for stderr, wrapped at `columns`, without repeated causes or control characters. `flags`
    /// are added to the commands that it suggests.
    pub fn render(&self, columns: usize, flags: &ConnectionFlags) -> String {
        let has_snippet = self.error.is::<SourceError>();
        let mut line = Line::from("error: ");
        let mut printed = String::new();
        for (depth, message) in self.causes().into_iter().enumerate() {
            let cause = message.to_data();
            // Skip a cause that an outer message already contains.
            if depth > 0 && printed.contains(&cause) {
                continue;
            }
            let separator = if depth == 0 { "" } else { ": " };
            // Only source snippets may span lines. Text from the cluster must not be able to start a line.
            let cleaned = if has_snippet { sanitize_lines(&cause).into() } else { flags.line(message) };
            line = line.then(separator).then(cleaned);
            printed.push_str(&cause);
        }

        // Wrapping would misalign a source snippet.
        let columns = if has_snippet { usize::MAX } else { columns };
        let hints = self.hints.iter().map(|hint| Diagnostic::info(Line::from("hint: ").then(flags.hint_line(hint))));
        // With -A, the hints for several namespaces become the same.
        let mut text = line.wrap_indented(0, columns, false) + "\n" + &Said::default().say(hints, columns);
        if let Some(block) = &self.block {
            let _ = writeln!(text, "{}", sanitize_lines(block.trim_end()));
        }
        text
    }
}

/// Escapes all control characters except newlines.
fn sanitize_lines(text: &str) -> String {
    text.split('\n').map(|line| sanitize(line)).collect::<Vec<_>>().join("\n")
}

fn check_hint() -> Hint {
    hint!["`", Suggestion::kapr("check"), "` lists the missing permissions and prints RBAC manifests that grant them"]
}

/// The hint for a write denied by admission.
const ADMISSION_HINT: &str = "a run needs a ConfigMap and a Lease, both labelled app.kubernetes.io/managed-by=kubectl-kapr: allow these in the webhook, policy or quota";

impl From<ClusterError> for CommandError {
    fn from(error: ClusterError) -> Self {
        match error {
            ClusterError::Forbidden { .. } => Self::new(ErrorKind::Refused, error).hint(check_hint()),
            ClusterError::Unknown { .. } => Self::new(ErrorKind::Unreachable, error),
        }
    }
}

impl From<StoreError> for CommandError {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::Forbidden { .. } => Self::new(ErrorKind::Refused, error).hint(check_hint()),
            StoreError::Unreadable { .. } => Self::new(ErrorKind::Unexpected, error)
                .hint("use the version of kubectl-kapr that wrote it, or delete that ConfigMap to discard this workload's history"),
            StoreError::Denied { .. } => Self::new(ErrorKind::Refused, error).hint(ADMISSION_HINT),
            StoreError::WebhookUnavailable { .. } | StoreError::NamespaceTerminating { .. } | StoreError::TooLarge { .. } => {
                Self::new(ErrorKind::Refused, error)
            }
            StoreError::Conflict { .. } | StoreError::Unknown { .. } => Self::new(ErrorKind::Unreachable, error),
        }
    }
}

impl From<PreflightError> for CommandError {
    fn from(error: PreflightError) -> Self {
        let (hints, block) = (preflight::hints(&error), preflight::manifest(&error));
        Self { hints, block, ..Self::new(ErrorKind::Refused, anyhow::Error::msg(error)) }
    }
}

impl From<ValuesError> for CommandError {
    fn from(error: ValuesError) -> Self {
        PreflightError::Values(error).into()
    }
}

impl From<PreflightFailure> for CommandError {
    fn from(error: PreflightFailure) -> Self {
        match error {
            PreflightFailure::Refused(error) | PreflightFailure::NotFound(error) => error.into(),
            PreflightFailure::Engine(error) => error.into(),
            PreflightFailure::RequestFailed(failure) => failure.into(),
        }
    }
}

impl From<PersistRefusal> for CommandError {
    fn from(refusal: PersistRefusal) -> Self {
        match refusal {
            PersistRefusal::RunUnfinished { workload, run } => {
                Self::refused(format!("run {run} of {workload} has not finished")).hint(command("abort", &workload))
            }
        }
    }
}

impl From<EngineError> for CommandError {
    fn from(error: EngineError) -> Self {
        match error {
            EngineError::Cluster(error) => error.into(),
            EngineError::Store(error) => error.into(),
        }
    }
}

impl From<LeaseError> for CommandError {
    fn from(error: LeaseError) -> Self {
        match error {
            LeaseError::Held { ref workload, .. } => {
                let follow = hint!["to follow it: ", command("status -w", workload)];
                Self::new(ErrorKind::LeaseHeld, error)
                    .hint(follow)
                    .hint("to stop it and take over: rerun with --supersede")
            }
            LeaseError::Store(error) => error.into(),
        }
    }
}

impl From<RunError> for CommandError {
    fn from(failed: RunError) -> Self {
        match failed {
            RunError::Lease(error) => error.into(),
            RunError::Declined(workload, declined) => Self::declined(&workload, declined),
            RunError::Engine(error) => error.into(),
            RunError::ConcurrentWrite { workload } => {
                Self::from_message(ErrorKind::LeaseHeld, "another kapr process just modified the record")
                    .hint(hint!["to see the run's status: ", command("status", &workload)])
            }
            RunError::LeaseExpired { workload } => {
                Self::from_message(ErrorKind::LeaseHeld, "the lease expired while the run was starting")
                    .hint(hint!["to see the run's status: ", command("status", &workload)])
                    .hint(hint!["to continue it: ", command("resume", &workload)])
            }
            RunError::RelatedRunActive { workload, with, run, by } => {
                let message = format!("{workload} shares its pods with {with}, whose run {run} by {by} is unfinished");
                Self::from_message(ErrorKind::LeaseHeld, message)
                    .hint(hint!["to follow it: ", command("status -w", &with)])
                    .hint(hint!["to continue it: ", command("resume", &with)])
                    .hint(hint!["to end it: ", command("abort", &with)])
            }
            RunError::Stopped(reason) => {
                let cause = if reason == StopReason::TimedOut { "--timeout expired" } else { "stopped" };
                let message = format!("{cause} while the run was starting; no pods were resized by this command");
                Self::from_message(ErrorKind::Stopped(reason), message)
            }
            RunError::NoRun => Self::refused("the record has no unfinished run"),
        }
    }
}

impl From<ConnectError> for CommandError {
    fn from(error: ConnectError) -> Self {
        // Connection failures are unexpected. All other errors are caused by flags or the kubeconfig.
        match error {
            ConnectError::Credentials { .. }
            | ConnectError::InCluster { .. }
            | ConnectError::Client { .. }
            | ConnectError::ServerChanged { .. }
            | ConnectError::NotRebuildable => Self::new(ErrorKind::Unexpected, error),
            ConnectError::KubeconfigMissing { .. }
            | ConnectError::KubeconfigIsDirectory { .. }
            | ConnectError::KubeconfigUnreadable { .. }
            | ConnectError::KubeconfigInvalid { .. }
            | ConnectError::BadEntry { .. }
            | ConnectError::NoCurrentContext { .. } => {
                Self::new(ErrorKind::Usage, error).hint("specify another file with --kubeconfig or $KUBECONFIG")
            }
            _ => Self::new(ErrorKind::Usage, error),
        }
    }
}

impl From<OperationError> for CommandError {
    fn from(error: OperationError) -> Self {
        Self::new(ErrorKind::Unreachable, error)
    }
}

impl From<SourceError> for CommandError {
    fn from(error: SourceError) -> Self {
        Self::new(ErrorKind::Usage, error)
    }
}

impl From<PlacementError> for CommandError {
    fn from(error: PlacementError) -> Self {
        let hint = match &error {
            PlacementError::Absent { cause, .. } if cause.is_of_release() => {
                "check --repo, or repeat the command once with this TYPE/NAME and --values-file FILE, which .kapr.yaml keeps"
            }
            PlacementError::Absent { .. } => {
                "check --repo, name the source with --file, or declare a release with --chart and --values-file"
            }
            PlacementError::Overridden { .. } => "set the values in that file by hand, or remove the override",
            PlacementError::TargetPath { .. } => {
                "set the value by hand in the ConfigMap or Secret of that entry, and keep it out of spec.values"
            }
            PlacementError::AppliedTwice { .. } => "let only one owner apply it, or set the values for both by hand",
            PlacementError::Unrenderable { .. } => {
                "name the source with --file or --values-file, or set the values by hand"
            }
            PlacementError::NotRead { .. } => {
                "check the kubeconfig context, or omit --file, --chart and --values-file to edit the detected source"
            }
            PlacementError::UnknownSource(question) => last_resort(question),
            PlacementError::Unconfirmed { .. } => {
                "name this environment's overlay with --file, or its last values file with --values-file"
            }
            PlacementError::OtherEnvironment { .. } => {
                "check the kubeconfig context; if this cluster does deploy that source, pass --force"
            }
            PlacementError::UnknownEnvironment { .. } => "pass one of these with --environment",
            PlacementError::UnknownValuesPathContainer { .. } => {
                return Self::usage(error.to_string()).hint("use one of these names in --values-path CONTAINER=PATH");
            }
            PlacementError::ContainerNotInSource { .. } => {
                "check the container's name; if it is right, deploy the current manifest first, then validate the values again"
            }
            PlacementError::NoBlock { .. } => {
                "set them by hand; the operator's manual says where this container takes its resources from"
            }
            PlacementError::SeveralBlocks { .. } => "set the values by hand in the block of this container",
            PlacementError::AboveLimit { .. } => "validate the request and the limit in one run",
            PlacementError::UnknownKey { .. } => "pass --values-file FILE --values-path CONTAINER=PATH",
            PlacementError::NoEffect { is_hard_coded: true, .. } => "set the values by hand",
            PlacementError::NoEffect { .. } => "check --values-file and --values-path, or set the values by hand",
            PlacementError::IncompleteSearch { .. } => {
                "retry, with a longer --render-timeout if it timed out; if it fails again, set the values by hand"
            }
            PlacementError::Shared { .. } => "give this environment its own patch or values file",
            PlacementError::SideEffect { .. } => "add a patch or Helm value that sets only this container's resources",
            PlacementError::SchemaMismatch { .. } => "set the values by hand, and check them with `helm template`",
            PlacementError::ReplacesPods { .. } => "to keep the pods, set that in the chart's values so that it stays",
            PlacementError::Generated { .. } => "set the values in its source and regenerate it",
            PlacementError::Unremovable { .. } => "remove those keys by hand, and commit that",
            PlacementError::Unverified { .. } => "without --strict, the commit is made and marked as not verified",
            PlacementError::InTemplate(_) => {
                "set the values by hand, or move them to a values file without template actions"
            }
            PlacementError::Uneditable(_) => "correct the file and commit it, or set the values by hand",
        };
        Self::refused(error.to_string()).hint(hint)
    }
}

/// For a user whom none of the offered answers suits.
const fn last_resort(question: &SourceQuestion) -> &'static str {
    match question.variable_field {
        Some(_) => "otherwise, give this environment its own overlay or values file, or pass --allow-shared",
        None => "name this cluster's source with --file, --values-file or --environment",
    }
}

impl From<GitError> for CommandError {
    fn from(error: GitError) -> Self {
        match error {
            GitError::Spawn(_) => Self::new(ErrorKind::Usage, error).hint("install git, or add it to $PATH"),
            GitError::Failed { ref output, .. } => {
                let output = output.clone();
                Self::new(ErrorKind::Refused, error).block(output)
            }
            GitError::File { .. } | GitError::Changed { .. } => Self::new(ErrorKind::Refused, error),
        }
    }
}

impl From<std::io::Error> for CommandError {
    fn from(error: std::io::Error) -> Self {
        Self::new(ErrorKind::Unexpected, error)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn server_text_cannot_add_lines_to_an_error(bad in "([\\x00-\\x1f\\x7f-\\x9f\u{200b}-\u{200f}\u{2028}-\u{202e}]|\nerror: |\x1b\\[2J|[a-z ]){0,20}") {
            let shown = CommandError::refused(format!("pod {bad} is not there")).hint(bad.clone()).render(usize::MAX, &ConnectionFlags::default());
            let lines = shown.split('\n').collect::<Vec<_>>();
            prop_assert_eq!(lines.len(), 3);
            // A blank hint has no trailing space.
            let is_hint = lines[1].starts_with("hint: ") || (lines[1] == "hint:" && bad.trim().is_empty());
            prop_assert!(lines[0].starts_with("error: pod ") && is_hint && lines[2].is_empty());
            prop_assert!(lines.iter().all(|line| sanitize(line) == *line), "{shown:?}");
            let store = StoreError::Unreadable { what: bad.clone(), reason: bad };
            prop_assert_eq!(CommandError::from(store).render(usize::MAX, &ConnectionFlags::default()).lines().count(), 2);
        }
    }

    #[test]
    fn a_block_is_not_wrapped() {
        let error = CommandError::refused("no")
            .hint("apply:")
            .block("a: 1\nb: \u{1b}[2J\n")
            .render(12, &ConnectionFlags::default());
        assert_eq!(error, "error: no\nhint: apply:\na: 1\nb: \\x1b[2J\n");
    }
}
