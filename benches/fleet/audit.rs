//! Reads the API server's audit log.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, ensure};
use jiff::Timestamp;
use serde::Deserialize;

use crate::environment::Environment;

/// A position in the audit log. It is a time, not an offset, because the API server rotates the file every 100 MB.
pub struct AuditCursor {
    folder: PathBuf,
    at: Timestamp,
}

/// A request in the audit log.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AuditEvent {
    stage: String,
    pub verb: String,
    #[serde(rename = "requestURI")]
    pub uri: String,
    user_agent: String,
    #[serde(default)]
    pub object_ref: Object,
    pub response_status: ResponseStatus,
    request_received_timestamp: Timestamp,
    stage_timestamp: Timestamp,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Object {
    pub resource: String,
    pub name: String,
    subresource: String,
}

#[derive(Deserialize)]
pub struct ResponseStatus {
    pub code: u16,
}

impl AuditCursor {
    pub fn now(env: &Environment) -> Result<Self> {
        let folder = env.cluster.join("log");
        ensure!(folder.join("audit.jsonl").exists(), "no audit log in {}: cluster up --audit", folder.display());
        Ok(Self { folder, at: Timestamp::now() })
    }

    /// The completed requests that the server received since the cursor was created.
    pub fn read_events(&self) -> Result<Vec<AuditEvent>> {
        let mut events = Vec::new();
        for entry in std::fs::read_dir(&self.folder)? {
            let entry = entry?;
            let is_audit = entry.file_name().to_str().is_some_and(|name| name.starts_with("audit"));
            if !is_audit || Timestamp::try_from(entry.metadata()?.modified()?)? < self.at {
                continue;
            }
            for line in BufReader::new(File::open(entry.path())?).lines() {
                let Ok(event) = serde_json::from_str::<AuditEvent>(&line?) else { continue };
                if event.stage == "ResponseComplete" && event.request_received_timestamp >= self.at {
                    events.push(event);
                }
            }
        }
        Ok(events)
    }
}

impl AuditEvent {
    pub fn is_from_kapr(&self) -> bool {
        self.user_agent.starts_with("kubectl-kapr")
    }

    /// Whether this is a node's pod status update.
    pub fn is_status_update(&self) -> bool {
        self.object_ref.resource == "pods" && self.object_ref.subresource == "status"
    }

    pub fn is_resize(&self) -> bool {
        self.verb == "patch" && self.uri.contains("/resize") && !self.uri.contains("dryRun")
    }

    pub fn writes_record(&self) -> bool {
        self.uri.contains("/configmaps") && matches!(self.verb.as_str(), "create" | "update" | "patch")
    }
}

/// The time from the first of these requests to the last response, at the server.
pub fn span<'a>(events: impl Iterator<Item = &'a AuditEvent> + Clone) -> Duration {
    let first = events.clone().map(|event| event.request_received_timestamp).min();
    let last = events.map(|event| event.stage_timestamp).max();
    match (first, last) {
        (Some(first), Some(last)) => last.duration_since(first).unsigned_abs(),
        _ => Duration::ZERO,
    }
}
