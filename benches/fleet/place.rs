//! Where it is measured: the binary, the cluster, and workloads of any size on it.

use std::cell::Cell;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use crate::bare::Bare;

/// So long pods may take to run, or to have their values.
const PATIENCE: Duration = Duration::from_mins(30);

pub struct Place {
    /// The release binary.
    pub program: PathBuf,
    /// The folder of the cluster, for its audit log.
    pub cluster: PathBuf,
    pub bare: Bare,
}

/// Deployments of one size, alone in their namespace. They stay for the next part that wants this size.
pub struct Shop<'a> {
    pub place: &'a Place,
    pub namespace: String,
    pub workloads: usize,
    pub pods: Vec<Pod>,
    /// The most that a pod asks for.
    millicores: Cell<u32>,
}

/// A pod as a patch needs it.
pub struct Pod {
    pub name: String,
    pub uid: String,
    millicores: u32,
}

impl Place {
    pub fn from_environment() -> Result<Self> {
        let path = |name| std::env::var_os(name).with_context(|| format!("{name} is not set: benches/run does it"));
        Ok(Self {
            program: path("KAPR_BENCH_BINARY")?.into(),
            cluster: path("KAPR_TEST_CLUSTER")?.into(),
            bare: Bare::new()?,
        })
    }

    /// So many workloads with `each` pods, once every pod runs and no change is on its way.
    pub async fn shop(&self, workloads: usize, each: usize, heavy: bool) -> Result<Shop<'_>> {
        let namespace = format!("kapr-bench-{}{each}", if heavy { "heavy-" } else { "" });
        let object = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}});
        self.bare.apply(&format!("/api/v1/namespaces/{namespace}"), &object).await?;
        let path = format!("/apis/apps/v1/namespaces/{namespace}/deployments");
        let there = self.bare.get(&path).await?["items"].as_array().map_or(0, Vec::len);
        for at in 0..workloads.max(there) {
            let (name, pods) = (format!("web-{at}"), if at < workloads { each } else { 0 });
            self.bare.apply(&format!("{path}/{name}"), &deployment(&name, pods, heavy)).await?;
        }
        let pods = self.settled(&namespace, workloads * each).await?;
        let millicores = Cell::new(pods.iter().map(|pod| pod.millicores).max().unwrap_or_default());
        Ok(Shop { place: self, namespace, workloads, pods, millicores })
    }

    /// The pods, once there are so many and the nodes have carried out every change.
    async fn settled(&self, namespace: &str, count: usize) -> Result<Vec<Pod>> {
        let (path, begun, mut version) = (format!("/api/v1/namespaces/{namespace}/pods"), Instant::now(), Value::Null);
        loop {
            // To list them while the nodes work would hold the nodes up.
            let now = self.bare.get(&format!("{path}?limit=1")).await?["metadata"]["resourceVersion"].take();
            if std::mem::replace(&mut version, now) == version
                && let Some(pods) = self.pods_at_rest(&path).await?.filter(|pods| pods.len() == count)
            {
                return Ok(pods);
            }
            ensure!(begun.elapsed() < PATIENCE, "the pods of {namespace} do not settle");
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    /// `None`: one of them is not.
    async fn pods_at_rest(&self, path: &str) -> Result<Option<Vec<Pod>>> {
        let (mut all, mut next) = (Vec::new(), String::new());
        loop {
            let page = self.bare.get(&format!("{path}?limit=500&continue={next}")).await?;
            all.extend(page["items"].as_array().context("not a list")?.iter().map(at_rest));
            page["metadata"]["continue"].as_str().unwrap_or_default().clone_into(&mut next);
            if next.is_empty() {
                return Ok(all.into_iter().collect());
            }
        }
    }
}

impl Shop<'_> {
    /// More than any pod has: every patch changes something, and needs room on its node.
    pub fn more_cpu(&self) -> String {
        self.millicores.update(|most| most + 1);
        format!("{}m", self.millicores.get())
    }

    /// A command about the workload, or about all of them.
    pub fn kapr(&self, verb: &str) -> Command {
        let mut command = Command::new(&self.place.program);
        command.args([verb, "-n", &self.namespace]).args((self.workloads == 1).then_some("deploy/web-0"));
        command.stdin(Stdio::null());
        command
    }

    /// The plan for this value, or its rollout in one step and without a pause.
    pub fn change(&self, verb: &str, cpu: &str) -> Result<Command> {
        let mut command = self.kapr(verb);
        if self.workloads == 1 {
            command.args(["--set", &format!("app=requests.cpu={cpu}")]);
        } else {
            let one = |at: usize| {
                let spec = json!({
                    "workload": {"kind": "Deployment", "name": format!("web-{at}")},
                    "containers": [{"name": "app", "requests": {"cpu": cpu}}],
                });
                json!({"apiVersion": "kapr.dev/v1alpha1", "kind": "Recommendation", "spec": spec}).to_string()
            };
            let file = self.place.cluster.join("kapr-bench.yaml");
            std::fs::write(&file, (0..self.workloads).map(one).collect::<Vec<_>>().join("\n---\n"))?;
            command.arg("-f").arg(file).args(["--parallel", "auto"]);
        }
        if verb == "rollout" {
            // One process plays all nodes, and takes their pods one after the other.
            command.args(["--steps", "100%", "--pause", "0s", "--min-ready", "0s", "--resize-timeout", "10m", "--yes"]);
        }
        Ok(command)
    }

    /// Waits until the nodes have carried out every change.
    pub async fn settle(&self) -> Result<()> {
        self.place.settled(&self.namespace, self.pods.len()).await.map(drop)
    }
}

/// `heavy`: with a second container, and thirty variables and a probe in each.
fn deployment(name: &str, pods: usize, heavy: bool) -> Value {
    let container = |name: &&str| {
        let mut container = json!({
            "name": name, "image": "kapr.test/busybox:1",
            "resources": {"requests": {"cpu": "10m", "memory": "16Mi"}, "limits": {"memory": "16Mi"}},
        });
        if heavy {
            container["env"] =
                (0..30).map(|at| json!({"name": format!("SHOP_SETTING_{at}"), "value": "x".repeat(40)})).collect();
            container["readinessProbe"] = json!({"httpGet": {"path": "/ready", "port": 8080}});
        }
        container
    };
    let containers = ["app", "proxy"][..=usize::from(heavy)].iter().map(container).collect::<Value>();
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
        "spec": {
            "replicas": pods, "selector": {"matchLabels": {"app": name}},
            "template": {
                "metadata": {"labels": {"app": name}},
                "spec": {"terminationGracePeriodSeconds": 0, "containers": containers},
            },
        },
    })
}

/// A pod that runs with what it asks for, and stays.
fn at_rest(pod: &Value) -> Option<Pod> {
    let (meta, status) = (&pod["metadata"], &pod["status"]);
    let cpu = status["containerStatuses"][0]["resources"]["requests"]["cpu"].as_str()?;
    let (name, uid) = (meta["name"].as_str()?.to_owned(), meta["uid"].as_str()?.to_owned());
    let rests = status["observedGeneration"] == meta["generation"] && meta["deletionTimestamp"].is_null();
    rests.then_some(Pod { name, uid, millicores: cpu.strip_suffix('m')?.parse().ok()? })
}

/// Runs to the end; fails with what it said when it does not end well.
pub fn run(command: &mut Command) -> Result<Duration> {
    let begun = Instant::now();
    let done = command.output().with_context(|| format!("cannot start {}", command.get_program().display()))?;
    let took = begun.elapsed();
    ensure!(done.status.success(), "{command:?}: {}", String::from_utf8_lossy(&done.stderr));
    Ok(took)
}

/// The middle one; of an even number, the upper.
pub fn median(all: impl IntoIterator<Item = Duration>) -> Duration {
    let mut all = Vec::from_iter(all);
    all.sort();
    all.get(all.len() / 2).copied().unwrap_or_default()
}

/// So many for each of these.
pub fn per(count: usize, of: usize) -> Result<f64> {
    Ok(f64::from(u32::try_from(count)?) / f64::from(u32::try_from(of)?))
}
