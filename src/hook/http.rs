//! The `--http` hook: POSTs the pod's data and streams the response lines as progress.

use reqwest::{Client, StatusCode, Url, redirect};
use tokio::sync::{mpsc, oneshot};

use super::lines::Lines;
use super::{Hook, HookInput, HookLine, HookResult};
use crate::core::eviction::respond::task::HookOutcome;
use crate::core::record::stored_text::responders::failure_report;
use crate::http_client;

#[derive(Debug, thiserror::Error)]
pub enum EndpointError {
    #[error("invalid URL: {0}")]
    Malformed(String),
    #[error("the URL must start with http:// or https://")]
    Scheme,
    #[error("cannot create an HTTP client")]
    Client(#[source] reqwest::Error),
}

/// The hook's HTTP endpoint.
#[derive(Clone, Debug)]
pub struct Endpoint {
    url: Url,
    client: Client,
}

impl Endpoint {
    pub fn new(url: &str) -> Result<Self, EndpointError> {
        let url = Url::parse(url).map_err(|error| EndpointError::Malformed(error.to_string()))?;
        if !matches!(url.scheme(), "http" | "https") {
            return Err(EndpointError::Scheme);
        }
        // No timeout: the hook may run indefinitely, and the open connection shows that it is still running.
        let builder = http_client::builder(url.scheme() == "http").redirect(redirect::Policy::custom(follow_as_post));
        Ok(Self { url, client: builder.build().map_err(EndpointError::Client)? })
    }

    async fn post(&self, input: &HookInput, output: &mpsc::UnboundedSender<HookLine>) -> HookResult {
        let retry = |message: String| HookResult { outcome: HookOutcome::Retry, message };
        let mut response = match self.client.post(self.url.clone()).json(&input.json()).send().await {
            Ok(response) => response,
            Err(error) => return retry(format!("request failed: {}", error.without_url())),
        };
        let status = response.status();
        let (mut lines, mut last_line) = (Lines::default(), None);
        loop {
            let (complete_lines, is_end) = match response.chunk().await {
                Ok(Some(bytes)) => (lines.push(&bytes), false),
                Ok(None) => (lines.flush().into_iter().collect(), true),
                Err(error) => return retry(format!("the response was interrupted: {}", error.without_url())),
            };
            for text in complete_lines {
                last_line = Some(text.clone());
                let _ = output.send(HookLine { text, local_only: !status.is_success() });
            }
            if is_end {
                break;
            }
        }
        hook_result(status, last_line)
    }
}

impl Hook for Endpoint {
    async fn run(
        &self,
        input: &HookInput,
        output: mpsc::UnboundedSender<HookLine>,
        stop: oneshot::Receiver<()>,
    ) -> HookResult {
        tokio::select! {
            result = self.post(input, &output) => result,
            // Closing the connection tells the server to stop.
            _ = stop => HookResult { outcome: HookOutcome::Retry, message: "stopped".to_owned() },
        }
    }
}

/// Follows only redirects that repeat the POST. Any other would become a GET, and a login page's 200 would then count
/// as success.
fn follow_as_post(attempt: redirect::Attempt<'_>) -> redirect::Action {
    match attempt.status() {
        StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT => {
            redirect::Policy::default().redirect(attempt)
        }
        _ => attempt.stop(),
    }
}

/// Maps the response status to a result.
fn hook_result(status: StatusCode, last_line: Option<String>) -> HookResult {
    let (outcome, summary) = match status {
        status if status.is_success() => return HookResult { outcome: HookOutcome::Done, message: String::new() },
        StatusCode::TOO_MANY_REQUESTS | StatusCode::BAD_GATEWAY | StatusCode::SERVICE_UNAVAILABLE => {
            (HookOutcome::Retry, format!("temporary failure ({status})"))
        }
        status => (HookOutcome::Declined, failure_report(status)),
    };
    HookResult { outcome, message: last_line.map_or(summary.clone(), |last_line| format!("{summary}: {last_line}")) }
}
