//! `report`, and the Events of runs.

use serde_json::json;

use super::{QUICK, assert_contains, assert_printable, document, web};
use crate::command_line::text;
use crate::world::resources;

#[tokio::test(start_paused = true)]
async fn totals_are_the_sum_of_the_histories() {
    let app = json!({"name": "app", "image": "x", "resources": resources("requests.cpu=300m,requests.memory=1Gi")});
    let proxy = json!({"name": "proxy", "image": "x", "resources": resources("requests.cpu=50m")});
    let shop =
        web(3).deployment("api", 2, "").with_template(&json!({"spec": {"containers": [app, proxy]}})).start().await;
    for change in
        ["deploy/web --set app=requests.cpu=150m", "deploy/api --set app=requests.cpu=100m,requests.memory=512Mi"]
    {
        shop.kapr(&format!("rollout {change} {QUICK} --reason=<script>")).await.succeeds();
    }

    let history = &document(&shop, "history deploy/api").await["runs"][0];
    assert_eq!(history["before"], json!([{"pods": 2, "values": {"app": app["resources"]}}]));
    assert_eq!(history["target"], json!({"app": resources("requests.cpu=100m,requests.memory=512Mi")}));

    // `history` omits the unchanged proxy, but the report counts whole pods.
    let totals = &document(&shop, "report").await["totals"];
    let change = &totals["change"];
    assert_eq!(change["cpuMillicores"]["before"], 3 * 100 + 2 * (300 + 50));
    assert_eq!(change["cpuMillicores"]["after"], 3 * 150 + 2 * (100 + 50));
    assert_eq!(change["memoryBytes"]["before"], (3 * 64 + 2 * 1024_u64) << 20);
    assert_eq!(change["memoryBytes"]["after"], (3 * 64 + 2 * 512_u64) << 20);
    assert_eq!(change["pods"], 5);
    assert_eq!(totals["unknown"], 0);

    // 3 pods request 50m more each, at 25 EUR per core. The last phrase is the escaped `--reason`.
    let page = shop.kapr("report deploy/web --cpu-price=25 --currency=EUR").await.succeeds().stdout;
    assert!(page.starts_with("<!doctype html>"), "{page}");
    let undo = "kubectl kapr rollback deployment/web -n shop";
    assert_contains(&page, &["0.15 cores added", "3.75 EUR more", undo, "&#60;script&#62;"]);
    assert_printable(&page);

    let markdown = shop.kapr("report -A -o markdown").await.succeeds().stdout;
    assert_contains(&markdown, &["2 of 2 workloads have new values."]);
    shop.kapr("report deploy/web --run=7").await.fails_with(7, &["deployment/web", "has no run 7; recorded runs: 1"]);
}

#[tokio::test(start_paused = true)]
async fn invalid_report_requests_get_clear_errors() {
    let shop = web(1).start().await;
    let no_run = ["no run of deployment/web in namespace \"shop\"", "kubectl kapr rollout deployment/web"];
    for (arguments, code, phrases) in [
        ("deploy/web", 7, &no_run[..]),
        ("deploy/none", 7, &["deployment \"none\" not found"]),
        ("", 7, &["no runs are recorded in namespace \"shop\"", "-A"]),
        ("--run=1", 2, &["--run requires a workload"]),
        ("-A deploy/web", 2, &["-A cannot be used with a workload name"]),
        ("--currency=EUR", 2, &["--cpu-price"]),
        ("--cpu-price=-1 --currency=EUR", 2, &["--cpu-price", "expected an amount of money"]),
        ("-o wide", 2, &["\"wide\", allowed formats are: html,markdown,json,yaml"]),
    ] {
        shop.kapr(&format!("report {arguments}")).await.fails_with(code, phrases);
    }

    let expected = "unable to match a printer suitable for the output format \"markdown\", allowed formats are: table,wide,json,yaml";
    for verb in ["history", "status", "rollout"] {
        shop.kapr(&format!("{verb} deploy/web -o markdown")).await.fails_with(2, &[expected]);
    }
    shop.assert_untouched();
}

#[tokio::test(start_paused = true)]
async fn runs_emit_events_on_the_workload() {
    let shop = web(2).start().await;
    for (command, code) in [
        ("rollout --requests cpu=150m --steps=1,100% --pause=manual --min-ready=0s", 9),
        ("resume", 0),
        ("adopt", 0),
        ("rollout --requests cpu=500", 3),
    ] {
        shop.kapr(&format!("{command} deploy/web --yes")).await.exits_with(code);
        shop.settle().await;
    }

    let mut events = shop.list("events");
    events.retain(|event| event["source"]["component"] == "kubectl-kapr");
    // Each process estimates the server's clock to about a second, so timestamps do not order the Events.
    events.sort_by_key(|event| event["reason"].to_string());
    let reasons = events.iter().map(|event| text(&event["reason"])).collect::<Vec<_>>();
    assert_eq!(reasons, ["RunAdopted", "RunAwaitingApproval", "RunFailed", "RunStarted", "RunStarted", "RunValidated"]);
    for event in events {
        assert_eq!(event["type"] == "Warning", event["reason"] == "RunFailed", "{event}");
        assert_eq!(event["involvedObject"]["uid"], shop.get("deployments", "web")["metadata"]["uid"]);
    }
}
