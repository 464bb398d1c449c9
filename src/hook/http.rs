//! The `--http` hook: POSTs the pod's data and streams the response lines as progress.

use reqwest::{Client, StatusCode, Url, redirect};
use tokio::sync::{mpsc, oneshot};

use super::lines::Lines;
use super::{Hook, HookInput, HookLine, HookResult};
use crate::core::eviction::respond::task::HookOutcome;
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
        let mut response = match self.client.post(self.url.clone()).json(&input.json()).send().await {
            Ok(response) => response,
            Err(error) => return HookResult::of_error("no response", error.without_url(), output),
        };
        let status = response.status();
        let mut lines = Lines::default();
        loop {
            let (complete_lines, is_end) = match response.chunk().await {
                Ok(Some(bytes)) => (lines.push(&bytes), false),
                Ok(None) => (lines.flush().into_iter().collect(), true),
                Err(error) => return HookResult::of_error("an interrupted response", error.without_url(), output),
            };
            for text in complete_lines {
                let _ = output.send(HookLine { text, local_only: !status.is_success() });
            }
            if is_end {
                break;
            }
        }
        hook_result(status)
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
            _ = stop => HookResult { outcome: HookOutcome::Retry, status: "stopped".to_owned() },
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

fn hook_result(status: StatusCode) -> HookResult {
    let outcome = match status {
        _ if status.is_success() => return HookResult::DONE,
        StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE => HookOutcome::Retry,
        _ => HookOutcome::Failed,
    };
    HookResult { outcome, status: format!("status {status}") }
}
