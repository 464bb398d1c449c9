//! The live objects that identify a workload's source: the workload, its Argo CD or Flux owners and its Helm release.

use std::collections::BTreeSet;
use std::fmt;

use jiff::Timestamp;
use serde_json::Value;

use super::discovery::owner::application_sources;
use super::files::join;
use super::hand_edits::writes_selector;
use super::json::{self, string};
use super::operated::Operated;
use super::render::build::Build;
use crate::core::model::resources::ResourceKey;
use crate::core::model::workload::managed_by::Deployer;
pub use crate::core::model::workload::managed_by::ReleaseValues;
use crate::manifest::path::json_documents;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OwnerKind {
    Application,
    FluxKustomization,
    HelmRelease,
}

impl OwnerKind {
    const ALL: [Self; 3] = [Self::Application, Self::FluxKustomization, Self::HelmRelease];

    pub const fn kind(self) -> &'static str {
        match self {
            Self::Application => "Application",
            Self::FluxKustomization => "Kustomization",
            Self::HelmRelease => "HelmRelease",
        }
    }

    pub const fn group(self) -> &'static str {
        match self {
            Self::Application => "argoproj.io",
            Self::FluxKustomization => "kustomize.toolkit.fluxcd.io",
            Self::HelmRelease => "helm.toolkit.fluxcd.io",
        }
    }

    /// Served API versions, newest first.
    pub const fn versions(self) -> &'static [&'static str] {
        match self {
            Self::Application => &["v1alpha1"],
            Self::FluxKustomization => &["v1"],
            Self::HelmRelease => &["v2", "v2beta2"],
        }
    }

    pub fn of(object: &Value) -> Option<Self> {
        let group = string(&object["apiVersion"]).split('/').next();
        Self::ALL.into_iter().find(|kind| object["kind"] == kind.kind() && group == Some(kind.group()))
    }
}

/// The Argo CD or Flux object that deploys another object.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GitOpsOwner {
    pub kind: OwnerKind,
    pub namespace: Option<String>,
    pub name: String,
}

impl GitOpsOwner {
    /// The owner that deploys `object`, according to the object's labels and annotations.
    pub(crate) fn owner_of(object: &Value) -> Option<Self> {
        Self::of_deployer(Deployer::of(&object["metadata"])?)
    }

    /// `None` for Helm.
    pub(crate) fn of_deployer(Deployer { kind, name, namespace, .. }: Deployer) -> Option<Self> {
        Some(Self { kind: OwnerKind::ALL.into_iter().find(|own| own.kind() == kind)?, namespace, name: name? })
    }

    /// The identity of an object that is itself an owner.
    pub(crate) fn from_object(object: &Value) -> Option<Self> {
        let namespace = json::namespace(object).map(str::to_owned);
        Some(Self { kind: OwnerKind::of(object)?, namespace, name: json::name(object).to_owned() })
    }

    /// Whether both identify the same owner. A missing namespace matches any.
    pub fn matches(&self, other: &Self) -> bool {
        let same_namespace =
            self.namespace.as_ref().zip(other.namespace.as_ref()).is_none_or(|(left, right)| left == right);
        self.kind == other.kind && self.name == other.name && same_namespace
    }

    pub fn is(&self, object: &Value) -> bool {
        json::name(object) == self.name && Self::from_object(object).is_some_and(|identity| self.matches(&identity))
    }
}

impl fmt::Display for GitOpsOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let namespace = self.namespace.as_ref().map_or_else(String::new, |namespace| format!("{namespace}/"));
        write!(f, "{} {namespace}{}", self.kind.kind(), self.name)
    }
}

/// A live workload with its owners and Helm release. Not `Debug`, because the release may contain secrets.
#[derive(Clone, Default)]
pub struct LiveSource {
    /// `null` if the workload no longer exists.
    pub workload: Value,
    /// Set if `workload` is a custom resource, from which an operator makes the pods.
    pub operated: Option<Operated>,
    /// The owners that could be read: the workload's owner and, if that is a `HelmRelease`, the owner that deploys it.
    pub owners: Vec<Value>,
    /// What deploys the last of `owners`, and so on up to the root, as far as it could be read.
    pub ancestors: Vec<Value>,
    /// The deployed Helm release, decoded from its Secret.
    pub release: Option<Value>,
    /// The amounts that its runs have set. Git need not have had them.
    pub amounts_of_runs: BTreeSet<(ResourceKey, u64)>,
    /// The other releases that may read an edited file. They are only read once an edit is known.
    pub other_releases: Vec<OtherRelease>,
    /// The other namespaces that have a workload of this name, each with a build that may deploy it. Read just as late.
    pub(crate) namesakes: Vec<(String, Build)>,
    /// Identifies the cluster in `.kapr.yaml`.
    pub cluster: String,
    /// Does the same for a user who may read only this namespace.
    pub namespace_uid: Option<String>,
    /// The path of the repository that the owner syncs, if that is known not to be this one.
    pub other_repository: Option<String>,
}

#[derive(Clone)]
pub struct OtherRelease {
    pub values: ReleaseValues,
    /// Like [`LiveSource::release`].
    pub release: Value,
}

impl LiveSource {
    /// The live object that has the containers.
    pub(crate) fn with_pods(&self) -> &Value {
        self.operated.as_ref().map_or(&self.workload, |operated| &operated.workload)
    }

    pub fn owner(&self) -> Option<GitOpsOwner> {
        GitOpsOwner::owner_of(&self.workload)
    }

    pub fn object(&self, owner: &GitOpsOwner) -> Option<&Value> {
        self.owners.iter().find(|object| owner.is(object))
    }

    /// Like `object`, but also searches the owners' ancestors.
    pub(crate) fn object_in_chain(&self, owner: &GitOpsOwner) -> Option<&Value> {
        self.chain().find(|object| owner.is(object))
    }

    /// The owners and their ancestors, innermost first.
    pub(crate) fn chain(&self) -> impl DoubleEndedIterator<Item = &Value> {
        self.owners.iter().chain(&self.ancestors)
    }

    /// The directories of a repository that the owners sync.
    pub(crate) fn owner_paths(&self) -> Vec<String> {
        let sources = self.owners.iter().flat_map(|owner| application_sources(owner).iter().chain([&owner["spec"]]));
        sources.filter_map(|source| join("", source["path"].as_str()?)).collect()
    }

    /// The name of the Helm release that installed the workload; `None` if it was applied from `helm template` output.
    pub(crate) fn release_name(&self) -> Option<&str> {
        self.workload["metadata"]["annotations"]["meta.helm.sh/release-name"].as_str()
    }

    /// A workload that has moved to Argo CD or a Flux Kustomization may keep the annotations of a stale release.
    pub(crate) fn is_installed_by_helm(&self) -> bool {
        self.release_name().is_some() && self.owner().is_none_or(|owner| owner.kind == OwnerKind::HelmRelease)
    }

    /// When Helm or an apply has last changed the workload, or an earlier time if that is not known.
    pub(crate) fn deployed_at(&self) -> Timestamp {
        if let Some(release) = &self.release {
            return string(&release["deployedAt"]).parse().unwrap_or(Timestamp::MIN);
        }

        let metadata = &self.workload["metadata"];
        let writes = json::items(&metadata["managedFields"]).iter();
        let deploys = writes.filter(|entry| writes_selector(entry));
        let times = deploys.map(|entry| &entry["time"]).chain([&metadata["creationTimestamp"]]);
        times.filter_map(|time| string(time).parse().ok()).max().unwrap_or(Timestamp::MIN)
    }

    /// The name under which `.kapr.yaml` has the workload's release.
    pub(crate) fn release_key(&self) -> Option<String> {
        if self.is_installed_by_helm() {
            return self.release_name().map(str::to_owned);
        }
        self.owner().map(|owner| owner.name).or_else(|| self.release_label().map(str::to_owned))
    }

    /// The name of the release, as charts put it into a label.
    pub(crate) fn release_label(&self) -> Option<&str> {
        self.label("app.kubernetes.io/instance").or_else(|| self.label("release"))
    }

    /// Whether `cluster` is the ID of the cluster, and not only that of the workload.
    pub(crate) fn knows_cluster(&self) -> bool {
        self.workload["metadata"]["uid"] != self.cluster
    }

    pub(crate) fn release_namespace(&self) -> Option<&str> {
        self.workload["metadata"]["annotations"]["meta.helm.sh/release-namespace"].as_str()
    }

    /// The name or alias of the subchart that has rendered the workload. Helm starts each document with its template.
    pub(crate) fn subchart(&self) -> Option<&str> {
        let manifest = self.release.as_ref()?["installed"]["manifest"].as_str()?;
        let name = json::name(&self.workload);
        let own = manifest.split("\n---").filter(|text| text.contains(name)).find(|text| {
            json_documents(text).iter().any(|one| one["kind"] == self.workload["kind"] && json::name(one) == name)
        })?;

        let (_chart, template) = own.lines().find_map(|line| line.strip_prefix("# Source: "))?.split_once('/')?;
        template.strip_prefix("charts/")?.split('/').next()
    }

    /// The chart's name and version, as in `redis-23.1.1`.
    pub(crate) fn chart_label(&self) -> Option<&str> {
        self.label("helm.sh/chart").or_else(|| self.label("chart"))
    }

    pub fn label(&self, key: &str) -> Option<&str> {
        self.workload["metadata"]["labels"][key].as_str()
    }
}
