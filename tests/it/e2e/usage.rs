//! Usage history from a real Prometheus loaded with a known week: a one-minute peak, a burst, a day without data, a
//! restart, a replaced pod, an OOM kill before the week, throttling, and every series duplicated.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use kapr::core::analysis::source::PrometheusSource;
use kapr::core::analysis::usage::{Figure, UsageReader, UsageRisk, UsageTarget, WorkloadUsage};
use kapr::core::model::workload::{WorkloadKind, WorkloadRef};
use kapr::metrics::Metrics as _;
use kapr::source::set;

use crate::metrics::prometheus_client;

const MINUTE: i64 = 60;
const DAY: i64 = 24 * 60 * MINUTE;
const MIB: i64 = 1 << 20;

/// A Prometheus process, killed on drop.
pub(super) struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

/// One pod's lifetime, and its CPU (millicores), memory (bytes) and restart count as functions of time. All times are
/// seconds since the start of the week.
struct PodHistory {
    pod: &'static str,
    created: i64,
    deleted: i64,
    cpu: fn(i64) -> i64,
    memory: fn(i64) -> i64,
    restarts: fn(i64) -> i64,
}

const MEMORY_PEAK: i64 = 4 * DAY + 37 * MINUTE;
const CPU_BURST: std::ops::Range<i64> = 2 * DAY..2 * DAY + 60 * MINUTE;
/// There are no samples for the sixth day.
const GAP: std::ops::Range<i64> = 5 * DAY..6 * DAY;

const PODS: [PodHistory; 2] = [
    PodHistory {
        pod: "web-5d5f9d9f6c-ccccc",
        created: 0,
        deleted: 3 * DAY,
        cpu: |at| if CPU_BURST.contains(&at) { 400 } else { 100 },
        memory: |_| 50 * MIB,
        restarts: |_| 3,
    },
    PodHistory {
        pod: "web-5d5f9d9f6c-bbbbb",
        created: 3 * DAY,
        deleted: 7 * DAY,
        cpu: |_| 100,
        memory: |at| if at == MEMORY_PEAK { 200 * MIB } else { 60 * MIB },
        restarts: |at| i64::from(at > MEMORY_PEAK),
    },
];

fn openmetrics_text(week_start: i64) -> String {
    let mut out = String::new();
    // Writes one sample a minute, under two jobs. `value` gets the pod, the time and the series' running sum.
    let mut family = |name: &str, kind: &str, value: &dyn Fn(&PodHistory, i64, &mut f64) -> f64| {
        let _ = writeln!(out, "# TYPE {name} {kind}");
        let suffix = if kind == "counter" { "_total" } else { "" };
        for job in ["one", "two"] {
            for history in &PODS {
                let mut sum = 0.0;
                for at in (history.created..history.deleted).step_by(60).filter(|at| !GAP.contains(at)) {
                    let labels = format!("namespace=\"shop\",pod=\"{}\",container=\"app\",job=\"{job}\"", history.pod);
                    let value = value(history, at, &mut sum);
                    let _ = writeln!(out, "{name}{suffix}{{{labels}}} {value} {}", week_start + at);
                }
            }
        }
    };
    #[expect(clippy::cast_precision_loss, reason = "small numbers")]
    let float = |value: i64| value as f64;
    family("container_cpu_usage_seconds", "counter", &|history, at, sum| {
        *sum += float((history.cpu)(at)) * 60.0 / 1000.0;
        *sum
    });
    family("container_memory_working_set_bytes", "gauge", &|history, at, _| float((history.memory)(at)));
    family("kube_pod_container_status_restarts", "counter", &|history, at, _| float((history.restarts)(at)));
    // Nonzero from each pod's first sample. Only the second pod's series starts during the week.
    family("container_oom_events", "counter", &|history, _, _| float(1 + history.created / DAY));
    // Half of the periods are throttled on the first day, and none after it.
    family("container_cpu_cfs_periods", "counter", &|_, at, _| float(at * 10));
    family("container_cpu_cfs_throttled_periods", "counter", &|_, at, _| float(at.min(DAY) * 5));
    let limits = "kube_pod_container_resource_limits";
    let _ = writeln!(out, "# TYPE {limits} gauge");
    for (resource, history, value) in
        [("cpu", &PODS[0], "0.5"), ("memory", &PODS[0], "1e9"), ("memory", &PODS[1], "3e8")]
    {
        for at in (history.created..history.deleted).step_by(60) {
            let labels =
                format!("namespace=\"shop\",pod=\"{}\",container=\"app\",resource=\"{resource}\"", history.pod);
            let _ = writeln!(out, "{limits}{{{labels}}} {value} {}", week_start + at);
        }
    }
    let termination_reason = "kube_pod_container_status_last_terminated_reason";
    let _ = writeln!(out, "# TYPE {termination_reason} gauge");
    // The first pod was OOM-killed before the week, and the second just after its memory peak.
    let oom_kill = MEMORY_PEAK + MINUTE;
    for (job, history, since) in [("one", &PODS[0], 0), ("one", &PODS[1], oom_kill), ("two", &PODS[1], oom_kill)] {
        let labels = format!("namespace=\"shop\",pod=\"{}\",container=\"app\",job=\"{job}\"", history.pod);
        for at in (since..history.deleted).step_by(60).filter(|at| !GAP.contains(at)) {
            let _ = writeln!(out, "{termination_reason}{{{labels},reason=\"OOMKilled\"}} 1 {}", week_start + at);
        }
    }
    out + "# EOF\n"
}

pub(super) async fn start_prometheus(folder: &Path, samples: &str) -> (Server, String) {
    let text = folder.join("week.om");
    std::fs::write(&text, samples).unwrap();
    let data = folder.join("data");
    let mut promtool = Command::new("promtool");
    // promtool rereads the input for each block, so use one block instead of the default two-hour ones.
    let import = ["tsdb", "create-blocks-from", "openmetrics", "--max-block-duration=192h"];
    let imported = promtool.args(import).arg(&text).arg(&data).output().unwrap();
    assert!(imported.status.success(), "{}", String::from_utf8_lossy(&imported.stderr));
    std::fs::write(folder.join("config.yml"), "global: {}\n").unwrap();
    let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let server = Command::new("prometheus")
        .arg(format!("--config.file={}", folder.join("config.yml").display()))
        .arg(format!("--storage.tsdb.path={}", data.display()))
        .arg(format!("--web.listen-address=127.0.0.1:{port}"))
        .arg("--storage.tsdb.retention.time=30d")
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let (server, url) = (Server(server), format!("http://127.0.0.1:{port}"));
    crate::support::eventually::eventually("Prometheus to be ready", async || {
        prometheus_client(&url, |_| {}).time().await.ok()
    })
    .await;
    (server, url)
}

pub(super) async fn read(url: &str, targets: &[UsageTarget], now: Timestamp) -> Vec<WorkloadUsage> {
    let source = PrometheusSource::default();
    let client = prometheus_client(url, |_| {});
    let mut reader = UsageReader::new(targets, &source, now);
    let mut all = BTreeMap::new();
    while let Some(batch) = reader.next_batch() {
        let result = client.history_query(&reader.query(&batch)).await.unwrap();
        reader.record(&batch, &result);
        all.extend(reader.take_finished());
    }
    all.into_values().collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a cluster: tests/cluster test"]
async fn usage_history_matches_the_known_week() {
    let folder = tempfile::tempdir().unwrap();
    // Align to the hour, so that query steps always fall on the same minutes.
    let now = Timestamp::now().as_second() / 3600 * 3600;
    let week_start = now - 7 * DAY;
    let (_server, url) = start_prometheus(folder.path(), &openmetrics_text(week_start)).await;
    let workload = WorkloadRef { kind: WorkloadKind::Deployment, namespace: "shop".into(), name: "web".into() };
    let target =
        set::parse_all(&["app=requests.cpu=150m,limits.cpu=250m,limits.memory=128Mi".to_owned()]).unwrap()["app"];
    let mut targets = [UsageTarget::for_history(&workload, Duration::from_hours(7 * 24))];
    targets[0].figures.extend([Figure::MemoryPeakTime, Figure::Levels, Figure::CpuPeak, Figure::Throttling]);
    // The extra 30 s test a period whose end is not a multiple of the query interval.
    let end = Timestamp::from_second(now + 30).unwrap();
    let usage = read(&url, &targets, end).await.remove(0);
    let report = usage.history("app", &target);

    let memory = report.memory.clone().unwrap();
    let peak = Timestamp::from_second(week_start + MEMORY_PEAK).unwrap();
    assert_eq!((memory.value, &*memory.pod, memory.at), (200 << 20, "web-5d5f9d9f6c-bbbbb", Some(peak)));
    assert_eq!(report.risk(), UsageRisk::Memory);
    // The one-hour burst spans twelve samples, and the averages at its edges are partial.
    assert!(matches!(report.above_limit, Some(11..=13)), "{report:?}");
    assert!(matches!(report.above_request, Some(12..=14)), "{report:?}");
    assert!(matches!(report.samples, Some(1700..=1760)), "six days of samples, without duplicates: {report:?}");
    assert!(matches!(report.cpu.as_ref().map(|peak| peak.value), Some(395..=405)), "{report:?}");
    let missing = SignedDuration::try_from(report.span.saturating_sub(report.covered)).unwrap();
    assert!((SignedDuration::from_hours(23)..=SignedDuration::from_hours(25)).contains(&missing), "{report:?}");
    assert_eq!((report.restarts, report.oom_kills), (Some(1), Some(1)), "duplicate series count once");

    let summary = usage.summary("app");
    assert_eq!((summary.cpu_p95, summary.cpu_peak, summary.memory_steady), (Some(100), Some(400), Some(60 << 20)));
    assert_eq!(
        (summary.throttled_percent, summary.throttled_limit, summary.oom_limit),
        (Some(50), Some(500), Some(300_000_000))
    );

    assert!(usage.cpu_covered("app") >= Duration::from_hours(24), "{usage:?}");
    targets[0].figures = [Figure::ChildOomKills].into();
    let child_kills = read(&url, &targets, end).await.remove(0);
    assert_eq!(child_kills.summary("app").oom_kills, Some(1), "the first pod's kill was before the week");

    let (is_warning, message) = usage.history("other", &target).findings().remove(0);
    assert!(is_warning && message.contains("usage is unknown"), "{message}");
}
