//! The permission tables, access reviews and generated RBAC manifests.

use std::collections::BTreeSet;

use super::*;

const ALL_FEATURES: [RbacFeature; 8] = [
    RbacFeature::Rollout,
    RbacFeature::Analyze,
    RbacFeature::Evict,
    RbacFeature::Surge,
    RbacFeature::Persist,
    RbacFeature::Adopt,
    RbacFeature::VerifyStartup,
    RbacFeature::ReadOwners,
];

fn permission_named(text: &str) -> Permission {
    let mut permissions = ALL_FEATURES.into_iter().flat_map(permissions_for);
    permissions.find(|permission| permission.to_string() == text).unwrap()
}

#[test]
fn permissions_are_listed_once_per_feature() {
    for feature in ALL_FEATURES {
        let permissions = permissions_for(feature);
        let distinct: BTreeSet<String> =
            permissions.iter().map(|permission| format!("{permission} {}", permission.namespaced)).collect();
        assert_eq!(permissions.len(), distinct.len(), "{feature:?}");
    }
}

#[test]
fn an_access_review_sets_subresource_and_namespace_only_where_they_apply() {
    let attributes = access_review(&permission_named("patch pods/resize"), "shop").spec.resource_attributes.unwrap();
    assert_eq!(attributes.resource.as_deref(), Some("pods"));
    assert_eq!(attributes.subresource.as_deref(), Some("resize"));
    assert_eq!(attributes.namespace.as_deref(), Some("shop"));
    let attributes = access_review(&permission_named("get nodes"), "shop").spec.resource_attributes.unwrap();
    assert_eq!((attributes.subresource, attributes.namespace), (None, None));
}

#[test]
fn a_grant_for_all_namespaces_is_cluster_wide() {
    let grant = grant_yaml(&[permission_named("get pods")], "", "ann");
    assert!(grant.contains("kind: ClusterRoleBinding") && !grant.contains("namespace:"), "{grant}");
}

#[test]
fn a_grant_contains_exactly_the_given_permissions() {
    let permissions =
        ["get pods", "list pods", "patch pods/resize", "get nodes", "get deployments.apps"].map(permission_named);
    insta::assert_snapshot!(grant_yaml(&permissions, "shop", "o'hara: \"x\""), @r#"
    apiVersion: rbac.authorization.k8s.io/v1
    kind: Role
    metadata:
      name: kapr-bf7b28b6
      namespace: shop
      labels: {app.kubernetes.io/name: kubectl-kapr}
    rules:
    - apiGroups: [""]
      resources: ["pods"]
      verbs: ["get", "list"]
    - apiGroups: [""]
      resources: ["pods/resize"]
      verbs: ["patch"]
    - apiGroups: ["apps"]
      resources: ["deployments"]
      verbs: ["get"]
    ---
    apiVersion: rbac.authorization.k8s.io/v1
    kind: RoleBinding
    metadata:
      name: kapr-bf7b28b6
      namespace: shop
      labels: {app.kubernetes.io/name: kubectl-kapr}
    roleRef:
      apiGroup: rbac.authorization.k8s.io
      kind: Role
      name: kapr-bf7b28b6
    subjects:
    - apiGroup: rbac.authorization.k8s.io
      kind: User
      name: "o'hara: \"x\""
    ---
    apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRole
    metadata:
      name: kapr-a42ebe79
      labels: {app.kubernetes.io/name: kubectl-kapr}
    rules:
    - apiGroups: [""]
      resources: ["nodes"]
      verbs: ["get"]
    ---
    apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRoleBinding
    metadata:
      name: kapr-a42ebe79
      labels: {app.kubernetes.io/name: kubectl-kapr}
    roleRef:
      apiGroup: rbac.authorization.k8s.io
      kind: ClusterRole
      name: kapr-a42ebe79
    subjects:
    - apiGroup: rbac.authorization.k8s.io
      kind: User
      name: "o'hara: \"x\""
    "#);
}

#[test]
fn a_service_account_is_a_subject_of_its_own_kind() {
    let yaml = grant_yaml(&[permission_named("get pods")], "shop", "system:serviceaccount:ci:deployer");
    assert!(yaml.ends_with("- kind: ServiceAccount\n  name: deployer\n  namespace: ci\n"), "{yaml}");
    assert!(!yaml.contains("ClusterRole"));
}

#[test]
fn rbac_yaml_is_up_to_date() {
    let document = include_str!("../../../docs/rbac.yaml");
    assert_eq!(document, reference_yaml(), "regenerate docs/rbac.yaml with `kubectl-kapr reference`");
}
