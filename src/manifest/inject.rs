//! Injection of recommendations into manifests.
//!
//! Idempotent: equal quantities are left as written. Other kinds pass through.

use super::edit::{self, Edit, Writer};
use super::tree::parse;
use super::workloads::{ContainerNode, WorkloadNode, container_named, containers, is_resource_list, workloads};
use crate::core::model::recommendation::Recommendation;
use crate::core::model::resources::{ContainerResources, ResourceKey, Resources};
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::recommender::RecommenderOptions;
use crate::source::diagnostic::{InputError, quote};

/// A recommendation to inject.
#[derive(Clone, Copy, Debug)]
pub struct Injection<'a> {
    pub recommendation: &'a Recommendation,
    /// No namespace was specified, so workloads match by name.
    pub any_namespace: bool,
    /// Set for a recommender's output, of which only the applicable values are written.
    pub advice: Option<&'a RecommenderOptions>,
}

/// The result of an injection.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Injected {
    pub text: String,
    pub changes: Vec<InjectedChange>,
    /// For each recommendation, whether its workload was found.
    pub found: Vec<bool>,
    pub skipped: Vec<SkippedContainer>,
    /// The number of containers that now have their values.
    pub applied: usize,
}

/// A skipped container. The others are still updated.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SkippedContainer {
    pub workload: String,
    pub container: String,
    pub reason: InputError,
}

/// The change to one container.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InjectedChange {
    /// `deployment/web`.
    pub workload: String,
    pub container: String,
    pub before: Resources,
    /// The values that differ.
    pub changed: Resources,
}

impl InjectedChange {
    /// `requests.cpu 100m -> 250m, limits.memory 256Mi`.
    pub fn describe(&self) -> String {
        let values = self.changed.present().map(|(key, new)| match self.before.get(key) {
            Some(old) => format!("{key} {} -> {}", key.exact(old), key.exact(new)),
            None => format!("{key} {}", key.exact(new)),
        });
        values.collect::<Vec<_>>().join(", ")
    }
}

/// The workloads in a text. `namespace` applies to those without one.
pub fn workload_refs(text: &str, namespace: &str) -> Result<Vec<WorkloadRef>, InputError> {
    let reference = |found: WorkloadNode<'_>| WorkloadRef {
        kind: found.kind,
        namespace: found.namespace.unwrap_or(namespace).to_owned(),
        name: found.name.to_owned(),
    };
    Ok(parse(text)?.iter().flat_map(workloads).map(reference).collect())
}

/// Whether the text is the input of a KRM function.
pub fn is_function_input(text: &str) -> bool {
    parse(text).is_ok_and(|documents| documents.first().is_some_and(|document| is_resource_list(&document.root)))
}

/// Writes each recommendation into the manifests of its workload.
pub fn inject(text: &str, injections: &[Injection<'_>]) -> Result<Injected, InputError> {
    let documents = parse(text)?;
    let mut found = vec![false; injections.len()];
    let mut made = InjectionState::default();
    for document in &documents {
        let writer = Writer { text, document };
        for workload in workloads(document) {
            let matching =
                |injection: &Injection<'_>| workload.is(&injection.recommendation.workload, injection.any_namespace);
            let mut matching = injections.iter().enumerate().filter(|(_, injection)| matching(injection));
            let Some((index, injection)) = matching.next() else { continue };
            if let Some((_, other)) = matching.next() {
                return Err(ambiguous_namespace(&workload, injection, other));
            }
            found[index] = true;
            write(&writer, &workload, injection, &mut made)?;
        }
    }
    let InjectionState { edits, changes, skipped, applied } = made;
    Ok(Injected { text: apply(text, edits), changes, found, skipped, applied })
}

#[derive(Default)]
struct InjectionState {
    edits: Vec<Edit>,
    changes: Vec<InjectedChange>,
    skipped: Vec<SkippedContainer>,
    applied: usize,
}

fn write(
    writer: &Writer<'_>,
    workload: &WorkloadNode<'_>,
    injection: &Injection<'_>,
    made: &mut InjectionState,
) -> Result<(), InputError> {
    let present = containers(workload)?;
    let reference = format!("{}/{}", workload.kind.singular(), workload.name);
    let left_out = |container: &str, reason| SkippedContainer {
        workload: reference.clone(),
        container: container.to_owned(),
        reason,
    };
    let fitted = applicable_values(&present, injection);
    for gone in injection.recommendation.containers().keys().filter(|name| !fitted.contains_key(*name)) {
        let reason = InputError::at(workload.node.place, "the manifest has no such container");
        made.skipped.push(left_out(gone, reason));
    }
    for (name, wanted) in &fitted {
        // A container that the user named must exist.
        let container = container_named(workload, &present, name)?;
        match write_one(writer, workload, container, wanted) {
            Ok((before, changed, edits)) => {
                made.applied += 1;
                made.edits.extend(edits);
                if !changed.is_empty() {
                    let (workload, container) = (reference.clone(), name.clone());
                    made.changes.push(InjectedChange { workload, container, before, changed });
                }
            }
            Err(reason) => made.skipped.push(left_out(name, reason)),
        }
    }
    Ok(())
}

/// The current resources, the changed values and the edits.
fn write_one(
    writer: &Writer<'_>,
    workload: &WorkloadNode<'_>,
    container: &ContainerNode<'_>,
    wanted: &Resources,
) -> Result<(Resources, Resources, Vec<Edit>), InputError> {
    let before = checked_resources(container, wanted)?;
    let changed = wanted.changes_from(&before);
    let edits = if changed.is_empty() { Vec::new() } else { edits(writer, workload, container, &changed)? };
    Ok((before, changed, edits))
}

/// The edits for one container. Fails if an alias refers to one of its parents.
fn edits(
    writer: &Writer<'_>,
    workload: &WorkloadNode<'_>,
    container: &ContainerNode<'_>,
    changed: &Resources,
) -> Result<Vec<Edit>, InputError> {
    let spec = workload.node.get("spec");
    let template = spec.and_then(|node| node.get("template"));
    let pod = template.and_then(|node| node.get("spec"));
    let list = pod.and_then(|node| node.get(container.list));
    for node in [Some(workload.node), spec, template, pod, list].into_iter().flatten() {
        writer.reject_anchor(node)?;
    }
    writer.edits(container.node, changed)
}

/// The recommended values that apply to these containers.
fn applicable_values(present: &[ContainerNode<'_>], injection: &Injection<'_>) -> ContainerResources {
    let wanted = injection.recommendation.containers();
    let Some(advice) = injection.advice else { return wanted.clone() };
    // An unreadable container is reported later, when it is edited.
    let has =
        |container: &ContainerNode<'_>| (container.name.to_owned(), edit::read(container.node).unwrap_or_default());
    advice.adapt(wanted, &present.iter().map(has).collect())
}

/// A recommender's output restricted to what applies to the manifest; `None` if the workload is not in the text.
pub fn fit_to_manifest(text: &str, injection: &Injection<'_>) -> Result<Option<Recommendation>, InputError> {
    let workload = &injection.recommendation.workload;
    for document in parse(text)? {
        let mut found = workloads(&document).into_iter();
        let Some(found) = found.find(|found| found.is(workload, injection.any_namespace)) else { continue };
        let fitted = applicable_values(&containers(&found)?, injection);
        let made = Recommendation::new(workload.clone(), fitted);
        return made.map(Some).map_err(|error| InputError::at(found.node.place, error.to_string()));
    }
    Ok(None)
}

/// The container's current resources. Fails if `wanted` would put a request above its limit.
pub(super) fn checked_resources(container: &ContainerNode<'_>, wanted: &Resources) -> Result<Resources, InputError> {
    let before = edit::read(container.node)?;
    match above_limit(container.name, &before, wanted) {
        Some(text) => Err(InputError::at(container.node.place, text)),
        None => Ok(before),
    }
}

/// The error message if applying `wanted` would put a request above its limit.
pub fn above_limit(container: &str, before: &Resources, wanted: &Resources) -> Option<String> {
    let after = before.overlaid(wanted);
    let (request, limit) = after.request_above_limit()?;
    let show = |key: ResourceKey| after.get(key).map(|value| key.exact(value)).unwrap_or_default();
    let (name, low, high) = (quote(container), show(request), show(limit));
    Some(format!("container {name}: {request} would be {low} and {limit} {high}; recommend both"))
}

fn ambiguous_namespace(workload: &WorkloadNode<'_>, one: &Injection<'_>, other: &Injection<'_>) -> InputError {
    let (one, other) = (&one.recommendation.workload.namespace, &other.recommendation.workload.namespace);
    let text = format!(
        "{} {} has no namespace, and recommendations exist for both {one} and {other}",
        workload.kind,
        quote(workload.name)
    );
    InputError::at(workload.node.place, text)
}

/// Applies edits. Those at the same offset keep their order.
pub(super) fn apply(text: &str, mut edits: Vec<Edit>) -> String {
    edits.sort_by_key(|edit| edit.bytes.start);
    let mut out = String::with_capacity(text.len() + edits.iter().map(|edit| edit.text.len()).sum::<usize>());
    let mut at = 0;
    for edit in edits {
        out.push_str(&text[at..edit.bytes.start]);
        out.push_str(&edit.text);
        at = edit.bytes.end;
    }
    out.push_str(&text[at..]);
    out
}

#[cfg(test)]
mod tests;
