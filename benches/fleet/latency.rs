//! Latency from a pod status update, as the bare client's watch sees it, to kapr's `Applied` event. The delay between
//! two such watches is shown for comparison, because a busy server notifies its watchers in sequence.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader};
use std::process::Stdio;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use http::Method;
use http_body_util::BodyExt as _;
use serde_json::Value;

use crate::environment::Workloads;
use crate::print_line;

type TimesByPod = Arc<Mutex<BTreeMap<String, Instant>>>;

pub async fn measure(fleet: &Workloads<'_>) -> Result<()> {
    let (Workloads { env, namespace, .. }, count, cpu) = (fleet, fleet.pods.len(), fleet.more_cpu());
    let (first_watch, second_watch, reported) = (TimesByPod::default(), TimesByPod::default(), TimesByPod::default());
    let list = env.bare.get(&format!("/api/v1/namespaces/{namespace}/pods?limit=1")).await?;
    let version = list["metadata"]["resourceVersion"].as_str().context("a version")?.to_owned();
    let path = format!("/api/v1/namespaces/{namespace}/pods?watch=true&resourceVersion={version}");
    let mut watch_tasks = Vec::new();
    for times in [&first_watch, &second_watch] {
        let watch = env.bare.send(Method::GET, &path, "application/json", Vec::new()).await?;
        watch_tasks.push(tokio::spawn(record_applied_times(watch.into_body(), cpu.clone(), Arc::clone(times))));
    }
    let mut child = fleet
        .set_cpu("rollout", &cpu)?
        .args(["--min-ready", "1s", "-o", "json"])
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()?;
    let lines = BufReader::new(child.stdout.take().context("a pipe")?).lines();
    let times = Arc::clone(&reported);
    let reader = std::thread::spawn(move || {
        for line in lines.map_while(Result::ok) {
            let now = Instant::now();
            let Ok(event) = serde_json::from_str::<Value>(&line) else { continue };
            let applied = event["kind"] == "Pod" && (event["state"] == "Applied" || event["state"] == "Ready");
            if let (true, Some(name), Ok(mut times)) = (applied, event["name"].as_str(), times.lock()) {
                times.entry(name.to_owned()).or_insert(now);
            }
        }
    });
    let status = tokio::task::spawn_blocking(move || child.wait()).await??;
    ensure!(status.success(), "the rollout ended with {status}");
    reader.join().ok().context("the reader")?;
    watch_tasks.iter().for_each(tokio::task::JoinHandle::abort);
    print_line(&format!(
        "Applied reported after the event on a bare watch: {} (target p99 <= 50ms)",
        delay_percentiles(&first_watch, &reported, count)?
    ))?;
    print_line(&format!(
        "a second bare watch after the first: {}",
        delay_percentiles(&first_watch, &second_watch, count)?
    ))
}

/// Percentiles of the delay from `first` to `second`. Fails unless both saw at least 90 % of the `count` pods.
fn delay_percentiles(first: &TimesByPod, second: &TimesByPod, count: usize) -> Result<String> {
    let (first, second) = (first.lock().ok().context("unpoisoned")?, second.lock().ok().context("unpoisoned")?);
    let mut delays = second
        .iter()
        .filter_map(|(name, at)| Some(at.saturating_duration_since(*first.get(name)?)))
        .collect::<Vec<Duration>>();
    delays.sort();
    ensure!(delays.len() * 10 >= count * 9, "only {} of {count} pods were seen by both", delays.len());
    let percentile = |percent: usize| delays[(delays.len() * percent / 100).min(delays.len() - 1)];
    Ok(format!("median {:.1?}, p99 {:.1?}, max {:.1?}", percentile(50), percentile(99), percentile(100)))
}

/// Records when each pod's status first shows `cpu` at its current generation.
async fn record_applied_times(mut body: hyper::body::Incoming, cpu: String, times: TimesByPod) {
    let mut buffer = Vec::new();
    while let Some(Ok(frame)) = body.frame().await {
        let Ok(data) = frame.into_data() else { continue };
        let now = Instant::now();
        buffer.extend_from_slice(&data);
        while let Some(end) = buffer.iter().position(|byte| *byte == b'\n') {
            let line = buffer.drain(..=end).collect::<Vec<_>>();
            let Ok(event) = serde_json::from_slice::<Value>(&line) else { continue };
            let pod = &event["object"];
            let actual = pod.pointer("/status/containerStatuses/0/resources/requests/cpu");
            let is_observed = pod.pointer("/status/observedGeneration") == pod.pointer("/metadata/generation");
            let is_applied = is_observed && actual == Some(&Value::from(&*cpu));
            if let (true, Some(name), Ok(mut times)) = (is_applied, pod["metadata"]["name"].as_str(), times.lock()) {
                times.entry(name.to_owned()).or_insert(now);
            }
        }
    }
}
