//! The control plane's controllers. Each reconciles one work item from storage and keeps no state of its own.

mod argo;
pub(super) mod daemonset;
mod deployment;
pub(super) mod disruption;
mod eviction_request;
mod evictor;
pub(super) mod garbage_collector;
mod job;
mod pods;
pub(crate) mod preemption;
mod replicaset;
pub(crate) mod scheduler;
mod statefulset;
mod templates;

use serde_json::Value;

use super::apiserver::registry::Kind;
use super::apiserver::storage::Key;
use super::state::{SandboxState, Work};

/// Reconciles one work item.
pub(super) fn run(state: &mut SandboxState, work: Work) {
    match work {
        Work::Deployment(key) => deployment::sync(state, &key),
        Work::ReplicaSet(key) => replicaset::sync(state, &key),
        Work::StatefulSet(key) => statefulset::sync(state, &key),
        Work::DaemonSet(key) => daemonset::sync(state, &key),
        Work::Job(key) => job::sync(state, &key),
        Work::Rollout(key) => argo::sync(state, &key),
        Work::Budget(key) => disruption::sync(state, &key),
        Work::Schedule(key) => scheduler::schedule(state, &key),
        Work::Pod(key) => super::kubelet::sync_pod(state, &key),
        Work::Eviction { namespace, pod_uid } => eviction_request::sync(state, &namespace, &pod_uid),
        Work::CollectGarbage(uid) => garbage_collector::collect(state, &uid),
        Work::Namespace(name) => garbage_collector::empty_namespace(state, &name),
    }
}

fn count_or(value: &Value, default: usize) -> usize {
    value.as_u64().and_then(|n| usize::try_from(n).ok()).unwrap_or(default)
}

#[derive(Clone, Copy)]
enum Round {
    Up,
    Down,
}

/// Resolves an integer or a percentage of `total`.
fn int_or_percent(value: &Value, total: usize, round: Round) -> Option<usize> {
    if let Some(n) = value.as_u64() {
        return usize::try_from(n).ok();
    }
    let percent: usize = value.as_str()?.strip_suffix('%')?.parse().ok()?;
    Some(match round {
        Round::Up => (total * percent).div_ceil(100),
        Round::Down => total * percent / 100,
    })
}

/// Sets a status counter. Zero is omitted, as with Go's `omitempty`.
fn set_nonzero(status: &mut Value, field: &str, count: usize) {
    if count > 0 {
        status[field] = count.into();
    }
}

/// Writes an object's status if it differs from the stored one.
fn write_status(state: &mut SandboxState, kind: &'static Kind, key: &Key, status: Value) {
    state.update(kind, key, |object| object["status"] = status);
}
