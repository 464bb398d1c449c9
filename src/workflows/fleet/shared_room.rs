//! Tells the pending workloads of each cluster which nodes and quotas lack room for all of them.

use std::sync::Arc;
use std::time::Duration;

use super::survey::Surveyed;
use crate::cli::session::Session;
use crate::core::model::workload::spans_namespaces;
use crate::core::preflight::capacity::shared::{Demand, Room, shared_shortages, unread_nodes};
use crate::core::preflight::capacity::{NodeCapacity, NodeDetail};
use crate::core::record::run::pause::Pause;
use crate::core::rollout::fleet::Parallel;
use crate::core::rollout::fleet::mode::{AfterFailure, Order, RunMode};
use crate::render::term::text::plural;

/// The most nodes that are read in addition to those that the preflights have read.
const MAX_MORE_NODES: usize = 200;

/// How long those may delay a rollout, which may be the answer to an incident.
const ROLLOUT_PATIENCE: Duration = Duration::from_secs(2);
const PREVIEW_PATIENCE: Duration = Duration::from_secs(30);

/// `workloads` are in the order of the selection.
pub(super) async fn add_shared_shortages(workloads: &mut [Surveyed<'_>], mode: RunMode, is_preview: bool) {
    let patience = if is_preview { PREVIEW_PATIENCE } else { ROLLOUT_PATIENCE };
    let mut remaining = workloads.iter_mut().filter(|surveyed| surveyed.is_pending()).collect::<Vec<_>>();
    if mode.order == Order::ByRisk {
        remaining.sort_by(|left, right| left.member.sort_key().cmp(&right.member.sort_key()));
    }
    let is_multi_context = remaining.windows(2).any(|pair| pair[0].member.context != pair[1].member.context);

    while let Some(session) = remaining.first().map(|first| first.target.session) {
        let mut in_cluster: Vec<_>;
        (in_cluster, remaining) =
            remaining.into_iter().partition(|surveyed| std::ptr::eq(surveyed.target.session, session));
        let context = session.connection.context.as_ref().filter(|_| is_multi_context);
        let prefix = context.map_or_default(|context| format!("in context {context}, "));
        add_in_cluster(&mut in_cluster, mode, patience, &prefix).await;
    }
}

async fn add_in_cluster(workloads: &mut [&mut Surveyed<'_>], mode: RunMode, patience: Duration, prefix: &str) {
    let mut room = Room::default();
    for surveyed in workloads.iter_mut() {
        room.add(std::mem::take(&mut surveyed.room));
    }
    let demands = workloads.iter().map(|surveyed| certain_demand(surveyed, mode)).collect::<Vec<_>>();

    // A user who could read no node so far may read none.
    if room.has_nodes() {
        let names = unread_nodes(&demands, &room).into_iter().take(MAX_MORE_NODES).collect();
        let first = &workloads[0];
        room.add_nodes(&read_nodes(first.target.session, &first.member.workload.namespace, names, patience).await);
    }

    let has_namespaces = spans_namespaces(workloads.iter().map(|surveyed| &surveyed.member.workload));
    let labels = workloads.iter().map(|surveyed| surveyed.member.workload.label(has_namespaces)).collect::<Vec<_>>();
    for shortage in shared_shortages(&demands, &room, mode.parallel == Parallel::Count(1)) {
        let message = format!("{prefix}{}", shortage.message(&labels));
        for index in &shortage.competitors {
            workloads[*index].member.shared_shortages.push(message.clone());
        }
        for index in &shortage.displaced {
            workloads[*index].member.contested_nodes.extend(shortage.node().map(Box::from));
        }
    }

    let unread = unread_nodes(&demands, &room).len();
    if unread > 0 {
        let nodes = plural(unread, "node");
        let message = format!("{prefix}not checked: whether all increases fit on {nodes} that kapr could not read");
        workloads[0].member.shared_shortages.push(message);
    }
}

/// A decrease is certain to come first only where a later workload waits for it to succeed.
fn certain_demand(surveyed: &Surveyed<'_>, mode: RunMode) -> Demand {
    let awaits_approval = surveyed.target.spec().is_some_and(|spec| spec.policy.pause == Pause::Manual);
    let is_certain = mode.after_failure == AfterFailure::EndCommand && !awaits_approval;
    if is_certain { surveyed.demand.clone() } else { surveyed.demand.clone().without_decreases() }
}

async fn read_nodes(session: &Session, namespace: &str, names: Vec<Arc<str>>, patience: Duration) -> Vec<NodeCapacity> {
    let read = session.cluster.capacity.read(&session.connection.read, namespace, names, NodeDetail::Pods);
    tokio::time::timeout(patience, read).await.unwrap_or_default()
}
