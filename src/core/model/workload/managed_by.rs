//! Detection of the tool that manages a workload's manifest. A change made directly in the cluster lasts only until
//! that tool's next sync or upgrade.

use std::fmt;

use serde_json::Value;

use crate::core::base::digest::MAX_NAME_LEN;
use crate::core::model::recommendation::is_valid_name;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ManagedBy {
    Flux,
    ArgoCd,
    Helm,
}

impl ManagedBy {
    /// Detects the tool from the `metadata` of a workload.
    pub fn of(meta: &Value) -> Option<Self> {
        let has_key = |field: &str, keys: &[&str]| keys.iter().any(|key| meta[field][key].is_string());
        let has_manager = |names: &[&str]| {
            let mut entries = meta["managedFields"].as_array().into_iter().flatten();
            entries.any(|entry| names.iter().any(|name| entry["manager"] == *name))
        };
        let is_flux = has_key("labels", &["kustomize.toolkit.fluxcd.io/name", "helm.toolkit.fluxcd.io/name"])
            || has_manager(&["kustomize-controller", "helm-controller"]);
        let is_argo_cd = has_key("labels", &["argocd.argoproj.io/instance"])
            || has_key("annotations", &["argocd.argoproj.io/tracking-id"])
            || has_manager(&["argocd-controller", "argocd-application-controller"]);
        let is_helm = meta["labels"]["app.kubernetes.io/managed-by"] == "Helm"
            || has_key("annotations", &["meta.helm.sh/release-name"])
            || has_manager(&["helm"]);
        // Helm comes last, because Flux and Argo CD also deploy Helm charts.
        is_flux.then_some(Self::Flux).or(is_argo_cd.then_some(Self::ArgoCd)).or(is_helm.then_some(Self::Helm))
    }

    /// Whether a merge into a git branch deploys the manifest.
    pub(crate) const fn syncs_git(self) -> bool {
        matches!(self, Self::Flux | Self::ArgoCd)
    }

    /// When the tool next applies the manifest, as a phrase.
    pub(crate) const fn next_sync(self) -> &'static str {
        match self {
            Self::Flux => "the next Flux sync",
            Self::ArgoCd => "the next Argo CD sync",
            Self::Helm => "the next Helm upgrade",
        }
    }

    /// Where the manifest is stored.
    pub const fn source(self) -> &'static str {
        match self {
            Self::Flux | Self::ArgoCd => "git",
            Self::Helm => "the chart",
        }
    }
}

/// The Argo CD Application, Flux object or Helm release that deploys an object.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Deployer {
    pub tool: ManagedBy,
    /// `Application`, `Kustomization`, `HelmRelease` or `release`.
    pub kind: &'static str,
    /// `None` if the object does not say.
    pub name: Option<String>,
    pub namespace: Option<String>,
}

impl Deployer {
    /// From an object's `metadata`. Invalid names are dropped, because they end up in suggested commands.
    pub fn of(meta: &Value) -> Option<Self> {
        let (tool, label) = (ManagedBy::of(meta)?, |key: &str| meta["labels"][key].as_str());
        let annotation = |key: &str| meta["annotations"][key].as_str();
        let flux = |group| {
            (label(&format!("{group}.toolkit.fluxcd.io/namespace")), label(&format!("{group}.toolkit.fluxcd.io/name")))
        };
        let (kind, (namespace, name)) = match tool {
            ManagedBy::Flux if flux("helm").1.is_some() => ("HelmRelease", flux("helm")),
            ManagedBy::Flux => ("Kustomization", flux("kustomize")),
            ManagedBy::ArgoCd => {
                let instance = label("argocd.argoproj.io/instance").or_else(|| label("app.kubernetes.io/instance"));
                let id = annotation("argocd.argoproj.io/tracking-id").or(instance).and_then(|id| id.split(':').next());
                // An Application outside Argo CD's own namespace is tracked as NAMESPACE_NAME.
                (
                    "Application",
                    id.and_then(|id| id.split_once('_'))
                        .map_or((None, id), |(namespace, name)| (Some(namespace), Some(name))),
                )
            }
            ManagedBy::Helm => {
                ("release", (annotation("meta.helm.sh/release-namespace"), annotation("meta.helm.sh/release-name")))
            }
        };
        let valid = |name: Option<&str>| name.filter(|name| is_valid_name(name, MAX_NAME_LEN)).map(str::to_owned);
        Some(Self { tool, kind, name: valid(name), namespace: valid(namespace) })
    }
}

/// What a deployed Helm release was given. Not `Debug`, because the values may contain secrets.
#[derive(Clone)]
pub struct ReleaseValues {
    pub name: String,
    pub namespace: String,
    /// The name of its chart.
    pub chart: String,
    pub values: Value,
    pub deployed_at: Option<jiff::Timestamp>,
    /// A Flux `HelmRelease` has installed it.
    pub has_owner: bool,
}

impl fmt::Display for Deployer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.tool)?;
        self.name.iter().try_for_each(|name| write!(f, " {} {name}", self.kind))
    }
}

impl fmt::Display for ManagedBy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Flux => "Flux",
            Self::ArgoCd => "Argo CD",
            Self::Helm => "Helm",
        })
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use serde_json::json;

    use super::*;

    #[rstest]
    #[case(json!({"labels": {"kustomize.toolkit.fluxcd.io/name": "shop"}}), Some(ManagedBy::Flux))]
    #[case(json!({"managedFields": [{"manager": "kubectl"}, {"manager": "kustomize-controller"}]}), Some(ManagedBy::Flux))]
    #[case(json!({"annotations": {"argocd.argoproj.io/tracking-id": "shop:apps/Deployment:c/web"}}), Some(ManagedBy::ArgoCd))]
    #[case(json!({"labels": {"app.kubernetes.io/managed-by": "Helm"}}), Some(ManagedBy::Helm))]
    // A chart deployed by Flux.
    #[case(json!({"labels": {"app.kubernetes.io/managed-by": "Helm", "helm.toolkit.fluxcd.io/name": "shop"}}), Some(ManagedBy::Flux))]
    #[case(json!({"labels": {"app.kubernetes.io/managed-by": "kustomize"}, "managedFields": [{"manager": "kubectl"}]}), None)]
    #[case(json!({}), None)]
    fn the_managing_tool_is_detected(#[case] meta: Value, #[case] want: Option<ManagedBy>) {
        assert_eq!(ManagedBy::of(&meta), want);
    }
}
