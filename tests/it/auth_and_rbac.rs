//! Authentication and docs/rbac.yaml, tested against a real API server. Requires a cluster admin's kubeconfig in
//! `KAPR_TEST_KUBECONFIG`.

use std::path::PathBuf;

use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::api::rbac::v1::{ClusterRole, RoleBinding};
use kapr::cluster::client::connection::{ConnectOptions, Connection, Invocation};
use kapr::cluster::client::environment::Environment;
use kapr::cluster::discovery::{server_version, serves_resize};
use kapr::cluster::rbac::{RbacFeature, missing_permissions, permissions_for, user_name};
use kube::Api;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use serde_json::json;

fn kubeconfig() -> PathBuf {
    std::env::var_os("KAPR_TEST_KUBECONFIG").expect("tests/cluster sets KAPR_TEST_KUBECONFIG").into()
}

async fn connect(kubeconfig: &std::path::Path, change: impl FnOnce(&mut ConnectOptions)) -> Connection {
    let mut options = ConnectOptions { kubeconfig: Some(kubeconfig.to_owned()), ..ConnectOptions::default() };
    change(&mut options);
    Connection::open(options, Environment::default(), Invocation::default()).await.unwrap()
}

#[tokio::test]
#[ignore = "needs a cluster: tests/cluster test"]
async fn the_server_authenticates_and_impersonates() {
    let kubeconfig = kubeconfig();
    let connection = connect(&kubeconfig, |_| ()).await;
    let version = server_version(&connection.read).await.unwrap();
    assert_eq!(serves_resize(&connection.read).await.unwrap(), version.supports_resize());
    assert!(connection.clock_skew().is_some());
    let me = user_name(&connection.read).await.unwrap();
    assert_ne!(me, "system:anonymous");

    let connection = connect(&kubeconfig, |options| options.impersonate.user = Some("kapr-bob".to_owned())).await;
    assert_eq!(user_name(&connection.read).await.unwrap(), "kapr-bob");
    connection.reconnect().await.unwrap();
    assert_eq!(user_name(&connection.write).await.unwrap(), "kapr-bob");
}

/// Waits until `user` lacks exactly the `expected` permissions. A new binding can take seconds to reach the
/// authorizer.
async fn wait_missing(kubeconfig: &std::path::Path, namespace: &str, user: &str, expected: &[&str]) {
    let matches = async || (missing_for(kubeconfig, namespace, user).await == expected).then_some(());
    crate::support::eventually::eventually(&format!("{user} to lack exactly {expected:?}"), matches).await;
}

/// The permissions that a rollout needs and `user` lacks. Whether a built-in role reads evictions depends on the version.
async fn missing_for(kubeconfig: &std::path::Path, namespace: &str, user: &str) -> Vec<String> {
    let connection = connect(kubeconfig, |options| options.impersonate.user = Some(user.to_owned())).await;
    let missing =
        missing_permissions(&connection.read, namespace, &permissions_for(RbacFeature::Rollout)).await.unwrap();
    missing.iter().filter(|one| one.group != "lifecycle.k8s.io").map(ToString::to_string).collect()
}

/// Permissions that are checked cluster-wide, so a `RoleBinding` cannot grant them.
const CLUSTER_SCOPED: [&str; 15] = [
    "list namespaces",
    "get namespaces kube-system",
    "get configmaps cluster-autoscaler-status",
    "list services",
    "get nodes",
    "list pods",
    "list events",
    "list nodes",
    "watch nodes",
    "watch pods",
    "watch events",
    "get mutatingadmissionpolicies.admissionregistration.k8s.io",
    "list mutatingadmissionpolicies.admissionregistration.k8s.io",
    "list mutatingadmissionpolicybindings.admissionregistration.k8s.io",
    "list mutatingwebhookconfigurations.admissionregistration.k8s.io",
];
/// No built-in role grants this unless the VPA is installed.
const LIST_VPAS: &str = "list verticalpodautoscalers.autoscaling.k8s.io";

async fn bind(admin: &Connection, namespace: &str, role: &str, user: &str) {
    let binding = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding", "metadata": {"name": role},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": role},
        "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": user}],
    });
    let bindings: Api<RoleBinding> = Api::namespaced(admin.write.clone(), namespace);
    bindings.create(&PostParams::default(), &serde_json::from_value(binding).unwrap()).await.unwrap();
}

#[tokio::test]
#[ignore = "needs a cluster: tests/cluster test"]
async fn rbac_yaml_grants_the_resize_that_a_namespace_admin_lacks() {
    let kubeconfig = kubeconfig();
    let cluster_admin = connect(&kubeconfig, |_| ()).await;
    let name = format!("kapr-edge-{}", std::process::id());
    let namespaces: Api<Namespace> = Api::all(cluster_admin.write.clone());
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
    namespaces.create(&PostParams::default(), &serde_json::from_value(namespace).unwrap()).await.unwrap();

    assert!(missing_for(&kubeconfig, &name, "kapr-ann").await.contains(&"list pods".to_owned()));
    bind(&cluster_admin, &name, "admin", "kapr-ann").await;
    let not_in_admin_role = [
        "patch pods/resize",
        "get rollouts.argoproj.io",
        LIST_VPAS,
        "list scaledobjects.keda.sh",
        "list rollouts.argoproj.io",
        "list pods.metrics.k8s.io",
    ];
    wait_missing(&kubeconfig, &name, "kapr-ann", &[&not_in_admin_role[..], &CLUSTER_SCOPED[..]].concat()).await;

    let roles: Vec<ClusterRole> = serde_saphyr::from_multiple(include_str!("../../docs/rbac.yaml")).unwrap();
    let api: Api<ClusterRole> = Api::all(cluster_admin.write.clone());
    for role in roles {
        let role_name = role.metadata.name.clone().unwrap();
        api.patch(&role_name, &PatchParams::apply("kapr-test").force(), &Patch::Apply(role)).await.unwrap();
    }
    // docs/rbac.yaml is sufficient without the admin role.
    bind(&cluster_admin, &name, "kapr-rollout", "kapr-eve").await;
    wait_missing(&kubeconfig, &name, "kapr-eve", &CLUSTER_SCOPED).await;

    namespaces.delete(&name, &DeleteParams::default()).await.unwrap();
}
