//! The analysis against a real kubelet and Prometheus, on busy pods whose CPU limit changes.
//!
//! The scrape timeout is two seconds. A node too loaded to respond in time has no series, and these tests fail.

use jiff::Timestamp;
use kapr::core::record::run::cause::Cause;
use kapr::core::record::run::outcome::RunOutcome;
use kapr::metrics::Metrics as _;
use rstest::rstest;
use serde_json::{Value, json};

use super::Version::{self, V1_38};
use super::workloads::{deployment, script, workload};
use super::{Running, TestNamespace, wait_for};
use crate::metrics::prometheus_client;
use crate::support::cpu_load;

/// The node refreshes its counters every second, so a collection lag of 3 s is enough.
const ANALYSIS_FLAGS: [&str; 2] = ["--lookback=30s", "--collection-lag=3s"];

/// No throttling is severe against this threshold alone, so a failure always takes two measurements.
const NEVER_SEVERE: [&str; 2] = ["--analyze=cpu-throttling:0.4", "--control=none"];

const LOOKBACK_SECONDS: i32 = 30;
/// The lookback plus the collection lag. The settle gate, which delays the first measurement after a resize, waits this
/// long plus one scrape interval.
const SETTLE_SECONDS: u32 = 33;
/// Seconds of data before a rollout that is compared with the pods' baseline.
const BASELINE_SECONDS: u32 = SETTLE_SECONDS + 5;
/// Seconds of data before a rollout that needs no baseline, only a few scrapes.
const WARMUP_SECONDS: u32 = 8;

/// Pods with this CPU limit that work in bursts of 20 ms, about four times a second. A limit of 20m throttles most
/// periods, even on a contended node; 400m never does.
fn busy_deployment(pods: usize, limit: &str) -> Value {
    let mut app = script("app", &cpu_load::bursts(200));
    app["resources"] = json!({"requests": {"cpu": "10m", "memory": "8Mi"}, "limits": {"cpu": limit, "memory": "16Mi"}});
    workload("Deployment", "web", pods, vec![app])
}

/// Starts a workload and waits until Prometheus has `seconds` of data for each container. It polls instead of sleeping,
/// because an overloaded node misses scrapes.
fn start(ns: &TestNamespace, manifest: &Value, pods: usize, seconds: u32) {
    ns.start(manifest, pods);
    let prometheus = prometheus_client(&ns.prometheus(), |_| {});
    let query = format!(
        "container_cpu_usage_seconds_total{{namespace=\"{}\",pod=~\"web-.*\",container=\"app\"}}[10m]",
        ns.namespace
    );
    let runtime = tokio::runtime::Runtime::new().unwrap();
    wait_for("counters of the pods", || {
        let now = Timestamp::now();
        let response = runtime.block_on(prometheus.instant_query(&query, now)).ok()?;
        let complete = response.series.iter().filter(|series| {
            series.summary.samples >= 3 && now.duration_since(series.summary.first.at).as_secs() >= seconds.into()
        });
        (complete.count() == pods).then_some(())
    });
}

fn analyze(ns: &TestNamespace, set: &str, extra_args: &[&str]) -> Running {
    let url = format!("--prometheus-url={}", ns.prometheus());
    let has_evaluator = extra_args.iter().any(|argument| argument.starts_with("--analyze"));
    let evaluator: &[&str] = if has_evaluator { &[] } else { &["--analyze=cpu-throttling"] };
    ns.spawn_rollout("web", set, &[&ANALYSIS_FLAGS[..], &[&url], evaluator, extra_args].concat())
}

fn measurements_in(events: &[Value]) -> Vec<Value> {
    events.iter().filter(|event| event["kind"] == "Looked").map(|event| event["look"].clone()).collect()
}

fn verdicts(measurements: &[Value]) -> Vec<&str> {
    measurements.iter().map(|measurement| measurement["outcome"]["verdict"].as_str().unwrap_or("Error")).collect()
}

fn time(value: &Value) -> Timestamp {
    value.as_str().unwrap().parse().unwrap()
}

/// Seconds from one event to another.
fn seconds_between(from: Timestamp, to: Timestamp) -> f64 {
    to.duration_since(from).as_secs_f64()
}

fn number(value: &Value) -> f64 {
    value.as_f64().or_else(|| value.as_str()?.parse().ok()).unwrap_or_else(|| panic!("no number: {value}"))
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn a_lowered_limit_fails_and_is_denied(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "lowered");
    start(&ns, &busy_deployment(3, "400m"), 3, BASELINE_SECONDS);
    let output = analyze(&ns, "app=limits.cpu=20m", &["--steps=1,100%", "--force"]).wait().expect(3);
    let measurements = measurements_in(&output.events());
    // Whether the throttling is severe depends on the node's load.
    let needed = if measurements[0]["severe"] == true { 1 } else { 2 };
    assert_eq!(verdicts(&measurements), vec!["Fail"; needed], "{measurements:#?}");
    let times = measurements.iter().map(|measurement| time(&measurement["at"])).collect::<Vec<_>>();
    let are_apart = |pair: &[Timestamp]| pair[1].duration_since(pair[0]).as_secs() >= i64::from(LOOKBACK_SECONDS);
    assert!(times.windows(2).all(are_apart), "windows overlap: {times:?}");
    for measurement in &measurements {
        assert_eq!(
            (&measurement["canary"]["pods"], &measurement["control"]["pods"]),
            (&json!(1), &json!(2)),
            "{measurement:#}"
        );
        assert!(number(&measurement["canary"]["mean"]) > 0.4, "{measurement:#}");
        assert!(number(&measurement["control"]["mean"]) < 0.1, "{measurement:#}");
        assert!(number(&measurement["canary"]["past"]) < 0.1, "wrong baseline: {measurement:#}");
        assert_eq!(measurement["threshold"], json!(0.25), "{measurement}");
    }
    let result = output.result();
    assert_eq!((&result["outcome"], &result["cause"]["reason"]), (&json!("RolledBack"), &json!("Analysis")));
    ns.assert_all_at("web", "limits.cpu", "400m");
    // One pod was resized and rolled back, which took its generation from 1 to 3.
    let resized = ns.pods("web").iter().filter(|pod| pod.json["metadata"]["generation"] == 3).count();
    assert_eq!(resized, 1);
    assert_eq!(ns.holder("web"), None);
    assert_failure_recorded(&ns, &times);
    // The denied revision is refused.
    let rerun = analyze(&ns, "app=limits.cpu=20m", &["--steps=1,100%"]).wait().expect(7);
    assert!(rerun.stderr.contains("denied"), "{}", rerun.stderr);
}

/// Checks a failure's samples, query, times and threshold in the record and in `history`.
fn assert_failure_recorded(ns: &TestNamespace, times: &[Timestamp]) {
    let record = ns.record("deployment-web");
    assert_eq!(record.compacted.denied.len(), 1);
    let run = record.run.as_ref().unwrap();
    let kapr::core::record::journal::Stage::Ended { outcome: RunOutcome::RolledBack { cause }, .. } = &run.stage else {
        panic!("{:?}", run.stage)
    };
    let Cause::Analysis { evaluator, message, query, seen, .. } = cause else { panic!("{cause:?}") };
    assert_eq!((evaluator.as_str(), &seen[..]), ("cpu-throttling", times));
    // Only a severe measurement fails the run alone, and it names its own cutoff.
    let cutoff = if times.len() == 1 { "% (severe above " } else { "% (allowed " };
    assert!(message.starts_with("1 of 1 pods failed: web-") && message.contains(cutoff), "{message}");
    let selector = format!("namespace=\"{}\"", ns.namespace);
    assert!(query.contains(&selector) && query.ends_with("[30s]"), "{query}");

    let history = ns.kapr(&["history", "deploy/web", "--run=1", "-o=json"]).expect(0);
    let history: Value = serde_json::from_str(&history.stdout).unwrap();
    let recorded = &history["runs"][0]["steps"][0]["looks"];
    assert_eq!(verdicts(recorded.as_array().unwrap()), vec!["Fail"; times.len()]);
    let pod = &recorded[0]["pods"][0];
    // `whole` is the number of CFS periods in the window.
    assert!(number(&pod["value"]) > 0.3 && pod["whole"].as_u64() >= Some(100), "{pod}");
    let text = ns.kapr(&["history", "deploy/web", "--run=1"]).expect(0).stdout;
    assert!(text.contains("cpu-throttling") && text.contains("yes, by this run"), "{text}");
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn a_raised_limit_passes(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "raised");
    start(&ns, &busy_deployment(2, "20m"), 2, BASELINE_SECONDS);
    let output = analyze(&ns, "app=limits.cpu=400m", &["--steps=1"]).wait().expect(0);
    let measurements = measurements_in(&output.events());
    assert_eq!(verdicts(&measurements), ["Pass"], "{measurements:#?}");
    assert!(
        number(&measurements[0]["canary"]["mean"]) < 0.1 && number(&measurements[0]["canary"]["past"]) > 0.4,
        "{measurements:#?}"
    );
    assert_eq!(ns.count_at("web", "limits.cpu", "400m"), 1);
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn an_already_throttled_workload_that_stays_the_same_passes(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "throttled");
    // Throttling is far above the threshold both before and after this harmless change.
    start(&ns, &busy_deployment(4, "20m"), 4, BASELINE_SECONDS);
    let output = analyze(&ns, "app=limits.memory=20Mi", &["--steps=2,100%"]).wait().expect(0);
    let measurements = measurements_in(&output.events());
    // Only the first step has a control group. Node contention may make a measurement inconclusive, but none may fail.
    let actual = verdicts(&measurements);
    assert!(!actual.contains(&"Fail") && actual.last() == Some(&"Pass"), "{measurements:#?}");
    assert!(number(&measurements[0]["canary"]["mean"]) > 0.25, "{measurements:#?}");
    let control = |measurement: Option<&Value>| measurement.map(|measurement| measurement["control"]["pods"].clone());
    assert_eq!((control(measurements.first()), control(measurements.last())), (Some(json!(2)), Some(Value::Null)));
    ns.assert_all_at("web", "limits.memory", "20Mi");
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn without_a_limit_the_evaluator_is_skipped_with_a_warning(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "unlimited");
    start(&ns, &deployment("web", 2), 2, WARMUP_SECONDS);
    let output = analyze(&ns, "app=requests.cpu=25m", &["--steps=1"]).wait().expect(0);
    assert!(output.stderr.contains("cpu-throttling applies to none of the current pods"), "{}", output.stderr);
    let measurements = measurements_in(&output.events());
    assert_eq!(verdicts(&measurements), ["Skipped"]);
    assert_eq!(measurements[0]["pods"][0]["state"], "NotApplicable");
    let notices = output.of_kind("Notice");
    let reported = |notice: &Value| notice["message"].as_str().unwrap().contains("and was skipped");
    assert!(notices.iter().any(reported), "{notices:?}");
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn windows_that_are_too_short_are_refused_before_anything_is_changed(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "short");
    start(&ns, &busy_deployment(1, "400m"), 1, WARMUP_SECONDS);
    let refused = |flags: &[&str]| analyze(&ns, "app=limits.cpu=200m", flags).wait().expect(7).stderr;
    let lag = refused(&["--collection-lag=30s"]);
    assert!(lag.contains("use --lookback 2m or more"), "{lag}");
    // The scrape interval is measured, not configured.
    let interval = refused(&["--lookback=3s", "--collection-lag=0s"]);
    assert!(interval.contains("scrapes these pods every") && interval.contains("use --lookback"), "{interval}");
    let no_url = ns.rollout("web", "app=limits.cpu=200m", &["--analyze=cpu-throttling"]).expect(7).stderr;
    assert!(no_url.contains("--prometheus-url"), "{no_url}");
    assert!(ns.pods("web").iter().all(|pod| pod.json["metadata"]["generation"] == 1), "nothing was changed");
    assert!(ns.try_kubectl(&["get", "configmap", "kapr-deployment-web"], "").is_err(), "nothing was recorded");
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn the_threshold_alone_fails_on_the_first_measurement(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "threshold");
    start(&ns, &busy_deployment(2, "400m"), 2, WARMUP_SECONDS);
    let threshold_only = ["--steps=1", "--control=none", "--looks=1", "--force"];
    let output = analyze(&ns, "app=limits.cpu=20m", &threshold_only).wait().expect(3);
    let measurements = measurements_in(&output.events());
    assert_eq!(
        (verdicts(&measurements), &measurements[0]["control"]),
        (vec!["Fail"], &Value::Null),
        "{measurements:#?}"
    );
    ns.assert_all_at("web", "limits.cpu", "400m");
}

/// Where in the analysis the process is killed.
#[derive(Clone, Copy, PartialEq, Debug)]
enum KillPoint {
    Pause,
    SettleGate,
    BetweenMeasurements,
}

/// Seconds allowed for the resumed process to act when it has nothing to wait for.
const MAX_REACTION_SECONDS: f64 = 15.0;

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn resume_after_a_kill_repeats_no_wait(
    #[values(KillPoint::Pause, KillPoint::SettleGate, KillPoint::BetweenMeasurements)] kill_point: KillPoint,
    #[values(V1_38)] version: Version,
) {
    let ns = TestNamespace::open(version, "killed-analysis");
    start(&ns, &busy_deployment(2, "400m"), 2, WARMUP_SECONDS);
    let pause = if kill_point == KillPoint::Pause { "--pause=75s" } else { "--pause=1s" };
    let mut running =
        analyze(&ns, "app=limits.cpu=20m", &[&["--steps=1", "--force", pause], &NEVER_SEVERE[..]].concat());
    let waits_for = |event: &Value, reason: &str| event["kind"] == "Waiting" && event["on"]["reason"] == reason;
    running.wait_event(&format!("{kill_point:?}"), |event| match kill_point {
        KillPoint::Pause => waits_for(event, "Pause"),
        KillPoint::SettleGate => waits_for(event, "Settling"),
        KillPoint::BetweenMeasurements => waits_for(event, "SecondLook"),
    });
    let killed = running.kill();
    let before_kill = measurements_in(&killed.events());
    let at_target = time(&killed.of_kind("StepAtTarget")[0]["at"]);

    let mut running = ns.spawn(&["resume", "deployment/web", "--yes", "-o=json"]);
    let taken_over = time(&running.wait_event("the takeover", |event| event["kind"] == "Started")["at"]);
    let measured = time(&running.wait_event("a measurement", |event| event["kind"] == "Looked")["look"]["at"]);
    match kill_point {
        // The pause ends on its original schedule. The settle gate ran concurrently and is open by then.
        KillPoint::Pause => {
            let waited = seconds_between(at_target, measured);
            assert!((74.0..75.0 + MAX_REACTION_SECONDS).contains(&waited), "{waited} s after the step was at target");
        }
        // The settle gate opened before the lease expired.
        KillPoint::SettleGate => {
            assert!(seconds_between(at_target, taken_over) > f64::from(SETTLE_SECONDS));
            assert!(
                seconds_between(taken_over, measured) < MAX_REACTION_SECONDS,
                "{} s",
                seconds_between(taken_over, measured)
            );
        }
        KillPoint::BetweenMeasurements => {
            assert!(
                seconds_between(taken_over, measured) < MAX_REACTION_SECONDS,
                "{} s",
                seconds_between(taken_over, measured)
            );
            assert_eq!(verdicts(&before_kill), ["Fail"]);
            let resumed = running.wait().expect(3);
            let after_resume = measurements_in(&resumed.events());
            assert_eq!(verdicts(&after_resume), ["Fail"], "the measurement from before the kill is not repeated");
            let seen = &resumed.result()["cause"]["seen"];
            assert_eq!(*seen, json!([before_kill[0]["at"], after_resume[0]["at"]]));
            assert_eq!(ns.last_run("web").steps[0].measurements.len(), 2);
            ns.assert_all_at("web", "limits.cpu", "400m");
        }
    }
}

/// Starts a host-network pod and a Service for Prometheus, which listens only on the node's 127.0.0.1. The service
/// proxy needs the port `relay`, which the pod relays to Prometheus; a port-forward reaches it directly on the port
/// `web`. Returns the Service as `NAMESPACE/NAME`.
fn start_relay(ns: &TestNamespace) -> String {
    let prometheus_port = ns.prometheus().rsplit(':').next().unwrap().parse::<u16>().unwrap();
    let relay_port = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let relay = script("app", &format!("exec nc -ll -p {relay_port} -e nc 127.0.0.1 {prometheus_port}"));
    let mut relay_deployment = workload("Deployment", "relay", 1, vec![relay]);
    relay_deployment["spec"]["template"]["spec"]["hostNetwork"] = true.into();
    ns.start(&relay_deployment, 1);
    let ports = json!([{"name": "relay", "port": 80, "targetPort": relay_port},
        {"name": "web", "port": 81, "targetPort": prometheus_port}]);
    ns.apply(&json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "relay"},
        "spec": {"selector": {"app": "relay"}, "ports": ports}}));
    format!("{}/relay", ns.namespace)
}

#[rstest]
#[case::proxy("proxy", "relay")]
#[case::port_forward("port-forward", "web")]
#[ignore = "needs a cluster: tests/cluster test"]
fn prometheus_is_reached_through_the_api_server(
    #[case] via: &str,
    #[case] port: &str,
    #[values(V1_38)] version: Version,
) {
    let ns = TestNamespace::open(version, "relay");
    let service = format!("--prometheus-service={}:{port}", start_relay(&ns));
    start(&ns, &busy_deployment(2, "400m"), 2, WARMUP_SECONDS);
    let via = format!("--prometheus-via={via}");
    let flags = [&ANALYSIS_FLAGS[..], &[&service, &via, "--analyze=cpu-throttling", "--steps=1"]].concat();
    let output = ns.rollout("web", "app=limits.memory=20Mi", &flags).expect(0);
    assert_eq!(verdicts(&measurements_in(&output.events())), ["Pass"]);
}
