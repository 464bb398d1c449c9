//! The Applications and Flux Kustomizations that read a file.

use serde_json::Value;

use super::co_owners::is_co_owner;
use super::{Reader, ReaderKind, Relation};
use crate::repository::discovery::application_set::OTHER_CLUSTER;
use crate::repository::discovery::catalog::{Catalog, DeclaredOwner};
use crate::repository::discovery::owner::application_sources;
use crate::repository::discovery::subject::Subject;
use crate::repository::files::{Snapshot, folder, join};
use crate::repository::identify::Scope;
use crate::repository::json::{self, JsonPath};
use crate::repository::render::build::{Build, ChartSource, HelmBuild, plugin_reason};

/// Why a declared owner may belong to the workload's environment.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    None,
    /// It deploys the declaration of the workload's owner.
    Parent,
    /// It is generated, and looks like the live owner.
    Placeholder,
    /// It is a part of the workload's pipeline.
    Own,
}

/// Those that the repository declares, and the parents of other clusters.
pub(super) fn declared<'a>(scope: Scope<'a>, file: &str) -> Vec<Reader<'a>> {
    let Scope { subject, snapshot, source } = scope;
    let parents = subject.chain().foreign_parents(&source.pipeline).into_iter();
    let parents = parents.map(|parent| Reader {
        name: parent.pipeline.label(),
        relation: Relation::Other,
        kind: ReaderKind::Undescribed,
    });

    let owners = subject.catalog.environments().filter(|owner| owner.any_build_reads(file));
    let mut owners = owners.map(|owner| (role_of(scope, owner), owner)).collect::<Vec<_>>();
    owners.sort_by_key(|(role, _)| *role);

    let declared = owners.iter().map(|&(role, owner)| {
        // Several parents or placeholders belong to several clusters, or to several installations of Argo CD.
        let is_only_one = role != Role::None && owners.iter().filter(|(other, _)| *other == role).count() == 1;
        let relation = if role == Role::Own || is_only_one {
            Relation::Same
        } else if subject.catalog.is_parked_copy(&owner.pipeline, &source.pipeline, snapshot) {
            Relation::Unused
        } else if is_co_owner(scope, owner) {
            Relation::CoOwner
        } else {
            Relation::Other
        };
        Reader { name: owner.pipeline.label(), relation, kind: ReaderKind::Owner(owner) }
    });
    parents.chain(declared).collect()
}

/// The `ApplicationSet`s that kapr cannot expand, and whose template has a literal path that leads to the file.
pub(super) fn unexpanded<'a>(
    Scope { subject: Subject { catalog, .. }, snapshot, .. }: Scope<'a>,
    file: &str,
) -> Vec<Reader<'a>> {
    let leads_to_file = |path: &str| match snapshot.files.kustomization(path) {
        Some(kustomization) => catalog.inputs(&Build::of_file(&kustomization)).files.contains(file),
        None if snapshot.files.is_chart(path) => snapshot.files.is_default_values(file) && folder(file) == path,
        None => file == path || folder(file) == path,
    };
    let reads_file = |source: &Value| {
        let directory = source["path"].as_str();
        let layers = json::items(&source["helm"]["valueFiles"]).iter().map(json::string).filter_map(|layer| {
            let of_other_source = layer.strip_prefix('$').and_then(|rest| rest.split_once('/'));
            let from_root = of_other_source.map(|(_, path)| path).or_else(|| layer.strip_prefix('/'));
            from_root.map_or_else(|| join(directory?, layer), |path| join("", path))
        });
        directory.and_then(|path| join("", path)).into_iter().chain(layers).any(|path| leads_to_file(&path))
    };

    let sets = catalog.unexpanded_sets.iter();
    let reading = sets.filter(|(_, set)| application_sources(&set["spec"]["template"]).iter().any(reads_file));
    let readers = reading.map(|(declared_in, set)| Reader {
        name: format!("an Application of ApplicationSet {} ({declared_in})", json::name(set)),
        relation: Relation::Possible,
        kind: ReaderKind::Undescribed,
    });
    readers.collect()
}

fn role_of(scope: Scope<'_>, owner: &DeclaredOwner) -> Role {
    let ours = &scope.source.pipeline;
    if ours.starts_with(&owner.pipeline) {
        Role::Own
    } else if !ours.hops.is_empty() && owner.leaf_reads(&ours.root.label()) {
        Role::Parent
    } else if stands_for_live(scope, owner) {
        Role::Placeholder
    } else {
        Role::None
    }
}

/// Whether a generated Application has the sources and destination of the live one, which supplies the fields that
/// were not expanded. If none depends on the cluster, further clusters are no further environments.
fn stands_for_live(Scope { subject, snapshot, source }: Scope<'_>, owner: &DeclaredOwner) -> bool {
    let Some(live) = subject.live.owners.first() else { return false };
    let Some(hop) = owner.pipeline.hops.last() else { return false };
    let is_own =
        hop.owner.is(live) && source.pipeline.hops.is_empty() && !subject.chain().has_another_parent(&owner.pipeline);
    if !is_own && !hop.owner.name.contains(OTHER_CLUSTER) {
        return false;
    }
    let Ok(resolved) = owner.pipeline.resolve(subject.catalog, snapshot) else {
        return false;
    };

    // A branch may have changed the sources of the owner through which the workload is read.
    let has_our_build = is_own && owner.leaf == source.pipeline.root;
    let fields: &[_] =
        if has_our_build { &["destination"] } else { &["source", "sources", "sourceHydrator", "destination"] };
    let is_same = |declared: &Value| {
        fields.iter().all(|field| {
            let [declared, live] = [declared, live].map(|owner| &owner["spec"][field]);
            let is_unexpanded = |path: &JsonPath| is_own && json::string(json::get(declared, path)).contains("{{");
            json::differences(declared, live).iter().all(is_unexpanded)
        })
    };
    resolved.parents.last().is_some_and(|stage| is_same(&stage.owner))
}

/// The Applications that pass the workload's chart to a plugin, and read `file` as a part of the chart or by its name.
pub(super) fn behind_plugin<'a>(Scope { subject, snapshot, source }: Scope<'a>, file: &str) -> Vec<Reader<'a>> {
    let Build::Helm(HelmBuild { chart: local @ ChartSource::Local(chart), .. }) = &source.resolved.leaf else {
        return Vec::new();
    };
    let Subject { catalog, live, .. } = subject;
    let leaf = Build::Unsupported(plugin_reason(chart));
    let is_in_chart = catalog.inputs(&Build::of_chart(local.clone())).files.contains(file);

    let mut owners = catalog.environments().filter(|owner| owner.leaf == leaf).collect::<Vec<_>>();
    owners.retain(|owner| is_in_chart || plugin_names(catalog, snapshot, owner, chart, file));
    let (may_be_own, others) = owners.into_iter().partition::<Vec<_>, _>(|owner| {
        live.owner().is_some_and(|live| owner.is(&live)) && !subject.chain().has_another_parent(&owner.pipeline)
    });

    let others = others.into_iter().chain(may_be_own.iter().copied().filter(|_| may_be_own.len() > 1));
    others
        .map(|owner| Reader {
            name: owner.pipeline.label(),
            relation: Relation::Other,
            kind: ReaderKind::Plugin(owner),
        })
        .collect()
}

fn plugin_names(catalog: &Catalog, snapshot: Snapshot<'_>, owner: &DeclaredOwner, chart: &str, file: &str) -> bool {
    let Ok(resolved) = owner.pipeline.resolve(catalog, snapshot) else {
        return false;
    };
    let sources = resolved.parents.last().map_or_default(|stage| application_sources(&stage.owner));

    let settings = sources.iter().flat_map(|source| json::leaves(&source["plugin"]).into_values());
    let mut words = settings.flat_map(|setting| json::string(setting).split(is_separator));
    words.any(|word| [chart, ""].iter().any(|directory| join(directory, word).as_deref() == Some(file)))
}

fn is_separator(character: char) -> bool {
    character.is_whitespace() || "\"',;=[]".contains(character)
}
