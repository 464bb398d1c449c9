//! A cluster of a sequence: the manifests in git, the events that change it, and snapshots of its workloads.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use jiff::Timestamp;
use kapr::sandbox::{ClusterSnapshot, NodeConfig, Sandbox, SandboxConfig};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::steps::{Kind, Life, Manager, NAMES, Sequence, Staging, Workload};
use crate::command_line::{items, text};
use crate::environment::{NAMESPACE, initial_resources, sandbox_config};
use crate::invariants::contains;
use crate::startup::is_trial_pod;

/// The cluster has settled when no pod has changed for this long. Every delay of the kubelet is shorter.
const QUIET_TIME: Duration = Duration::from_millis(1100);
const MAX_SETTLE_TIME: Duration = Duration::from_secs(20);

/// A workload at one moment. Resources are those of the container `app`.
#[derive(Clone, PartialEq, Debug)]
pub struct Snapshot {
    pub uid: String,
    pub template: Value,
    /// The desired replicas. A rolling update may have more pods.
    pub replicas: usize,
    /// Paused, or with an update strategy that its manifest does not have.
    pub is_held: bool,
    /// Without terminating pods and trial pods.
    pub pods: Vec<Pod>,
    /// The `spec` of each of its admission policies, as text.
    pub policies: Vec<String>,
}

#[derive(Clone, PartialEq, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent observations")]
pub struct Pod {
    pub name: String,
    pub uid: String,
    pub age: Duration,
    pub spec: Value,
    /// Null unless the container has been started.
    pub actual: Value,
    pub is_ready: bool,
    pub has_pending_resize: bool,
    pub is_crash_looping: bool,
    pub has_restarted: bool,
}

impl Pod {
    pub fn has(&self, values: &Value) -> bool {
        contains(&self.actual, values)
    }
}

impl Snapshot {
    pub fn pod(&self, uid: &str) -> Option<&Pod> {
        self.pods.iter().find(|pod| pod.uid == uid)
    }
}

impl fmt::Display for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let short = |all: &Value| format!("{}/{}", text(&all["requests"]["cpu"]), text(&all["limits"]["memory"]));
        let held = if self.is_held { ", held" } else { "" };
        write!(f, "template {}, {} policies{held}", short(&self.template), self.policies.len())?;
        self.pods.iter().try_for_each(|pod| {
            let spec = if pod.spec == pod.actual { String::new() } else { format!(" (spec {})", short(&pod.spec)) };
            write!(f, "; {} {}{spec}{}", pod.name, short(&pod.actual), if pod.is_ready { "" } else { " unready" })
        })
    }
}

/// What a workload's manifest says, besides the fixed settings of [`Workload`].
struct Manifest {
    resources: Value,
    replicas: usize,
    release: u32,
    is_fragile: bool,
}

/// What the observer of pod changes has seen.
struct Activity {
    last_change: Instant,
    /// The UIDs of each workload's ready pods.
    ready: BTreeMap<String, BTreeSet<String>>,
    fewest_ready: BTreeMap<String, usize>,
}

#[derive(Clone)]
pub struct Cluster {
    pub sandbox: Sandbox,
    workloads: Vec<Workload>,
    git: Arc<Mutex<Vec<Manifest>>>,
    activity: Arc<Mutex<Activity>>,
}

fn has_condition(pod: &Value, kind: &str) -> bool {
    items(&pod["status"]["conditions"])
        .iter()
        .any(|condition| condition["type"] == kind && condition["status"] == "True")
}

fn is_live(pod: &Value) -> bool {
    pod["metadata"]["deletionTimestamp"].is_null() && !is_trial_pod(pod)
}

fn app(containers: &Value) -> &Value {
    items(containers).iter().find(|container| container["name"] == "app").unwrap_or(&Value::Null)
}

fn parse_pod(pod: &Value, now: Timestamp) -> Pod {
    let (metadata, status) = (&pod["metadata"], app(&pod["status"]["containerStatuses"]));
    let created = text(&metadata["creationTimestamp"]).parse::<Timestamp>().unwrap();
    Pod {
        name: text(&metadata["name"]).to_owned(),
        uid: text(&metadata["uid"]).to_owned(),
        age: now.duration_since(created).unsigned_abs(),
        spec: app(&pod["spec"]["containers"])["resources"].clone(),
        actual: status["resources"].clone(),
        is_ready: has_condition(pod, "Ready"),
        has_pending_resize: has_condition(pod, "PodResizePending"),
        has_restarted: status["restartCount"] != 0,
        is_crash_looping: status["state"]["waiting"]["reason"] == "CrashLoopBackOff",
    }
}

impl Activity {
    fn on_pod_change(&mut self, pod: &Value, is_deleted: bool) {
        self.last_change = Instant::now();
        let (workload, uid) = (text(&pod["metadata"]["labels"]["app"]), text(&pod["metadata"]["uid"]));
        let ready = self.ready.entry(workload.to_owned()).or_default();
        if !is_deleted && is_live(pod) && has_condition(pod, "Ready") {
            ready.insert(uid.to_owned());
        } else {
            ready.remove(uid);
        }
        if let Some(fewest) = self.fewest_ready.get_mut(workload) {
            *fewest = ready.len().min(*fewest);
        }
    }
}

impl Cluster {
    /// `now` is the time of the other clusters.
    pub async fn start(sequence: &Sequence, is_staging: bool, now: Timestamp) -> Self {
        let nodes = ["node-1", "node-2"].map(|name| NodeConfig::new(name, "4", "64Gi"));
        let config = sandbox_config(sequence.seed + u64::from(is_staging), sequence.minor, nodes.into());
        let sandbox = Sandbox::start(SandboxConfig { start_time: Some(now), ..config }).await;
        let activity = Activity { last_change: Instant::now(), ready: [].into(), fewest_ready: [].into() };
        let activity = Arc::new(Mutex::new(activity));
        let observer = activity.clone();
        sandbox.observe(Some(Arc::new(move |plural: &str, before: Option<&Value>, after: Option<&Value>| {
            if let Some(pod) = after.or(before).filter(|_| plural == "pods") {
                observer.lock().unwrap().on_pod_change(pod, after.is_none());
            }
        })));
        sandbox.apply(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}})).await.unwrap();
        let manifest = |workload: &Workload| Manifest {
            resources: initial_resources(),
            replicas: workload.replicas,
            release: 1,
            is_fragile: false,
        };
        let git = Arc::new(Mutex::new(sequence.workloads.iter().map(manifest).collect()));
        let cluster = Self { sandbox, workloads: sequence.workloads.clone(), git, activity };
        for (index, workload) in sequence.workloads.iter().copied().enumerate() {
            let crashes = is_staging && workload.staging == Staging::CrashesAfterResize;
            cluster.sandbox.behave(NAMESPACE, NAMES[index], move |pod| {
                pod.injects_sidecar = workload.has_sidecar;
                pod.startup_memory = workload.needs_memory_to_start.then_some(110 << 20);
                pod.crash_after_resize = crashes.then_some(Duration::from_secs(1));
            });
            if !is_staging || workload.staging != Staging::Absent {
                cluster.sync(index).await;
            }
        }
        cluster.settle().await;
        cluster
    }

    pub async fn settle(&self) {
        let deadline = Instant::now() + MAX_SETTLE_TIME;
        loop {
            sleep(QUIET_TIME).await;
            if self.activity.lock().unwrap().last_change.elapsed() >= QUIET_TIME || Instant::now() >= deadline {
                return;
            }
        }
    }

    /// The fewest ready pods that the workload has had since the last call.
    pub fn take_fewest_ready(&self, workload: usize) -> usize {
        let mut activity = self.activity.lock().unwrap();
        let ready = activity.ready.get(NAMES[workload]).map_or(0, BTreeSet::len);
        activity.fewest_ready.insert(NAMES[workload].to_owned(), ready).unwrap_or(ready)
    }

    fn plural(&self, workload: usize) -> String {
        format!("{:?}s", self.workloads[workload].kind).to_lowercase()
    }

    fn pods(view: &ClusterSnapshot, workload: usize) -> Vec<&Value> {
        let pods = view.list("pods", NAMESPACE).into_iter();
        pods.filter(|pod| pod["metadata"]["labels"]["app"] == NAMES[workload] && is_live(pod)).collect()
    }

    /// `None` if the cluster does not have the workload.
    pub fn snapshot(&self, workload: usize) -> Option<Snapshot> {
        let (view, now) = (self.sandbox.view(), self.sandbox.now());
        let object = view.get(&self.plural(workload), NAMESPACE, NAMES[workload])?;
        let strategy = &object["spec"]["updateStrategy"];
        let partition = strategy["rollingUpdate"]["partition"].as_u64().unwrap_or(0);
        let is_partitioned = partition != self.workloads[workload].partition.unwrap_or(0) as u64;
        let policies = view.list("mutatingadmissionpolicies", "").into_iter();
        let policies = policies.filter(|policy| text(&policy["metadata"]["name"]).ends_with(NAMES[workload]));
        let replicas = object["spec"]["replicas"].as_u64().or(object["status"]["desiredNumberScheduled"].as_u64());
        Some(Snapshot {
            replicas: usize::try_from(replicas.unwrap_or_default()).unwrap(),
            uid: text(&object["metadata"]["uid"]).to_owned(),
            template: app(&object["spec"]["template"]["spec"]["containers"])["resources"].clone(),
            is_held: object["spec"]["paused"] == true || strategy["type"] == "OnDelete" || is_partitioned,
            pods: Self::pods(&view, workload).into_iter().map(|pod| parse_pod(pod, now)).collect(),
            policies: policies.map(|policy| policy["spec"]["variables"].to_string()).collect(),
        })
    }

    fn manifest(&self, index: usize) -> Value {
        let (workload, git, name) = (self.workloads[index], self.git.lock().unwrap(), NAMES[index]);
        let Manifest { resources, replicas, release, is_fragile } = &git[index];
        let mut metadata = json!({"name": name, "namespace": NAMESPACE, "labels": {"team": "shop"}});
        match workload.manager {
            Manager::Kubectl => {}
            Manager::Helm => metadata["annotations"]["meta.helm.sh/release-name"] = name.into(),
            Manager::ArgoCd => metadata["annotations"]["argocd.argoproj.io/tracking-id"] = name.into(),
        }
        let container = json!({"name": "app", "image": format!("app:{release}"), "resources": resources});
        let annotations = json!({"sandbox.kapr.dev/unready-after-resize": is_fragile.to_string()});
        let template = json!({
            "metadata": {"labels": {"app": name}, "annotations": annotations},
            "spec": {"terminationGracePeriodSeconds": 1, "containers": [container]},
        });
        let mut spec = json!({"selector": {"matchLabels": {"app": name}}, "template": template});
        if workload.kind != Kind::DaemonSet {
            spec["replicas"] = (*replicas).into();
        }
        if let Some(partition) = workload.partition {
            spec["updateStrategy"] = json!({"type": "RollingUpdate", "rollingUpdate": {"partition": partition}});
        }
        json!({"apiVersion": "apps/v1", "kind": format!("{:?}", workload.kind), "metadata": metadata, "spec": spec})
    }

    /// Whether the template's values differ from the manifest's.
    pub fn has_drifted(&self, workload: usize) -> bool {
        self.snapshot(workload).is_some_and(|now| now.template != self.git.lock().unwrap()[workload].resources)
    }

    /// Applies the workload's manifest.
    pub async fn sync(&self, workload: usize) {
        self.sandbox.apply(self.manifest(workload)).await.unwrap();
    }

    /// Puts the values of the workload's first pod into its manifest.
    pub fn commit(&self, workload: usize) {
        if let Some(pod) = self.snapshot(workload).and_then(|snapshot| snapshot.pods.into_iter().next()) {
            self.git.lock().unwrap()[workload].resources = pod.spec;
        }
    }

    pub async fn apply(&self, workload: usize, event: Life) {
        match event {
            Life::Release { cpu, is_fragile } => {
                let manifest = &mut self.git.lock().unwrap()[workload];
                (manifest.release, manifest.is_fragile) = (manifest.release + 1, is_fragile);
                if let Some(cpu) = cpu {
                    manifest.resources["requests"]["cpu"] = format!("{cpu}m").into();
                }
            }
            Life::DeployValues => self.commit(workload),
            Life::Sync => {}
            Life::Scale(replicas) => return self.scale(workload, replicas).await,
            Life::Drain { all_nodes } => return self.drain(workload, all_nodes).await,
            Life::OomKill => return self.crash(workload),
            Life::Recreate => return self.recreate(workload).await,
        }
        self.sync(workload).await;
    }

    fn path(&self, workload: usize) -> String {
        format!("/apis/apps/v1/namespaces/{NAMESPACE}/{}/{}", self.plural(workload), NAMES[workload])
    }

    async fn send(&self, method: &str, path: &str, body: &Value) {
        let content_type = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        self.sandbox.request(method, path, content_type, body.to_string().into()).await.unwrap();
    }

    async fn scale(&self, workload: usize, replicas: usize) {
        if self.workloads[workload].kind != Kind::DaemonSet {
            self.git.lock().unwrap()[workload].replicas = replicas;
            self.send("PATCH", &self.path(workload), &json!({"spec": {"replicas": replicas}})).await;
        }
    }

    async fn drain(&self, workload: usize, all_nodes: bool) {
        let view = self.sandbox.view();
        for pod in Self::pods(&view, workload) {
            if all_nodes || pod["spec"]["nodeName"] == "node-1" {
                let path = format!("/api/v1/namespaces/{NAMESPACE}/pods/{}", text(&pod["metadata"]["name"]));
                self.send("DELETE", &path, &json!({})).await;
            }
        }
    }

    /// The kubelet restarts a container at once after its first crash, and backs off after the second.
    fn crash(&self, workload: usize) {
        let pods = self.snapshot(workload).map_or_default(|snapshot| snapshot.pods);
        if let Some(pod) = pods.iter().find(|pod| pod.is_ready) {
            (0..2).for_each(|_| self.sandbox.oom_kill(NAMESPACE, &pod.name));
        }
    }

    /// The sandbox's controllers do not claim orphans, so this gives them their new owner.
    async fn recreate(&self, workload: usize) {
        if self.workloads[workload].kind != Kind::StatefulSet {
            return;
        }
        let (view, old_uid) = (self.sandbox.view(), self.snapshot(workload).unwrap().uid);
        self.send("DELETE", &self.path(workload), &json!({"propagationPolicy": "Orphan"})).await;
        self.sync(workload).await;
        for (group, plural) in [("api/v1", "pods"), ("apis/apps/v1", "controllerrevisions")] {
            for object in view.list(plural, NAMESPACE) {
                let mut owner = object["metadata"]["ownerReferences"][0].clone();
                if owner["uid"] == old_uid {
                    owner["uid"] = self.snapshot(workload).unwrap().uid.into();
                    let path =
                        format!("/{group}/namespaces/{NAMESPACE}/{plural}/{}", text(&object["metadata"]["name"]));
                    self.send("PATCH", &path, &json!({"metadata": {"ownerReferences": [owner]}})).await;
                }
            }
        }
    }
}
