//! `status` on a cluster without runs, and the usage from the metrics API.

use std::sync::Arc;
use std::time::Duration;

use kapr::sandbox::{DenyRule, Fault, SandboxConfig};
use rstest::rstest;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::environment::NAMESPACE;
use crate::world::{Shop, deployment};

/// A workload for each finding, and two healthy ones.
async fn first_hour() -> Shop {
    let shop = Shop::empty(SandboxConfig::default()).await;
    shop.sandbox.behave(NAMESPACE, "", |pod| (pod.cpu_demand, pod.memory_usage) = (2, 20 << 20));
    shop.sandbox.behave(NAMESPACE, "api", |pod| pod.startup_memory = Some(200 << 20));
    shop.sandbox.behave(NAMESPACE, "thumbs", |pod| pod.cpu_demand = 400);
    shop.sandbox.behave(NAMESPACE, "files", |pod| pod.memory_usage = 93 << 20);
    shop.sandbox.behave(NAMESPACE, "redis", |pod| pod.memory_usage = 123 << 20);
    shop.sandbox.behave(NAMESPACE, "web", |pod| pod.injects_sidecar = true);

    let small = json!({"requests": {"cpu": "10m", "memory": "64Mi"}, "limits": {"cpu": "50m", "memory": "96Mi"}});
    let workloads = [
        deployment("api", 2, &small),
        deployment("thumbs", 1, &small),
        deployment("files", 1, &small),
        deployment("web", 2, &small),
        deployment("bare", 1, &json!({})),
        deployment("big", 1, &json!({"requests": {"memory": "900Gi"}})),
        deployment("redis", 1, &json!({"requests": {"cpu": "200m", "memory": "512Mi"}, "limits": {"memory": "512Mi"}})),
    ];
    for workload in workloads {
        shop.sandbox.apply(workload).await.unwrap();
    }
    sleep(Duration::from_mins(2)).await;
    shop
}

#[tokio::test(start_paused = true)]
async fn the_list_leads_from_trouble_to_unused_requests() {
    let shop = first_hour().await;
    let mut screens = Vec::new();
    for line in [
        "status --exit-code",
        "status deployment/redis deployment/thumbs",
        "status -l app=files",
        "status deployment/big",
        "status deployment/thumbs",
        "status deployment/web -o wide",
        "plan deployment/redis --requests memory=16Mi",
        "rollout deployment/redis --requests memory=16Mi --yes",
        "status -A",
        "status -o name",
        "status --no-headers",
    ] {
        screens.push(shop.screen(line, 0).await);
    }
    insta::assert_snapshot!("first_hour", screens.join("\n"));
}

#[rstest]
#[case::no_metrics("metrics.k8s.io", "pods", 0, "not read   pods.metrics.k8s.io (forbidden)")]
#[case::no_records("", "configmaps", 7, "deployment/redis")]
#[case::only_records("", "pods", 0, "no runs are recorded")]
#[tokio::test(start_paused = true)]
async fn a_role_sees_what_it_may_list(
    #[case] group: &str,
    #[case] resource: &str,
    #[case] code: u8,
    #[case] expected: &str,
) {
    let shop = first_hour().await;
    shop.sandbox.deny(vec![DenyRule::new("list", group, resource, "")]);

    let screen = shop.screen("status", code).await;
    assert!(screen.contains(expected), "{screen}");
}

#[tokio::test(start_paused = true)]
async fn a_silent_metrics_api_costs_two_seconds_and_yields_no_zero() {
    let shop = first_hour().await;
    shop.sandbox.intercept(Some(Arc::new(|_, request| {
        if request.path.contains("metrics.k8s.io") { Fault::Hang } else { Fault::None }
    })));

    let began = Instant::now();
    let list = shop.document("status").await;
    assert_eq!(began.elapsed().as_secs(), 2);

    let rows = list["workloads"].as_array().unwrap();
    assert!(rows.len() == 7 && rows.iter().all(|row| row["cpu"]["used"].is_null()), "{list:#}");
    assert_eq!(list["items"], json!([]));
    assert_eq!(list["notes"], json!(["usage is not shown: the metrics API has not answered within 2s"]));
}

#[tokio::test(start_paused = true)]
async fn more_workloads_and_namespaces_need_no_more_requests() {
    let shop = first_hour().await;
    let before = requests_of_list(&shop).await;
    for number in 0..5 {
        let name = format!("team-{number}");
        let mut web = deployment("web", 1, &json!({"requests": {"cpu": "10m"}}));
        web["metadata"]["namespace"] = json!(name);
        shop.sandbox.apply(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}})).await.unwrap();
        shop.sandbox.apply(web).await.unwrap();
        sleep(Duration::from_mins(1)).await;
        shop.screen(&format!("rollout deployment/web -n {name} --requests cpu=20m --yes"), 0).await;
    }
    assert_eq!(requests_of_list(&shop).await, before);
}

async fn requests_of_list(shop: &Shop) -> usize {
    shop.sandbox.clear_requests();
    shop.screen("status -A", 0).await;
    shop.sandbox.requests().len()
}

#[tokio::test(start_paused = true)]
async fn only_json_lists_a_job_after_its_cron_job() {
    let shop = Shop::empty(SandboxConfig::default()).await;
    let container = json!({"name": "app", "image": "x", "resources": {"requests": {"cpu": "10m", "memory": "64Mi"}}});
    let job_spec = json!({"template": {"spec": {"restartPolicy": "Never", "containers": [container]}}});
    let spec = json!({"schedule": "@daily", "jobTemplate": {"spec": job_spec}});
    let metadata = json!({"name": "report", "namespace": NAMESPACE});
    let cron_job = json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": metadata, "spec": spec});
    let uid = shop.sandbox.apply(cron_job).await.unwrap()["metadata"]["uid"].take();

    let owner = json!({"apiVersion": "batch/v1", "kind": "CronJob", "name": "report", "uid": uid, "controller": true});
    let metadata = json!({"name": "report-1", "namespace": NAMESPACE, "ownerReferences": [owner]});
    let job = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": job_spec});
    shop.sandbox.apply(job).await.unwrap();
    sleep(Duration::from_mins(2)).await;

    let list = shop.document("status").await;
    let rows = list["workloads"].as_array().unwrap();
    let owners = rows.iter().map(|row| json!([row["workload"]["name"], row["cronJob"]])).collect::<Vec<_>>();
    assert_eq!(owners, [json!(["report", null]), json!(["report-1", "report"])]);

    let named = shop.document("status cronjob/report job/report-1").await;
    assert_eq!(named["workloads"].as_array().unwrap().len(), 2, "{named:#}");

    for line in ["status", "status -o wide", "status -o csv"] {
        let screen = shop.screen(line, 0).await;
        assert!(screen.contains("report") && !screen.contains("report-1"), "{screen}");
    }
}
