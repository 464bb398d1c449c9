//! Others change a workload while its values go down.

use insta::assert_snapshot;

use super::cluster::{CPU, MEMORY, MEMORY_LIMIT, RESOURCES, web};
use super::journey::Journey;

fn java_options(heap: &str) -> String {
    format!(
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: jvm, namespace: shop}}\ndata: {{JAVA_TOOL_OPTIONS: -Xmx{heap}}}\n"
    )
}

#[tokio::test(start_paused = true)]
async fn a_hotfix_stops_a_run_until_a_person_confirms_the_cut() {
    let mut journey = Journey::start(&[web()]).await;
    journey.kapr("rollout deploy/web --limits=memory=100Mi --steps=1,100% --timeout=30s --yes", 5).await;

    journey.apply("A colleague deploys a limit of 256Mi.", &web().replace("128Mi", "256Mi")).await;
    journey.kapr("resume deploy/web --yes", 7).await;
    assert_eq!(journey.pods("web", MEMORY_LIMIT), ["256Mi"; 3]);

    journey.kapr("resume deploy/web", 0).await;
    assert_eq!(journey.pods("web", MEMORY_LIMIT), ["100Mi"; 3]);
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn an_undo_keeps_a_limit_until_the_heap_fits_again() {
    let java = web().replace("image: app:1", "image: app:1\n        envFrom: [{configMapRef: {name: jvm}}]");
    let mut journey = Journey::start(&[java_options("64m"), java]).await;
    journey
        .kapr("rollout deploy/web --limits=memory=512Mi --requests=cpu=50m --steps=100% --persist=adopt --yes", 0)
        .await;

    journey.apply("The team uses the room for a heap of 300Mi.", &java_options("300m")).await;
    journey.kapr("rollback deploy/web", 4).await;
    assert_eq!(journey.pods("web", CPU), ["100m"; 3]);
    assert_eq!(journey.pods("web", MEMORY_LIMIT), ["512Mi"; 3]);
    assert_eq!(journey.template("web", MEMORY_LIMIT), "512Mi");
    journey.kapr("status deploy/web", 0).await;

    journey.apply("The team takes the heap back.", &java_options("64m")).await;
    journey.kapr("rollback deploy/web --yes", 0).await;
    journey.kapr("adopt deploy/web --yes", 0).await;
    assert_eq!(journey.pods("web", MEMORY_LIMIT), ["128Mi"; 3]);
    assert_eq!(journey.template("web", MEMORY_LIMIT), "128Mi");
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn a_request_stays_too_if_admission_rejects_it_beside_the_kept_limit() {
    let java = web().replace("image: app:1", "image: app:1\n        envFrom: [{configMapRef: {name: jvm}}]");
    let ratio = "{apiVersion: v1, kind: LimitRange, metadata: {name: ratio, namespace: shop},
        spec: {limits: [{type: Container, maxLimitRequestRatio: {memory: '2'}}]}}";
    let mut journey = Journey::start(&[java_options("64m"), java]).await;
    journey.kapr("rollout deploy/web --limits=memory=512Mi --requests=memory=256Mi --persist=adopt --yes", 0).await;
    journey.apply("A limit may be at most twice its request.", ratio).await;
    journey.apply("The heap grows.", &java_options("300m")).await;

    journey.kapr("rollback deploy/web --yes", 4).await;

    assert_eq!([journey.template("web", MEMORY), journey.template("web", MEMORY_LIMIT)], ["256Mi", "512Mi"]);
}

#[tokio::test(start_paused = true)]
async fn a_new_pod_gets_the_request_that_a_kept_limit_implies() {
    let java = web().replace("image: app:1", "image: app:1\n        envFrom: [{configMapRef: {name: jvm}}]");
    let only_limits = java.replace(RESOURCES, "{limits: {cpu: 100m, memory: 128Mi}}");
    let mut journey = Journey::start(&[java_options("64m"), only_limits]).await;
    journey.kapr("rollout deploy/web --limits=memory=512Mi --requests=memory=512Mi --persist=adopt --yes", 0).await;
    journey.apply("The heap grows.", &java_options("300m")).await;

    journey.kapr("rollback deploy/web --yes", 4).await;

    assert_eq!(journey.pods("web", MEMORY), ["512Mi"; 3]);
    assert_eq!(journey.template("web", MEMORY_LIMIT), "512Mi");
    assert!(["none", "512Mi"].contains(&&*journey.template("web", MEMORY)));
}
