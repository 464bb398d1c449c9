//! The confirmation prompt, including consent to take over from another lease holder.

use std::io::{BufRead as _, BufReader};

use jiff::Timestamp;
use tokio::task::JoinHandle;

use super::signals;
use crate::clock::Clock as _;
use crate::commands::environment::{self, Stream};
use crate::commands::session::{Session, stderr_columns, write_stderr, write_stderr_verbatim};
use crate::core::model::workload::WorkloadView;
use crate::core::preflight::consent::{ConsentDecision, ConsentFlags};
use crate::core::record::lease::{LeaseView, format_holder};
use crate::error::{CommandError, CommandResult, ErrorKind};
use crate::render::prompt::Prompt;
use crate::store::{RecordOwner, Store as _};

/// Prompts for confirmation unless `--yes` was given, and fails without a terminal. If the user declines, says that
/// nothing was changed and returns `false`.
pub(crate) fn confirm(prompt: impl Into<Prompt>, yes: bool) -> CommandResult<bool> {
    if yes {
        return Ok(true);
    }
    // The read below blocks this task, which therefore cannot react to a signal.
    let exit = signals::exit_at_first(" cancelled; this request changed nothing");
    let answer = ask(&prompt.into());
    exit.inspect(JoinHandle::abort);
    answer
}

fn ask(prompt: &Prompt) -> CommandResult<bool> {
    if !can_prompt() {
        return Err(CommandError::usage(format!("confirmation requires a terminal or --yes: {prompt}"))
            .hint("pass --yes to skip the confirmation"));
    }
    super::progress::clear();
    write_stderr_verbatim(&format!("{}Continue? [y/N] ", prompt.render(stderr_columns())));
    let mut answer = String::new();
    // The buffer holds one byte, so that the answers to later prompts stay in the stream.
    BufReader::with_capacity(1, environment::current().stdin()).read_line(&mut answer)?;
    let confirmed = matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes");
    if !confirmed {
        write_stderr("cancelled; this request changed nothing\n");
    }
    Ok(confirmed)
}

/// Prompts for confirmation, naming the workload's lease holder if there is one. If a plan `is_confirmed`, prompts only for
/// a takeover.
pub(crate) async fn confirm_takeover(
    session: &Session,
    workload: &WorkloadView,
    prompt: Prompt,
    consent: ConsentFlags,
    is_confirmed: bool,
) -> CommandResult<ConsentDecision> {
    let lease = if consent.yes { None } else { session.store.read_lease(&RecordOwner::of(workload)).await? };
    let prompt = prompt.warnings(lease.as_ref().and_then(|lease| describe_holder(lease, session.clock.now())));
    let prompt = prompt.with_flags(&session.connection_flags);
    let is_free = lease.as_ref().is_none_or(|lease| lease.holder.is_none());
    let answer = consent.yes || (is_confirmed && is_free) || confirm_interruptibly(prompt).await?;
    Ok(consent.resolve(answer, lease.as_ref().and_then(|lease| lease.holder.as_deref())))
}

/// Prompts on another thread, so that a signal returns an error and the caller can clean up.
pub(crate) async fn confirm_interruptibly(prompt: impl Into<Prompt>) -> CommandResult<bool> {
    let (signals, prompt) = (signals::current()?, prompt.into());
    let answer = tokio::task::spawn_blocking(environment::inherit(move || ask(&prompt)));
    tokio::select! {
        biased;
        signal = signals.first() => {
            // Ends the line of the prompt.
            write_stderr("\n");
            Err(CommandError::from_message(ErrorKind::from_signal(signal), "cancelled; this request changed nothing"))
        }
        answer = answer => answer.unwrap_or(Ok(false)),
    }
}

/// Describes the lease holder, if any.
fn describe_holder(lease: &LeaseView, now: Timestamp) -> Option<String> {
    let who = format_holder(lease.holder.as_deref()?);
    let since = lease.since().map(|since| format!(" since {since}")).unwrap_or_default();
    Some(match lease.last_seen(now) {
        None => format!("The lease is held by {who}{since}. That process will be asked to stop first."),
        Some(activity) => format!("The lease is held by {who}, {activity}."),
    })
}

pub(crate) fn can_prompt() -> bool {
    environment::is_terminal(Stream::Stdin) && environment::is_terminal(Stream::Stderr)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::record::lease::LEASE_DURATION;

    #[test]
    fn the_prompt_describes_live_and_stale_holders() {
        let at = |time: &str| format!("2026-12-01T{time}Z").parse::<Timestamp>().unwrap();
        let lease = |holder: Option<&str>| LeaseView {
            holder: holder.map(str::to_owned),
            version: "1".to_owned(),
            duration: LEASE_DURATION,
            acquired_at: Some("2026-12-01T08:00:00Z".parse().unwrap()),
            renewed_at: Some("2026-12-01T08:10:00Z".parse().unwrap()),
        };
        assert_eq!(describe_holder(&lease(None), at("08:10:20")), None);
        assert_eq!(
            describe_holder(&lease(Some("ann@desk:4711:0f1e")), at("08:10:20")).unwrap(),
            "The lease is held by ann@desk (pid 4711) since 2026-12-01 08:00:00Z. That process will be asked to stop first."
        );
        assert_eq!(
            describe_holder(&lease(Some("ann@desk:4711:0f1e")), at("11:10:00")).unwrap(),
            "The lease is held by ann@desk (pid 4711), last seen 3h ago."
        );
    }
}
