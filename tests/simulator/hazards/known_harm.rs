//! Known harm stops a decrease: each row's refusal, its harmless neighbor, and `--force`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kapr::sandbox::{Fault, Phase};
use rstest::rstest;
use serde_json::json;

use super::AT_ONCE;
use crate::command_line::recommendation;
use crate::environment::NAMESPACE;
use crate::world::assertions::assert_contains;
use crate::world::{Shop, World, values_of};

const VALUES: &str = "requests.cpu=500m,requests.memory=128Mi,limits.cpu=2,limits.memory=1Gi";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Row {
    MemoryUsage,
    Peak,
    Kill,
    Heap,
    CpuUsage,
    Minimum,
    MorePods,
    UnreachableTarget,
}

impl Row {
    const fn harmful(self) -> &'static str {
        match self {
            Self::MemoryUsage | Self::Peak | Self::Minimum => "limits.memory=256Mi",
            Self::Kill | Self::Heap => "limits.memory=512Mi",
            Self::CpuUsage | Self::UnreachableTarget => "limits.cpu=600m",
            Self::MorePods => "requests.cpu=100m",
        }
    }

    const fn harmless(self) -> &'static str {
        match self {
            Self::MemoryUsage | Self::Peak | Self::Minimum => "limits.memory=400Mi",
            Self::Kill => "requests.memory=100Mi",
            Self::Heap => "limits.memory=700Mi",
            Self::CpuUsage => "requests.cpu=100m",
            Self::MorePods => "requests.cpu=250m",
            Self::UnreachableTarget => "limits.cpu=1200m",
        }
    }

    /// The figure that the refusal must give.
    const fn figure(self) -> &'static str {
        match self {
            Self::MemoryUsage | Self::Peak => "300Mi",
            Self::Kill => "1Gi",
            Self::Heap => "512Mi",
            Self::CpuUsage => "800m",
            Self::Minimum => "400Mi",
            Self::MorePods => "5 pods",
            Self::UnreachableTarget => "1100m",
        }
    }

    fn world(self) -> World {
        let world = World::new().prometheus().deployment("web", 2, VALUES);
        let heap = json!({"env": [{"name": "JAVA_TOOL_OPTIONS", "value": "-Xmx512m"}]});
        if self == Self::Heap { world.with_container(&heap) } else { world }
    }

    async fn start(self) -> Shop {
        let shop = self.world().start().await;
        self.bring_about(&shop).await;
        shop
    }

    async fn bring_about(self, shop: &Shop) {
        match self {
            Self::MemoryUsage => shop.sandbox.behave(NAMESPACE, "web", |pod| pod.memory_usage = 300 << 20),
            Self::Peak => {
                shop.sandbox.behave(NAMESPACE, "web", |pod| pod.memory_usage = 300 << 20);
                shop.settle().await;
                shop.sandbox.behave_normally();
            }
            Self::Kill => shop.sandbox.oom_kill(NAMESPACE, &shop.pod_names("web")[0]),
            Self::Heap => {}
            Self::CpuUsage => shop.sandbox.behave(NAMESPACE, "web", |pod| pod.cpu_demand = 800),
            Self::Minimum => annotate(shop, "kapr.dev/min", "limits.memory=400Mi").await,
            Self::MorePods => autoscale(shop, 80, 40).await,
            Self::UnreachableTarget => autoscale(shop, 200, 2).await,
        }
        shop.settle().await;
    }
}

async fn annotate(shop: &Shop, name: &str, value: &str) {
    shop.patch_object("deployments/web", &json!({"metadata": {"annotations": {name: value}}})).await;
}

/// Both amounts are percentages of the CPU request.
async fn autoscale(shop: &Shop, target: u64, current: u64) {
    let target = json!({"name": "cpu", "target": {"type": "Utilization", "averageUtilization": target}});
    let spec = json!({
        "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"},
        "minReplicas": 2, "maxReplicas": 20, "metrics": [{"type": "Resource", "resource": target}],
    });
    let metadata = json!({"name": "web", "namespace": NAMESPACE});
    let hpa =
        json!({"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "metadata": metadata, "spec": spec});
    shop.sandbox.apply(hpa).await.unwrap();

    let metric = json!({"type": "Resource", "resource": {"name": "cpu", "current": {"averageUtilization": current}}});
    let status = json!({"status": {"currentReplicas": 2, "desiredReplicas": 2, "currentMetrics": [metric]}});
    let path = "/apis/autoscaling/v2/namespaces/shop/horizontalpodautoscalers/web/status";
    shop.sandbox.request("PATCH", path, "application/merge-patch+json", status.to_string().into()).await.unwrap();
}

/// Becomes true once the spec of any pod has the value.
fn watch_for(shop: &Shop, value: &'static str) -> Arc<AtomicBool> {
    let is_seen = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&is_seen);
    shop.sandbox.observe(Some(Arc::new(move |plural, _, pod| {
        if plural == "pods" && pod.is_some_and(|pod| values_of(pod).split(',').any(|own| own == value)) {
            flag.store(true, Ordering::Relaxed);
        }
    })));
    is_seen
}

#[rstest]
#[tokio::test(start_paused = true)]
async fn only_force_gives_a_pod_a_harmful_value(
    #[values(
        Row::MemoryUsage,
        Row::Peak,
        Row::Kill,
        Row::Heap,
        Row::CpuUsage,
        Row::Minimum,
        Row::MorePods,
        Row::UnreachableTarget
    )]
    row: Row,
) {
    let shop = row.start().await;
    let is_patched = watch_for(&shop, row.harmful());
    let set = format!("--set {}", row.harmful());

    shop.kapr(&format!("plan deployment/web {set} --exit-code")).await.exits_with(7);
    let refused = shop.kapr(&format!("rollout deployment/web {set} {AT_ONCE}")).await.exits_with(7);
    for flags in ["-l app=web", "deployment/web --persist=adopt", "deployment/web --verify"] {
        shop.kapr(&format!("rollout {flags} {set} {AT_ONCE}")).await.exits_with(7);
    }
    shop.kapr(&format!("rollout -l app --keep-going {set} {AT_ONCE}")).await.exits_with(8);
    assert!(!is_patched.load(Ordering::Relaxed));
    assert_contains(&refused.stderr, &[row.figure(), "kubectl kapr rollout deployment/web", &set, "--force"]);
    assert_eq!(refused.stderr.contains("--force --verify"), !row.harmful().starts_with("limits.cpu"));

    // The kubelet does not lower a limit below the usage.
    let code = if row == Row::MemoryUsage { 3 } else { 0 };
    shop.kapr(&format!("rollout deployment/web {set} {AT_ONCE} --force")).await.exits_with(code);
    assert!(is_patched.load(Ordering::Relaxed));
    let history = shop.kapr("history deployment/web -o json").await.succeeds().document();
    assert_eq!(history["runs"][0]["forced"].as_array().map(Vec::len), Some(1));

    if code == 0 {
        shop.kapr("adopt deployment/web --yes").await.succeeds();
        assert_contains(&shop.template_values("web"), &[row.harmful()]);
    }
}

#[rstest]
#[tokio::test(start_paused = true)]
async fn the_harmless_neighbor_needs_no_flag(
    #[values(
        Row::MemoryUsage,
        Row::Peak,
        Row::Kill,
        Row::Heap,
        Row::CpuUsage,
        Row::Minimum,
        Row::MorePods,
        Row::UnreachableTarget
    )]
    row: Row,
) {
    let shop = row.start().await;

    shop.kapr(&format!("rollout deployment/web --set {} {AT_ONCE}", row.harmless())).await.succeeds();
    shop.kapr("adopt deployment/web --yes").await.succeeds();

    shop.assert_all_at("web", row.harmless());
}

#[rstest]
#[tokio::test(start_paused = true)]
async fn harm_that_appears_after_the_run_stops_its_adoption(#[values(Row::Minimum, Row::UnreachableTarget)] row: Row) {
    let shop = row.world().start().await;
    shop.kapr(&format!("rollout deployment/web --set {} {AT_ONCE} --force", row.harmful())).await.succeeds();
    row.bring_about(&shop).await;

    let refused = shop.kapr("adopt deployment/web --yes").await.exits_with(7);
    assert_contains(&refused.stderr, &["kubectl kapr adopt deployment/web", "--force"]);
    assert_eq!(shop.template_values("web"), VALUES);

    shop.kapr("adopt deployment/web --yes --force").await.succeeds();
    assert_contains(&shop.template_values("web"), &[row.harmful()]);
}

#[tokio::test(start_paused = true)]
async fn a_forced_run_resumes_without_the_flag() {
    let shop = Row::CpuUsage.start().await;
    let line = "rollout deployment/web --set limits.cpu=600m --steps 1,100% --yes --force --timeout 30s";
    shop.kapr(line).await.exits_with(5);

    shop.kapr("resume deployment/web --yes").await.succeeds();

    shop.assert_all_at("web", "limits.cpu=600m");
}

#[tokio::test(start_paused = true)]
async fn a_selector_does_not_lower_an_ignored_workload() {
    let shop = World::new().deployment("web", 1, VALUES).deployment("api", 1, VALUES).start().await;
    annotate(&shop, "kapr.dev/ignore", "true").await;

    let partial = shop.kapr(&format!("rollout -l app --requests cpu=400m {AT_ONCE}")).await.exits_with(8);
    assert_eq!((shop.pods_at("api", "requests.cpu=400m"), shop.pods_at("web", "requests.cpu=400m")), (1, 0));
    let way_on = partial.stdout.lines().find(|line| line.contains("--force")).unwrap();
    assert!(way_on.contains("rollout deployment/web ") && !way_on.contains("api"), "{way_on}");

    for (flags, value) in [("-l app", "cpu=600m"), ("deployment/web", "cpu=300m"), ("-l app --force", "cpu=200m")] {
        shop.kapr(&format!("rollout {flags} --requests {value} {AT_ONCE}")).await.succeeds();
        shop.assert_all_at("web", &format!("requests.{value}"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_limit_above_the_killed_one_may_be_lowered_to() {
    let shop = Row::Kill.start().await;
    shop.kapr("rollout deployment/web --limits memory=2Gi --yes").await.succeeds();

    shop.kapr(&format!("rollout deployment/web --limits memory=1Gi {AT_ONCE}")).await.exits_with(7);
    shop.kapr(&format!("rollout deployment/web --limits memory=1100Mi {AT_ONCE}")).await.succeeds();
}

#[tokio::test(start_paused = true)]
async fn an_increase_may_stay_below_the_minimum() {
    let shop = World::new().deployment("web", 1, VALUES).start().await;
    annotate(&shop, "kapr.dev/min", "limits.memory=4Gi").await;

    shop.kapr("rollout deployment/web --limits memory=2Gi --yes").await.succeeds();
}

#[tokio::test(start_paused = true)]
async fn a_silent_prometheus_is_named_after_ten_seconds_and_blocks_nothing() {
    let shop = Row::Peak.start().await;
    shop.sandbox.intercept(Some(Arc::new(|phase, request| {
        let is_query = phase == Phase::Before && request.path.contains("/proxy/");
        if is_query { Fault::Delay(Duration::from_hours(1)) } else { Fault::None }
    })));
    let started = tokio::time::Instant::now();

    let plan = shop.kapr("plan deployment/web --limits memory=256Mi --force").await.succeeds();

    assert_contains(&plan.stdout, &["the memory peak is not checked"]);
    assert!(started.elapsed() < Duration::from_secs(11));
}

#[tokio::test(start_paused = true)]
async fn what_a_superseding_run_takes_back_is_checked() {
    let shop = World::new().deployment("web", 2, VALUES).start().await;
    shop.kapr("rollout deployment/web --limits memory=2Gi --steps 1,100% --pause manual --yes").await.exits_with(9);
    let raised = shop.pods("web").into_iter().find(|pod| values_of(pod).contains("2Gi")).unwrap();
    shop.sandbox.behave(NAMESPACE, raised["metadata"]["name"].as_str().unwrap(), |pod| pod.memory_usage = 1500 << 20);
    shop.settle().await;

    let refused = shop.kapr(&format!("rollout deployment/web --requests cpu=400m {AT_ONCE}")).await.exits_with(7);

    assert_contains(&refused.stderr, &["1500Mi"]);
    assert_eq!(shop.pods_at("web", "limits.memory=2Gi"), 1);
}

#[tokio::test(start_paused = true)]
async fn many_workloads_share_their_queries() {
    let named = (0..40).map(|index| format!("web{index}"));
    let shop = named.fold(World::new().prometheus(), |world, name| world.deployment(&name, 1, VALUES)).start().await;

    shop.kapr("plan -l app --limits memory=512Mi --force").await.succeeds();

    let queries = shop.requests().iter().filter(|request| request.path.contains("/api/v1/query")).count();
    assert!((1..=12).contains(&queries), "{queries}");
}

#[rstest]
#[case::only_values(r#""workload":"#, "--set app=limits.memory=256Mi")]
#[case::with_a_policy(r#""policy":{"pause":"manual"},"workload":"#, "-f=-")]
#[tokio::test(start_paused = true)]
async fn the_way_on_keeps_all_that_stdin_has_said_about_each_workload(#[case] fields: &str, #[case] source: &str) {
    let world = World::new().behavior(|pod| pod.memory_usage = 300 << 20);
    let shop = world.deployment("web", 1, VALUES).deployment("api", 1, VALUES).start().await;
    let document =
        |name| recommendation("Deployment", name, &["app=limits.memory=256Mi"]).replace(r#""workload":"#, fields);
    let mut launch = shop.launch();
    launch.stdin = ["web", "api"].map(document).concat();

    let refused = launch.spawn("rollout -f - --yes").end().await.exits_with(7);

    for name in ["web", "api"] {
        assert_contains(&refused.stderr, &[&format!("rollout deployment/{name} -n shop {source} --yes --force")]);
    }
}

#[rstest]
#[case::beside_a_decrease("cpu=400m", 7)]
#[case::beside_an_increase("cpu=600m", 7)]
#[tokio::test(start_paused = true)]
async fn persisting_does_not_carry_a_harmful_value_of_an_earlier_run(#[case] request: &str, #[case] code: u8) {
    let shop = Row::Minimum.world().start().await;
    shop.kapr(&format!("rollout deployment/web --limits memory=256Mi {AT_ONCE} --verify=false")).await.succeeds();
    Row::Minimum.bring_about(&shop).await;

    shop.kapr(&format!("rollout deployment/web --requests {request} --persist=adopt {AT_ONCE}")).await.exits_with(code);

    assert_eq!(shop.template_values("web"), VALUES);
    assert_eq!(shop.pods_at("web", "requests.cpu=600m"), if request == "cpu=600m" { 2 } else { 0 });
}

#[rstest]
#[tokio::test(start_paused = true)]
async fn resume_sees_harm_that_has_become_known_since(#[values(Row::Peak, Row::Minimum, Row::MorePods)] row: Row) {
    let shop = row.world().start().await;
    let line =
        format!("rollout deployment/web --set {} --steps 1,100% --pause manual --yes --verify=false", row.harmful());
    shop.kapr(&line).await.exits_with(9);
    row.bring_about(&shop).await;

    shop.kapr("resume deployment/web --yes").await.exits_with(3);

    assert_eq!(shop.pods_at("web", row.harmful()), 0);
}

#[tokio::test(start_paused = true)]
async fn a_slow_metrics_api_still_stops_a_limit() {
    let shop = World::new().behavior(|pod| pod.memory_usage = 300 << 20).deployment("web", 1, VALUES).start().await;
    shop.sandbox.intercept(Some(Arc::new(|phase, request| {
        let is_usage = phase == Phase::Before && request.path.contains("metrics.k8s.io");
        if is_usage { Fault::Delay(Duration::from_secs(5)) } else { Fault::None }
    })));

    shop.kapr("rollout deployment/web --limits memory=256Mi --yes").await.exits_with(7);
}

#[rstest]
#[case::its_resource("--limits memory=900Mi", 7)]
#[case::another_resource("--requests cpu=400m", 0)]
#[tokio::test(start_paused = true)]
async fn an_invalid_minimum_stops_only_what_it_may_mean(#[case] flags: &str, #[case] code: u8) {
    let shop = World::new().deployment("web", 1, VALUES).start().await;
    annotate(&shop, "kapr.dev/min", "gone=limits.memory=800Mi").await;

    shop.kapr(&format!("rollout deployment/web {flags} {AT_ONCE}")).await.exits_with(code);
}

#[tokio::test(start_paused = true)]
async fn a_selector_does_not_adopt_a_decrease_of_an_ignored_workload() {
    let shop = World::new().deployment("web", 1, VALUES).start().await;
    shop.kapr(&format!("rollout deployment/web --requests cpu=400m {AT_ONCE}")).await.succeeds();
    annotate(&shop, "kapr.dev/ignore", "true").await;

    shop.kapr("adopt -l app --yes").await.exits_with(7);
    shop.kapr("adopt deployment/web --yes").await.succeeds();
}

#[rstest]
#[case::as_written("1Gi", 0)]
#[case::amended("256Mi", 7)]
#[tokio::test(start_paused = true)]
async fn only_the_amounts_of_a_revert_are_exempt(#[case] amount: &str, #[case] code: u8) {
    let shop = World::new().deployment("web", 1, VALUES).repository().start().await;
    shop.kapr("rollout deployment/web --limits memory=2Gi --yes --persist=adopt").await.succeeds();
    shop.kapr("commit deployment/web --yes").await.succeeds();
    shop.git("push -q origin HEAD");
    shop.git("switch -q -c undo");
    shop.kapr("commit --revert HEAD --yes").await.succeeds();
    shop.edit("web.yaml", "1Gi", amount);
    shop.git("commit -q -a --amend --no-edit");
    annotate(&shop, "kapr.dev/min", "limits.memory=1500Mi").await;

    shop.kapr(&format!("rollout --from git {AT_ONCE}")).await.exits_with(code);
}

#[tokio::test(start_paused = true)]
async fn a_forced_value_that_has_failed_is_refused_as_denied() {
    let shop = Row::CpuUsage.start().await;
    shop.sandbox.behave(NAMESPACE, "web", |pod| pod.crash_after_resize = Some(Duration::from_millis(200)));
    let rollout = format!("rollout deployment/web --limits cpu=600m {AT_ONCE}");
    shop.kapr(&format!("{rollout} --force --verify=false")).await.exits_with(3);

    shop.settle().await;
    shop.kapr(&rollout).await.fails_with(7, &["kapr allow"]);
}
