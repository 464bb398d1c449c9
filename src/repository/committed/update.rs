//! What the deploy of a commit does to the running pods of a workload.

use serde_json::Value;

use super::{Content, Rendition, SourceQuery};
use crate::core::model::resources::new_pods::NewPods;
use crate::core::model::workload::{UpdateScope, WorkloadKind};
use crate::repository::json::replicas;

/// Three versions of a workload. One that is not rendered is `null`.
struct Deploy<'a> {
    live: &'a Value,
    base: &'a Value,
    head: &'a Value,
}

impl Deploy<'_> {
    /// A deploy leaves alone what neither manifest has.
    fn field(&self, pointer: &str) -> Option<&Value> {
        let [live, base, head] =
            [self.live, self.base, self.head].map(|one| one.pointer(pointer).filter(|value| !value.is_null()));
        if base.is_some() { head } else { head.or(live) }
    }

    fn new_pods(&self, kind: WorkloadKind) -> NewPods {
        let strategy = self.field("/spec/updateStrategy/type").and_then(Value::as_str);
        let partition = self.field("/spec/updateStrategy/rollingUpdate/partition").and_then(Value::as_u64);
        let is_paused = self.field("/spec/paused").is_some_and(|paused| paused == true);
        let scope = UpdateScope::new(strategy, partition.and_then(|first| first.try_into().ok()), is_paused);

        NewPods::after_update(kind, scope, replicas(self.live))
    }
}

/// Whether a deploy creates the object anew.
pub(crate) fn is_hook(object: &Value) -> bool {
    ["helm.sh/hook", "argocd.argoproj.io/hook"].iter().any(|name| object["metadata"]["annotations"][*name].is_string())
}

/// For an object of which only the manifest is known.
pub(crate) fn new_pods_of(manifest: &Value) -> NewPods {
    let kind = match manifest["kind"].as_str() {
        _ if is_hook(manifest) => return NewPods::NextHook,
        Some("Job" | "Pod") => return NewPods::AfterRecreation,
        Some("ReplicaSet") => return NewPods::AfterDeletion,
        Some("CronJob") => WorkloadKind::CronJob,
        Some("Deployment") => WorkloadKind::Deployment,
        Some("StatefulSet") => WorkloadKind::StatefulSet,
        Some("DaemonSet") => WorkloadKind::DaemonSet,
        Some("Rollout") => WorkloadKind::Rollout,
        _ => return NewPods::ByOperator,
    };
    Deploy { live: manifest, base: manifest, head: manifest }.new_pods(kind)
}

impl Rendition {
    /// `null` for a chart that is not rendered.
    pub(crate) const fn manifest(&self) -> &Value {
        match &self.content {
            Content::Rendered(workload) => workload,
            Content::ChartValues { .. } => &Value::Null,
        }
    }

    pub(crate) fn new_pods(&self, base: Option<&Self>, query: &SourceQuery) -> NewPods {
        let base = base.map_or(&Value::Null, Self::manifest);
        Deploy { live: &query.live.workload, base, head: self.manifest() }.new_pods(query.workload.kind)
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use serde_json::json;

    use super::*;
    use crate::manifest::path::json_documents;

    const ON_DELETE: &str = "type: OnDelete";

    #[rstest]
    #[case::rolling(["{}"; 3], NewPods::Replaced)]
    #[case::on_delete([ON_DELETE; 3], NewPods::AfterDeletion)]
    #[case::only_live([ON_DELETE, "{}", "{}"], NewPods::AfterDeletion)]
    #[case::removed_by_the_branch([ON_DELETE, ON_DELETE, "{}"], NewPods::Replaced)]
    #[case::some(["rollingUpdate: {partition: 2}"; 3], NewPods::ReplacedFromPartition)]
    #[case::none(["rollingUpdate: {partition: 3}"; 3], NewPods::AfterLowerPartition)]
    fn the_strategy_after_the_deploy_counts(#[case] strategies: [&str; 3], #[case] want: NewPods) {
        let [live, base, head] =
            &strategies.map(|text| json!({"spec": {"replicas": 3, "updateStrategy": json_documents(text).pop()}}));
        assert_eq!(Deploy { live, base, head }.new_pods(WorkloadKind::StatefulSet), want);
    }
}
