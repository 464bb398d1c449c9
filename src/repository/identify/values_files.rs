//! The values files from which a release without an owner may have been installed.
//!
//! Any file that sets an installed key is a candidate, unless it belongs to another chart or release. The chart's defaults
//! count only for a release without values, or with only those that a pipeline passes with `--set`.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use serde_json::Value;

use super::answer::names;
use super::candidates::answer_for_root;
use super::release::{InstalledValues, installed_values, is_named_after};
use super::unknown::{Candidate, Role};
use crate::repository::discovery::declaration::looks_shared;
use crate::repository::discovery::pipeline::Pipeline;
use crate::repository::discovery::subject::Subject;
use crate::repository::files::{Snapshot, ancestors, base_name, default_values, folder, is_kustomization};
use crate::repository::json;
use crate::repository::render::build::{Build, ChartSource, HelmBuild, values_variants};
use crate::repository::saved::files_of_other_releases;
use crate::repository::{CONFIG_FILE, Naming};

/// The most files that are compared with the cluster, besides those that are named after the workload.
const MAX_COMPARED: usize = 8;

/// The likeliest files come first. Empty if none is likely to be for this application.
pub(super) fn possible_files<'a>(subject: Subject<'a>, snapshot: Snapshot<'a>, naming: &Naming) -> Vec<&'a str> {
    let installed = installed_values(subject, snapshot);
    let charts = subject.local_charts();
    let mut files = match installed {
        Some(installed) if !installed.is_empty() => installed.files_with_its_keys(),
        Some(installed) if charts.is_empty() => installed.empty_files(subject.release_name()),
        Some(_) => Vec::new(),
        None => charts.iter().flat_map(|chart| files_for_chart(subject, snapshot, chart)).collect(),
    };

    let of_others = files_of_other_releases(subject, snapshot, naming);
    let has_its_facts = |file: &str| {
        let values = installed.map(|installed| (installed, installed.values_of(file)));
        values.is_some_and(|(installed, values)| installed.agrees(&values) && installed.shares_a_setting_with(&values))
    };
    files.retain(|file| may_be_for(subject, file, &charts) && (!of_others.contains(*file) || has_its_facts(file)));

    let is_unlike = |file: &&str| installed.is_some_and(|installed| installed.is_unlike(&installed.values_of(file)));
    let names = names(subject);
    if files.iter().all(|file| is_unlike(file) && !has_name(file, &names[..1])) && charts.is_empty() {
        return Vec::new();
    }
    files.sort_by_cached_key(|file| {
        let missing = installed.map(|installed| installed.differing_paths(&installed.values_of(file)).len());
        (!has_name(file, &names), missing)
    });
    files
}

/// One for each possible file, and one for the defaults of each local chart.
pub(super) fn candidates(subject: Subject<'_>, snapshot: Snapshot<'_>, naming: &Naming) -> Vec<Candidate> {
    let installed = installed_values(subject, snapshot);
    let files = possible_files(subject, snapshot, naming);
    let names = names(subject);
    let named = files.iter().filter(|file| has_name(file, &names[..1])).count();

    let is_untied = installed.is_some_and(|installed| !files.iter().any(|file| is_tied_to(subject, installed, file)));

    let mut candidates = Vec::new();
    for (index, file) in files.iter().enumerate() {
        let is_compared = index < named + MAX_COMPARED;
        let mut helm = helm_build(subject, file);
        if is_compared {
            helm.files.splice(..0, common_files(subject, snapshot, file));
        }
        if let Some(installed) = installed.filter(|_| is_compared) {
            add_further_layers(installed, &files, &mut helm.files);
        }

        let role = match &files[..] {
            _ if is_untied => Role::Spare,
            [_, _, ..] if is_common(file, &files) => Role::Base,
            _ => Role::Environment,
        };
        candidates.push(candidate(subject, snapshot, helm, role, is_compared));
    }

    let role_of_defaults = match installed {
        Some(installed) if installed.has_only_versions() && !files.is_empty() => Role::Defaults,
        Some(installed) if !installed.is_empty() => Role::Spare,
        None if !files.is_empty() => Role::Defaults,
        Some(_) | None => Role::Environment,
    };
    for chart in subject.local_charts() {
        let helm = helm_build(subject, &default_values(chart));
        candidates.push(candidate(subject, snapshot, helm, role_of_defaults, true));
    }

    // Without the installed values, only a render shows which of them have the workload.
    if installed.is_none() && subject.live.workload["spec"].is_object() {
        candidates.retain(|one| one.fit.is_some() || one.role != Role::Defaults);
    }
    candidates
}

/// A declared build without its last file, and with the files near it in that place. They stand in for the candidates of
/// a release that Helm has not installed, or that the user may not read.
pub(super) fn variations(subject: Subject<'_>, snapshot: Snapshot<'_>, helm: &HelmBuild) -> Vec<Candidate> {
    let Some((last, below)) = helm.files.split_last() else { return Vec::new() };
    let files = &subject.catalog.files;
    let mut near = files.under(folder(folder(last))).collect::<Vec<_>>();
    near.retain(|file| subject.catalog.may_be_values(file) && !files.is_default_values(file));
    near.retain(|file| base_name(file) != "Chart.yaml" && helm.files.iter().all(|own| own != file));
    near.sort_by_key(|file| Reverse(file.split('/').filter(|name| last.split('/').any(|own| own == *name)).count()));

    let replaced = near.into_iter().take(MAX_COMPARED).map(|file| [below, &[file.to_owned()]].concat());
    let builds = replaced.chain([below.to_vec()]).map(|files| HelmBuild { files, ..helm.clone() });
    builds.map(|helm| candidate(subject, snapshot, helm, Role::Spare, true)).collect()
}

fn candidate(
    subject: Subject<'_>,
    snapshot: Snapshot<'_>,
    helm: HelmBuild,
    role: Role,
    is_compared: bool,
) -> Candidate {
    let pipeline = Pipeline::of(Build::Helm(helm));
    let answer = Some(answer_for_root(subject, &pipeline.root));
    let candidate = if is_compared {
        Candidate::compared(subject, snapshot, pipeline, answer)
    } else {
        Candidate::uncompared(pipeline, answer)
    };
    Candidate { role, ..candidate }
}

/// The build of the workload's release with one values file.
pub(super) fn helm_build(subject: Subject<'_>, file: &str) -> HelmBuild {
    let chart = subject.chart_reading(file);
    let is_default = matches!(&chart, ChartSource::Local(directory) if default_values(directory) == file);
    HelmBuild {
        chart,
        release_name: subject.release_name().to_owned(),
        namespace: subject.workload.namespace.clone(),
        uses_release_values: true,
        files: if is_default { Vec::new() } else { vec![file.to_owned()] },
        ..HelmBuild::default()
    }
}

/// The files beside a chart's defaults, and all others that have only keys of those.
fn files_for_chart<'a>(subject: Subject<'a>, snapshot: Snapshot<'_>, chart: &str) -> BTreeSet<&'a str> {
    let catalog = subject.catalog;
    let defaults = snapshot.values(&default_values(chart));
    let has_its_keys = |file: &&str| {
        let documents = snapshot.cached_documents(file);
        let mut keys = documents.iter().filter_map(Value::as_object).flat_map(|fields| fields.keys()).peekable();
        keys.peek().is_some() && keys.all(|key| defaults.get(key).is_some())
    };

    let others = catalog.files.texts().map(|(file, _)| file).filter(|file| catalog.may_be_values(file));
    let others = others.filter(|file| !catalog.files.is_default_values(file)).filter(has_its_keys);
    others.chain(values_variants(&catalog.files, chart)).collect()
}

/// A file in the directory of another chart is not.
fn may_be_for(subject: Subject<'_>, file: &str, charts: &[&str]) -> bool {
    let files = &subject.catalog.files;
    let is_of_other_chart = files.chart_of(file).is_some_and(|chart| !chart.is_empty() && !charts.contains(&chart));
    let is_values = !is_kustomization(file) && !files.is_chart_template(file) && base_name(file) != "Chart.yaml";
    is_values && !is_of_other_chart && file != CONFIG_FILE
}

/// A file that only has keys of the release may be another application's.
fn is_tied_to(subject: Subject<'_>, installed: InstalledValues<'_>, file: &str) -> bool {
    let values = installed.values_of(file);
    !subject.local_charts().is_empty() || installed.agrees(&values) || installed.shares_a_setting_with(&values)
}

fn has_name(file: &str, names: &[String]) -> bool {
    names.iter().any(|name| is_named_after(file, name))
}

/// Whether the file looks like a layer below one of the others.
fn is_common(file: &str, all: &[&str]) -> bool {
    looks_shared(file) && all.iter().any(|other| *other != file && other.starts_with(folder(file)))
}

/// Puts those of the `files` below the last layer that supply what the layers lack, but are no source by themselves.
fn add_further_layers(installed: InstalledValues<'_>, files: &[&str], layers: &mut Vec<String>) {
    let Some(last) = layers.last().map(|last| installed.values_of(last)) else { return };
    let own = json::leaves(&last).into_keys().filter(|path| !json::get(installed.config, path).is_null());
    let own = own.collect::<Vec<_>>();

    for file in files.iter().take(MAX_COMPARED) {
        let values = installed.values_of(file);
        let needs_last = own.iter().any(|path| {
            let [given, wanted] = [&values, installed.config].map(|values| json::get(values, path));
            given.is_null() || given != wanted && json::get(&last, path) == wanted
        });
        let merged = installed.merged(layers);
        let mut missing = installed.differing_paths(&merged);
        missing.retain(|path| json::get(&merged, path).is_null());

        if needs_last && installed.is_supplier(&values, &missing) {
            layers.insert(layers.len() - 1, (*file).to_owned());
        }
    }
}

/// The other files beside or above `file` that look shared and whose keys are all installed, if that is known, in Helm's order.
fn common_files(subject: Subject<'_>, snapshot: Snapshot<'_>, file: &str) -> Vec<String> {
    let installed = installed_values(subject, snapshot);
    let files = &subject.catalog.files;
    let mut layers = Vec::new();
    for directory in ancestors(file).chain([""]) {
        let beside = files.under(directory).filter(|other| folder(other) == directory && *other != file);
        let shared = beside.filter(|other| looks_shared(other) && !files.is_default_values(other));
        for common in shared.filter(|other| subject.catalog.may_be_values(other)) {
            let keys = json::leaves(&snapshot.values(common)).into_keys().collect::<Vec<_>>();
            let is_installed =
                |all: InstalledValues<'_>| keys.iter().all(|path| !json::get(all.config, path).is_null());
            if !keys.is_empty() && installed.map_or_else(|| folder(file) == directory, is_installed) {
                layers.insert(0, common.to_owned());
            }
        }
    }
    layers
}
