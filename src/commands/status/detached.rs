//! The pods that an interrupted `evict --surge` has left detached.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::json;

use crate::cli::session::Session;
use crate::clock::Clock as _;
use crate::cluster::eviction::nodes::{detached_pods, pods_in};
use crate::cluster::eviction::owners;
use crate::core::base::exit::Exit;
use crate::core::eviction::objects::OwnerRef;
use crate::core::eviction::owner::OwnerState;
use crate::core::eviction::surge::is_stalled;
use crate::core::model::suggestion::{Suggestion, hint};
use crate::core::model::workload::{WorkloadKind, WorkloadRef};
use crate::render::format::document::Document;
use crate::render::term::page::Page;

#[derive(Serialize)]
pub(super) struct DetachedPod {
    name: Box<str>,
    pub workload: WorkloadRef,
    context: Option<String>,
    #[serde(rename = "stalled")]
    is_stalled: bool,
    next: Suggestion,
}

/// Those of a namespace, or of all.
pub(super) async fn list(session: &Session, namespace: Option<&str>) -> Vec<DetachedPod> {
    let pods = detached_pods(&session.connection.read, namespace).await.unwrap_or_default();

    let mut neighbors = BTreeMap::new();
    let mut detached = Vec::new();
    for pod in pods {
        let Some(workload) = pod.deployment().cloned() else { continue };
        let namespace = &workload.namespace;
        if !neighbors.contains_key(namespace) {
            // Without them, only the deadline decides.
            let listed = pods_in(&session.connection.read, namespace).await.unwrap_or_default();
            neighbors.insert(namespace.clone(), listed);
        }
        let deployment = read_deployment(session, &workload).await;
        let is_stalled = is_stalled(&pod, &neighbors[namespace], deployment, session.clock.now());

        let evict = Suggestion::kapr("evict").operand(format!("pod/{}", pod.target.name));
        let next = evict.in_namespace(namespace).with_flags(" --surge");
        let context = session.connection.context.clone();
        detached.push(DetachedPod { name: pod.target.name, workload, context, is_stalled, next });
    }
    detached
}

async fn read_deployment(session: &Session, workload: &WorkloadRef) -> OwnerState {
    let owner = OwnerRef {
        api_version: WorkloadKind::APPS_API_VERSION.into(),
        kind: workload.kind.name().into(),
        name: workload.name.as_str().into(),
    };
    let read = owners::read(&session.connection.read, &workload.namespace, &owner).await;
    read.map_or(OwnerState::Unreadable, |view| view.map_or(OwnerState::Gone, OwnerState::Found))
}

/// Their part in `--exit-code`.
pub(super) fn exit(pods: &[DetachedPod]) -> Exit {
    if pods.iter().any(|pod| pod.is_stalled) { Exit::ChangesPending } else { Exit::Done }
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
    for DetachedPod { name, workload, context, is_stalled, next } in pods {
        let state = if *is_stalled {
            "needs attention: its move has stalled"
        } else {
            "is being moved, or its move was interrupted"
        };
        let mut page = Page::new(columns).with_flags(&session.connection_flags.for_member(context.as_deref()));
        page.messages("detached", [format!("pod {name} of {workload} {state}")]);
        page.hints("", [hint!["to finish it: ", next.clone()]]);
        text.push('\n');
        text.push_str(&page.into_text());
    }
    text
}
