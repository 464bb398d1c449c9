//! The readers that no owner deploys: overlays and values files.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{Reader, ReaderKind, Relation};
use crate::repository::config::RepositoryConfig;
use crate::repository::discovery::declaration::own_layer;
use crate::repository::discovery::subject::Subject;
use crate::repository::files::{child, default_values, is_kustomization};
use crate::repository::identify::Scope;
use crate::repository::render::build::{Build, ChartSource, HelmBuild, values_variants};
use crate::repository::stages::is_sibling_stage;

/// The overlays and Helm releases that read `file` and have no owner here.
pub(super) fn builds<'a>(scope: Scope<'a>, file: &str) -> Vec<Reader<'a>> {
    let catalog = scope.subject.catalog;
    let resolved = &scope.source.resolved;
    let is_own_stage = is_sibling_stage(file, &resolved.leaf.label()) && is_kustomization(file);

    let mut all = Vec::new();
    for overlay in catalog.readers(file).chain(is_own_stage.then_some(file)) {
        let mut owned = catalog.owners.iter().flat_map(|owner| &owner.inputs);
        let is_other =
            !is_part_of_source(scope, overlay) && !owned.any(|inputs| inputs.kustomizations.contains(overlay));
        all.push((Build::of_file(overlay), Relation::other_if(is_other)));
    }
    for build in resolved.builds() {
        let Build::Helm(helm) = build else { continue };
        all.extend(releases(scope, helm, file).into_iter().map(|build| (build, Relation::Other)));
    }
    all.into_iter()
        .map(|(build, relation)| Reader { name: build.label(), relation, kind: ReaderKind::Unowned(build) })
        .collect()
}

fn is_part_of_source(Scope { subject, source, .. }: Scope<'_>, overlay: &str) -> bool {
    let included = &subject.catalog.inputs(&Build::of_file(overlay)).kustomizations;
    source.resolved.builds().any(|build| {
        let label = build.label();
        // Staging may build on a production that another repository deploys.
        let is_base =
            subject.catalog.inputs(build).kustomizations.contains(overlay) && !is_sibling_stage(overlay, &label);
        // If the environments are known, an undeployed overlay of our kustomization is meant to inherit its changes.
        let inherits = !source.pipeline.hops.is_empty() && included.contains(&label);
        is_base || inherits
    })
}

/// Other releases of a chart that would read `file`: as the chart's defaults or a template, as a lower layer, or
/// through a symbolic link.
fn releases(scope: Scope<'_>, helm: &HelmBuild, file: &str) -> Vec<Build> {
    let Scope { subject: subject @ Subject { catalog, .. }, snapshot, source } = scope;
    let files = snapshot.files;
    let has_owner = !source.pipeline.hops.is_empty();
    let mut other_values = BTreeSet::new();
    if helm.files.iter().any(|values| files.resolve(values) == file) {
        other_values.extend(files.links_to(file).into_iter().filter(|link| !files.is_chart_testing_link(link)));
    }
    if let ChartSource::Local(chart) = &helm.chart
        && (files.resolve(&default_values(chart)) == file || file.starts_with(&child(chart, "templates/")))
    {
        other_values.extend(values_variants(files, chart));
        let in_chart = catalog.values_in_chart(chart).into_iter();
        other_values.extend(in_chart.filter(|values| may_be_environment(scope, helm, values)));
        if !has_owner {
            other_values.extend(catalog.values_outside_chart(chart));
        }
    }
    other_values.retain(|values| !catalog.helmfiles.inputs.contains(*values));
    let declared = catalog.owners.iter().flat_map(|owner| [&owner.pipeline.root, &owner.leaf]);
    for build in source.resolved.builds().chain(declared) {
        if let Build::Helm(declared) = build {
            other_values.retain(|values| !declared.files.iter().any(|layer| layer == values));
        }
    }
    let build = |layers: &[&str]| {
        let (chart, release, namespace) = (helm.chart.clone(), helm.release_name.clone(), helm.namespace.clone());
        let files = layers.iter().map(|layer| (*layer).to_owned()).collect();
        Build::Helm(HelmBuild { chart, release_name: release, namespace, files, ..HelmBuild::default() })
    };
    let mut builds = other_values.into_iter().map(|values| build(&[values])).collect::<Vec<_>>();
    if !has_owner && helm.uses_release_values && own_layer(subject, snapshot, &source.naming, helm) == Some(file) {
        let upper =
            catalog.values_on_top_of(file).into_iter().filter(|values| !catalog.helmfiles.inputs.contains(*values));
        let upper = upper.filter(|values| may_be_environment(scope, helm, values));
        let own = helm.files.iter().map(String::as_str).collect::<Vec<_>>();
        builds
            .extend(upper.filter(|values| !own.contains(values)).map(|values| build(&[&own[..], &[values]].concat())));
    }
    builds
}

/// A file that sets no key of the chart, such as an example of the application's configuration, is no environment
/// unless it is declared.
fn may_be_environment(Scope { subject, snapshot, .. }: Scope<'_>, helm: &HelmBuild, file: &str) -> bool {
    let Subject { catalog, live, .. } = subject;
    let declared = RepositoryConfig::of(snapshot).unwrap_or_default().releases;
    let is_declared = declared.iter().flat_map(|entry| &entry.values_files).any(|layer| layer == file);
    if is_declared {
        return true;
    }

    let documents = snapshot.cached_documents(file);
    let keys = documents.iter().filter_map(Value::as_object).flat_map(|fields| fields.keys()).collect::<Vec<_>>();
    let Ok(unpacked) = catalog.renderer.chart(snapshot, &helm.chart, live.release.as_ref()) else { return true };
    keys.is_empty() || keys.iter().any(|key| unpacked.chart.has_key(key))
}
