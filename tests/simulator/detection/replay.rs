//! One rollout in a sandbox whose Prometheus and kubelet play a recording back.

use std::sync::Arc;
use std::time::Duration;

use kapr::core::model::pod::PodUid;
use kapr::core::model::recommendation::stable_hash::stable_order;
use kapr::sandbox::{DenyRule, Matrix, Sandbox};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep_until};

use super::recording::{Pod, Recording};
use crate::command_line::text;
use crate::environment::{NAMESPACE, monitored_sandbox};
use crate::world::process::{Launch, WallClock};

/// How long the pods run before the recording starts.
const POD_AGE_MS: i64 = 60_000;

pub struct Replay<'a> {
    pub recording: &'a Recording,
    /// The canary, then the control group.
    pub pods: Vec<&'a Pod>,
    /// The requests and limits that the pods start with.
    pub resources: Value,
    /// In the syntax of `--set`.
    pub values: String,
    /// The time of the recording at which the rollout starts.
    pub start: i64,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Ending {
    /// Every pod has its old values, after a rollback or a refusal.
    Stopped,
    /// The run waits for the user, with the new values on the canary.
    Held,
    Passed,
}

pub struct Replayed {
    pub ending: Ending,
    /// What stopped or held the run.
    pub cause: String,
    pub took: Duration,
}

fn duration(milliseconds: i64) -> Duration {
    Duration::from_millis(milliseconds.try_into().unwrap())
}

impl Replay<'_> {
    /// With `--force`, so that the analysis judges every change.
    pub async fn run(&self) -> Replayed {
        self.run_with("--analyze auto --force").await
    }

    pub async fn run_with(&self, flags: &str) -> Replayed {
        let (clock, name) = (WallClock::new(), &self.recording.workload);
        let sandbox = monitored_sandbox("16", "64Gi").await;
        let lead = POD_AGE_MS - self.recording.start;
        let (zero, zero_ms) = (Instant::now() + duration(lead), sandbox.now().as_millisecond() + lead);
        let pods = self.deploy(&sandbox).await;
        let series = Arc::new(self.series(&pods, zero_ms));
        sandbox.prometheus(|config| config.recorded = Some(series));
        // Neither the usage of the simulated pods nor a trial pod is part of the recording.
        sandbox
            .deny(vec![DenyRule::new("list", "metrics.k8s.io", "pods", ""), DenyRule::new("create", "", "pods", "")]);
        sleep_until(zero + duration(self.start)).await;

        let (before, started) = (resources_of_pods(&sandbox), Instant::now());
        let rollout = Launch::new(1, &clock, std::slice::from_ref(&sandbox)).start(&format!(
            "rollout deployment/{name} --set app={} {flags} --steps 1 --yes -o json \
             --prometheus-service monitoring/prometheus:web",
            self.values
        ));
        let play_statuses = async {
            let pods = self.pods.iter().zip(&pods);
            futures::future::join_all(pods.map(|(pod, (name, _))| self.play_status(&sandbox, pod, name, zero))).await;
            std::future::pending::<()>().await;
        };
        let (exit_code, output) = tokio::select! {
            biased;
            () = play_statuses => unreachable!(),
            finished = rollout.finish() => finished,
        };
        let ending = match exit_code {
            3 | 7 if resources_of_pods(&sandbox) == before => Ending::Stopped,
            11 => Ending::Held,
            0 => Ending::Passed,
            _ => panic!("{name} with {} exits with {exit_code}: {output:?}", self.values),
        };
        let result = output.stdout.lines().last().and_then(|line| serde_json::from_str(line).ok()).unwrap_or_default();
        let cause = if exit_code == 7 { "refused".to_owned() } else { cause(&result) };
        Replayed { ending, cause, took: started.elapsed() }
    }

    /// Returns the name and UID of each pod, the canary first.
    async fn deploy(&self, sandbox: &Sandbox) -> Vec<(String, String)> {
        let (name, replicas) = (&self.recording.workload, self.pods.len());
        let labels = json!({"app": name});
        let container =
            json!({"name": "app", "image": "x", "command": self.recording.command, "resources": self.resources});
        let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [container]}});
        let spec = json!({"replicas": replicas, "selector": {"matchLabels": labels}, "template": template});
        let metadata = json!({"name": name, "namespace": NAMESPACE});
        let deployment = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec});
        let deployment = sandbox.apply(deployment).await.unwrap();
        let ready = sandbox.wait_until(duration(POD_AGE_MS), |view| view.ready_pods(NAMESPACE, name) == replicas).await;
        let view = ready.unwrap();
        let pods = view.list("pods", NAMESPACE);
        let uids = pods.iter().map(|pod| PodUid::new(text(&pod["metadata"]["uid"]))).collect::<Vec<_>>();
        let identity = |uid: PodUid| {
            let metadata = &pods[uids.iter().position(|other| *other == uid).unwrap()]["metadata"];
            (text(&metadata["name"]).to_owned(), text(&metadata["uid"]).to_owned())
        };
        stable_order(text(&deployment["metadata"]["uid"]), &uids).into_iter().map(identity).collect()
    }

    /// The recorded series with the sandbox's names, UIDs and times.
    fn series(&self, pods: &[(String, String)], zero_ms: i64) -> Matrix {
        let mut matrix = Matrix::new();
        for (pod, (name, uid)) in self.pods.iter().zip(pods) {
            for series in &pod.series {
                let mut labels = series.labels.clone();
                labels.extend([("namespace".into(), NAMESPACE.into()), ("pod".into(), name.clone())]);
                labels.entry("id".into()).and_modify(|cgroup| *cgroup = cgroup.replace(&pod.uid, uid));
                let times = series.times.iter().map(|at| zero_ms + at);
                matrix.insert(labels, times.zip(series.values.iter().copied()).collect());
            }
        }
        matrix
    }

    /// Repeats the pod's resize, restarts and readiness at their recorded times. Every restart becomes an OOM kill.
    async fn play_status(&self, sandbox: &Sandbox, pod: &Pod, name: &str, zero: Instant) {
        match pod.change.as_ref().map(|_| pod.resized_at(self.recording)) {
            Some(Some(at)) => sandbox.behave(NAMESPACE, name, move |pod| pod.actuation_delay = duration(at)),
            // The kubelet refuses only a memory limit below the usage.
            Some(None) => sandbox.behave(NAMESPACE, name, |pod| pod.memory_usage = 1 << 40),
            None => {}
        }
        for pair in pod.statuses.windows(2).filter(|pair| pair[1].at >= self.start) {
            sleep_until(zero + duration(pair[1].at)).await;
            if pair[1].restarts > pair[0].restarts {
                sandbox.oom_kill(NAMESPACE, name);
            }
            sandbox.set_pod_ready(NAMESPACE, name, pair[1].ready);
        }
    }
}

fn resources_of_pods(sandbox: &Sandbox) -> Vec<Value> {
    let view = sandbox.view();
    view.list("pods", NAMESPACE).iter().map(|pod| pod["spec"]["containers"][0]["resources"].clone()).collect()
}

/// The reason and the evaluator that a result names, such as `Analysis:latency`.
fn cause(result: &Value) -> String {
    let parts = [&result["cause"]["reason"], &result["cause"]["evaluator"], &result["evaluator"]];
    parts.into_iter().filter_map(Value::as_str).collect::<Vec<_>>().join(":")
}
