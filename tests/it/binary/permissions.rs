//! `check` and the preflight report missing permissions, with the RBAC manifests that grant them. `check` also reports
//! a missing namespace.

use std::sync::Arc;

use kapr::sandbox::{DenyRule, Fault, StatusError};

use super::process::{Cluster, TestDir};

const ROLLOUT: [&str; 6] = ["rollout", "deploy/web", "-n", "shop", "--yes", "--set=app=requests.cpu=150m"];

#[tokio::test(flavor = "multi_thread")]
async fn a_resize_that_restarts_containers_requires_listing_pdbs() {
    let workdir = TestDir::new();
    let restarting = "image: a\n        resizePolicy: [{resourceName: cpu, restartPolicy: RestartContainer}]";
    let cluster = Cluster::with_manifest(&workdir, |web| web.replace("image: kapr.test/busybox:1", restarting)).await;
    cluster.sandbox.deny(vec![DenyRule::new("list", "policy", "poddisruptionbudgets", "")]);
    let checked = workdir.run(&["check", "-n", "shop"]);
    assert_eq!(checked.code, Some(0), "{checked:?}");
    assert!(checked.stdout.contains("without it, resizes that restart containers are refused"), "{}", checked.stdout);
    workdir
        .run(&ROLLOUT)
        .assert_error(7, &["would restart", "cannot be read", "poddisruptionbudgets", "kind: RoleBinding"]);
    cluster.assert_untouched();
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_permissions_are_listed_with_rbac_manifests() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    let denied = [
        ("patch", "", "pods", "resize"),
        ("create", "coordination.k8s.io", "leases", ""),
        ("list", "policy", "poddisruptionbudgets", ""),
    ];
    cluster.sandbox.deny(denied.map(|(verb, group, resource, sub)| DenyRule::new(verb, group, resource, sub)).to_vec());

    let checked = workdir.run(&["check", "-n", "shop"]);
    assert_eq!(checked.code, Some(7));
    for phrase in [
        "✖ no permission to patch pods/resize",
        "✖ no permission to create leases.coordination.k8s.io",
        "‼ no permission to list poddisruptionbudgets.policy",
        "resources: [\"pods/resize\"]\n  verbs: [\"patch\"]",
        "kind: RoleBinding",
        "namespace: shop",
        "A rollout would be refused.",
    ] {
        assert!(checked.stdout.contains(phrase), "no {phrase:?} in {}", checked.stdout);
    }
    let manifests = workdir.run(&["check", "-n", "shop", "--grant"]).stdout;
    assert!(checked.stdout.contains(&manifests), "{}", checked.stdout);

    for args in [&ROLLOUT[..], &["resume", "deploy/web", "-n", "shop"], &["rollback", "deploy/web", "-n", "shop"]] {
        let refused = workdir.run(args);
        refused.assert_error(
            7,
            &["no permission to patch pods/resize, create leases", "in namespace \"shop\"", "kind: RoleBinding"],
        );
        assert!(!refused.stderr.contains("poddisruptionbudgets"), "lists an optional permission: {}", refused.stderr);
    }
    cluster.assert_untouched();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_namespace_fails_the_check() {
    let workdir = TestDir::new();
    let _cluster = Cluster::start(&workdir).await;
    let checked = workdir.run(&["check", "-n", "nosuch"]);
    assert_eq!(checked.code, Some(7), "{checked:?}");
    assert!(checked.stdout.contains("✖ there is no namespace nosuch\n"), "{}", checked.stdout);
    assert!(workdir.run(&["check", "-n", "shop"]).stdout.contains("✔ namespace shop exists\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn check_grant_fails_if_the_permissions_cannot_be_checked() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    cluster.sandbox.intercept(Some(Arc::new(|_, request| {
        let is_review = request.path.ends_with("/selfsubjectaccessreviews");
        if is_review { Fault::Error(StatusError::new(403, "Forbidden", "no reviews")) } else { Fault::None }
    })));
    workdir.run(&["check", "-n", "shop", "--grant"]).assert_error(7, &["cannot determine the missing permissions"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn check_grant_prints_manifests_only_if_permissions_are_missing() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    let granted = workdir.run(&["check", "-n", "shop", "--grant"]);
    assert_eq!((granted.code, granted.stdout.as_str()), (Some(0), ""), "{granted:?}");
    assert!(granted.stderr.contains("No permissions are missing for rollout in namespace shop."), "{granted:?}");

    cluster.sandbox.deny(vec![DenyRule::new("create", "coordination.k8s.io", "leases", "")]);
    let denied = workdir.run(&["check", "-n", "shop", "--grant"]);
    assert_eq!(denied.code, Some(7), "{denied:?}");
    assert!(denied.stdout.contains("leases") && !denied.stderr.contains("No permissions"), "{denied:?}");
}
