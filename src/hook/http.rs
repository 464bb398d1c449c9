//! The `--http` hook: POSTs the pod's data and streams the response lines as progress.

use reqwest::{Client, StatusCode, Url};
use tokio::sync::{mpsc, oneshot};

use super::lines::Lines;
use super::{Hook, HookInput, HookLine, HookResult};
use crate::core::respond::task::HookOutcome;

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
        // No timeout: the work may take any time, and the open connection shows that it is alive.
        let client = Client::builder().user_agent(concat!("kubectl-kapr/", env!("CARGO_PKG_VERSION"))).build();
        Ok(Self { url, client: client.map_err(EndpointError::Client)? })
    }

    async fn post(&self, job: &HookInput, output: &mpsc::UnboundedSender<HookLine>) -> HookResult {
        let later = |message: String| HookResult { outcome: HookOutcome::Retry, message };
        let mut response = match self.client.post(self.url.clone()).json(&job.json()).send().await {
            Ok(response) => response,
            Err(error) => return later(format!("request failed: {}", error.without_url())),
        };
        let status = response.status();
        let (mut lines, mut last) = (Lines::default(), None);
        loop {
            let (complete_lines, is_end) = match response.chunk().await {
                Ok(Some(bytes)) => (lines.push(&bytes), false),
                Ok(None) => (lines.flush().into_iter().collect(), true),
                Err(error) => return later(format!("the response was interrupted: {}", error.without_url())),
            };
            for text in complete_lines {
                last = Some(text.clone());
                let _ = output.send(HookLine { text, local_only: !status.is_success() });
            }
            if is_end {
                break;
            }
        }
        ended(status, last)
    }
}

impl Hook for Endpoint {
    async fn run(
        &self,
        job: &HookInput,
        output: mpsc::UnboundedSender<HookLine>,
        stop: oneshot::Receiver<()>,
    ) -> HookResult {
        tokio::select! {
            ended = self.post(job, &output) => ended,
            // Closing the connection tells the server to stop.
            _ = stop => HookResult { outcome: HookOutcome::Retry, message: "stopped".to_owned() },
        }
    }
}

/// Maps the response status to a result.
fn ended(status: StatusCode, last: Option<String>) -> HookResult {
    let (outcome, summary) = match status {
        status if status.is_success() => return HookResult { outcome: HookOutcome::Done, message: String::new() },
        StatusCode::TOO_MANY_REQUESTS | StatusCode::BAD_GATEWAY | StatusCode::SERVICE_UNAVAILABLE => {
            (HookOutcome::Retry, format!("temporary failure ({status})"))
        }
        status => (HookOutcome::Declined, format!("declined with {status}")),
    };
    HookResult { outcome, message: last.map_or(summary.clone(), |last| format!("{summary}: {last}")) }
}
