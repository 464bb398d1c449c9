//! A test namespace on a real cluster, accessed through kubectl. Must not depend on the product.

use std::fmt::Write as _;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

use serde_json::Value;

pub use crate::support::eventually::{TIMEOUT, eventually_blocking as wait_for};

/// The Kubernetes versions under test.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Version {
    V1_38,
    V1_37,
    V1_34,
}

impl Version {
    /// The environment variable that names the state directory of this version's cluster.
    const fn variable(self) -> &'static str {
        match self {
            Self::V1_38 => "KAPR_E2E_138",
            Self::V1_37 => "KAPR_E2E_137",
            Self::V1_34 => "KAPR_E2E_134",
        }
    }
}

/// A namespace that is deleted on drop.
pub struct TestNamespace {
    pub namespace: String,
    pub kubeconfig: PathBuf,
    kubectl: PathBuf,
    /// The cluster's state directory.
    dir: PathBuf,
}

/// A pod as returned by the API server.
#[derive(Clone, Debug)]
pub struct Pod {
    pub name: String,
    pub uid: String,
    pub ready: bool,
    pub json: Value,
}

impl TestNamespace {
    /// Creates a namespace with `subject` in its name. Panics if no cluster of this version is running.
    pub fn open(version: Version, subject: &str) -> Self {
        static NEXT_ID: AtomicU32 = AtomicU32::new(0);
        let Some(dir) = std::env::var_os(version.variable()).map(PathBuf::from) else {
            panic!("{} is not set: run `tests/cluster test`", version.variable());
        };
        let kubectl = std::fs::read_to_string(dir.join("kubectl-dir"))
            .map_or_else(|_| PathBuf::from("kubectl"), |folder| PathBuf::from(folder.trim()).join("kubectl"));
        // Tests with the same subject may share a process.
        let namespace = format!("e2e-{subject}-{}-{}", std::process::id(), NEXT_ID.fetch_add(1, Ordering::Relaxed));
        let ns = Self { namespace, kubeconfig: dir.join("kubeconfig"), kubectl, dir };
        ns.kubectl(&["create", "namespace", &ns.namespace]);
        // Admission rejects pods until the default service account exists.
        wait_for("the default service account", || ns.try_kubectl(&["get", "serviceaccount", "default"], "").ok());
        ns
    }

    /// Like `open`, but also waits for earlier namespaces to terminate, so the test has the node to itself.
    pub fn open_exclusive(version: Version, subject: &str) -> Self {
        let ns = Self::open(version, subject);
        wait_for("earlier namespaces to terminate", || {
            let phases = ns.kubectl(&["get", "namespaces", "-o", "jsonpath={.items[*].status.phase}"]);
            (!phases.contains("Terminating")).then_some(())
        });
        ns
    }

    /// Runs the script that has started this cluster, with arguments such as `["stop", "etcd"]`.
    pub fn run_cluster_script(&self, args: &[&str]) {
        let mut command = Command::new(Self::cluster_script());
        let output = command.args(args).arg("--dir").arg(&self.dir).output().unwrap();
        assert!(output.status.success(), "cluster {args:?}: {}", String::from_utf8_lossy(&output.stderr));
    }

    pub fn cluster_script() -> String {
        std::env::var("KAPR_TEST_CLUSTER_SCRIPT").expect("tests/cluster sets KAPR_TEST_CLUSTER_SCRIPT")
    }

    /// The cluster's state directory.
    pub fn cluster_dir(&self) -> &str {
        self.dir.to_str().unwrap()
    }

    /// The address of the cluster's Prometheus, which scrapes the node every second.
    pub fn prometheus(&self) -> String {
        let file = self.dir.join("prometheus-url");
        let url = std::fs::read_to_string(&file).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
        url.trim().to_owned()
    }

    pub fn kubectl_path(&self) -> &std::path::Path {
        &self.kubectl
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(&self.kubectl);
        command.arg("--kubeconfig").arg(&self.kubeconfig).args(["-n", &self.namespace]).args(args);
        command
    }

    /// Runs kubectl. Returns stdout, or stderr on failure.
    pub fn try_kubectl(&self, args: &[&str], stdin: &str) -> Result<String, String> {
        let mut child = self
            .command(args)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("kubectl starts");
        child.stdin.take().unwrap().write_all(stdin.as_bytes()).unwrap();
        let output = child.wait_with_output().unwrap();
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
        if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
    }

    pub fn kubectl(&self, args: &[&str]) -> String {
        self.try_kubectl(args, "").unwrap_or_else(|error| panic!("kubectl {args:?}: {error}"))
    }

    pub fn get(&self, args: &[&str]) -> Value {
        serde_json::from_str(&self.kubectl(&[&["get", "-o", "json"], args].concat())).unwrap()
    }

    pub fn apply(&self, manifest: &Value) {
        self.try_kubectl(&["apply", "-f", "-"], &manifest.to_string()).unwrap();
    }

    /// Passes a manifest to a kubectl verb such as `replace`, retrying on conflict.
    pub fn send(&self, verb: &[&str], manifest: &Value) -> String {
        let (args, text) = ([verb, &["-f", "-"]].concat(), manifest.to_string());
        wait_for(&format!("kubectl {verb:?}"), || match self.try_kubectl(&args, &text) {
            Err(error) if error.contains("(Conflict)") => None,
            sent => Some(sent.unwrap_or_else(|error| panic!("kubectl {verb:?}: {error}"))),
        })
    }

    /// Waits for `kubectl rollout status` to succeed.
    #[track_caller]
    pub fn rolled_out(&self, workload: &str) {
        self.kubectl(&["rollout", "status", workload, &format!("--timeout={}s", TIMEOUT.as_secs())]);
    }

    /// Applies a workload and waits until `pods` pods are ready.
    pub fn start(&self, manifest: &Value, pods: usize) -> Vec<Pod> {
        self.apply(manifest);
        let name = manifest["metadata"]["name"].as_str().unwrap();
        self.ready_pods(name, pods)
    }

    /// Waits until the workload has exactly `count` pods, all ready.
    pub fn ready_pods(&self, name: &str, count: usize) -> Vec<Pod> {
        wait_for(&format!("{count} ready pods of {name}"), || {
            let pods = self.pods(name);
            (pods.len() == count && pods.iter().all(|pod| pod.ready)).then_some(pods)
        })
    }

    /// The workload's non-terminating pods (by label `app`), sorted by name.
    pub fn pods(&self, name: &str) -> Vec<Pod> {
        let list = self.get(&["pods", "--show-managed-fields", "-l", &format!("app={name}")]);
        let mut pods = list["items"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|pod| pod["metadata"]["deletionTimestamp"].is_null())
            .map(Pod::new)
            .collect::<Vec<_>>();
        pods.sort_by(|a, b| a.name.cmp(&b.name));
        pods
    }

    /// Counts the pods whose `app` container has this value in spec and status. Example `key`: `requests.cpu`.
    pub fn count_at(&self, name: &str, key: &str, value: &str) -> usize {
        self.pods(name).iter().filter(|pod| pod.has("app", key, value)).count()
    }

    /// Asserts that every pod has this value in spec and status.
    #[track_caller]
    pub fn assert_all_at(&self, name: &str, key: &str, value: &str) {
        let pods = self.pods(name);
        let mismatches = pods.iter().filter(|pod| !pod.has("app", key, value)).fold(String::new(), |mut text, pod| {
            let _ = writeln!(text, "{}: {:?}", pod.name, pod.values("app", key));
            text
        });
        assert!(!pods.is_empty() && mismatches.is_empty(), "not at {key}={value}:\n{mismatches}");
    }

    /// Resizes a pod with kubectl, as another client would.
    pub fn resize_with_kubectl(&self, pod: &str, container: &str, resources: &Value) {
        let patch = serde_json::json!({"spec": {"containers": [{"name": container, "resources": resources}]}});
        self.kubectl(&["patch", "pod", pod, "--subresource", "resize", "--patch", &patch.to_string()]);
    }
}

impl Drop for TestNamespace {
    fn drop(&mut self) {
        let delete = ["delete", "namespace", &self.namespace, "--wait=false", "--ignore-not-found"];
        if let Err(error) = self.try_kubectl(&delete, "") {
            let _ = writeln!(std::io::stderr(), "cannot delete namespace {}: {error}", self.namespace);
        }
    }
}

impl Pod {
    pub fn new(json: &Value) -> Self {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let ready = json["status"]["conditions"].as_array().is_some_and(|conditions| {
            conditions.iter().any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
        });
        Self { name: text(&json["metadata"]["name"]), uid: text(&json["metadata"]["uid"]), ready, json: json.clone() }
    }

    /// The entry of `container` in the lists of regular and init containers, or null.
    fn find_container(lists: [&Value; 2], container: &str) -> Value {
        let mut entries = lists.into_iter().filter_map(Value::as_array).flatten();
        entries.find(|entry| entry["name"] == container).cloned().unwrap_or_default()
    }

    /// The spec and status values for a key such as `limits.memory`.
    pub fn values(&self, container: &str, key: &str) -> (Option<String>, Option<String>) {
        let (kind, resource) = key.split_once('.').unwrap();
        let spec = &self.json["spec"];
        let desired = Self::find_container([&spec["containers"], &spec["initContainers"]], container);
        let actual = self.status(container);
        let quantity = |value: &Value| value["resources"][kind][resource].as_str().map(str::to_owned);
        (quantity(&desired), quantity(&actual))
    }

    fn status(&self, container: &str) -> Value {
        let status = &self.json["status"];
        Self::find_container([&status["containerStatuses"], &status["initContainerStatuses"]], container)
    }

    /// Whether both the spec and the status have this value.
    pub fn has(&self, container: &str, key: &str, value: &str) -> bool {
        self.values(container, key) == (Some(value.to_owned()), Some(value.to_owned()))
    }

    pub fn restarts(&self, container: &str) -> u64 {
        self.status(container)["restartCount"].as_u64().unwrap()
    }
}
