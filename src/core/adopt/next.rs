//! The next write of an adoption, derived from the observed state.
//!
//! | kind | first, in one write | then | last |
//! |---|---|---|---|
//! | Deployment | pause and patch the template | patch its ReplicaSet | resume |
//! | Rollout | the same | the same, delete the duplicate ReplicaSet and retire the old hash | resume |
//! | StatefulSet | set a partition above every ordinal and patch the template | relabel the pods | restore the strategy |
//! | DaemonSet | set `OnDelete` and patch the template | relabel the pods | restore the strategy |
//!
//! A crash in between leaves a held workload with the validated template. Released by hand, it rolls out to those values.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::scene::{NO_ORDINAL, ReplicaSet, Scene};
use super::{Adoption, argo, has};
use crate::core::persist::{Block, Template};
use crate::core::pod::PodView;
use crate::core::workload::WorkloadKind;

/// The label that ties a pod of a StatefulSet or DaemonSet to its revision.
const REVISION_HASH: &str = "controller-revision-hash";

pub(super) const LET_GO: &str = "it was released by a user or by its manifest";

/// The next step of an adoption.
#[derive(Clone, PartialEq, Debug)]
pub enum Next {
    /// Independent writes; read the state again afterwards.
    Write(Vec<Write>),
    Wait(Awaited),
    /// The template has the values, the pods are up to date, and the workload is released.
    Done,
    /// The workload is released and a normal rollout replaces its pods, for this reason.
    Rolls(String),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Awaited {
    /// The workload's controller.
    Controller,
    /// The manifest that another tool applies.
    Delivery,
}

/// One JSON patch, or a deletion.
#[derive(Clone, PartialEq, Debug)]
pub enum Write {
    Workload(Value),
    /// The status subresource of a Rollout.
    Status(Value),
    ReplicaSet {
        name: String,
        patch: Value,
    },
    /// Deletes an empty ReplicaSet with the new template, which the controller would prefer to the edited one.
    ForgetReplicaSet {
        name: String,
        uid: String,
        version: String,
    },
    Pod {
        name: String,
        patch: Value,
    },
}

pub fn next(adoption: &Adoption, seen: &Scene) -> Next {
    let Some(template) = seen.template() else {
        return let_roll(adoption, seen, "its template cannot be read".to_owned());
    };
    let same_rest = adoption.has_same_rest(seen.kind, &seen.workload);
    if same_rest && has(&template, &adoption.want) {
        return settle(adoption, seen, &template);
    }
    if !same_rest || !has(&template, &adoption.had) {
        let what = if same_rest { "the resources to other values" } else { "more than the validated values" };
        return let_roll(adoption, seen, format!("its manifest changes {what}"));
    }
    match (adoption.until, seen.is_held()) {
        // The tool that applied the template would apply it again, so it stays.
        (Some(_), _) if adoption.undoes => settle(adoption, seen, &template),
        (Some(_), true) => Next::Wait(Awaited::Delivery),
        (Some(_), false) if *seen.strategy() != adoption.strategy => {
            Next::Rolls("its update strategy was changed".to_owned())
        }
        (Some(_), false) => Next::Write(vec![patch(seen, vec![hold(seen)])]),
        (None, is_held) => {
            let holds = (!is_held).then(|| hold(seen));
            Next::Write(vec![patch(seen, holds.into_iter().chain(blocks(&template, &adoption.want)).collect())])
        }
    }
}

/// The writes to try as a dry run before anything changes: the first one, and the edit of the ReplicaSet that follows it.
pub fn preview(adoption: &Adoption, seen: &Scene) -> Vec<Write> {
    let Next::Write(mut writes) = next(adoption, seen) else { return Vec::new() };
    writes.retain(|write| matches!(write, Write::Workload(_)));
    let set = if seen.kind == WorkloadKind::Rollout { argo::named(seen, "stableRS") } else { seen.current() };
    writes.extend(set.and_then(|set| patch_set(set, &adoption.want, None)));
    writes
}

/// The next write that releases the workload with its current template; `None` once it is released.
fn release(adoption: &Adoption, seen: &Scene) -> Option<Write> {
    argo::retire_hash(seen).or_else(|| unpause(adoption, seen))
}

pub fn unpause(adoption: &Adoption, seen: &Scene) -> Option<Write> {
    seen.is_held_for(adoption).then(|| {
        let operation = match seen.kind {
            WorkloadKind::Deployment | WorkloadKind::Rollout => json!({"op": "remove", "path": "/spec/paused"}),
            WorkloadKind::StatefulSet | WorkloadKind::DaemonSet | WorkloadKind::ReplicaSet | WorkloadKind::Job => {
                json!({"op": "add", "path": "/spec/updateStrategy", "value": seen.freed(adoption)})
            }
        };
        patch(seen, vec![operation])
    })
}

pub(super) fn let_roll(adoption: &Adoption, seen: &Scene, why: String) -> Next {
    release(adoption, seen).map_or(Next::Rolls(why), |write| Next::Write(vec![write]))
}

pub(super) fn free(adoption: &Adoption, seen: &Scene) -> Next {
    match release(adoption, seen) {
        Some(write) => Next::Write(vec![write]),
        // `kubectl rollout status` would still wait.
        None if !seen.is_observed() => Next::Wait(Awaited::Controller),
        None => Next::Done,
    }
}

/// The template has the values: makes the controller count the pods as up to date.
fn settle(adoption: &Adoption, seen: &Scene, template: &Template) -> Next {
    match seen.kind {
        WorkloadKind::Deployment => settle_sets(adoption, seen, template),
        WorkloadKind::Rollout => argo::settle(adoption, seen, template),
        WorkloadKind::StatefulSet | WorkloadKind::DaemonSet | WorkloadKind::ReplicaSet | WorkloadKind::Job => {
            settle_pods(adoption, seen)
        }
    }
}

/// The Deployment controller finds its ReplicaSet by comparing templates.
fn settle_sets(adoption: &Adoption, seen: &Scene, template: &Template) -> Next {
    let touched = &adoption.want;
    let rest = &adoption.rest;
    let Some(current) = seen.current() else { return free(adoption, seen) };
    if seen.alive().count() > 1 && !seen.is_held() {
        return Next::Rolls(LET_GO.to_owned());
    }
    if seen.alive().count() > 1 || !current.differs_in_blocks_only(rest, touched) {
        return let_roll(adoption, seen, "its pods belong to another template".to_owned());
    }
    let is_settled = current.is_of(template, rest, touched);
    if !seen.is_held() {
        return if is_settled { free(adoption, seen) } else { Next::Rolls(LET_GO.to_owned()) };
    }
    let is_twin = |set: &&ReplicaSet| set.name() != current.name() && set.is_of(template, rest, touched);
    let mut writes = seen.sets.iter().filter(is_twin).map(forget).collect::<Vec<_>>();
    if !is_settled {
        let Some(write) = bring(current, template, touched, None) else { return free(adoption, seen) };
        writes.push(write);
    }
    if !writes.is_empty() {
        return Next::Write(writes);
    }
    if seen.is_taken_up() { free(adoption, seen) } else { Next::Wait(Awaited::Controller) }
}

/// Copies the template's resources to a ReplicaSet. `also` is one more operation for the same patch.
pub(super) fn bring(
    set: &ReplicaSet,
    template: &Template,
    touched: &BTreeMap<String, Block>,
    also: Option<Value>,
) -> Option<Write> {
    let now = touched.keys().filter_map(|name| Some((name.clone(), template.get(name)?.clone()))).collect();
    patch_set(set, &now, also)
}

fn patch_set(set: &ReplicaSet, want: &BTreeMap<String, Block>, also: Option<Value>) -> Option<Write> {
    let own = Template::of(&set.0)?;
    let patch = guarded(set.meta("resourceVersion"), blocks(&own, want).chain(also).collect());
    Some(Write::ReplicaSet { name: set.name().to_owned(), patch })
}

pub(super) fn forget(set: &ReplicaSet) -> Write {
    let text = |field| set.meta(field).as_str().unwrap_or_default().to_owned();
    Write::ForgetReplicaSet { name: text("name"), uid: text("uid"), version: text("resourceVersion") }
}

/// The StatefulSet and DaemonSet controllers go by each pod's revision label.
fn settle_pods(adoption: &Adoption, seen: &Scene) -> Next {
    let Some(newest) = seen.newest.as_ref().filter(|_| seen.is_observed()) else {
        return Next::Wait(Awaited::Controller);
    };
    if seen.outdated().next().is_some() {
        if !seen.is_held() {
            return Next::Rolls(LET_GO.to_owned());
        }
        return Next::Write(seen.outdated().map(|pod| relabel(pod, newest)).collect());
    }
    // Until `currentRevision` advances, a recreated pod gets the old revision and is replaced later.
    let status = &seen.workload["status"];
    let follows = seen.kind == WorkloadKind::StatefulSet && seen.strategy()["type"] != "OnDelete";
    let is_behind = follows && status["currentRevision"] != status["updateRevision"] && seen.is_complete();
    if seen.is_held() && (is_behind || !seen.is_taken_up()) {
        return Next::Wait(Awaited::Controller);
    }
    free(adoption, seen)
}

fn relabel(pod: &PodView, hash: &str) -> Write {
    let operations = json!([
        {"op": "test", "path": "/metadata/uid", "value": *pod.uid.0},
        {"op": "add", "path": format!("/metadata/labels/{REVISION_HASH}"), "value": hash},
    ]);
    Write::Pod { name: pod.name.to_string(), patch: operations }
}

fn hold(seen: &Scene) -> Value {
    let value = match seen.kind {
        WorkloadKind::Deployment | WorkloadKind::Rollout => {
            return json!({"op": "add", "path": "/spec/paused", "value": true});
        }
        WorkloadKind::StatefulSet => {
            let mut strategy = seen.strategy().clone();
            strategy["rollingUpdate"]["partition"] = NO_ORDINAL.into();
            strategy
        }
        WorkloadKind::DaemonSet | WorkloadKind::ReplicaSet | WorkloadKind::Job => json!({"type": "OnDelete"}),
    };
    json!({"op": "add", "path": "/spec/updateStrategy", "value": value})
}

/// JSON patch operations that replace the containers' `resources`.
fn blocks<'a>(template: &'a Template, want: &'a BTreeMap<String, Block>) -> impl Iterator<Item = Value> + 'a {
    template.containers.iter().filter_map(|one| {
        let list = if one.init { "initContainers" } else { "containers" };
        let path = format!("/spec/template/spec/{list}/{}/resources", one.position);
        Some(json!({"op": "add", "path": path, "value": want.get(&one.name)?}))
    })
}

fn patch(seen: &Scene, operations: Vec<Value>) -> Write {
    Write::Workload(guarded(seen.version(), operations))
}

/// Adds a `resourceVersion` precondition: the API server returns 409 if the object has changed.
pub(super) fn guarded(version: &Value, operations: Vec<Value>) -> Value {
    let guard = json!({"op": "add", "path": "/metadata/resourceVersion", "value": version});
    Value::Array([vec![guard], operations].concat())
}

#[cfg(test)]
#[path = "next_tests.rs"]
mod tests;
