//! The invariant: without a hazard, every `rollback`, and every `--to-run` to values that have not failed, restores the pods.
//!
//! A seed draws a series of unadopted, adopted and failed runs. The oracle reads the pods and the exit codes.

use std::time::Duration;

use kapr::sandbox::SeededRng;
use rstest::rstest;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::environment::NAMESPACE;
use crate::world::{Shop, World, on_paused_clock};

const FULL_SEEDS: u64 = 100;
const AT_ONCE: &str = "--steps 100% --pause 0s --yes";

/// In millicores and mebibytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Values {
    cpu_request: u64,
    cpu_limit: u64,
    memory_limit: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Ending {
    Unadopted,
    Adopted,
    Failed,
}

impl Values {
    /// The amounts end in the run's `number`, so that no failed one is drawn again.
    fn next(self, rng: &mut SeededRng, number: u64) -> Self {
        let amount = 100 * (2 + rng.below(8)) + number;
        match rng.below(8) {
            0 => Self { cpu_request: amount, cpu_limit: self.cpu_limit.max(amount + 50), ..self },
            1 | 2 => Self { cpu_request: amount / 2, cpu_limit: amount, ..self },
            3 | 4 => Self { cpu_limit: self.cpu_limit + amount, ..self },
            5 => Self { memory_limit: amount, ..self },
            _ => Self { memory_limit: self.memory_limit + amount, ..self },
        }
    }

    fn assignments(self) -> [String; 3] {
        [
            format!("requests.cpu={}m", self.cpu_request),
            format!("limits.cpu={}m", self.cpu_limit),
            format!("limits.memory={}Mi", self.memory_limit),
        ]
    }
}

/// A team's file often lists the unchanged values too.
async fn roll_out(shop: &Shop, old: Values, new: Values, ending: Ending, lists_all: bool) {
    let listed = new.assignments().into_iter().filter(|value| lists_all || !old.assignments().contains(value));
    let values = listed.collect::<Vec<_>>().join(",");
    let persist = if ending == Ending::Adopted { "--persist=adopt" } else { "" };
    let line = format!("rollout deployment/web --set {values} {AT_ONCE} {persist}");
    println!("{ending:?}: {line}");

    if ending == Ending::Failed {
        shop.sandbox.behave(NAMESPACE, "web", |pod| pod.unready_after_resize = true);
        let recovery = async {
            while !shop.record_entries().iter().rev().take(4).any(|entry| entry["entry"] == "rollbackStarted") {
                sleep(Duration::from_secs(1)).await;
            }
            shop.sandbox.behave_normally();
            shop.pod_names("web").iter().for_each(|pod| shop.sandbox.set_pod_ready(NAMESPACE, pod, true));
        };
        let late_recovery = async { (sleep(Duration::from_secs(5)).await, recovery.await) };
        let line = format!("{line} --resize-timeout 20s");
        tokio::join!(shop.kapr(&line), late_recovery).0.exits_with(3);

        // The denial would also cover the lower amounts of later runs.
        let started = shop.record_entries().into_iter().rfind(|entry| entry["entry"] == "runStarted").unwrap();
        shop.kapr(&format!("allow deployment/web {}", started["revision"].as_str().unwrap())).await.succeeds();
    } else {
        shop.kapr(&line).await.succeeds();
    }
    shop.settle().await;
}

async fn undo(rng: &mut SeededRng) {
    let mut values = Values { cpu_request: 950, cpu_limit: 1950, memory_limit: 950 };
    let initial = format!("requests.memory=64Mi,{}", values.assignments().join(","));
    let shop = World::new().deployment("web", 2, &initial).start().await;
    let lists_all = rng.below(2) == 0;
    let runs = 2 + rng.below(4);

    let mut after_runs = vec![shop.pod_values("web")];
    for number in 1..=runs {
        let ending = rng.pick(&[Ending::Unadopted, Ending::Unadopted, Ending::Adopted, Ending::Failed]);
        let ending = if number == runs && ending == Ending::Failed { Ending::Unadopted } else { ending };
        let new = values.next(rng, number);
        roll_out(&shop, values, new, ending, lists_all).await;
        values = if ending == Ending::Failed { values } else { new };
        after_runs.push(shop.pod_values("web"));
    }

    let returns_to_run = rng.below(3) > 0;
    let number = if returns_to_run { rng.below(runs) } else { runs - 1 };
    let flag = if returns_to_run { format!("--to-run {number}") } else { String::new() };
    shop.kapr(&format!("rollback deployment/web {flag} --yes")).await.succeeds();
    assert_eq!(shop.pod_values("web"), after_runs[usize::try_from(number).unwrap()]);
}

#[test]
fn every_undo_restores_the_pods() {
    for seed in crate::effort::seeds(FULL_SEEDS) {
        println!("SEED={seed}");
        on_paused_clock(undo(&mut SeededRng(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15))));
    }
}

#[tokio::test(start_paused = true)]
async fn a_rollback_is_not_judged_by_a_template_that_it_does_not_write() {
    let shop = World::new().deployment("web", 2, "requests.cpu=1,limits.cpu=2").start().await;
    shop.kapr(&format!("rollout deployment/web --set requests.cpu=200m,limits.cpu=500m {AT_ONCE}")).await.succeeds();
    shop.kapr(&format!("rollout deployment/web --set limits.cpu=2 {AT_ONCE}")).await.succeeds();

    shop.kapr("rollback deployment/web --yes").await.succeeds();
    assert_eq!(shop.pod_values("web"), ["requests.cpu=200m,limits.cpu=500m"; 2]);
}

#[tokio::test(start_paused = true)]
async fn a_denial_spares_the_unchanged_values_of_its_file() {
    let first = Values { cpu_request: 300, cpu_limit: 900, memory_limit: 256 };
    let shop =
        World::new().deployment("web", 2, "requests.cpu=400m,requests.memory=64Mi,limits.cpu=900m,limits.memory=256Mi");
    let shop = shop.start().await;
    roll_out(&shop, Values { cpu_request: 400, ..first }, first, Ending::Unadopted, true).await;
    let after_first = shop.pod_values("web");
    roll_out(&shop, first, Values { cpu_request: 50, ..first }, Ending::Failed, true).await;
    roll_out(&shop, first, Values { memory_limit: 512, ..first }, Ending::Unadopted, true).await;

    shop.kapr("rollback deployment/web --to-run 1 --yes").await.succeeds();
    assert_eq!(shop.pod_values("web"), after_first);
}

/// The template's request, which no run has adopted, is above the limit that the pods have.
#[tokio::test(start_paused = true)]
async fn a_return_to_a_failed_run_leaves_the_template_as_it_was_then() {
    let start = Values { cpu_request: 950, cpu_limit: 1950, memory_limit: 950 };
    let shop = World::new().deployment("web", 2, &start.assignments().join(",")).start().await;
    let first = Values { cpu_request: 200, cpu_limit: 400, ..start };
    roll_out(&shop, start, first, Ending::Unadopted, true).await;
    let after_first = shop.pod_values("web");
    roll_out(&shop, first, Values { cpu_limit: 300, ..first }, Ending::Failed, true).await;
    roll_out(&shop, first, Values { cpu_limit: 800, ..first }, Ending::Unadopted, true).await;

    shop.kapr("rollback deployment/web --to-run 2 --yes").await.succeeds();
    assert_eq!(shop.pod_values("web"), after_first);
}

const BEFORE_RUN: &str = "requests.cpu=300m,requests.memory=128Mi";

/// A run has lowered one value and raised another. Since then, its first pod has become unready.
async fn with_an_unready_pod() -> Shop {
    let shop = World::new().deployment("web", 2, BEFORE_RUN).start().await;
    shop.kapr(&format!("rollout deployment/web --set requests.cpu=100m,requests.memory=200Mi {AT_ONCE}"))
        .await
        .succeeds();
    let pod = &shop.pod_names("web")[0];
    shop.sandbox.behave(NAMESPACE, pod, |pod| pod.never_ready = true);
    shop.sandbox.set_pod_ready(NAMESPACE, pod, false);
    shop.settle().await;
    shop
}

#[tokio::test(start_paused = true)]
async fn a_rollback_names_a_pod_that_was_unready_and_does_not_wait_for_it() {
    let shop = with_an_unready_pod().await;

    let start = Instant::now();
    let screen = shop.screen("rollback deployment/web --yes", 0).await;

    assert!(start.elapsed() < Duration::from_secs(15), "{:?}", start.elapsed());
    assert_eq!(shop.pod_values("web"), [BEFORE_RUN; 2]);
    insta::assert_snapshot!(screen);
}

#[tokio::test(start_paused = true)]
async fn a_resumed_rollback_knows_which_pod_was_unready() {
    let shop = with_an_unready_pod().await;
    shop.kapr("rollback deployment/web --yes --timeout 5s").await.exits_with(5);
    shop.kapr("resume deployment/web --yes").await.succeeds();
}

#[tokio::test(start_paused = true)]
async fn a_rollback_still_watches_the_pod_that_was_ready() {
    let shop = with_an_unready_pod().await;
    let loss = async {
        sleep(Duration::from_secs(5)).await;
        shop.sandbox.set_pod_ready(NAMESPACE, &shop.pod_names("web")[1], false);
    };

    let start = Instant::now();
    tokio::join!(shop.kapr("rollback deployment/web --yes"), loss).0.exits_with(8);
    assert!(start.elapsed() < Duration::from_secs(15), "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_rollback_does_not_wait_for_the_back_off_of_a_stopped_container() {
    let shop = World::new().deployment("web", 1, BEFORE_RUN).start().await;
    shop.kapr(&format!("rollout deployment/web --set requests.cpu=100m,requests.memory=200Mi {AT_ONCE}"))
        .await
        .succeeds();
    for _ in 0..6 {
        while shop.sandbox.view().ready_pods(NAMESPACE, "web") == 0 {
            sleep(Duration::from_secs(1)).await;
        }
        shop.sandbox.crash(NAMESPACE, &shop.pod_names("web")[0]);
        sleep(Duration::from_secs(2)).await;
    }

    shop.kapr("rollback deployment/web --yes --timeout 30s").await.succeeds();
    assert_eq!(shop.pod_values("web"), [BEFORE_RUN]);
}

const RAISED: &str = "requests.cpu=300m,requests.memory=64Mi,limits.memory=256Mi";

/// `adopt` writes the values of both runs, and `rollback` undoes only the second.
#[rstest]
#[case::raise("limits.memory=256Mi", "requests.cpu=100m", RAISED)]
#[case::cut("requests.memory=32Mi", "requests.cpu=100m", "requests.cpu=300m,requests.memory=32Mi,limits.memory=128Mi")]
#[case::added_value(
    "limits.cpu=1 --allow-one-way",
    "requests.cpu=100m",
    "requests.cpu=300m,requests.memory=64Mi,limits.cpu=1,limits.memory=128Mi"
)]
#[case::same_value("limits.memory=256Mi", "limits.memory=512Mi", RAISED)]
#[case::request_above_the_first_limit(
    "requests.memory=200Mi,limits.memory=256Mi",
    "limits.memory=512Mi",
    "requests.cpu=300m,requests.memory=200Mi,limits.memory=256Mi"
)]
#[case::listed_again("limits.memory=256Mi", "requests.cpu=100m,limits.memory=256Mi", RAISED)]
#[tokio::test(start_paused = true)]
async fn a_rollback_leaves_the_adopted_value_of_an_earlier_run(
    #[case] earlier: &str,
    #[case] later: &str,
    #[case] want: &str,
) {
    let shop = World::new().deployment("web", 2, "requests.cpu=300m,requests.memory=64Mi,limits.memory=128Mi");
    let shop = shop.start().await;
    shop.kapr(&format!("rollout deployment/web --set {earlier} {AT_ONCE}")).await.succeeds();
    shop.kapr(&format!("rollout deployment/web --set {later} {AT_ONCE}")).await.succeeds();
    shop.kapr("adopt deployment/web --yes").await.succeeds();
    let pods = shop.pod_names("web");

    shop.kapr("rollback deployment/web --yes").await.succeeds();

    assert_eq!(shop.pod_values("web"), [want; 2]);
    assert_eq!(shop.template_values("web"), want);
    assert_eq!(shop.pod_names("web"), pods);
}

/// Follows the command that a repeated `rollback` suggests, if it suggests one.
async fn follow_second_rollback(shop: &Shop) {
    let screen = shop.screen("rollback deployment/web --yes", 7).await;
    if let Some((_, number)) = screen.split_once("--to-run ") {
        let number = number.split_whitespace().next().unwrap();
        shop.kapr(&format!("rollback deployment/web --to-run {number} --yes")).await.succeeds();
    }
}

#[rstest]
#[case::after_its_adoption(&["adopt deployment/web --yes"])]
#[case::after_later_runs(&[
    "adopt deployment/web --yes",
    "rollout deployment/web --set requests.cpu=250m --steps 100% --pause 0s --yes",
    "rollout deployment/web --set requests.cpu=240m --steps 100% --pause 0s --yes",
    "rollback deployment/web --yes",
])]
#[case::after_later_runs_without_its_adoption(&[
    "rollout deployment/web --set requests.cpu=250m --steps 100% --pause 0s --yes",
    "rollout deployment/web --set requests.cpu=240m --steps 100% --pause 0s --yes",
    "rollback deployment/web --yes",
])]
#[tokio::test(start_paused = true)]
async fn a_second_rollback_does_not_lead_back_to_undone_values(#[case] later: &[&str]) {
    let shop = World::new().deployment("web", 2, BEFORE_RUN).start().await;
    for amount in ["200m", "100m"] {
        shop.kapr(&format!("rollout deployment/web --set requests.cpu={amount} {AT_ONCE}")).await.succeeds();
    }
    for line in ["adopt deployment/web --yes", "rollback deployment/web --to-run 0 --yes"].iter().chain(later) {
        shop.kapr(line).await.succeeds();
    }

    follow_second_rollback(&shop).await;

    assert_eq!(shop.pod_values("web"), [BEFORE_RUN; 2]);
}

#[rstest]
#[case::raise("200m", "requests.memory=96Mi,limits.memory=96Mi")]
#[case::cut("50m", "requests.memory=96Mi,limits.memory=96Mi")]
#[case::same_value("200m", "requests.cpu=300m,limits.cpu=300m")]
#[tokio::test(start_paused = true)]
async fn a_rollback_leaves_a_template_with_only_limits_guaranteed(#[case] cpu: &str, #[case] later: &str) {
    let shop = World::new().deployment("web", 2, "limits.cpu=100m,limits.memory=64Mi").start().await;
    shop.kapr(&format!("rollout deployment/web --set requests.cpu={cpu},limits.cpu={cpu} {AT_ONCE}")).await.succeeds();
    shop.kapr(&format!("rollout deployment/web --set {later} {AT_ONCE}")).await.succeeds();
    shop.kapr("adopt deployment/web --yes").await.succeeds();

    shop.kapr("rollback deployment/web --yes").await.succeeds();

    assert_eq!(shop.template_values("web"), format!("limits.cpu={cpu},limits.memory=64Mi"));
}

/// Without a request, a new pod would request the whole limit of the earlier run.
#[rstest]
#[case::same_limit("limits.cpu=300m")]
#[case::another_value("limits.memory=192Mi")]
#[case::the_request("requests.cpu=50m")]
#[tokio::test(start_paused = true)]
async fn a_rollback_leaves_the_request_that_the_first_limit_implied(#[case] later: &str) {
    let shop = World::new().deployment("web", 2, "requests.memory=64Mi,limits.cpu=100m,limits.memory=128Mi");
    let shop = shop.start().await;
    shop.kapr(&format!("rollout deployment/web --set limits.cpu=400m {AT_ONCE}")).await.succeeds();
    let want = "requests.cpu=100m,requests.memory=64Mi,limits.cpu=400m,limits.memory=128Mi";
    shop.kapr(&format!("rollout deployment/web --set {later} {AT_ONCE}")).await.succeeds();
    shop.kapr("adopt deployment/web --yes").await.succeeds();

    shop.kapr("rollback deployment/web --yes").await.succeeds();

    assert_eq!(shop.pod_values("web"), [want; 2]);
    assert_eq!(shop.template_values("web"), want);
}

async fn resize_by_hand(shop: &Shop, resources: &Value) {
    resize_some_by_hand(shop, usize::MAX, resources).await;
}

async fn resize_some_by_hand(shop: &Shop, pods: usize, resources: &Value) {
    let patch = json!({"spec": {"containers": [{"name": "app", "resources": resources}]}});
    for name in shop.pod_names("web").into_iter().take(pods) {
        let path = format!("/api/v1/namespaces/{NAMESPACE}/pods/{name}/resize?fieldManager=kubectl-patch");
        shop.sandbox
            .request("PATCH", &path, "application/strategic-merge-patch+json", patch.to_string().into())
            .await
            .unwrap();
    }
    shop.settle().await;
}

#[tokio::test(start_paused = true)]
async fn the_template_returns_to_a_resize_by_hand() {
    let shop = World::new().deployment("web", 2, "requests.memory=200Mi,limits.memory=256Mi").start().await;
    shop.kapr(&format!("rollout deployment/web --set requests.memory=800Mi,limits.memory=1Gi {AT_ONCE}"))
        .await
        .succeeds();
    resize_by_hand(&shop, &json!({"limits": {"memory": "1200Mi"}})).await;
    shop.kapr(&format!("rollout deployment/web --set limits.memory=2Gi {AT_ONCE} --persist=adopt")).await.succeeds();

    shop.kapr("rollback deployment/web --yes").await.succeeds();

    shop.assert_all_at("web", "limits.memory=1200Mi");
    assert_eq!(shop.pod_values("web"), vec![shop.template_values("web"); 2]);
}

#[rstest]
#[case::another_value(json!({"limits": {"memory": "2Gi"}}), 0, ["requests.cpu=500m", "limits.memory=2Gi"])]
#[case::the_same_value(json!({"requests": {"cpu": "700m"}}), 8, ["requests.cpu=700m", "limits.memory=1Gi"])]
#[tokio::test(start_paused = true)]
async fn a_rollback_leaves_only_what_another_client_has_changed(
    #[case] hotfix: Value,
    #[case] code: u8,
    #[case] values: [&str; 2],
) {
    let shop =
        World::new().deployment("web", 2, "requests.cpu=500m,requests.memory=200Mi,limits.memory=1Gi").start().await;
    shop.kapr(&format!("rollout deployment/web --set requests.cpu=200m {AT_ONCE}")).await.succeeds();
    resize_by_hand(&shop, &hotfix).await;

    shop.kapr("rollback deployment/web --yes").await.exits_with(code);

    for value in values {
        shop.assert_all_at("web", value);
    }
}

#[tokio::test(start_paused = true)]
async fn a_rollback_leaves_a_pod_whose_new_request_is_above_the_old_limit() {
    let shop = World::new().deployment("web", 2, "requests.memory=200Mi,limits.memory=256Mi").start().await;
    shop.kapr(&format!("rollout deployment/web --set limits.memory=1Gi {AT_ONCE}")).await.succeeds();
    resize_some_by_hand(&shop, 1, &json!({"requests": {"memory": "600Mi"}})).await;

    let output = shop.kapr("rollback deployment/web --yes -o json").await.exits_with(8);

    assert_eq!(["limits.memory=1Gi", "limits.memory=256Mi"].map(|limit| shop.pods_at("web", limit)), [1, 1]);
    assert!(!output.result()["next"].to_string().contains("evict"), "{}", output.result());
}

fn rule(kind: &str, spec: &Value) -> Value {
    json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": "cap", "namespace": NAMESPACE}, "spec": spec})
}

fn limit_range(max: &str) -> Value {
    rule("LimitRange", &json!({"limits": [{"type": "Container", "max": {"memory": max}}]}))
}

fn quota(hard: &str) -> Value {
    rule("ResourceQuota", &json!({"hard": {"limits.memory": hard}}))
}

/// Two pods go from 1Gi to 400Mi, and the namespace then gets a rule.
#[rstest]
#[case::low_maximum(limit_range("512Mi"), false)]
#[case::high_maximum(limit_range("1Gi"), true)]
#[case::small_quota(quota("1900Mi"), false)]
#[case::quota_without_room_for_a_third_pod(quota("2Gi"), true)]
#[tokio::test(start_paused = true)]
async fn a_rollback_leaves_a_workload_that_can_create_pods(
    #[case] rule: Value,
    #[case] is_admitted: bool,
    #[values("--persist=adopt", "")] persist: &str,
) {
    let shop =
        World::new().deployment("web", 2, "requests.cpu=500m,requests.memory=200Mi,limits.memory=1Gi").start().await;
    shop.kapr(&format!("rollout deployment/web --set requests.cpu=200m,limits.memory=400Mi {AT_ONCE} {persist}"))
        .await
        .succeeds();
    shop.sandbox.apply(rule).await.unwrap();
    shop.settle().await;

    let output = shop.kapr("rollback deployment/web --yes -o json").await.exits_with(if is_admitted { 0 } else { 4 });

    let template = shop.template_values("web");
    assert!(template.contains("requests.cpu=500m"), "{template}");
    assert_eq!(template.contains("limits.memory=1Gi"), is_admitted || persist.is_empty(), "{template}");
    assert!(!output.result()["next"].to_string().contains("evict"), "{}", output.result());
    if !persist.is_empty() {
        shop.assert_all_at("web", "requests.cpu=500m");
    }
}

/// The rollback comes while the first workload is running, or during the second.
#[rstest]
#[case::running(1, "rollback deployment/a --supersede --yes", false)]
#[case::finished(3, "rollback deployment/a --yes", false)]
#[case::only_aborted(1, "abort deployment/a --supersede --yes", true)]
#[tokio::test(start_paused = true)]
async fn a_fleet_stops_after_a_rollback(#[case] minutes: u64, #[case] line: &str, #[case] goes_on: bool) {
    let world =
        ["a", "b", "c"].into_iter().fold(World::new(), |world, name| world.deployment(name, 1, "requests.cpu=500m"));
    let shop = world.start().await;
    shop.recommend(&["a requests.cpu=200m", "b requests.cpu=200m", "c requests.cpu=200m"]);

    let mut fleet = shop.spawn("rollout -f shop.yaml --yes --parallel 1 --max-failed 0 --steps 100% --pause 2m");
    fleet.run_for(Duration::from_mins(minutes)).await;
    fleet.during(shop.kapr(line)).await.succeeds();
    let output = fleet.end().await.exits_with(8);

    assert_eq!(shop.pods_at("c", "requests.cpu=200m"), usize::from(goes_on));
    assert_eq!(output.stdout.contains("the same command without deployment/a"), !goes_on, "{}", output.stdout);
}

#[tokio::test(start_paused = true)]
async fn a_fleet_waits_to_see_what_a_takeover_wants() {
    let shop =
        World::new().deployment("a", 1, "requests.cpu=500m").deployment("b", 1, "requests.cpu=500m").start().await;
    shop.recommend(&["a requests.cpu=200m", "b requests.cpu=200m"]);
    let mut fleet = shop.spawn("rollout -f shop.yaml --yes --parallel 1 --max-failed 0 --steps 100% --pause 2m");
    fleet.run_for(Duration::from_mins(1)).await;

    let mut rollback = shop.spawn("rollback deployment/a --supersede --yes");
    rollback.run_for(Duration::from_millis(500)).await;
    fleet.run_for(Duration::from_secs(12)).await;
    let (fleet, rollback) = tokio::join!(fleet.end(), rollback.end());

    rollback.succeeds();
    fleet.exits_with(8);
    shop.assert_all_at("b", "requests.cpu=500m");
}

#[tokio::test(start_paused = true)]
async fn a_return_to_the_start_names_the_oldest_run_that_is_left() {
    let shop = World::new().deployment("web", 1, "requests.cpu=100m").start().await;
    for number in 1..=14 {
        shop.kapr(&format!("rollout deployment/web --set requests.cpu={}m {AT_ONCE}", 100 + number)).await.succeeds();
    }

    let output = shop.kapr("rollback deployment/web --to-run 0 --yes").await.succeeds();

    let named = output.stderr.split_whitespace().skip_while(|word| *word != "before").nth(2).unwrap();
    shop.assert_all_at("web", &format!("requests.cpu={}m", 100 + named.parse::<u64>().unwrap() - 1));
}
