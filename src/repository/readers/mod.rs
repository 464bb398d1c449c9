//! Who else reads a file. Choosing the location of an edit, verifying it, and reading a branch all start from this list.
//!
//! | reader | found in |
//! |---|---|
//! | an Application or Flux Kustomization | `owners.rs` |
//! | an overlay or a values file that no owner deploys, and a release in `.kapr.yaml` | `unowned.rs` |
//! | a release of a helmfile | `helmfile.rs` |
//! | an installed Helm release | `installed.rs` |
//!
//! The list renders no edit. `trial.rs` finds out which of the readers an edit changes. Scripts are in `consumers/`.

pub(crate) mod co_owners;
pub(crate) mod config_maps;
mod helmfile;
pub(crate) mod installed;
mod owners;
pub(crate) mod trial;
mod unowned;

use super::discovery::catalog::{Catalog, DeclaredOwner};
use super::discovery::helmfile::Release;
use super::files::is_kustomization;
use super::identify::Scope;
use super::live::OtherRelease;
use super::render::build::{Build, HelmBuild};

/// The readers of one file.
pub(crate) struct Readers<'a>(pub Vec<Reader<'a>>);

pub(crate) struct Reader<'a> {
    /// For messages.
    pub name: String,
    pub relation: Relation,
    pub kind: ReaderKind<'a>,
}

/// How a reader relates to the workload's environment.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Relation {
    /// It is that environment, a part of it, or meant to inherit its changes.
    Same,
    /// It applies the same object to the same cluster, and perhaps more. See `co_owners.rs`.
    CoOwner,
    Other,
    /// Probably nothing deploys it: a parked copy of a declaration, or an entry for an earlier cluster.
    Unused,
    /// The default environment of this helmfile, in which nothing is meant for it. Only a script may deploy it.
    UnusedDefault(String),
    /// A Helm release that may not read the file, or that may override an edit.
    Possible,
}

pub(crate) enum ReaderKind<'a> {
    Owner(&'a DeclaredOwner),
    /// An owner that passes the chart to an Argo CD plugin, which kapr never runs.
    Plugin(&'a DeclaredOwner),
    /// An overlay, or a chart with another values file. Another repository may deploy it.
    Unowned(Build),
    /// A release in `.kapr.yaml`.
    Declared(HelmBuild),
    Helmfile(&'a Release),
    Installed(&'a OtherRelease, installed::Reading),
    /// The repository does not say what it renders, so every edit is taken to change it.
    Undescribed,
}

/// What decides which owners and overlays read a file.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Readership<'a> {
    kustomizations: Vec<&'a str>,
    /// Their positions among the catalog's environments.
    owners: Vec<usize>,
    /// A kustomization may be an environment itself.
    own_kustomization: Option<&'a str>,
}

impl<'a> Readership<'a> {
    pub(crate) fn of(catalog: &'a Catalog, file: &'a str) -> Self {
        let owners = catalog.environments().enumerate().filter(|(_, owner)| owner.any_build_reads(file));
        Self {
            kustomizations: catalog.readers(file).collect(),
            owners: owners.map(|(index, _)| index).collect(),
            own_kustomization: is_kustomization(file).then_some(file),
        }
    }
}

impl Relation {
    const fn other_if(is_other: bool) -> Self {
        if is_other { Self::Other } else { Self::Same }
    }
}

impl<'a> Readers<'a> {
    pub(crate) fn of(scope: Scope<'a>, file: &str) -> Self {
        let kinds = [
            unowned::declared,
            installed::releases,
            owners::behind_plugin,
            owners::declared,
            helmfile::releases,
            unowned::builds,
        ];
        Self(kinds.into_iter().flat_map(|list| list(scope, file)).collect())
    }

    /// The number of other environments that take this workload's values from the file.
    pub(crate) fn sharers(self, Scope { source, .. }: Scope<'_>, file: &str) -> usize {
        let own_environment = source.resolved.leaf.helmfile().map(|id| &id.environment);
        let sharers = self.0.iter().filter(|reader| match reader.kind {
            _ if reader.relation != Relation::Other => false,
            // Another owner that is only declared in the same file has a section of its own.
            ReaderKind::Owner(owner) => owner.leaf_reads(file) || owner.pipeline.root != source.pipeline.root,
            ReaderKind::Helmfile(release) => own_environment != Some(&release.environment),
            _ => true,
        });
        sharers.count()
    }

    /// Those that are not the workload's own environment.
    pub(crate) fn others(self) -> impl Iterator<Item = Reader<'a>> {
        self.0.into_iter().filter(|reader| reader.relation != Relation::Same)
    }
}
