//! What a merge or deploy may bring without a canary, and what a stale checkout may take back.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rstest::rstest;
use serde_json::{Value, json};

use super::{PACE, VALUES, assert_says, manifest, on_branch, push_edit, roll_out_branch, team};
use crate::world::{Ended, Shop, World, deployment, resources};

const BRANCH: &str = "-n shop --from git";

/// Runs `adopt FLAGS`, whose deploy command applies the manifest. Also returns whether that command was run.
async fn deploy(shop: &Shop, flags: &str, manifest: &str) -> (Ended, bool) {
    let has_run = Arc::new(AtomicBool::new(false));
    let (sandbox, manifest, flag) = (shop.sandbox.clone(), manifest.to_owned(), has_run.clone());

    let mut launch = shop.launch();
    launch.program = Some(Arc::new(move || {
        flag.store(true, Ordering::Relaxed);
        let (sandbox, manifest) = (sandbox.clone(), manifest.clone());
        Box::pin(async move { sandbox.apply_yaml(&manifest).await.is_ok() })
    }));
    let ended = launch.spawn(&format!("adopt --yes --hold-timeout=2m {flags}")).end().await;
    (ended, has_run.load(Ordering::Relaxed))
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Way {
    Run,
    Persist,
    /// A deploy of another workload, which also applies this one.
    MergeWithPods,
    MergeWithoutPods,
    CronJob,
}

/// Each speaks against a memory limit of 256Mi, and none against 700Mi.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Harm {
    Heap,
    Minimum,
    Admission,
}

fn cron_job(deployment: &Value) -> Value {
    let mut template = deployment["spec"]["template"].clone();
    template["spec"]["restartPolicy"] = "Never".into();
    let spec = json!({"schedule": "@yearly", "jobTemplate": {"spec": {"template": template}}});
    json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": deployment["metadata"], "spec": spec})
}

/// The pushed branch lowers the memory limit of `web` from 1Gi.
async fn lowering(way: Way, harm: Harm, limit: &str) -> Shop {
    let replicas = usize::from(way != Way::MergeWithoutPods);
    let mut web = deployment("web", replicas, &resources("requests.cpu=100m,requests.memory=200Mi,limits.memory=1Gi"));
    let heap = json!([{"name": "JAVA_TOOL_OPTIONS", "value": "-Xmx512m"}]);
    match harm {
        Harm::Heap => web["spec"]["template"]["spec"]["containers"][0]["env"] = heap,
        Harm::Minimum => web["metadata"]["annotations"] = json!({"kapr.dev/min": "limits.memory=400Mi"}),
        Harm::Admission => {
            web["spec"]["template"]["spec"]["containers"][0]["resources"]["requests"]["memory"] = "1Gi".into();
        }
    }
    let web = if way == Way::CronJob { cron_job(&web) } else { web };
    let shop = World::new().repository().deployment("api", 1, VALUES).object(web).start().await;
    shop.kapr(&format!("rollout deployment/api --set requests.cpu=200m {PACE} --persist=adopt")).await.succeeds();
    shop.edit("api.yaml", "100m", "200m");
    shop.push_all();

    if harm == Harm::Admission {
        let spec = json!({"limits": [{"type": "Container", "min": {"memory": "400Mi"}}]});
        let metadata = json!({"name": "floor", "namespace": "shop"});
        let range = json!({"apiVersion": "v1", "kind": "LimitRange", "metadata": metadata, "spec": spec});
        shop.sandbox.apply(range).await.unwrap();
    }
    shop.git("switch --create resize");
    push_edit(&shop, "1Gi", limit);
    shop
}

/// Whether the pods or the template get the limit.
async fn is_written(shop: &Shop, way: Way, harm: Harm, limit: &str, flags: &str) -> bool {
    let request = if harm == Harm::Admission { format!(",requests.memory={limit}") } else { String::new() };
    let run = format!("rollout deployment/web --set limits.memory={limit}{request} {PACE} --verify=false {flags}");
    let manifest = shop.read("web.yaml");
    let ended = match way {
        Way::Run => shop.kapr(&run).await,
        Way::Persist => shop.kapr(&format!("{run} --persist=adopt")).await,
        Way::MergeWithPods => deploy(shop, &format!("deployment/api {flags} -- merge"), &manifest).await.0,
        Way::MergeWithoutPods | Way::CronJob => deploy(shop, &format!("{BRANCH} {flags} -- merge"), &manifest).await.0,
    };

    let objects = ["pods", "deployments", "cronjobs"].into_iter().flat_map(|plural| shop.list(plural));
    let is_written = objects.into_iter().any(|object| object["spec"].to_string().contains(limit));
    ended.exits_with(if is_written { 0 } else { 7 });
    is_written
}

#[rstest]
#[tokio::test(start_paused = true)]
async fn every_path_refuses_the_same_harm(
    #[values(Way::Run, Way::Persist, Way::MergeWithPods, Way::MergeWithoutPods, Way::CronJob)] way: Way,
    #[values(Harm::Heap, Harm::Minimum, Harm::Admission)] harm: Harm,
) {
    let harmful = lowering(way, harm, "256Mi").await;
    assert!(!is_written(&harmful, way, harm, "256Mi", "").await);
    if harm != Harm::Admission {
        assert!(is_written(&harmful, way, harm, "256Mi", "--force").await);
    }

    let harmless = lowering(way, harm, "700Mi").await;
    assert!(is_written(&harmless, way, harm, "700Mi", "").await);
}

#[rstest]
#[tokio::test(start_paused = true)]
async fn harm_that_is_merged_already_is_not_deployed(#[values(Way::MergeWithoutPods, Way::CronJob)] way: Way) {
    let shop = lowering(way, Harm::Heap, "256Mi").await;
    shop.git("push origin HEAD:main");

    assert!(!is_written(&shop, way, Harm::Heap, "256Mi", "").await);
}

#[rstest]
#[case::lowered_too("512Mi", "-Xmx256m", true)]
#[case::raised("800Mi", "-Xmx900m", false)]
#[tokio::test(start_paused = true)]
async fn the_heap_is_that_of_the_branch(#[case] limit: &str, #[case] heap: &str, #[case] is_merged: bool) {
    let shop = lowering(Way::CronJob, Harm::Heap, limit).await;
    push_edit(&shop, "-Xmx512m", heap);

    assert_eq!(is_written(&shop, Way::CronJob, Harm::Heap, limit, "").await, is_merged);
}

#[rstest]
#[tokio::test(start_paused = true)]
async fn a_refused_workload_is_dropped(#[values(Way::MergeWithoutPods, Way::CronJob)] way: Way) {
    let shop = lowering(way, Harm::Heap, "256Mi").await;
    shop.edit("api.yaml", "200m", "300m");
    shop.push_all();
    roll_out_branch(&shop, "").await.succeeds();

    shop.kapr("commit -n shop --from git --drop-blocked --yes").await.succeeds();

    assert_eq!(shop.git("diff --name-only origin/main"), "api.yaml\n");
}

#[rstest]
#[tokio::test(start_paused = true)]
async fn an_undo_is_merged_despite_a_hazard(
    #[values(Way::MergeWithPods, Way::MergeWithoutPods, Way::CronJob)] way: Way,
) {
    let shop = lowering(way, Harm::Minimum, "256Mi").await;
    shop.git("push origin HEAD:main");
    push_edit(&shop, "256Mi", "1Gi");
    shop.git("push origin HEAD:main");
    shop.git("switch --create undo");
    shop.git("revert --no-edit HEAD");
    shop.git("push origin HEAD");

    assert!(is_written(&shop, way, Harm::Minimum, "256Mi", "").await);
}

#[tokio::test(start_paused = true)]
async fn the_revert_of_an_undo_is_no_undo() {
    let shop = lowering(Way::CronJob, Harm::Heap, "256Mi").await;
    for line in ["revert --no-edit HEAD", "push origin HEAD:main", "revert --no-edit HEAD", "push origin HEAD"] {
        shop.git(line);
    }

    assert!(!is_written(&shop, Way::CronJob, Harm::Heap, "256Mi", "").await);
}

#[tokio::test(start_paused = true)]
async fn a_hold_is_refused_unless_the_deployed_branch_has_the_values() {
    let shop = lowering(Way::MergeWithPods, Harm::Heap, "256Mi").await;
    shop.kapr("adopt deployment/api --hold --yes").await.exits_with(7);

    shop.git("push origin HEAD:main");
    shop.kapr("rollout deployment/web --set requests.cpu=200m --yes").await.succeeds();
    let mut adopt = shop.spawn("adopt deployment/web --hold --yes");
    adopt
        .during(
            shop.until("the hold", |view| view.get("deployments", "shop", "web").unwrap()["spec"]["paused"] == true),
        )
        .await;
    shop.sandbox.apply_yaml(&shop.read("web.yaml").replace("100m", "200m")).await.unwrap();

    adopt.end().await.exits_with(8);
}

#[tokio::test(start_paused = true)]
async fn a_decrease_outside_the_selection_needs_its_canary() {
    let shop = team().start().await;
    let namespace = "apiVersion: v1\nkind: Namespace\nmetadata: {name: billing}\n";
    shop.write("billing.yaml", &shop.read("api.yaml").replace("shop", "billing"));
    shop.sandbox.apply_yaml(&format!("{namespace}---\n{}", shop.read("billing.yaml"))).await.unwrap();
    shop.settle().await;
    shop.push_all();

    shop.git("switch --create resize");
    shop.edit("billing.yaml", "cpu: 100m", "cpu: 60m");
    push_edit(&shop, "cpu: 100m", "cpu: 50m");
    roll_out_branch(&shop, "").await.succeeds();
    let both = [shop.read("web.yaml"), shop.read("billing.yaml")].join("---\n");

    let (refused, has_run) = deploy(&shop, &format!("{BRANCH} -- merge"), &both).await;
    assert_says(&refused.exits_with(7), &["(namespace billing) is outside the selection", "60m"]);
    assert!(!has_run);

    deploy(&shop, &format!("{BRANCH} --force -- merge"), &both).await.0.succeeds();
}

/// During the review, main has released the image `v2`. The branch has passed its canary.
async fn behind_a_release(world: World) -> (Shop, String) {
    let shop = on_branch(world).await;
    shop.git("switch main");
    let image = manifest(&shop, "web.yaml")["spec"]["template"]["spec"]["containers"][0]["image"].to_string();
    let released = format!("image: {}", image.trim_matches('"'));
    push_edit(&shop, &released, "image: v2");
    shop.sandbox.apply_yaml(&shop.read("web.yaml")).await.unwrap();
    shop.settle().await;

    shop.git("switch resize");
    roll_out_branch(&shop, "").await.succeeds();
    let merged = shop.read("web.yaml").replace(&released, "image: v2");
    (shop, merged)
}

#[rstest]
#[tokio::test(start_paused = true)]
async fn the_hold_restores_a_release_that_the_deploy_takes_back(#[values("Deployment", "StatefulSet")] kind: &str) {
    let (shop, _) = behind_a_release(team().with(&json!({"kind": kind}))).await;
    let pods = shop.pod_uids();

    let (ended, _) = deploy(&shop, &format!("{BRANCH} -- ./deploy.sh"), &shop.read("web.yaml")).await;
    ended.exits_with(8);
    shop.settle().await;

    let web = shop.get(&format!("{}s", kind.to_lowercase()), "web");
    let container = &web["spec"]["template"]["spec"]["containers"][0];
    assert_eq!((&container["image"], &container["resources"]["requests"]["cpu"]), (&json!("v2"), &json!("50m")));
    assert_eq!(shop.pod_uids(), pods);
}

#[tokio::test(start_paused = true)]
async fn only_a_command_that_cannot_merge_is_refused_for_a_stale_checkout() {
    let (shop, merged) = behind_a_release(team()).await;

    let (refused, has_run) = deploy(&shop, &format!("{BRANCH} -- kubectl apply -f web.yaml"), &merged).await;
    assert_says(&refused.exits_with(7), &["git merge origin/main"]);
    assert!(!has_run);

    deploy(&shop, &format!("{BRANCH} -- kubectl apply -f ../merged/web.yaml"), &merged).await.0.succeeds();
}

#[tokio::test(start_paused = true)]
async fn a_value_that_admission_supplies_is_what_a_branch_replaces() {
    let spec = json!({"limits": [{"type": "Container", "defaultRequest": {"memory": "750Mi"}}]});
    let metadata = json!({"name": "defaults", "namespace": "shop"});
    let range = json!({"apiVersion": "v1", "kind": "LimitRange", "metadata": metadata, "spec": spec});
    let shop = World::new().repository().object(range).deployment("web", 2, "requests.cpu=100m").start().await;
    shop.git("switch --create resize");
    shop.recommend(&["web requests.memory=200Mi"]);

    shop.kapr("commit -f shop.yaml --yes").await.succeeds();
    assert!(shop.git("log -1 --format=%B").contains("-1100Mi"));

    roll_out_branch(&shop, "").await.succeeds();
    assert_says(&shop.kapr("plan -n shop --from git -o markdown").await.succeeds(), &["1500Mi → 400Mi"]);
}

/// The branch removes the memory limit of 1Gi, so new pods get the default.
#[rstest]
#[case::below_the_heap(Some("256Mi"), false)]
#[case::below_the_request(Some("100Mi"), false)]
#[case::above_the_heap(Some("700Mi"), true)]
#[case::none(None, true)]
#[tokio::test(start_paused = true)]
async fn a_removed_limit_is_judged_by_its_default(
    #[values(Way::MergeWithPods, Way::MergeWithoutPods, Way::CronJob)] way: Way,
    #[case] default: Option<&str>,
    #[case] is_merged: bool,
) {
    let shop = lowering(way, Harm::Heap, "900Mi").await;
    push_edit(&shop, "memory: 900Mi", "ephemeral-storage: 1Gi");
    if let Some(default) = default {
        let spec = json!({"limits": [{"type": "Container", "default": {"memory": default}}]});
        let metadata = json!({"name": "defaults", "namespace": "shop"});
        let range = json!({"apiVersion": "v1", "kind": "LimitRange", "metadata": metadata, "spec": spec});
        shop.sandbox.apply(range).await.unwrap();
    }

    let selection = if way == Way::MergeWithPods { "deployment/api" } else { BRANCH };
    let (_, has_run) = deploy(&shop, &format!("{selection} -- merge"), &shop.read("web.yaml")).await;

    assert_eq!(has_run, is_merged);
}

#[rstest]
#[case::applied("kubectl apply -f web.yaml", "v2")]
#[case::applied_by_a_script("./deploy.sh", "v2")]
#[case::rolled_back("kubectl rollout undo deployment/web", "v1")]
#[tokio::test(start_paused = true)]
async fn an_undo_from_a_stale_checkout_keeps_the_release(#[case] command: &str, #[case] image: &str) {
    let is_applied = !command.contains("rollout undo");
    let shop = team().start().await;
    let first = manifest(&shop, "web.yaml")["spec"]["template"]["spec"]["containers"][0]["image"].to_string();
    push_edit(&shop, first.trim_matches('"'), "v1");
    push_edit(&shop, "cpu: 100m", "cpu: 50m");
    shop.git("branch undo");
    push_edit(&shop, "image: v1", "image: v2");
    shop.sandbox.apply_yaml(&shop.read("web.yaml")).await.unwrap();
    shop.settle().await;

    shop.git("switch undo");
    shop.git("revert --no-edit HEAD");
    shop.git("push origin HEAD");
    shop.kapr("rollback deployment/web --yes").await.succeeds();
    shop.kapr("adopt deployment/web --yes").await.succeeds();

    let ended = if is_applied {
        deploy(&shop, &format!("{BRANCH} -- {command}"), &shop.read("web.yaml")).await.0
    } else {
        let patch = json!({"spec": {"template": manifest(&shop, "web.yaml")["spec"]["template"]}});
        let sandbox = shop.sandbox.clone();
        let mut launch = shop.launch();
        launch.program = Some(Arc::new(move || {
            let (sandbox, patch) = (sandbox.clone(), patch.to_string());
            let path = "/apis/apps/v1/namespaces/shop/deployments/web";
            Box::pin(async move {
                sandbox.request("PATCH", path, "application/merge-patch+json", patch.into()).await.is_ok()
            })
        }));
        launch.spawn(&format!("adopt --yes {BRANCH} -- {command}")).end().await
    };
    ended.exits_with(8);
    shop.settle().await;

    let container = &shop.get("deployments", "web")["spec"]["template"]["spec"]["containers"][0];
    assert_eq!((&container["image"], &container["resources"]["requests"]["cpu"]), (&json!(image), &json!("100m")));
}
