//! Latency from a status event on a bare watch to kapr's Applied event. The delay between two bare watches is shown for
//! comparison, because a busy server notifies its watchers in sequence.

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

type Moments = Arc<Mutex<BTreeMap<String, Instant>>>;

pub async fn measure(shop: &Workloads<'_>) -> Result<()> {
    let (Workloads { env, namespace, .. }, count, cpu) = (shop, shop.pods.len(), shop.more_cpu());
    let (seen, also, reported) = (Moments::default(), Moments::default(), Moments::default());
    let version = env.bare.get(&format!("/api/v1/namespaces/{namespace}/pods?limit=1")).await?;
    let version = version["metadata"]["resourceVersion"].as_str().context("a version")?.to_owned();
    let path = format!("/api/v1/namespaces/{namespace}/pods?watch=true&resourceVersion={version}");
    let mut watching = Vec::new();
    for into in [&seen, &also] {
        let watch = env.bare.send(Method::GET, &path, "application/json", Vec::new()).await?;
        watching.push(tokio::spawn(follow(watch.into_body(), cpu.clone(), Arc::clone(into))));
    }
    let mut child = shop
        .change("rollout", &cpu)?
        .args(["--min-ready", "1s", "-o", "json"])
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()?;
    let lines = BufReader::new(child.stdout.take().context("a pipe")?).lines();
    let into = Arc::clone(&reported);
    let reading = std::thread::spawn(move || {
        for line in lines.map_while(Result::ok) {
            let now = Instant::now();
            let Ok(event) = serde_json::from_str::<Value>(&line) else { continue };
            let applied = event["kind"] == "Pod" && (event["state"] == "Applied" || event["state"] == "Ready");
            if let (true, Some(name), Ok(mut into)) = (applied, event["name"].as_str(), into.lock()) {
                into.entry(name.to_owned()).or_insert(now);
            }
        }
    });
    let ended = tokio::task::spawn_blocking(move || child.wait()).await??;
    ensure!(ended.success(), "the rollout ended with {ended}");
    reading.join().ok().context("the reader")?;
    watching.iter().for_each(tokio::task::JoinHandle::abort);
    print_line(&format!(
        "Applied reported after the event on a bare watch: {} (target p99 <= 50ms)",
        apart(&seen, &reported, count)?
    ))?;
    print_line(&format!("a second bare watch after the first: {}", apart(&seen, &also, count)?))
}

/// Percentiles of the delay from `first` to `second`.
fn apart(first: &Moments, second: &Moments, count: usize) -> Result<String> {
    let (first, second) = (first.lock().ok().context("unpoisoned")?, second.lock().ok().context("unpoisoned")?);
    let mut late = second
        .iter()
        .filter_map(|(name, at)| Some(at.saturating_duration_since(*first.get(name)?)))
        .collect::<Vec<Duration>>();
    late.sort();
    ensure!(late.len() * 10 >= count * 9, "only {} of {count} pods were seen by both", late.len());
    let at = |percent: usize| late[(late.len() * percent / 100).min(late.len() - 1)];
    Ok(format!("median {:.1?}, p99 {:.1?}, max {:.1?}", at(50), at(99), at(100)))
}

/// Records when each pod's status first has the value at its current generation.
async fn follow(mut body: hyper::body::Incoming, cpu: String, into: Moments) {
    let mut rest = Vec::new();
    while let Some(Ok(frame)) = body.frame().await {
        let Ok(data) = frame.into_data() else { continue };
        let now = Instant::now();
        rest.extend_from_slice(&data);
        while let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
            let line = rest.drain(..=end).collect::<Vec<_>>();
            let Ok(event) = serde_json::from_slice::<Value>(&line) else { continue };
            let pod = &event["object"];
            let actual = pod.pointer("/status/containerStatuses/0/resources/requests/cpu");
            let current = pod.pointer("/status/observedGeneration") == pod.pointer("/metadata/generation");
            if let (true, Some(name), Ok(mut into)) =
                (current && actual == Some(&Value::from(&*cpu)), pod["metadata"]["name"].as_str(), into.lock())
            {
                into.entry(name.to_owned()).or_insert(now);
            }
        }
    }
}
