//! The readers that `.kapr.yaml` declares. Only its entries show what another cluster deploys.

use std::path::Path;

use super::{Reader, ReaderKind, Relation};
use crate::repository::CONFIG_FILE;
use crate::repository::config::OverlayEntry;
use crate::repository::discovery::declaration::own_layer;
use crate::repository::discovery::subject::Subject;
use crate::repository::identify::answer::{NAME, name_in, names};
use crate::repository::identify::{Scope, names_namespace};
use crate::repository::render::build::{Build, HelmBuild};
use crate::repository::saved::is_release;
use crate::repository::site::{Site, Sited as _};

/// The other releases in `.kapr.yaml`, and those that may be missing from it.
pub(super) fn releases<'a>(scope @ Scope { subject, snapshot, source }: Scope<'a>, file: &str) -> Vec<Reader<'a>> {
    let Build::Helm(own) = &source.resolved.leaf else { return Vec::new() };

    let mut readers = Vec::new();
    for written in source.naming.config(snapshot).unwrap_or_default().releases {
        let namespace = written.namespace.as_deref();
        let is_other_cluster = is_other_cluster(subject, &written.site(), namespace);
        // A pattern stands for the releases that its namespace has. In this cluster, `installed.rs` finds those.
        if written.is_pattern() && !is_other_cluster {
            continue;
        }
        let Some(entry) = written.expanded(snapshot.files, &own.release_name, &names_in(subject, namespace)) else {
            continue;
        };

        // One file alone does not say which keys its release reads.
        let is_only_file = entry.chart.is_none() && entry.values_files.len() == 1;
        let has_own_name = entry.name == own.release_name;
        let helm = HelmBuild {
            chart: entry.declared().chart_source().or(has_own_name.then(|| own.chart.clone())).unwrap_or_default(),
            release_name: entry.name.clone(),
            namespace: entry.namespace.clone().unwrap_or_else(|| own.namespace.clone()),
            files: entry.values_files.clone(),
            ..HelmBuild::default()
        };
        let is_input = subject.catalog.inputs(&Build::Helm(helm.clone())).files.contains(file);
        let reads_file = is_input || helm.files.iter().any(|layer| layer == file);
        let is_own_release = is_release(subject, &entry) && !is_other_cluster;
        if reads_file && !is_own_release && (has_own_name || !is_only_file) {
            readers.push(Reader::observed(scope, entry.label(), namespace, ReaderKind::Declared(helm)));
        }
    }

    // Only the last file is known to be this environment's.
    if source.naming.declares(own) && own_layer(subject, snapshot, &source.naming, own).is_some_and(|last| last != file)
    {
        let name = "any other environment that reads it".to_owned();
        readers.push(Reader { name, relation: Relation::Other, kind: ReaderKind::Undescribed });
    }
    readers
}

/// The entries of the other lists that lead to the file from another cluster or namespace.
pub(super) fn others<'a>(scope @ Scope { subject, snapshot, source }: Scope<'a>, file: &str) -> Vec<Reader<'a>> {
    let config = source.naming.config(snapshot).unwrap_or_default();
    let workload = subject.workload.to_string();
    let mut readers = Vec::new();
    let mut add = |site: Site, namespace: Option<&str>, kind| {
        let parts = [("namespace", namespace), ("cluster", site.cluster.as_deref())];
        let parts = parts.into_iter().filter_map(|(part, name)| Some(format!("{part} {}", name?)));
        let name = format!("{} ({CONFIG_FILE})", parts.collect::<Vec<_>>().join(" in "));
        readers.push(Reader::observed(scope, name, namespace, kind));
    };

    for entry in config.overlays.iter().filter(|entry| is_other_deployment(scope, entry)) {
        let Some(path) = path_of(subject, entry) else { continue };
        let overlay = snapshot.files.kustomization(&path).map(|kustomization| Build::of_file(&kustomization));
        let is_for_workload = entry.workload.as_ref().is_none_or(|own| *own == workload);
        let has_file = path == file || is_for_workload && Path::new(file).starts_with(&path);
        match overlay {
            Some(build) if subject.catalog.inputs(&build).files.contains(file) => {
                add(entry.site(), Some(&entry.namespace), ReaderKind::Unowned(build));
            }
            None if has_file => add(entry.site(), Some(&entry.namespace), ReaderKind::Undescribed),
            Some(_) | None => {}
        }
    }

    for entry in config.charts.iter().filter(|entry| entry.workload == workload && entry.values_file == file) {
        let namespace = Some(entry.namespace.as_str());
        if entry.namespace != subject.workload.namespace || is_other_cluster(subject, &entry.site(), namespace) {
            add(entry.site(), namespace, ReaderKind::Undescribed);
        }
    }

    let environment = source.resolved.leaf.helmfile().map(|id| &id.environment.name);
    for entry in config.helmfiles.iter().filter(|entry| Some(&entry.environment) == environment) {
        if is_other_cluster(subject, &entry.site(), entry.namespace.as_deref()) {
            add(entry.site(), entry.namespace.as_deref(), ReaderKind::Undescribed);
        }
    }
    readers
}

/// One overlay may serve several namespaces of a cluster, each with other workloads.
fn is_other_deployment(Scope { subject, source, .. }: Scope<'_>, entry: &OverlayEntry) -> bool {
    let has_our_workload = entry.workload == Some(subject.workload.to_string());
    let is_other_namespace = entry.namespace != subject.workload.namespace && !names_namespace(source);

    // Without `namespaceUIDs`, the UID of the entry's own workload may stand in for this cluster's.
    let names_cluster = has_our_workload || entry.workload.is_none() || !entry.namespace_uids.is_empty();
    let is_other_cluster = names_cluster && is_other_cluster(subject, &entry.site(), Some(&entry.namespace));
    has_our_workload && is_other_namespace || is_other_cluster
}

/// The UID of another namespace says nothing about its cluster.
fn is_other_cluster(subject: Subject<'_>, site: &Site, namespace: Option<&str>) -> bool {
    let compares_clusters = site.cluster.is_some() && subject.live.knows_cluster();
    let compares_namespaces = namespace == Some(subject.release_namespace());
    site.is_elsewhere(subject.live) && (compares_clusters || compares_namespaces)
}

fn path_of(subject: Subject<'_>, entry: &OverlayEntry) -> Option<String> {
    if entry.path == "." {
        return Some(String::new());
    }
    let names = names_in(subject, Some(&entry.namespace));
    Some(entry.path.replace(NAME, name_in(&subject.catalog.files, &entry.path, &names)?))
}

/// What `{name}` may stand for in an entry. One for another namespace is explained by that namespace's own files.
fn names_in(subject: Subject<'_>, namespace: Option<&str>) -> Vec<String> {
    let mut names = names(subject);
    if let Some(other) = namespace.filter(|other| *other != subject.workload.namespace) {
        names.pop();
        names.insert(0, other.to_owned());
    }
    names
}
