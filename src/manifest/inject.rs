//! Recommendations written into the manifests that they are for.
//!
//! Idempotent: what has the values already, however they are spelled, is not touched. Other kinds pass through.

use super::edit::{self, Edit, Writer};
use super::find::{Container, Found, containers, is_resource_list, named, workloads};
use super::tree::parse;
use crate::core::advice::Advice;
use crate::core::recommendation::Recommendation;
use crate::core::resources::{ContainerResources, Key, Resources};
use crate::core::workload::WorkloadRef;
use crate::source::complaint::{Fault, quote};

/// A recommendation that is to be written into manifests.
#[derive(Clone, Copy, Debug)]
pub struct Wish<'a> {
    pub recommendation: &'a Recommendation,
    /// Nobody said which namespace is meant: the name decides.
    pub any_namespace: bool,
    /// A tool made it: what of it fits the manifest is written.
    pub advice: Option<&'a Advice>,
}

/// The text with the values in it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Injected {
    pub text: String,
    pub changes: Vec<Change>,
    /// For each wish, whether a manifest of its workload was there.
    pub found: Vec<bool>,
    pub left_out: Vec<LeftOut>,
    /// Containers that have their values now.
    pub taken: usize,
}

/// A container that does not get its values. It stops nobody else.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LeftOut {
    pub workload: String,
    pub container: String,
    pub why: Fault,
}

/// What was changed of one container.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Change {
    /// `deployment/web`.
    pub workload: String,
    pub container: String,
    pub before: Resources,
    /// The values that differ.
    pub changed: Resources,
}

impl Change {
    /// `requests.cpu 100m -> 250m, limits.memory 256Mi`.
    pub fn words(&self) -> String {
        let values = self.changed.present().map(|(key, new)| match self.before.get(key) {
            Some(old) => format!("{key} {} -> {}", key.exact(old), key.exact(new)),
            None => format!("{key} {}", key.exact(new)),
        });
        values.collect::<Vec<_>>().join(", ")
    }
}

/// The workloads in a text. `namespace` applies to those without one.
pub fn workload_refs(text: &str, namespace: &str) -> Result<Vec<WorkloadRef>, Fault> {
    let reference = |found: Found<'_>| WorkloadRef {
        kind: found.kind,
        namespace: found.namespace.unwrap_or(namespace).to_owned(),
        name: found.name.to_owned(),
    };
    Ok(parse(text)?.iter().flat_map(workloads).map(reference).collect())
}

/// Whether the text is what a KRM function is given.
pub fn is_function_input(text: &str) -> bool {
    parse(text).is_ok_and(|documents| documents.first().is_some_and(|document| is_resource_list(&document.root)))
}

/// Writes every wish into the manifests of its workload.
pub fn inject(text: &str, wishes: &[Wish<'_>]) -> Result<Injected, Fault> {
    let documents = parse(text)?;
    let mut found = vec![false; wishes.len()];
    let mut made = Made::default();
    for document in &documents {
        let writer = Writer { text, document };
        for workload in workloads(document) {
            let meant = |wish: &Wish<'_>| workload.is(&wish.recommendation.workload, wish.any_namespace);
            let mut meant = wishes.iter().enumerate().filter(|(_, wish)| meant(wish));
            let Some((index, wish)) = meant.next() else { continue };
            if let Some((_, other)) = meant.next() {
                return Err(two_namespaces(&workload, wish, other));
            }
            found[index] = true;
            write(&writer, &workload, wish, &mut made)?;
        }
    }
    let Made { edits, changes, left_out, taken } = made;
    Ok(Injected { text: apply(text, edits), changes, found, left_out, taken })
}

#[derive(Default)]
struct Made {
    edits: Vec<Edit>,
    changes: Vec<Change>,
    left_out: Vec<LeftOut>,
    taken: usize,
}

fn write(writer: &Writer<'_>, workload: &Found<'_>, wish: &Wish<'_>, made: &mut Made) -> Result<(), Fault> {
    let there = containers(workload)?;
    let reference = format!("{}/{}", workload.kind.singular(), workload.name);
    let left_out = |container: &str, why| LeftOut { workload: reference.clone(), container: container.to_owned(), why };
    let fitted = fitted(&there, wish);
    for gone in wish.recommendation.containers().keys().filter(|name| !fitted.contains_key(*name)) {
        let why = Fault::at(workload.node.place, "the manifest has no such container");
        made.left_out.push(left_out(gone, why));
    }
    for (name, wanted) in &fitted {
        // A person who names a container means one of the manifest.
        let container = named(workload, &there, name)?;
        match write_one(writer, workload, container, wanted) {
            Ok((before, changed, edits)) => {
                made.taken += 1;
                made.edits.extend(edits);
                if !changed.is_empty() {
                    let (workload, container) = (reference.clone(), name.clone());
                    made.changes.push(Change { workload, container, before, changed });
                }
            }
            Err(why) => made.left_out.push(left_out(name, why)),
        }
    }
    Ok(())
}

/// What the container has, what changes, and the edits for it.
fn write_one(
    writer: &Writer<'_>,
    workload: &Found<'_>,
    container: &Container<'_>,
    wanted: &Resources,
) -> Result<(Resources, Resources, Vec<Edit>), Fault> {
    let before = fitting(container, wanted)?;
    let changed = wanted.changes_from(&before);
    let edits = if changed.is_empty() { Vec::new() } else { edits(writer, workload, container, &changed)? };
    Ok((before, changed, edits))
}

/// The edits that give a container of a manifest or of a patch other values.
fn edits(
    writer: &Writer<'_>,
    workload: &Found<'_>,
    container: &Container<'_>,
    changed: &Resources,
) -> Result<Vec<Edit>, Fault> {
    let spec = workload.node.get("spec");
    let template = spec.and_then(|node| node.get("template"));
    let pod = template.and_then(|node| node.get("spec"));
    let list = pod.and_then(|node| node.get(container.list));
    for node in [Some(workload.node), spec, template, pod, list].into_iter().flatten() {
        writer.own(node)?;
    }
    writer.edits(container.node, changed)
}

/// The values for the containers of the manifest.
fn fitted(there: &[Container<'_>], wish: &Wish<'_>) -> ContainerResources {
    let wanted = wish.recommendation.containers();
    let Some(advice) = wish.advice else { return wanted.clone() };
    // One that cannot be read exactly is refused when it is its turn.
    let has = |container: &Container<'_>| (container.name.to_owned(), edit::read(container.node).unwrap_or_default());
    advice.fit(wanted, &there.iter().map(has).collect())
}

/// A tool's advice as a recommendation for the workload of a manifest; `None` when that is not in the text.
pub fn fit(text: &str, wish: &Wish<'_>) -> Result<Option<Recommendation>, Fault> {
    let workload = &wish.recommendation.workload;
    for document in parse(text)? {
        let mut found = workloads(&document).into_iter();
        let Some(found) = found.find(|found| found.is(workload, wish.any_namespace)) else { continue };
        let fitted = fitted(&containers(&found)?, wish);
        let made = Recommendation::new(workload.clone(), fitted);
        return made.map(Some).map_err(|error| Fault::at(found.node.place, error.to_string()));
    }
    Ok(None)
}

/// What the container has, if it may have the wanted values beside the rest of it.
pub(super) fn fitting(container: &Container<'_>, wanted: &Resources) -> Result<Resources, Fault> {
    let before = edit::read(container.node)?;
    match above_limit(container.name, &before, wanted) {
        Some(text) => Err(Fault::at(container.node.place, text)),
        None => Ok(before),
    }
}

/// What is wrong when a container that has these values gets the wanted ones.
pub fn above_limit(container: &str, before: &Resources, wanted: &Resources) -> Option<String> {
    let after = before.overlaid(wanted);
    let (request, limit) = after.request_above_limit()?;
    let show = |key: Key| after.get(key).map(|value| key.exact(value)).unwrap_or_default();
    let (name, low, high) = (quote(container), show(request), show(limit));
    Some(format!("container {name}: {request} would be {low} and {limit} {high}; recommend both"))
}

fn two_namespaces(workload: &Found<'_>, one: &Wish<'_>, other: &Wish<'_>) -> Fault {
    let (one, other) = (&one.recommendation.workload.namespace, &other.recommendation.workload.namespace);
    let text = format!(
        "{} {} names no namespace, and there are recommendations for it in {one} and in {other}",
        workload.kind,
        quote(workload.name)
    );
    Fault::at(workload.node.place, text)
}

/// The text with the edits made. Those that begin at the same place keep their order.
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
#[path = "inject_tests.rs"]
mod tests;
