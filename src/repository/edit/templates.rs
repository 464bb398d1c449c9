//! Resources that a chart hard-codes in a template instead of reading them from its values.

use serde_json::Value;

use super::locations::{EditLocation, Preference};
use crate::core::model::resources::{ContainerResources, Resources};
use crate::manifest::chart_template;
use crate::manifest::path::{Segment, Shape};
use crate::repository::discovery::subject::Subject;
use crate::repository::files::{Snapshot, child};
use crate::repository::identify::Scope;
use crate::repository::json::{self, key};
use crate::repository::live::OwnerKind;
use crate::repository::render::build::{Build, ChartSource, HelmBuild};

/// The indexes of the literal blocks in a template that equal `current`.
fn matching_blocks(text: &str, current: &Resources) -> Vec<usize> {
    let blocks = chart_template::blocks(text).into_iter().enumerate();
    let matching = blocks.filter(|(_, block)| !current.is_empty() && json::resources(&block["resources"]) == *current);
    matching.map(|(index, _)| index).collect()
}

/// Whether a template of the build's chart has these resources as literals.
pub(crate) fn is_hard_coded(scope: Scope<'_>, build: &Build, current: &Resources) -> bool {
    let Scope { subject, snapshot, .. } = scope;
    let Build::Helm(helm) = build else { return false };
    let unpacked = subject.catalog.renderer.chart(snapshot, &helm.chart, subject.live.release.as_ref());
    unpacked
        .is_ok_and(|unpacked| unpacked.chart.templates.iter().any(|text| !matching_blocks(text, current).is_empty()))
}

/// Locations of the literal blocks in a local chart's templates that equal a container's `current` resources.
pub(crate) fn in_templates(scope: Scope<'_>, current: &Resources) -> Vec<EditLocation> {
    let resolved = &scope.source.resolved;
    let Build::Helm(HelmBuild { chart: ChartSource::Local(chart), files: values_files, .. }) = &resolved.leaf else {
        return Vec::new();
    };
    let is_application = |owner| OwnerKind::of(owner) == Some(OwnerKind::Application);
    // An edit to a template changes every release of the chart, including those that the repository does not declare.
    let may_have_undeclared_releases =
        resolved.parents.last().map_or(!values_files.is_empty(), |parent| !is_application(&parent.owner));
    if may_have_undeclared_releases {
        return Vec::new();
    }
    let (files, mut locations) = (scope.snapshot.files, Vec::new());
    let is_unlinked = |file: &&str| files.link_target(file).is_none() && files.links_to(file).is_empty();
    for file in files.under(&child(chart, "templates")).filter(is_unlinked) {
        for index in matching_blocks(&scope.snapshot.text(file).unwrap_or_default(), current) {
            let path = vec![Segment::Document(index), key("resources")];
            locations.push(EditLocation::new(file, path, Shape::Resources, Preference::LastResort));
        }
    }
    locations
}

/// Whether a local chart hard-codes the live resources of the desired containers, or has none at all, and no value mentions
/// resources.
pub(crate) fn ignores_values(
    subject: Subject<'_>,
    snapshot: Snapshot<'_>,
    desired: &ContainerResources,
    chart: &str,
    installed: &Value,
) -> bool {
    let source = ChartSource::Local(chart.to_owned());
    let Ok(unpacked) = subject.catalog.renderer.chart(snapshot, &source, subject.live.release.as_ref()) else {
        return false;
    };
    let templates = &unpacked.chart.templates;

    let mut values = [installed, &unpacked.chart.defaults].into_iter().map(Value::to_string);
    let has_key =
        values.any(|text| text.contains("resources") || text.contains("\"cpu\"") || text.contains("\"memory\""));
    let is_literal =
        templates.iter().all(|text| text.matches("resources").count() == chart_template::blocks(text).len());

    let is_in_template = desired.keys().all(|name| {
        let live = json::container_resources(subject.live.with_pods(), name).unwrap_or_default();
        live.is_empty() || templates.iter().any(|text| !matching_blocks(text, &live).is_empty())
    });
    !has_key && is_literal && is_in_template
}
