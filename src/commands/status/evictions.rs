//! The pending evictions that `status` shows.

use serde_json::json;

use crate::cli::session::Session;
use crate::clock::Clock as _;
use crate::cluster::eviction::pending::read;
use crate::core::eviction::pending::{PendingEviction, pending};
use crate::render::eviction::pending::section;
use crate::render::format::document::Document;

/// The first Kubernetes minor version with the lifecycle API.
const LIFECYCLE_SINCE_MINOR: u32 = 37;

/// The pending evictions in a namespace, or in all. A failed read is a warning.
pub(super) async fn list(session: &Session, namespace: Option<&str>) -> Vec<PendingEviction> {
    if session.version.minor < LIFECYCLE_SINCE_MINOR {
        return Vec::new();
    }
    let objects = read(&session.connection.read, namespace).await.unwrap_or_default();
    objects.into_iter().flat_map(|objects| pending(objects, session.clock.now())).collect()
}

/// Adds the key `evictions`, if there are any.
pub(super) fn add_to_document<'a>(document: impl Into<Document<'a>>, evictions: &[PendingEviction]) -> Document<'a> {
    let mut document = document.into();
    if !evictions.is_empty() {
        document.fields["evictions"] = json!(evictions);
    }
    document
}

/// Appends their section, except to output that is meant for scripts.
pub(super) fn add_to_text(
    text: String,
    session: &Session,
    evictions: &[PendingEviction],
    all_namespaces: bool,
    columns: usize,
) -> String {
    if evictions.is_empty() || session.output.no_headers {
        return text;
    }
    let separator = if text.is_empty() { "" } else { "\n" };
    format!("{text}{separator}{}", section(evictions, all_namespaces, columns, session.clock.now()))
}
