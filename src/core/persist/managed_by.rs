//! Detection of the tool that manages a workload's manifest. Out-of-band changes last only until its next sync or
//! upgrade.

use std::fmt;

use serde_json::Value;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ManagedBy {
    Flux,
    ArgoCd,
    Helm,
}

/// Each tool's labels, most specific first: Flux and Argo CD also deploy Helm charts.
const LABELS: [(&str, Option<&str>, ManagedBy); 4] = [
    ("kustomize.toolkit.fluxcd.io/name", None, ManagedBy::Flux),
    ("helm.toolkit.fluxcd.io/name", None, ManagedBy::Flux),
    ("argocd.argoproj.io/instance", None, ManagedBy::ArgoCd),
    ("app.kubernetes.io/managed-by", Some("Helm"), ManagedBy::Helm),
];
const ANNOTATIONS: [(&str, Option<&str>, ManagedBy); 2] =
    [("argocd.argoproj.io/tracking-id", None, ManagedBy::ArgoCd), ("meta.helm.sh/release-name", None, ManagedBy::Helm)];
const MANAGERS: [(&str, ManagedBy); 5] = [
    ("kustomize-controller", ManagedBy::Flux),
    ("helm-controller", ManagedBy::Flux),
    ("argocd-controller", ManagedBy::ArgoCd),
    ("argocd-application-controller", ManagedBy::ArgoCd),
    ("helm", ManagedBy::Helm),
];

impl ManagedBy {
    /// Detects the tool from the `metadata` of a workload.
    pub fn of(meta: &Value) -> Option<Self> {
        let tools_in = |field: &str, markers: &[(&str, Option<&str>, Self)]| {
            let candidates = markers.iter().filter_map(|(key, value, tool)| {
                let text = meta[field][key].as_str()?;
                value.is_none_or(|value| value == text).then_some(*tool)
            });
            candidates.collect::<Vec<_>>()
        };
        let managers = meta["managedFields"].as_array().into_iter().flatten();
        let managers = managers.filter_map(|entry| {
            let name = entry["manager"].as_str()?;
            MANAGERS.iter().find(|(manager, _)| *manager == name).map(|(_, tool)| *tool)
        });
        let detected =
            [tools_in("labels", &LABELS), tools_in("annotations", &ANNOTATIONS), managers.collect()].concat();
        [Self::Flux, Self::ArgoCd, Self::Helm].into_iter().find(|tool| detected.contains(tool))
    }

    /// When the tool next applies the manifest, as a phrase.
    pub(crate) const fn next_sync(self) -> &'static str {
        match self {
            Self::Flux => "the next Flux sync",
            Self::ArgoCd => "the next Argo CD sync",
            Self::Helm => "the next Helm upgrade",
        }
    }

    /// The command that applies the manifest now.
    pub const fn command(self) -> &'static str {
        match self {
            Self::Flux => "flux reconcile kustomization NAME --with-source",
            Self::ArgoCd => "argocd app sync NAME",
            Self::Helm => "helm upgrade RELEASE CHART",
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
