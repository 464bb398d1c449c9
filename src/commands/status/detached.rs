//! The pods that an interrupted `evict --surge` has left detached.

use serde::Serialize;
use serde_json::json;

use crate::cluster::ClusterError;
use crate::cluster::eviction::nodes::detached_pods;
use crate::commands::session::{Session, warn};
use crate::core::model::suggestion::{Suggestion, hint};
use crate::core::model::workload::WorkloadRef;
use crate::render::format::document::Document;
use crate::render::term::page::Page;

#[derive(Serialize)]
pub(super) struct DetachedPod {
    name: Box<str>,
    pub workload: WorkloadRef,
    context: Option<String>,
    next: Suggestion,
}

/// Those of a namespace, or of all.
pub(super) async fn list(session: &Session, namespace: Option<&str>) -> Vec<DetachedPod> {
    let pods = detached_pods(&session.connection.read, namespace).await.unwrap_or_else(|error| {
        // The list has its own warning for pods that it may not read.
        if !matches!(error, ClusterError::Forbidden { .. }) {
            warn(&[format!("detached pods are not shown: {error}")]);
        }
        Vec::new()
    });
    let detached = pods.into_iter().filter_map(|pod| {
        let workload = pod.deployment()?.clone();
        let evict = Suggestion::kapr("evict").operand(format!("pod/{}", pod.target.name));
        let next = evict.in_namespace(&workload.namespace).with_flags(" --surge");
        Some(DetachedPod { name: pod.target.name, workload, context: session.connection.context.clone(), next })
    });
    detached.collect()
}

/// Adds the key `detached`, if there are any.
pub(super) fn add_to_document<'a>(mut document: Document<'a>, pods: &[DetachedPod]) -> Document<'a> {
    if !pods.is_empty() {
        document.fields["detached"] = json!(pods);
    }
    document
}

/// Appends their section, except to output that is meant for scripts.
pub(super) fn add_to_text(mut text: String, session: &Session, pods: &[DetachedPod], columns: usize) -> String {
    if session.output.no_headers {
        return text;
    }
    for DetachedPod { name, workload, context, next } in pods {
        let mut page = Page::new(columns).with_flags(&session.connection_flags.for_member(context.as_deref()));
        page.messages("detached", [format!("pod {name} of {workload} is being moved, or its move was interrupted")]);
        page.hints("", [hint!["to finish it: ", next.clone()]]);
        text.push('\n');
        text.push_str(&page.into_text());
    }
    text
}
