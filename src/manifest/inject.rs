//! `inject`: writes recommended requests and limits into the text of manifests.
//!
//! Idempotent: equal quantities are left as written. Objects that are not workloads pass through.
//!
//! - Deployments, StatefulSets, DaemonSets, ReplicaSets and Argo Rollouts match by kind, name and namespace. The
//!   namespace is ignored if the manifest has none, or if neither the recommendation nor `-n` sets one.
//! - A JSON stream stays JSON.
//! - A container is skipped with a warning if the manifest lacks it, if its request would exceed its limit, or if its
//!   values are behind a YAML alias or merge key (`<<`). That is an error with `--strict`, or if every container is
//!   skipped.

use std::collections::BTreeMap;

use super::edit::{self, Edit, Writer, apply};
use super::tree::{Node, parse};
use super::workloads::{ContainerNode, WorkloadNode, container_named, containers, is_resource_list, workloads};
use crate::core::base::quote::quote;
use crate::core::model::recommendation::Recommendation;
use crate::core::model::resources::{ContainerResources, ResourceKey, Resources};
use crate::core::model::team_settings::{Holder, TeamAnnotations, TeamSettings};
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::recommender::RecommenderOptions;
use crate::source::diagnostic::InputError;

/// A recommendation to inject.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Injection<'a> {
    pub recommendation: &'a Recommendation,
    /// No namespace was specified, so workloads match by name.
    pub any_namespace: bool,
    /// Set if the values come from a recommender, such as VPA or KRR. They are then fitted to the manifest: containers
    /// that it lacks are skipped, and limits may be scaled with their requests.
    pub recommender_options: Option<&'a RecommenderOptions>,
}

/// The result of an injection.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Injected {
    pub text: String,
    pub changes: Vec<InjectedChange>,
    /// For each injection, in order, whether its workload was found.
    pub found: Vec<bool>,
    pub skipped: Vec<SkippedContainer>,
    /// A sentence for each unknown or misplaced `kapr.dev/` key.
    pub warnings: Vec<String>,
    /// The number of containers that have the recommended values, including those that already had them.
    pub applied: usize,
}

/// A container that could not be updated. It does not block the workload's other containers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct SkippedContainer {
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
    /// The new values that differ from `before`.
    pub changed: Resources,
}

impl InjectedChange {
    /// `requests.cpu 100m -> 250m, limits.memory 256Mi`.
    pub fn describe(&self) -> String {
        if self.changed.is_empty() {
            return "the added values are removed".to_owned();
        }
        let values = self.changed.present().map(|(key, new)| match self.before.get(key) {
            Some(old) => format!("{key} {} -> {}", key.exact(old), key.exact(new)),
            None => format!("{key} {}", key.exact(new)),
        });
        values.collect::<Vec<_>>().join(", ")
    }
}

/// The workloads in a text. `namespace` applies to those without one.
pub(crate) fn workload_refs(text: &str, namespace: &str) -> Result<Vec<WorkloadRef>, InputError> {
    let reference = |workload: WorkloadNode<'_>| WorkloadRef {
        kind: workload.kind,
        namespace: workload.namespace.unwrap_or(namespace).to_owned(),
        name: workload.name.to_owned(),
    };
    Ok(parse(text)?.iter().flat_map(workloads).map(reference).collect())
}

/// Whether the text is the input of a KRM function.
pub(crate) fn is_function_input(text: &str) -> bool {
    parse(text).is_ok_and(|documents| documents.first().is_some_and(|document| is_resource_list(&document.root)))
}

/// Writes each recommendation into the manifests of its workload.
pub(crate) fn inject(text: &str, injections: &[Injection<'_>]) -> Result<Injected, InputError> {
    let mut injected = Injected { found: vec![false; injections.len()], ..Injected::default() };
    let mut edits = Vec::new();
    for document in &parse(text)? {
        let writer = Writer { text, document };
        for workload in workloads(document) {
            let is_match =
                |injection: &Injection<'_>| workload.is(&injection.recommendation.workload, injection.any_namespace);
            let mut matching = injections.iter().enumerate().filter(|(_, injection)| is_match(injection));
            let Some((index, injection)) = matching.next() else { continue };
            if let Some((_, other)) = matching.next() {
                return Err(ambiguous_namespace(&workload, injection, other));
            }
            injected.found[index] = true;
            edits.extend(inject_workload(&writer, &workload, injection, &mut injected)?);
        }
    }
    Ok(Injected { text: apply(text, edits), ..injected })
}

/// Returns the edits for one workload, and adds its changed and skipped containers to `injected`.
fn inject_workload(
    writer: &Writer<'_>,
    workload: &WorkloadNode<'_>,
    injection: &Injection<'_>,
    injected: &mut Injected,
) -> Result<Vec<Edit>, InputError> {
    let present = containers(workload)?;
    let reference = format!("{}/{}", workload.kind.singular(), workload.name);
    let skipped_container = |container: &str, reason| SkippedContainer {
        workload: reference.clone(),
        container: container.to_owned(),
        reason,
    };
    let annotations = team_annotations(workload);
    injected.warnings.extend(annotations.warnings().iter().map(|warning| format!("{reference}: {warning}")));
    let settings = match team_settings(&annotations, &present, injection) {
        Ok(settings) => settings,
        Err(why) => {
            let names = injection.recommendation.containers().keys();
            let skipped = names.map(|name| skipped_container(name, InputError::at(workload.node.span, why.clone())));
            injected.skipped.extend(skipped);
            return Ok(Vec::new());
        }
    };
    let fitted = fitted_values(&present, injection, &settings);
    // `fitted_values` drops a recommender's containers that the manifest lacks. Report them as skipped.
    for missing in injection.recommendation.containers().keys().filter(|name| !fitted.contains_key(*name)) {
        let reason = InputError::at(workload.node.span, "the manifest has no such container");
        injected.skipped.push(skipped_container(missing, reason));
    }
    let mut all_edits = Vec::new();
    for (name, values) in &fitted {
        // A container that the user named must exist.
        let container = container_named(workload, &present, name)?;
        match inject_container(writer, workload, container, values) {
            Ok((before, changed, edits)) => {
                injected.applied += 1;
                all_edits.extend(edits);
                if !changed.is_empty() {
                    let (workload, container) = (reference.clone(), name.clone());
                    injected.changes.push(InjectedChange { workload, container, before, changed });
                }
            }
            Err(reason) => injected.skipped.push(skipped_container(name, reason)),
        }
    }
    Ok(all_edits)
}

/// Returns the container's current resources, the values that change, and the edits.
fn inject_container(
    writer: &Writer<'_>,
    workload: &WorkloadNode<'_>,
    container: &ContainerNode<'_>,
    values: &Resources,
) -> Result<(Resources, Resources, Vec<Edit>), InputError> {
    let before = checked_resources(container, values)?;
    let changed = values.changes_from(&before);
    if changed.is_empty() {
        return Ok((before, changed, Vec::new()));
    }
    // If an alias refers to an ancestor, the edit would apply there too.
    let spec = workload.node.get("spec");
    let template = spec.and_then(|node| node.get("template"));
    let pod_spec = template.and_then(|node| node.get("spec"));
    let list = pod_spec.and_then(|node| node.get(container.list));
    for node in [Some(workload.node), spec, template, pod_spec, list].into_iter().flatten() {
        writer.reject_referenced_anchor(node)?;
    }
    Ok((before, changed, writer.container_edits(container.node, &changed)?))
}

/// A recommender's values fitted to these containers (see [`Injection`]). Other values are returned unchanged.
fn fitted_values(
    present: &[ContainerNode<'_>],
    injection: &Injection<'_>,
    settings: &TeamSettings,
) -> ContainerResources {
    let target = injection.recommendation.containers();
    let Some(options) = injection.recommender_options else { return target.clone() };
    // An unreadable container is reported later, when it is edited.
    let current =
        |container: &ContainerNode<'_>| (container.name.to_owned(), edit::read(container.node).unwrap_or_default());
    let current = present.iter().map(current).collect();

    let mut raised = target.clone();
    if let Some(min) = &settings.min {
        min.raise(&mut raised);
    }
    let mut adapted = options.adapt(&raised, &current);
    if let Some(min) = &settings.min {
        min.raise_limits(&mut adapted, &current);
    }
    if let Some(max) = &settings.max {
        max.cap(&mut adapted, &current);
    }
    adapted
}

/// What the manifest's annotations say about a recommender's values, or why the workload takes none.
fn team_settings(
    annotations: &TeamAnnotations,
    present: &[ContainerNode<'_>],
    injection: &Injection<'_>,
) -> Result<TeamSettings, String> {
    if injection.recommender_options.is_none() {
        return Ok(TeamSettings::default());
    }
    let containers = present.iter().map(|container| (container.name.to_owned(), Resources::default())).collect();
    let settings = annotations.parse(&containers).map_err(|invalid| invalid.to_string())?;
    match settings.ignored_by {
        Some(annotation) => Err(format!("{annotation} excludes the workload")),
        None => Ok(settings),
    }
}

fn team_annotations(workload: &WorkloadNode<'_>) -> TeamAnnotations {
    let template = workload.node.get("spec").and_then(|spec| spec.get("template"));
    annotations(Holder::Workload, Some(workload.node)).or(&annotations(Holder::PodTemplate, template))
}

fn annotations(holder: Holder, object: Option<&Node>) -> TeamAnnotations {
    let map = |field: &str| -> Option<BTreeMap<String, String>> {
        let entries = object?.get("metadata")?.get(field)?.entries().iter();
        Some(entries.filter_map(|entry| Some((entry.name().to_owned(), entry.value.text()?.to_owned()))).collect())
    };
    TeamAnnotations::of(holder, map("annotations").as_ref()).with_labels(holder, map("labels").as_ref())
}

/// The recommendation with its `fitted_values` for this manifest.
pub(crate) fn fit_to_manifest(node: WorkloadNode<'_>, injection: &Injection<'_>) -> Result<Recommendation, InputError> {
    let workload = &injection.recommendation.workload;
    let present = containers(&node)?;
    let annotations = team_annotations(&node);
    let settings =
        team_settings(&annotations, &present, injection).map_err(|why| InputError::at(node.node.span, why))?;
    let adapted = Recommendation::new(workload.clone(), fitted_values(&present, injection, &settings));
    adapted.map_err(|error| InputError::at(node.node.span, error.to_string()))
}

/// The container's current resources. Fails if `values` would put a request above its limit.
pub(super) fn checked_resources(container: &ContainerNode<'_>, values: &Resources) -> Result<Resources, InputError> {
    let before = edit::read(container.node)?;
    match request_above_limit_message(container.name, &before, values) {
        Some(text) => Err(InputError::at(container.node.span, text)),
        None => Ok(before),
    }
}

/// The error message if applying `values` would put a request above its limit.
pub(crate) fn request_above_limit_message(container: &str, before: &Resources, values: &Resources) -> Option<String> {
    let after = before.overlaid(values);
    let (request, limit) = after.request_above_limit()?;
    let show = |key: ResourceKey| after.get(key).map_or_default(|value| key.exact(value));
    let (name, request_value, limit_value) = (quote(container), show(request), show(limit));
    Some(format!(
        "container {name}: {request} {request_value} would exceed {limit} {limit_value}; set both in the recommendation"
    ))
}

fn ambiguous_namespace(workload: &WorkloadNode<'_>, first: &Injection<'_>, other: &Injection<'_>) -> InputError {
    let (first, other) = (&first.recommendation.workload.namespace, &other.recommendation.workload.namespace);
    let text = format!(
        "{} {} has no namespace, and recommendations exist for both {first} and {other}",
        workload.kind,
        quote(workload.name)
    );
    InputError::at(workload.node.span, text)
}

#[cfg(test)]
mod tests;
