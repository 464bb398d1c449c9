//! `evict` and `respond`: `--off-target`, interrupted evictions, and errors.

use rstest::rstest;

use super::{assert_contains, roll_out, web};
use crate::command_line::text;

#[rstest]
#[case::off_target("evict -l app=web --off-target --yes", &["cannot be used with", "--off-target"])]
#[case::invalid("respond --name=acme.io/x --exec=true -l 'app in (web'", &["invalid selector \"app in (web\""])]
#[tokio::test(start_paused = true)]
async fn an_unusable_selector_is_refused_at_the_start(#[case] line: &str, #[case] phrases: &[&str]) {
    web(1).start().await.kapr(line).await.fails_with(2, phrases);
}

const DB_POD: &str = "
apiVersion: v1
kind: Pod
metadata: {name: db-0, namespace: shop, labels: {app: db}}
spec: {containers: [{name: app, image: x}]}
";

#[tokio::test(start_paused = true)]
async fn orphaned_requests_are_deleted_and_a_reused_name_is_skipped() {
    let shop = web(3).manifest(DB_POD).start().await;
    // `start` gives all processes the same operator, who may resume the evictions.
    // No controller processes the requests, and each process is killed once it has made its own.
    for (target, count) in [("pod/db-0", 1), ("deploy/web", 2)] {
        let requested = shop.until("it is requested", |view| view.list("evictionrequests", "shop").len() == count);
        shop.start(&format!("evict {target} --mode=request --yes")).during(requested).await;
    }
    for request in shop.list("evictionrequests") {
        shop.delete(&format!("pods/{}", text(&request["spec"]["target"]["pod"]["name"]))).await;
    }
    shop.settle().await;
    shop.sandbox.apply_yaml(DB_POD).await.unwrap();
    shop.settle().await;

    // The first run resumes the old pod's eviction. Only the second evicts the new pod.
    let resumed = shop.start("evict pod/db-0 --mode=drive --yes").end().await.succeeds();
    assert_contains(&resumed.stderr, &["pod db-0 was replaced since the interrupted eviction"]);
    assert_eq!(shop.get("pods", "db-0")["status"]["phase"], "Running");

    shop.start("evict pod/db-0 --mode=drive --yes").end().await.succeeds();
    assert_eq!(shop.pods("db"), [] as [serde_json::Value; 0]);
    assert_eq!(shop.list("evictionrequests"), [] as [serde_json::Value; 0]);
}

/// Each of these fails before it starts.
#[rstest]
#[case::missing_pod("evict pod/nope --yes", 7)]
#[case::no_run("abort deploy/web --yes", 7)]
#[case::unconfirmed("rollout deploy/web --requests cpu=150m", 2)]
#[tokio::test(start_paused = true)]
async fn json_output_always_ends_with_an_exit_code(#[case] line: &str, #[case] code: u8) {
    let shop = web(1).start().await;
    let last = shop.kapr(&format!("{line} -o json")).await.exits_with(code).events().pop().unwrap();
    assert_eq!(last["kind"], "Error");
    assert_eq!(last["exitCode"], code);
}

#[rstest]
#[case::the_last_pod(1)]
#[case::the_first_of_two(2)]
#[tokio::test(start_paused = true)]
async fn off_target_stops_at_a_replacement_that_is_off_target(#[case] off_target: usize) {
    let shop = web(3).start().await;
    roll_out(&shop, "--requests cpu=20m --persist=adopt").await.succeeds();
    shop.sandbox.behave("shop", "", |behavior| behavior.new_pod_cpu_floor = Some(50));
    for pod in &shop.pod_names("web")[..off_target] {
        shop.kapr(&format!("evict pod {pod} --yes")).await.succeeds();
    }
    shop.settle().await;

    let output = shop.kapr("evict deploy/web --off-target --yes -o json").await.exits_with(8);
    let result = output.stdout.lines().last().unwrap();
    assert_contains(result, &["is off target too: it lacks app: requests.cpu 20m"]);
    assert_eq!(result.matches("Stays").count(), off_target - 1, "{result}");
}
