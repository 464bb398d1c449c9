//! Who else reads a file. Choosing the location of an edit, verifying it, and reading a branch all start from this list.
//!
//! | reader | found in |
//! |---|---|
//! | an Application or Flux Kustomization | `owners.rs` |
//! | an overlay or a values file that no owner deploys | `unowned.rs` |
//! | another cluster or namespace in `.kapr.yaml` | `declared.rs` |
//! | a release of a helmfile | `helmfile.rs` |
//! | an installed Helm release | `installed.rs` |
//! | a workload of the same name in another namespace | `namesakes.rs` |
//!
//! The list renders no edit. `trial.rs` finds out which of the readers an edit changes. `variables.rs` has the question
//! for the readers that nothing shows.

pub(crate) mod co_owners;
pub(crate) mod config_maps;
mod declared;
mod helmfile;
pub(crate) mod installed;
mod namesakes;
mod owners;
pub(crate) mod trial;
mod unowned;
pub(crate) mod variables;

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
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Relation {
    /// It is that environment, a part of it, or meant to inherit its changes.
    Same,
    /// It applies the same object to the same cluster, and perhaps more. See `co_owners.rs`.
    CoOwner,
    Other,
    /// The cluster or `.kapr.yaml` shows another deployment of the same files. It may get an increase too.
    Observed,
    /// Probably nothing deploys it: a parked copy of a declaration, or a helmfile's undeclared default environment.
    Unused,
    /// kapr cannot tell whether it reads the file.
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
    /// Without a reading, the file is a part of its chart.
    Installed(&'a OtherRelease, Option<installed::Reading>),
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

impl<'a> Reader<'a> {
    /// A namespace that follows ours is meant to get the same values.
    fn observed(scope: Scope<'_>, name: String, namespace: Option<&str>, kind: ReaderKind<'a>) -> Self {
        let config = scope.source.naming.config(scope.snapshot).unwrap_or_default();
        let own = scope.subject.release_namespace();
        let follows =
            |namespace| config.leaders(namespace, scope.subject.live).any(|leader| leader.is_none_or(|one| one == own));

        let relation = if namespace.is_some_and(follows) { Relation::Same } else { Relation::Observed };
        Self { name, relation, kind }
    }
}

impl<'a> Readers<'a> {
    pub(crate) fn of(scope: Scope<'a>, file: &str) -> Self {
        let kinds = [
            declared::releases,
            declared::others,
            installed::releases,
            namesakes::deployments,
            owners::unexpanded,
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
            _ if !matches!(reader.relation, Relation::Other | Relation::Observed) => false,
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
