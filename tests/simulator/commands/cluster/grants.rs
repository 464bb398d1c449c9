//! The permissions that `check --grant` and `job` hand out.

use kapr::sandbox::{DenyRule, StatusError};
use rstest::rstest;
use serde_json::{Value, json};

use super::{assert_contains, document, reject, unwrapped, web};
use crate::command_line::items;

const SERVICE: &str = "--prometheus-service monitoring/prometheus:web";

fn objects(manifests: &str) -> Vec<Value> {
    serde_saphyr::from_multiple(manifests).unwrap()
}

/// The rules of the objects of this kind that allow the request.
fn rules_for(manifests: &str, kind: &str, verb: &str, resource: &str) -> Vec<Value> {
    let roles = objects(manifests).into_iter().filter(|object| object["kind"] == kind);
    let rules = roles.flat_map(|role| items(&role["rules"]).to_vec());
    rules
        .filter(|rule| {
            items(&rule["verbs"]).contains(&json!(verb)) && items(&rule["resources"]).contains(&json!(resource))
        })
        .collect()
}

#[tokio::test(start_paused = true)]
async fn only_the_grant_for_the_cluster_reads_other_namespaces() {
    let shop = web(1).start().await;
    shop.sandbox.deny(vec![DenyRule::new("*", "", "pods", "*"), DenyRule::new("*", "", "nodes", "")]);

    let plain = shop.kapr("check --grant").await.exits_with(7).stdout;
    let kinds = objects(&plain).into_iter().map(|object| object["kind"].clone()).collect::<Vec<_>>();
    assert_eq!(kinds, ["Role", "RoleBinding"]);

    let of_cluster = shop.kapr("check --grant=cluster").await.exits_with(7).stdout;
    assert_eq!(rules_for(&of_cluster, "ClusterRole", "list", "pods").len(), 1);
    assert!(of_cluster.starts_with("# "), "{of_cluster}");
}

#[rstest]
#[tokio::test(start_paused = true)]
async fn a_forbidden_prometheus_is_granted_by_its_name(#[values("", SERVICE)] flags: &str) {
    let shop = web(1).with_container(&json!({"resources": {"limits": {"cpu": "1"}}})).prometheus().start().await;
    shop.settle().await;
    assert_eq!(shop.kapr(&format!("check --grant {flags}")).await.succeeds().stdout, "");

    shop.sandbox.deny(vec![DenyRule::new("*", "", "services", "proxy")]);
    let grant = shop.kapr(&format!("check --grant {flags}")).await.succeeds().stdout;
    assert_eq!(objects(&grant)[0]["metadata"]["namespace"], "monitoring");
    assert_eq!(rules_for(&grant, "Role", "create", "services/proxy")[0]["resourceNames"], json!(["prometheus:web"]));

    let denial =
        StatusError::new(403, "Forbidden", r#"services "prometheus:web" is forbidden: User "ann" cannot get it"#);
    reject(&shop, denial, |request| request.path.contains("/proxy/"));
    for (command, code) in [("recommend", 7), ("status --verify", 0), ("check", 0)] {
        let output = shop.kapr(&format!("{command} {flags}")).await.exits_with(code);
        assert_contains(&unwrapped(&(output.stdout + &output.stderr)), &[&format!("--grant {SERVICE}")]);
    }
}

#[rstest]
#[tokio::test(start_paused = true)]
async fn a_namespace_without_pods_casts_no_doubt_on_prometheus(#[values("", SERVICE)] flags: &str) {
    let shop = web(0).prometheus().start().await;
    assert_contains(&document(&shop, &format!("check {flags}")).await.to_string(), &["not checked: the metrics"]);
}

#[rstest]
#[case::lower_limit("RollingUpdate", "--limits memory=100Mi", true)]
#[case::no_extra_pod("Recreate", "--limits memory=100Mi", false)]
#[case::not_verified("RollingUpdate", "--limits memory=100Mi --verify=false", false)]
#[case::adopted_raise("RollingUpdate", "--limits memory=200Mi --persist=adopt", false)]
#[tokio::test(start_paused = true)]
async fn a_job_may_create_pods_only_for_a_trial(#[case] strategy: &str, #[case] flags: &str, #[case] expected: bool) {
    let shop = web(2).with(&json!({"spec": {"strategy": {"type": strategy}}})).start().await;
    let job = shop.kapr(&format!("job deploy/web {flags}")).await.succeeds();
    assert_eq!(!rules_for(&job.stdout, "Role", "create", "pods").is_empty(), expected);

    // The command that removes the objects selects each of them.
    for object in objects(&job.stdout) {
        let label = object["metadata"]["labels"]["kapr.dev/job"].as_str().unwrap();
        assert_contains(&job.stderr, &[&format!("-l kapr.dev/job={label}")]);
    }
}
