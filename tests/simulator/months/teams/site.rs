//! The cluster and the repository that the teams share. A deploy applies only the manifests that its merge has changed.

use std::fmt;
use std::path::{Path, PathBuf};

use kapr::sandbox::LoggedRequest;
use serde_json::{Value, json};

use crate::command_line::text;
use crate::environment::{NAMESPACE, STRATEGIC_MERGE};
use crate::months::review::forge::Forge;
use crate::months::undo::snapshot::{Amounts, Key, read_amounts, write_amounts};
use crate::months::world::World;

/// A Deployment.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Workload {
    pub namespace: &'static str,
    pub name: &'static str,
}

pub const WEB: Workload = Workload { namespace: NAMESPACE, name: "web" };
pub const CART: Workload = Workload { namespace: "store", name: "cart" };

/// The second team's, in the first team's namespace and in the repository.
pub const NEIGHBOR: Workload = Workload { namespace: NAMESPACE, name: "ledger" };
/// The second team's, in its own namespace and in the repository.
pub const DISTANT: Workload = Workload { namespace: "finance", name: "payroll" };
/// The second team's, in the first team's namespace and from another repository.
pub const STRANGER: Workload = Workload { namespace: NAMESPACE, name: "mailer" };
/// The second team's, in its own namespace and from another repository.
pub const NAMESAKE: Workload = Workload { namespace: DISTANT.namespace, name: WEB.name };

pub const FOREIGN: [Workload; 4] = [NEIGHBOR, DISTANT, STRANGER, NAMESAKE];
pub const FOREIGN_IN_REPOSITORY: [Workload; 2] = [NEIGHBOR, DISTANT];
const IN_REPOSITORY: [Workload; 4] = [WEB, CART, NEIGHBOR, DISTANT];

pub const INITIAL_CPU: u32 = 300;
pub const INITIAL_LIMIT: u32 = 512;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Deployer {
    ServerSideApply,
    ClientSideApply,
    ArgoCd,
}

#[derive(Clone, Copy, Debug)]
pub struct Setup {
    pub deployer: Deployer,
    /// The manifest of [`WEB`] has no namespace.
    pub omits_namespace: bool,
    pub has_namesake: bool,
}

#[derive(Clone)]
pub struct Site {
    pub world: World,
    pub forge: Forge,
    pub setup: Setup,
}

impl fmt::Debug for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.qualified())
    }
}

impl Workload {
    pub fn arguments(self) -> String {
        format!("deployment/{} -n {}", self.name, self.namespace)
    }

    pub fn qualified(self) -> String {
        format!("{}/deployment/{}", self.namespace, self.name)
    }

    pub fn file(self, work_tree: &Path) -> PathBuf {
        work_tree.join(format!("{}.json", self.name))
    }

    pub fn read(self, work_tree: &Path) -> Value {
        serde_json::from_slice(&std::fs::read(self.file(work_tree)).unwrap()).unwrap()
    }

    fn write(self, work_tree: &Path, manifest: &Value) {
        std::fs::write(self.file(work_tree), format!("{manifest:#}\n")).unwrap();
    }

    /// Its pods, ReplicaSets, record and Lease all have its name in theirs.
    pub fn is_written_by(self, request: &LoggedRequest) -> bool {
        let Some((_, object)) = request.path.split_once(&format!("/namespaces/{}/", self.namespace)) else {
            return false;
        };
        let body = serde_json::from_slice::<Value>(&request.body).unwrap_or_default();
        let names = [object, text(&body["metadata"]["name"]), text(&body["metadata"]["generateName"])];
        request.is_write() && names.iter().any(|name| name.split(['/', '-', '.']).any(|part| part == self.name))
    }

    /// It has no `replicas`, so that a deploy does not scale.
    pub fn manifest(self) -> Value {
        let container = json!({"name": "app", "image": format!("{}:0", self.namespace)});
        let pod = json!({"terminationGracePeriodSeconds": 1, "containers": [container]});
        let labels = json!({"app": self.name});
        let mut manifest = json!({
            "apiVersion": "apps/v1",
            "kind": "Deployment",
            "metadata": {"name": self.name, "namespace": self.namespace},
            "spec": {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}},
        });

        let amounts = [(Key::CpuRequest, INITIAL_CPU), (Key::MemoryRequest, 128), (Key::MemoryLimit, INITIAL_LIMIT)];
        write_amounts(&mut manifest, &amounts.into());
        manifest
    }
}

fn template_amounts(manifest: &Value) -> Amounts {
    read_amounts(&manifest["spec"]["template"]["spec"]["containers"])
}

impl Site {
    /// The world has no workloads yet.
    pub async fn start(world: World, setup: Setup) -> Self {
        for workload in IN_REPOSITORY {
            let mut manifest = workload.manifest();
            if workload == WEB && setup.omits_namespace {
                manifest["metadata"] = json!({"name": workload.name});
            }
            workload.write(world.repository.path(), &manifest);
        }
        world.git(&["add", "."]);
        world.git(&["commit", "--quiet", "--message=Add the workloads"]);

        let site = Self { forge: Forge::start(&world), world, setup };
        for workload in IN_REPOSITORY.into_iter().chain([STRANGER]).chain(setup.has_namesake.then_some(NAMESAKE)) {
            site.create(workload).await;
            site.scale(workload, 2).await;
        }
        site.world.settle().await;
        site
    }

    /// The work tree of the deployed branch.
    pub fn main(&self) -> &Path {
        self.world.repository.path()
    }

    pub async fn create(&self, workload: Workload) {
        let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": workload.namespace}});
        self.world.sandbox.apply(namespace).await.unwrap();
        self.apply(workload, workload.manifest()).await;
    }

    pub async fn apply(&self, workload: Workload, mut manifest: Value) {
        let Workload { namespace, name } = workload;
        manifest["metadata"]["namespace"] = namespace.into();
        match self.setup.deployer {
            Deployer::ClientSideApply => {
                let applied = manifest.to_string();
                manifest["metadata"]["annotations"]["kubectl.kubernetes.io/last-applied-configuration"] =
                    applied.into();
            }
            Deployer::ArgoCd if IN_REPOSITORY.contains(&workload) => {
                let id = format!("{namespace}:apps/Deployment:{namespace}/{name}");
                manifest["metadata"]["annotations"]["argocd.argoproj.io/tracking-id"] = id.into();
            }
            Deployer::ArgoCd | Deployer::ServerSideApply => {}
        }
        self.world.sandbox.apply(manifest).await.unwrap();
    }

    pub async fn patch(&self, workload: Workload, patch: &Value) {
        let path = format!("/apis/apps/v1/namespaces/{}/deployments/{}", workload.namespace, workload.name);
        self.world.sandbox.request("PATCH", &path, STRATEGIC_MERGE, patch.to_string().into()).await.unwrap();
    }

    pub async fn scale(&self, workload: Workload, replicas: u32) {
        self.patch(workload, &json!({"spec": {"replicas": replicas}})).await;
    }

    /// As `kubectl set resources` does.
    pub async fn set_resources(&self, workload: Workload, amounts: &Amounts) {
        let mut patch = json!({"spec": {"template": {"spec": {"containers": [{"name": "app"}]}}}});
        write_amounts(&mut patch, amounts);
        self.patch(workload, &patch).await;
    }

    pub fn commit(&self, work_tree: &Path, workload: Workload, change: impl FnOnce(&mut Value)) {
        let mut manifest = workload.read(work_tree);
        change(&mut manifest);
        workload.write(work_tree, &manifest);
        self.world.try_git(work_tree, &["commit", "--quiet", "--all", "--message=Change a manifest"]).unwrap();
    }

    pub fn commit_amount(&self, work_tree: &Path, workload: Workload, key: Key, amount: u32) {
        self.commit(work_tree, workload, |manifest| write_amounts(manifest, &[(key, amount)].into()));
    }

    /// Merges the HEAD of the first team's clone into main, and applies what that changes.
    pub async fn deploy(&self) {
        let before = IN_REPOSITORY.map(|workload| workload.read(self.main()));
        let clone = self.forge.clone_path();
        self.world.git(&["pull", "--quiet", "--no-rebase", "--no-edit", &clone.to_string_lossy(), "HEAD"]);
        self.forge.push_deployed();

        for (workload, old) in IN_REPOSITORY.into_iter().zip(before) {
            let new = workload.read(self.main());
            if new != old {
                self.apply(workload, new).await;
            }
        }
    }

    fn live(&self, workload: Workload) -> Value {
        self.world.sandbox.view().get("deployments", workload.namespace, workload.name).unwrap().clone()
    }

    pub fn is_held(&self, workload: Workload) -> bool {
        self.live(workload)["spec"]["paused"] == true
    }

    pub fn on_main(&self, workload: Workload) -> Amounts {
        template_amounts(&workload.read(self.main()))
    }

    pub fn template(&self, workload: Workload) -> Amounts {
        template_amounts(&self.live(workload))
    }

    pub fn pods(&self, workload: Workload) -> Vec<Amounts> {
        let view = self.world.sandbox.view();
        let pods = view.list("pods", workload.namespace).into_iter();
        pods.filter(|pod| pod["metadata"]["labels"]["app"] == workload.name)
            .filter(|pod| pod["metadata"]["deletionTimestamp"].is_null())
            .map(|pod| read_amounts(&pod["spec"]["containers"]))
            .collect()
    }
}
