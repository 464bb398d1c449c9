//! The confirmation prompt, and other questions at the terminal.

use std::io::{BufRead as _, BufReader, Read};
use std::sync::PoisonError;

use tokio::task::JoinHandle;

use super::signals;
use super::streams::{say_not_read, stderr_columns, write_stderr, write_stderr_verbatim};
use crate::cli::environment::{self, Scope, Stream};
use crate::error::{CommandError, CommandResult, ErrorKind};
use crate::render::prompt::Prompt;

/// Prompts for confirmation unless `--yes` was given, and fails without a terminal. If the user declines, says that
/// nothing was changed and returns `false`.
pub(crate) fn confirm(prompt: impl Into<Prompt>, yes: bool) -> CommandResult<bool> {
    Ok(yes || ask_or_exit(&prompt.into())?)
}

/// Prompts, and lets a signal end the process.
fn ask_or_exit(prompt: &Prompt) -> CommandResult<bool> {
    // The read below blocks this task, which therefore cannot react to a signal.
    let exit = signals::exit_at_first(" cancelled; this request changed nothing");
    let answer = ask(prompt);
    exit.inspect(JoinHandle::abort);
    answer
}

fn ask(prompt: &Prompt) -> CommandResult<bool> {
    say_not_read();
    if !can_prompt() {
        return Err(CommandError::usage(format!("confirmation requires a terminal or --yes: {prompt}"))
            .hint("pass --yes to skip the confirmation"));
    }
    super::progress::clear();
    write_stderr_verbatim(&format!("{}Continue? [y/N] ", prompt.render(stderr_columns())));

    let is_confirmed = matches!(read_answer()?.as_str(), "y" | "yes");
    if !is_confirmed {
        write_stderr(&format!("{}\n", prompt.declined()));
    }
    Ok(is_confirmed)
}

/// Prompts on another thread, so that a signal returns an error and the caller can clean up.
pub(crate) async fn confirm_interruptibly(prompt: impl Into<Prompt>) -> CommandResult<bool> {
    let prompt = prompt.into();
    interruptibly(prompt.declined(), move || ask(&prompt)).await
}

/// Prints the question as it is, and returns the answer in lower case. The caller has checked [`can_prompt`].
pub(crate) async fn ask_interruptibly(question: String) -> CommandResult<String> {
    let declined = Prompt::new(String::new()).declined();
    interruptibly(declined, move || {
        super::progress::clear();
        write_stderr_verbatim(&question);
        Ok(read_answer()?)
    })
    .await
}

async fn interruptibly<T: Default + Send + 'static>(
    declined: &'static str,
    asking: impl FnOnce() -> CommandResult<T> + Send + 'static,
) -> CommandResult<T> {
    let signals = signals::current()?;
    let answer = tokio::task::spawn_blocking(environment::inherit(asking));
    tokio::select! {
        biased;
        signal = signals.first() => {
            // Ends the line of the prompt.
            write_stderr("\n");
            Err(CommandError::from_message(ErrorKind::from_signal(signal), declined))
        }
        answer = answer => answer.unwrap_or_else(|_| Ok(T::default())),
    }
}

pub(crate) fn can_prompt() -> bool {
    environment::is_terminal(Stream::Stderr)
        && (environment::is_terminal(Stream::Stdin) || terminal_beside_pipe().is_some())
}

/// After `-f -` has read a pipe, the answers come from the controlling terminal.
fn terminal_beside_pipe() -> Option<Box<dyn Read>> {
    let scope = Scope::current();
    let has_read_stdin = !scope.stdin.lock().unwrap_or_else(PoisonError::into_inner).is_empty();
    (has_read_stdin && !environment::is_terminal(Stream::Stdin)).then(|| scope.environment.terminal())?
}

/// In lower case.
fn read_answer() -> std::io::Result<String> {
    let mut answer = String::new();
    let input = terminal_beside_pipe().unwrap_or_else(|| environment::current().stdin());
    // The buffer holds one byte, so that the answers to later prompts stay in the stream.
    BufReader::with_capacity(1, input).read_line(&mut answer)?;
    Ok(answer.trim().to_ascii_lowercase())
}
