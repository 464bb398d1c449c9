//! Reading an Argo Rollout. Only the pods of its stable ReplicaSet count, because canary pods are temporary.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Client;
use serde::Deserialize;
use serde_json::Value;

use super::workloads::{ReplicaSetInfo, list_replica_sets, read_error, view, with_replica_sets};
use crate::cluster::ClusterError;
use crate::cluster::json_api::get_resolved_workload;
use crate::cluster::wire::partial_workload::PartialWorkload;
use crate::core::model::workload::{UpdateScope, WorkloadKind, WorkloadRef, WorkloadView};
use crate::core::rollout::adopt::argo::MIN_COLLISION_COUNT;
use crate::core::rollout::adopt::quote_quantities;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Status {
    current_pod_hash: Option<String>,
    #[serde(rename = "stableRS")]
    stable_hash: Option<String>,
    collision_count: i64,
}

/// `None` if the Rollout or its CRD does not exist.
pub(crate) async fn rollout(client: &Client, reference: &WorkloadRef) -> Result<Option<WorkloadView>, ClusterError> {
    let Some(rollout) = get_resolved_workload(client, reference).await? else { return Ok(None) };
    let rollout = decode(rollout).map_err(|error| read_error(reference, &error))?;
    let base_view = view(reference, &rollout);
    let sets = list_replica_sets(client, &base_view).await?;
    Ok(Some(with_status(base_view, rollout.status.unwrap_or_default(), sets)))
}

/// Converts an item of a list. `deployments` may have the template of its `workloadRef`.
pub(super) fn listed_rollout(
    object: Value,
    sets: Vec<ReplicaSetInfo>,
    deployments: &[WorkloadView],
) -> Option<WorkloadView> {
    let referenced = object["spec"]["workloadRef"]["name"].as_str().map(str::to_owned);
    let rollout = decode(object).ok()?;
    let (namespace, name) = (rollout.metadata.namespace.clone()?, rollout.metadata.name.clone()?);
    let source = deployments
        .iter()
        .find(|other| other.reference.namespace == namespace && Some(&other.reference.name) == referenced.as_ref());

    let mut base_view = view(&WorkloadRef { kind: WorkloadKind::Rollout, namespace, name }, &rollout);
    if let Some(source) = source {
        base_view.template.clone_from(&source.template);
    }
    Some(with_status(base_view, rollout.status.unwrap_or_default(), sets))
}

fn with_status(base_view: WorkloadView, status: Status, sets: Vec<ReplicaSetInfo>) -> WorkloadView {
    let is_stable = |set: &&ReplicaSetInfo| status.stable_hash.is_none() || set.template_hash == status.stable_hash;
    let pod_owners = sets.iter().filter(is_stable).map(|set| set.uid.clone()).collect();
    // An update in progress counts as paused, because in both cases new pods may come from an older template.
    let is_updating = status.current_pod_hash != status.stable_hash;
    let is_paused = base_view.is_paused || is_updating;
    let min_count = sets.iter().filter(is_stable).find_map(|set| set.min_collision_count);
    let required_collision_count = min_count.filter(|count| *count > status.collision_count);
    WorkloadView {
        template_hash: status.current_pod_hash,
        pod_owners,
        is_paused,
        // The canary pods of an update run even while it is paused.
        update_scope: if is_updating { UpdateScope::All } else { UpdateScope::None },
        required_collision_count,
        ..with_replica_sets(base_view, sets)
    }
}

fn decode(mut rollout: Value) -> kube::Result<PartialWorkload<Status>> {
    quote_quantities(&mut rollout);
    serde_json::from_value(rollout).map_err(kube::Error::SerdeError)
}

/// The lowest `collisionCount` at which the Rollout no longer computes this ReplicaSet's hash. `None` unless the
/// ReplicaSet's resources were edited. Below this count, applying the old manifest would reuse the edited ReplicaSet
/// and not restore the old values.
pub(crate) fn min_collision_count(set: &ObjectMeta) -> Option<i64> {
    if let Some(count) = set.annotations.as_ref().and_then(|annotations| annotations.get(MIN_COLLISION_COUNT)) {
        return count.parse().ok();
    }
    // Earlier kapr versions left no annotation. Their edit shows as a field manager that owns the resources but not the
    // selector; the ReplicaSet's creator owns both. The count is then assumed to be 1, the first above the default.
    let mut owned_specs =
        set.managed_fields.iter().flatten().filter_map(|entry| Some(&entry.fields_v1.as_ref()?.0["f:spec"]));
    owned_specs
        .any(|spec| spec.get("f:selector").is_none() && spec["f:template"].to_string().contains("\"f:resources\""))
        .then_some(1)
}

#[cfg(test)]
mod tests {
    use http::{Method, Request, Response};
    use http_body_util::BodyExt as _;
    use kube::client::Body;
    use rstest::rstest;
    use serde_json::json;

    use super::*;
    use crate::cluster::KubeCluster;
    use crate::cluster::client::connection::Connection;
    use crate::cluster::persist::PolicyClient as _;
    use crate::cluster::resources::names;
    use crate::core::model::workload::WorkloadKind;

    /// Serves a Rollout that takes its template and selector from a Deployment. Lists are empty, and a POST is echoed.
    async fn serve_workload_ref(request: Request<Body>) -> http::Result<Response<Body>> {
        if request.method() == Method::POST {
            return Response::builder().body(Body::from(request.into_body().collect().await.unwrap().to_bytes()));
        }
        let object = match request.uri().path() {
            "/apis/argoproj.io/v1alpha1/namespaces/shop/rollouts/web" => json!({
                "metadata": {"name": "web", "uid": "rollout"},
                "spec": {"workloadRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "base"}},
            }),
            "/apis/apps/v1/namespaces/shop/deployments/base" => json!({
                "metadata": {"name": "base", "uid": "deployment"},
                "spec": {
                    "selector": {"matchLabels": {"app": "web"}},
                    "template": {"spec": {"containers": [{"name": "app"}]}},
                },
            }),
            _ => json!({"metadata": {}, "items": []}),
        };
        Response::builder().body(Body::from(object.to_string().into_bytes()))
    }

    fn rollout_with_workload_ref() -> (Connection, WorkloadRef) {
        let client = Client::new(tower::service_fn(serve_workload_ref), "shop");
        let web = WorkloadRef { kind: WorkloadKind::Rollout, namespace: "shop".into(), name: "web".into() };
        (Connection::from_client(client, "shop"), web)
    }

    #[tokio::test]
    async fn workload_ref_provides_the_container_names() {
        let (connection, web) = rollout_with_workload_ref();
        assert_eq!(names::containers(&connection, &web).await.unwrap(), ["app"]);
    }

    #[tokio::test]
    async fn workload_ref_provides_a_missing_selector() {
        let (connection, web) = rollout_with_workload_ref();
        assert_eq!(rollout(&connection.read, &web).await.unwrap().unwrap().selector, "app=web");
    }

    #[tokio::test]
    async fn workload_ref_provides_the_template_for_persistence() {
        let (connection, web) = rollout_with_workload_ref();
        let cluster = KubeCluster::new(&connection, "test");
        let template = cluster.template(&web).await.unwrap().unwrap();
        assert_eq!((template.uid.as_str(), template.get("app").is_some()), ("rollout", true));
        let pod = cluster.dry_run_create_pod(&web, "owner", None).await.unwrap().unwrap();
        assert!(pod.get("app").is_some());
    }

    #[tokio::test]
    async fn workload_ref_provides_the_template_of_the_trial_pod() {
        let (connection, web) = rollout_with_workload_ref();
        let context = KubeCluster::new(&connection, "test").trial_context(&web).await.unwrap();
        assert_eq!(context.workload["spec"]["template"]["spec"]["containers"][0]["name"], "app");
    }

    /// A `managedFields` entry that owns these fields of `spec`, each with container resources below it.
    fn entry_owning(spec_fields: &[&str]) -> Value {
        let fields = json!({"f:spec": {"f:containers": {"k:{\"name\":\"app\"}": {"f:resources": {}}}}});
        let spec = spec_fields.iter().map(|key| ((*key).to_owned(), fields.clone())).collect::<Value>();
        json!({"fieldsV1": {"f:spec": spec}})
    }

    #[rstest]
    #[case::unedited(json!({"managedFields": [entry_owning(&["f:selector", "f:template"]), entry_owning(&["f:replicas"])]}), None)]
    #[case::earlier_version(json!({"managedFields": [entry_owning(&["f:selector"]), entry_owning(&["f:template"])]}), Some(1))]
    #[case::annotated(json!({"annotations": {MIN_COLLISION_COUNT: "0"}, "managedFields": [entry_owning(&["f:template"])]}), Some(0))]
    fn an_edited_replica_set_is_recognized(#[case] metadata: Value, #[case] want: Option<i64>) {
        assert_eq!(min_collision_count(&serde_json::from_value(metadata).unwrap()), want);
    }
}
