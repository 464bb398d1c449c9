//! The cluster and the git repository of a team. A sync applies the manifests of the work tree.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use kapr::sandbox::{NodeConfig, Sandbox};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::time::sleep;

use super::review::actions::PodEnd;
use super::steps::{Layout, Months, NAMES, SLOTS};
use crate::command_line::{items, text};
use crate::environment::{NAMESPACE, sandbox_config};
use crate::world::GIT_SETTINGS;
use crate::world::process::WallClock;

/// Longer than a rolling update of two pods.
const SETTLE_TIME: Duration = Duration::from_secs(20);

/// Every pod selects the only node by this label, unless there is a spare one.
pub const HOSTNAME: &str = "kubernetes.io/hostname";
pub const NODE: &str = "node-1";
/// The scheduler uses it only when the first is full.
const SPARE_NODE: &str = "node-2";
pub const NODE_CORES: u32 = 16;
pub const NODE_GIBIBYTES: u32 = 64;

/// The namespace of the twins.
pub const OTHER_NAMESPACE: &str = "billing";

/// For every repository, so that the user's settings do not apply.
/// The quantities of [`SLOTS`].
pub type Quantities = [String; SLOTS.len()];

#[derive(Clone, PartialEq, Debug)]
pub struct State {
    pub git: Quantities,
    pub template: Quantities,
    pub pods: Vec<Quantities>,
}

#[derive(Clone)]
pub struct World {
    pub sandbox: Sandbox,
    pub repository: Arc<TempDir>,
    pub workloads: usize,
    pub layout: Layout,
    clock: WallClock,
}

/// `commit` runs git, which needs the I/O driver.
pub fn paused_runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap()
}

pub const fn kind(workload: usize) -> &'static str {
    if workload == 1 { "StatefulSet" } else { "Deployment" }
}

pub fn reference(workload: usize) -> String {
    format!("{}/{}", kind(workload).to_lowercase(), NAMES[workload])
}

pub fn quantities(pod: &Value) -> Quantities {
    SLOTS.map(|[name, section, resource]| {
        let container = items(&pod["spec"]["containers"]).iter().find(|container| container["name"] == name);
        text(&container.unwrap()["resources"][section][resource]).to_owned()
    })
}

pub fn set(manifest: &mut Value, slot: usize, quantity: &str) {
    let [name, section, resource] = SLOTS[slot];
    let index = usize::from(name == "proxy");
    manifest["spec"]["template"]["spec"]["containers"][index]["resources"][section][resource] = quantity.into();
}

fn path(work_tree: &Path, workload: usize) -> PathBuf {
    work_tree.join(format!("{}.json", NAMES[workload]))
}

fn read_file(work_tree: &Path, workload: usize) -> Value {
    serde_json::from_slice(&std::fs::read(path(work_tree, workload)).unwrap()).unwrap()
}

/// The manifest in a file that is for the team's namespace.
pub fn own_manifest(file: &mut Value) -> &mut Value {
    if file["kind"] == "List" { &mut file["items"][1] } else { file }
}

pub fn proxy_resources(manifest: &mut Value) -> &mut Value {
    &mut manifest["spec"]["template"]["spec"]["containers"][1]["resources"]
}

fn file(workload: usize, months: &Months) -> Value {
    let own = manifest(workload, months);
    if !months.layout.has_twins {
        return own;
    }
    let mut twin = own.clone();
    twin["metadata"]["namespace"] = OTHER_NAMESPACE.into();
    json!({"apiVersion": "v1", "kind": "List", "items": [twin, own]})
}

fn manifest(workload: usize, months: &Months) -> Value {
    let resources = json!({"requests": {"cpu": "100m", "memory": "64Mi"}, "limits": {"memory": "128Mi"}});
    let mut containers = ["app", "proxy"].map(|name| json!({"name": name, "image": "app:0", "resources": resources}));
    if months.layout.has_lone_limits {
        containers[0]["resources"]["requests"] = json!({"cpu": "100m"});
    }
    let (name, pod) = (
        NAMES[workload],
        json!({"terminationGracePeriodSeconds": 1, "containers": containers, "nodeSelector": {HOSTNAME: NODE}}),
    );
    let template = json!({"metadata": {"labels": {"app": name}}, "spec": pod});
    let mut metadata = json!({"name": name, "namespace": NAMESPACE, "labels": {"team": "shop"}});
    if months.is_gitops {
        metadata["annotations"]["argocd.argoproj.io/tracking-id"] = name.into();
    }
    let selector = json!({"matchLabels": {"app": name}});
    let mut spec = json!({"replicas": months.replicas[workload], "selector": selector, "template": template});
    if months.undone.is_some() {
        spec["template"]["spec"].as_object_mut().unwrap().remove("nodeSelector");
    }
    if months.layout.is_first_unheld && workload == 0 {
        spec["paused"] = false.into();
    }
    json!({"apiVersion": "apps/v1", "kind": kind(workload), "metadata": metadata, "spec": spec})
}

impl World {
    pub async fn start(months: &Months, clock: WallClock) -> Self {
        let names = std::iter::once(NODE).chain(months.undone.map(|_| SPARE_NODE));
        let nodes =
            names.map(|name| NodeConfig::new(name, &NODE_CORES.to_string(), &format!("{NODE_GIBIBYTES}Gi"))).collect();
        let sandbox = Sandbox::start(sandbox_config(months.seed, 37, nodes)).await;
        for name in std::iter::once(NAMESPACE).chain(months.layout.has_twins.then_some(OTHER_NAMESPACE)) {
            sandbox.apply(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}})).await.unwrap();
        }
        let world = Self {
            sandbox,
            repository: Arc::new(tempfile::tempdir().unwrap()),
            workloads: months.replicas.len(),
            layout: months.layout,
            clock,
        };
        world.git(&["init", "--quiet", "--template=", "--initial-branch=main"]);
        std::fs::write(world.repository.path().join(".git/config"), GIT_SETTINGS).unwrap();
        for workload in 0..world.workloads {
            std::fs::write(path(world.repository.path(), workload), format!("{:#}\n", file(workload, months))).unwrap();
        }
        world.git(&["add", "."]);
        world.git(&["commit", "--quiet", "--allow-empty", "--message=Start"]);
        world.sync().await;
        world.settle().await;
        world
    }

    pub fn git(&self, arguments: &[&str]) {
        self.try_git(self.repository.path(), arguments).unwrap();
    }

    /// Runs git in any repository at the simulated time. Returns its output, or what it has complained about.
    pub fn try_git(&self, folder: &Path, arguments: &[&str]) -> Result<String, String> {
        let now = format!("{} +0000", self.clock.now().as_second());
        let output =
            Command::new("git").env("GIT_COMMITTER_DATE", now).arg("-C").arg(folder).args(arguments).output().unwrap();
        if output.status.success() {
            Ok(String::from_utf8_lossy(&output.stdout).trim_end().to_owned())
        } else {
            Err(format!("git {}: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr)))
        }
    }

    /// Gives the last commits the simulated time. Those of kapr have the real one.
    pub fn redate(&self, commits: usize) {
        if commits > 0 {
            self.git(&["rebase", "--quiet", "--force-rebase", &format!("HEAD~{commits}")]);
        }
    }

    pub fn read(&self, workload: usize) -> Value {
        own_manifest(&mut read_file(self.repository.path(), workload)).take()
    }

    /// Null without twins.
    pub fn twin_in(&self, work_tree: &Path, workload: usize) -> Value {
        if self.layout.has_twins { read_file(work_tree, workload)["items"][0].take() } else { Value::Null }
    }

    pub fn has_proxy_limit(&self, workload: usize) -> bool {
        !proxy_resources(&mut self.read(workload))["limits"].is_null()
    }

    /// Where the memory request of `app` does not follow its limit.
    pub fn detached_request(&self, workload: usize) -> Option<String> {
        let memory = |pod: &Value, section: &str| pod["spec"]["containers"][0]["resources"][section]["memory"].clone();
        let in_git = memory(&self.read(workload)["spec"]["template"], "requests");
        if !in_git.is_null() {
            return Some(format!("git has a memory request of {in_git}"));
        }
        let view = self.sandbox.view();
        let pod = self.pods(&view, workload).find(|pod| memory(pod, "requests") != memory(pod, "limits"))?;
        Some(format!("a pod requests {}, and its limit is {}", memory(pod, "requests"), memory(pod, "limits")))
    }

    pub fn oom_kill(&self, workload: usize) {
        let view = self.sandbox.view();
        for pod in self.pods(&view, workload) {
            self.sandbox.oom_kill(NAMESPACE, text(&pod["metadata"]["name"]));
        }
    }

    /// Writes the status that the kubelet leaves. The workload is the first, whose ReplicaSet keeps such pods.
    pub async fn end_pod(&self, end: PodEnd) {
        let view = self.sandbox.view();
        let Some(pod) = self.pods(&view, 0).next() else { return };
        let message = match end {
            PodEnd::Succeeded | PodEnd::NodeShutdown => "Pod was terminated in response to imminent node shutdown.",
            PodEnd::EvictedForDisk => "The node was low on resource: ephemeral-storage. Container app was using 1Gi.",
            PodEnd::EvictedForMemory => "The node was low on resource: memory. Container app was using 1Gi.",
        };
        let disruption =
            json!({"type": "DisruptionTarget", "status": "True", "reason": "TerminationByKubelet", "message": message});
        let phase = if end == PodEnd::Succeeded { "Succeeded" } else { "Failed" };
        let patch = json!({"status": {"phase": phase, "conditions": [disruption]}});

        let path = format!("/api/v1/namespaces/{NAMESPACE}/pods/{}/status", text(&pod["metadata"]["name"]));
        self.sandbox.request("PATCH", &path, "application/merge-patch+json", patch.to_string().into()).await.unwrap();
        self.settle().await;
    }

    /// The team changes a manifest and commits it.
    pub fn edit(&self, workload: usize, change: impl FnOnce(&mut Value)) {
        self.edit_in(self.repository.path(), workload, change);
    }

    pub fn edit_in(&self, work_tree: &Path, workload: usize, change: impl FnOnce(&mut Value)) {
        self.edit_file(work_tree, workload, |file| change(own_manifest(file)));
    }

    pub fn edit_twin(&self, workload: usize, change: impl FnOnce(&mut Value)) {
        self.edit_file(self.repository.path(), workload, |file| change(&mut file["items"][0]));
    }

    pub fn edit_file(&self, work_tree: &Path, workload: usize, change: impl FnOnce(&mut Value)) {
        let old = read_file(work_tree, workload);
        let mut new = old.clone();
        change(&mut new);
        if new != old {
            std::fs::write(path(work_tree, workload), format!("{new:#}\n")).unwrap();
            self.try_git(work_tree, &["commit", "--quiet", "--all", "--message=Change a manifest"]).unwrap();
        }
    }

    /// Someone applies a changed manifest without committing it.
    pub async fn patch(&self, workload: usize, change: impl FnOnce(&mut Value)) {
        let mut manifest = self.read(workload);
        change(&mut manifest);
        self.sandbox.apply(manifest).await.unwrap();
    }

    pub async fn sync(&self) {
        for workload in 0..self.workloads {
            let mut manifest = self.read(workload);
            // Unlike kubectl's, the sandbox's apply does not note which fields it has set.
            if manifest["spec"].get("paused").is_some() {
                let applied = manifest.to_string();
                manifest["metadata"]["annotations"]["kubectl.kubernetes.io/last-applied-configuration"] =
                    applied.into();
            }
            // The sandbox's apply removes only the fields that are null.
            proxy_resources(&mut manifest).as_object_mut().unwrap().entry("limits").or_insert(Value::Null);
            self.sandbox.apply(manifest).await.unwrap();
            if self.layout.has_twins {
                self.sandbox.apply(self.twin_in(self.repository.path(), workload)).await.unwrap();
            }
        }
    }

    /// Waits for the controllers. A StatefulSet does not replace a Pending pod, so the team deletes it.
    pub async fn settle(&self) {
        sleep(SETTLE_TIME).await;
        let has_stateful_set = self.workloads > 1;
        if !has_stateful_set {
            return;
        }

        let view = self.sandbox.view();
        let is_mended = self.read(1)["spec"]["template"]["spec"]["nodeSelector"][HOSTNAME] == NODE;
        for pod in self.pods(&view, 1).filter(|pod| is_mended && pod["spec"]["nodeName"].is_null()) {
            self.replace_pod(pod).await;
        }
    }

    pub async fn replace_pod(&self, pod: &Value) {
        let path = format!("/api/v1/namespaces/{NAMESPACE}/pods/{}", text(&pod["metadata"]["name"]));
        self.sandbox.request("DELETE", &path, "application/json", "{}".into()).await.unwrap();
        sleep(SETTLE_TIME).await;
    }

    pub fn pods<'a>(
        &self,
        view: &'a kapr::sandbox::ClusterSnapshot,
        workload: usize,
    ) -> impl Iterator<Item = &'a Value> {
        let name = NAMES[..self.workloads][workload];
        let pods = view.list("pods", NAMESPACE).into_iter();
        pods.filter(move |pod| {
            let has_ended = matches!(text(&pod["status"]["phase"]), "Failed" | "Succeeded");
            pod["metadata"]["labels"]["app"] == name && pod["metadata"]["deletionTimestamp"].is_null() && !has_ended
        })
    }

    /// By workload.
    pub fn pod_uids(&self) -> Vec<BTreeSet<String>> {
        let view = self.sandbox.view();
        let uids = |workload| self.pods(&view, workload).map(|pod| text(&pod["metadata"]["uid"]).to_owned()).collect();
        (0..self.workloads).map(uids).collect()
    }

    pub fn states(&self) -> Vec<State> {
        let view = self.sandbox.view();
        let state = |workload| {
            let live = view.get(&format!("{}s", kind(workload).to_lowercase()), NAMESPACE, NAMES[workload]).unwrap();
            State {
                git: quantities(&self.read(workload)["spec"]["template"]),
                template: quantities(&live["spec"]["template"]),
                pods: self.pods(&view, workload).map(quantities).collect(),
            }
        };
        (0..self.workloads).map(state).collect()
    }
}
