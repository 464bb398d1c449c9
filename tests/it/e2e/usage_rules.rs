//! The usage queries that separate one kind of load from another, on a real Prometheus: one workload for each, with two
//! days of samples.

use std::fmt::Write as _;
use std::ops::Range;
use std::time::Duration;

use jiff::Timestamp;
use kapr::core::analysis::usage::{Figure, UsageTarget};
use kapr::core::model::workload::{WorkloadKind, WorkloadRef};

use super::usage::{read, start_prometheus};

/// Times are minutes since the start of the period.
const END: i32 = 48 * 60;
const CPU: &str = "container_cpu_usage_seconds_total";
const WORKLOADS: [&str; 9] = ["starts", "percpu", "release", "sidecar", "early", "moved", "workers", "gap", "outage"];

fn openmetrics_text(start: i64) -> String {
    let mut out = String::new();
    let mut series = |metric: &str, pod: &str, labels: &str, minutes: Range<i32>, value: &dyn Fn(i32) -> f64| {
        for minute in minutes {
            let (value, at) = (value(minute), start + i64::from(minute) * 60);
            let _ =
                writeln!(out, "{metric}{{namespace=\"shop\",pod=\"{pod}\",container=\"app\"{labels}}} {value} {at}");
        }
    };
    // A pod starts every hour, and uses 2 cores for two minutes and then 50m.
    for hour in 0..48 {
        let cpu_seconds = |minute: i32| f64::from((minute - hour * 60).min(2) * 117 + (minute - hour * 60) * 3);
        series(CPU, &format!("starts-{hour}"), "", hour * 60..END.min(hour * 60 + 120), &cpu_seconds);
    }
    // Beside an idle pod, a worker uses 900m for eight minutes of every half hour.
    series(CPU, "workers-0", "", 0..END, &|minute| f64::from(6000 + minute));
    for start in (25..END - 10).step_by(30) {
        series(CPU, &format!("workers-{start}"), "", start..start + 9, &|minute| f64::from((minute - start) * 54));
    }
    // A child process was killed, the limit was raised, and later two hours were not scraped.
    for minutes in [0..1800, 1920..END] {
        series("container_oom_events_total", "gap-0", "", minutes, &|minute| f64::from(minute >= 600));
    }
    let limit = |minute| if minute < 900 { 5e8 } else { 1e9 };
    series("kube_pod_container_resource_limits", "gap-0", ",resource=\"memory\"", 0..END, &limit);
    // Two CPUs at 100m each, under two jobs.
    for labels in ["cpu00\",job=\"a", "cpu01\",job=\"a", "cpu00\",job=\"b", "cpu01\",job=\"b"] {
        series(CPU, "percpu-0", &format!(",cpu=\"{labels}\""), 0..END, &|minute| f64::from(minute * 6));
    }
    // From 100m to 1100m, 90 minutes ago.
    series(CPU, "release-0", "", 0..END, &|minute| f64::from(minute * 6 + (minute + 90 - END).max(0) * 60));
    let killed = ",reason=\"OOMKilled\"";
    let (restarts, reason) = ("container_status_restarts_total", "container_status_last_terminated_reason");
    series(&format!("kube_pod_init_{restarts}"), "sidecar-0", "", 0..END, &|minute| f64::from(minute >= 600));
    series(&format!("kube_pod_init_{reason}"), "sidecar-0", killed, 600..END, &|_| 1.0);
    series("kube_pod_init_container_resource_limits", "sidecar-0", ",resource=\"memory\"", 0..END, &|_| 5e8);
    // A new pod was killed before its first scrape, and no series has its start time.
    series(&format!("kube_pod_{restarts}"), "early-0", "", 0..600, &|_| 0.0);
    series(&format!("kube_pod_{restarts}"), "early-1", "", 600..END, &|_| 1.0);
    series(&format!("kube_pod_{reason}"), "early-1", killed, 600..END, &|_| 1.0);
    // An old kill, whose series begin anew when kube-state-metrics moves.
    for (instance, minutes) in [(",instance=\"a\"", -120..600), (",instance=\"b\"", 610..END)] {
        series(&format!("kube_pod_{restarts}"), "moved-0", instance, minutes.clone(), &|_| 1.0);
        series(&format!("kube_pod_{reason}"), "moved-0", &format!("{instance}{killed}"), minutes, &|_| 1.0);
    }
    // A kill during three hours without kube-state-metrics.
    for minutes in [0..600, 780..END] {
        series(&format!("kube_pod_{restarts}"), "outage-0", ",uid=\"u\"", minutes, &|minute| f64::from(minute >= 700));
    }
    series(&format!("kube_pod_{reason}"), "outage-0", &format!(",uid=\"u\"{killed}"), 780..END, &|_| 1.0);
    out + "# EOF\n"
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a cluster: tests/cluster test"]
async fn starts_split_series_recent_usage_and_oom_kills_are_told_apart() {
    let (folder, span) = (tempfile::tempdir().unwrap(), Duration::from_hours(48));
    let now = Timestamp::from_second(Timestamp::now().as_second() / 3600 * 3600).unwrap();
    let (_server, url) = start_prometheus(folder.path(), &openmetrics_text((now - span).as_second())).await;
    let targets = WORKLOADS.map(|name| {
        let workload = WorkloadRef { kind: WorkloadKind::StatefulSet, namespace: "shop".into(), name: name.into() };
        let mut target = UsageTarget::for_history(&workload, span);
        target.figures.extend([Figure::Levels, Figure::RecentLevels, Figure::CpuStartup, Figure::ChildOomKills]);
        target
    });
    let usage = read(&url, &targets, now).await;
    let [starts, per_cpu, release, sidecar, early, moved, workers, gap, outage] =
        std::array::from_fn(|index| usage[index].summary("app"));

    assert!(starts.cpu_p95 == Some(50) && starts.cpu_startup > Some(700), "{starts:?}");
    // A worker has one rate of 900m and a partial one, between which its percentile interpolates.
    assert!(matches!(workers.cpu_p95, Some(880..=900)), "{workers:?}");
    assert_eq!(gap.oom_limit, Some(500_000_000));
    assert_eq!(per_cpu.cpu_p95, Some(200));
    assert_eq!((release.cpu_p95, release.cpu_recent), (Some(100), Some(1100)));
    assert_eq!((sidecar.oom_kills, sidecar.oom_limit), (Some(1), Some(500_000_000)));
    assert_eq!((outage.oom_kills, outage.oom_limit), (Some(1), None));
    assert_eq!((early.oom_kills, moved.oom_kills), (Some(1), Some(0)));
}
