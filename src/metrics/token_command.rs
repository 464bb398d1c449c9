//! Bearer tokens from `--prometheus-token-command`. All clients of a process share them.

use std::collections::BTreeMap;
use std::process::Stdio;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use super::error::MetricsErrorKind;

/// Shorter than the timeout of a query, so that its error names the command.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Tokens do not say when they expire, and some proxies reject an expired one with 403 or a redirect.
const MAX_AGE: Duration = Duration::from_mins(5);

#[derive(Default)]
struct Tokens {
    /// Every token that the command has printed, oldest first. A response may still echo an old one.
    printed: Vec<String>,
    /// Until when the last one is used.
    valid_until: Option<Instant>,
}

fn tokens() -> MutexGuard<'static, BTreeMap<String, Tokens>> {
    static BY_COMMAND: Mutex<BTreeMap<String, Tokens>> = Mutex::new(BTreeMap::new());
    BY_COMMAND.lock().unwrap_or_else(PoisonError::into_inner)
}

fn cached(command: &str) -> Option<String> {
    let all = tokens();
    all.get(command).filter(|tokens| tokens.valid_until > Some(Instant::now()))?.printed.last().cloned()
}

/// The command's current token. Concurrent queries wait for one run of the command.
pub(super) async fn token(command: &str) -> Result<String, MetricsErrorKind> {
    static RUNNING: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    let _running = RUNNING.lock().await;
    if let Some(token) = cached(command) {
        return Ok(token);
    }
    let token = run(command).await.map_err(MetricsErrorKind::TokenCommand)?;
    let mut all = tokens();
    let tokens = all.entry(command.to_owned()).or_default();
    tokens.printed.retain(|earlier| *earlier != token);
    tokens.printed.push(token.clone());
    tokens.valid_until = Some(Instant::now() + MAX_AGE);
    Ok(token)
}

/// Makes the next query run the command again, unless it has already replaced the `rejected` token. All queries in
/// flight are rejected together.
pub(super) fn expire(command: &str, rejected: &str) {
    if let Some(tokens) = tokens().get_mut(command)
        && tokens.printed.last().is_some_and(|current| current == rejected)
    {
        tokens.valid_until = None;
    }
}

pub(super) fn secrets(command: &str) -> Vec<String> {
    tokens().get(command).map_or_default(|tokens| tokens.printed.clone())
}

/// An error has neither the command nor its output, because each may contain a secret.
pub(super) async fn output_of(command: std::process::Command) -> Result<Vec<u8>, String> {
    let mut process = tokio::process::Command::from(command);
    process.stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(TIMEOUT, process.output()).await;
    let output = output.map_err(|_| format!("did not finish in {}s", TIMEOUT.as_secs()))?;
    let output = output.map_err(|error| format!("could not start: {error}"))?;
    if !output.status.success() {
        return Err(format!("failed ({})", output.status));
    }
    Ok(output.stdout)
}

async fn run(command: &str) -> Result<String, String> {
    let output = output_of(crate::program::shell(command)).await?;
    let token = String::from_utf8_lossy(&output).trim().to_owned();
    let is_token = !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic());
    if is_token { Ok(token) } else { Err("must print one token and nothing else".to_owned()) }
}
