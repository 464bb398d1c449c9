//! The benchmark environment (the binary, the cluster, and workloads of any size), and timing and statistics helpers.

use std::cell::Cell;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use crate::bare::Bare;

/// Timeout for pods to start or reach their values.
const SETTLE_TIMEOUT: Duration = Duration::from_mins(30);

pub struct Environment {
    /// The release binary.
    pub program: PathBuf,
    /// The cluster's directory, which holds its audit log.
    pub cluster: PathBuf,
    /// A plain HTTP client for the API server, used for setup and as the baseline that kapr is compared with.
    pub bare: Bare,
}

/// Equally sized Deployments in their own namespace, reused by later benchmarks of the same size.
pub struct Workloads<'a> {
    pub env: &'a Environment,
    pub namespace: String,
    pub deployment_count: usize,
    pub pods: Vec<Pod>,
    /// The highest CPU request of any pod.
    max_millicores: Cell<u32>,
}

/// The pod fields that a patch needs.
pub struct Pod {
    pub name: String,
    pub uid: String,
    millicores: u32,
}

impl Environment {
    pub fn from_env() -> Result<Self> {
        let path = |name| std::env::var_os(name).with_context(|| format!("{name} is not set: use benches/run"));
        Ok(Self {
            program: path("KAPR_BENCH_BINARY")?.into(),
            cluster: path("KAPR_TEST_CLUSTER")?.into(),
            bare: Bare::new()?,
        })
    }

    /// Creates `workloads` Deployments of `replicas` pods and waits until they have settled. Extra Deployments from an
    /// earlier benchmark are scaled to zero. `heavy` makes the pod objects larger; see [`deployment`].
    pub async fn create_workloads(&self, workloads: usize, replicas: usize, heavy: bool) -> Result<Workloads<'_>> {
        let namespace = format!("kapr-bench-{}{replicas}", if heavy { "heavy-" } else { "" });
        let object = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}});
        self.bare.apply(&format!("/api/v1/namespaces/{namespace}"), &object).await?;
        let path = format!("/apis/apps/v1/namespaces/{namespace}/deployments");
        let existing = self.bare.get(&path).await?["items"].as_array().map_or(0, Vec::len);
        for index in 0..workloads.max(existing) {
            let (name, pods) = (format!("web-{index}"), if index < workloads { replicas } else { 0 });
            self.bare.apply(&format!("{path}/{name}"), &deployment(&name, pods, heavy)).await?;
        }
        let pods = self.wait_settled(&namespace, workloads * replicas).await?;
        let max_millicores = Cell::new(pods.iter().map(|pod| pod.millicores).max().unwrap_or_default());
        Ok(Workloads { env: self, namespace, deployment_count: workloads, pods, max_millicores })
    }

    /// Waits until there are `count` pods with no resize in flight, and returns them.
    async fn wait_settled(&self, namespace: &str, count: usize) -> Result<Vec<Pod>> {
        let path = format!("/api/v1/namespaces/{namespace}/pods");
        let (started, mut previous_version) = (Instant::now(), Value::Null);
        loop {
            // A full list would slow the nodes down, so first wait for the resource version to stop changing.
            let version = self.bare.get(&format!("{path}?limit=1")).await?["metadata"]["resourceVersion"].take();
            if version == previous_version
                && let Some(pods) = self.list_settled_pods(&path).await?.filter(|pods| pods.len() == count)
            {
                return Ok(pods);
            }
            previous_version = version;
            ensure!(started.elapsed() < SETTLE_TIMEOUT, "the pods of {namespace} do not settle");
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    /// Lists the pods, or returns `None` if any has not settled.
    async fn list_settled_pods(&self, path: &str) -> Result<Option<Vec<Pod>>> {
        let (mut pods, mut continue_token) = (Vec::new(), String::new());
        loop {
            let page = self.bare.get(&format!("{path}?limit=500&continue={continue_token}")).await?;
            pods.extend(page["items"].as_array().context("not a list")?.iter().map(settled_pod));
            page["metadata"]["continue"].as_str().unwrap_or_default().clone_into(&mut continue_token);
            if continue_token.is_empty() {
                return Ok(pods.into_iter().collect());
            }
        }
    }
}

impl Workloads<'_> {
    /// A CPU request higher than any pod has, so that each patch changes something and needs node capacity.
    pub fn more_cpu(&self) -> String {
        self.max_millicores.update(|highest| highest + 1);
        format!("{}m", self.max_millicores.get())
    }

    /// A kapr command for the single workload, or for all of them.
    pub fn kapr(&self, verb: &str) -> Command {
        let mut command = Command::new(&self.env.program);
        command.args([verb, "-n", &self.namespace]).args((self.deployment_count == 1).then_some("deploy/web-0"));
        command.stdin(Stdio::null());
        command
    }

    /// A `plan` or `rollout` command that sets this CPU request. A rollout has one step and no pause.
    pub fn set_cpu(&self, verb: &str, cpu: &str) -> Result<Command> {
        let mut command = self.kapr(verb);
        if self.deployment_count == 1 {
            command.args(["--set", &format!("app=requests.cpu={cpu}")]);
        } else {
            let recommendation = |index: usize| {
                let spec = json!({
                    "workload": {"kind": "Deployment", "name": format!("web-{index}")},
                    "containers": [{"name": "app", "requests": {"cpu": cpu}}],
                });
                json!({"apiVersion": "kapr.dev/v1alpha1", "kind": "Recommendation", "spec": spec}).to_string()
            };
            let file = self.env.cluster.join("kapr-bench.yaml");
            std::fs::write(&file, (0..self.deployment_count).map(recommendation).collect::<Vec<_>>().join("\n---\n"))?;
            command.arg("-f").arg(file).args(["--parallel", "auto"]);
        }
        if verb == "rollout" {
            // The timeout is long because one process simulates all nodes and resizes their pods sequentially.
            command.args(["--steps", "100%", "--pause", "0s", "--min-ready", "0s", "--resize-timeout", "10m", "--yes"]);
        }
        Ok(command)
    }

    /// Waits until the nodes have applied every change.
    pub async fn settle(&self) -> Result<()> {
        self.env.wait_settled(&self.namespace, self.pods.len()).await.map(drop)
    }
}

/// `heavy` adds a second container, and gives each container thirty environment variables and a probe.
fn deployment(name: &str, pods: usize, heavy: bool) -> Value {
    let container = |name: &&str| {
        let mut container = json!({
            "name": name, "image": "kapr.test/busybox:1",
            "resources": {"requests": {"cpu": "10m", "memory": "16Mi"}, "limits": {"memory": "16Mi"}},
        });
        if heavy {
            container["env"] = (0..30)
                .map(|index| json!({"name": format!("SHOP_SETTING_{index}"), "value": "x".repeat(40)}))
                .collect();
            container["readinessProbe"] = json!({"httpGet": {"path": "/ready", "port": 8080}});
        }
        container
    };
    let container_names: &[&str] = if heavy { &["app", "proxy"] } else { &["app"] };
    let containers = container_names.iter().map(container).collect::<Value>();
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

/// The pod, if its status is current and it is not terminating.
fn settled_pod(pod: &Value) -> Option<Pod> {
    let (meta, status) = (&pod["metadata"], &pod["status"]);
    let cpu = status["containerStatuses"][0]["resources"]["requests"]["cpu"].as_str()?;
    let (name, uid) = (meta["name"].as_str()?.to_owned(), meta["uid"].as_str()?.to_owned());
    let is_settled = status["observedGeneration"] == meta["generation"] && meta["deletionTimestamp"].is_null();
    is_settled.then_some(Pod { name, uid, millicores: cpu.strip_suffix('m')?.parse().ok()? })
}

/// Runs the command and returns its duration, or fails with its stderr.
pub fn run(command: &mut Command) -> Result<Duration> {
    let started = Instant::now();
    let output = command.output().with_context(|| format!("cannot start {}", command.get_program().display()))?;
    let took = started.elapsed();
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(took)
}

/// The median; the upper one for an even count.
pub fn median(durations: impl IntoIterator<Item = Duration>) -> Duration {
    let mut durations = Vec::from_iter(durations);
    durations.sort();
    durations.get(durations.len() / 2).copied().unwrap_or_default()
}

/// `count / total` as a float.
pub fn ratio(count: usize, total: usize) -> Result<f64> {
    Ok(f64::from(u32::try_from(count)?) / f64::from(u32::try_from(total)?))
}
