//! A workload's requests and limits in git, in its template and in its pods, as numbers that can be compared.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::command_line::{items, text};
use crate::environment::NAMESPACE;
use crate::months::steps::NAMES;
use crate::months::world::{World, kind};

/// A value of the container `app`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Key {
    CpuRequest,
    MemoryRequest,
    MemoryLimit,
}

/// In millicores or mebibytes.
pub type Amounts = BTreeMap<Key, u32>;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Snapshot {
    /// On the deployed branch, as pushed.
    pub git: Amounts,
    pub template: Amounts,
    /// By UID.
    pub pods: BTreeMap<String, Pod>,
    pub is_held: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Pod {
    pub name: String,
    pub node: String,
    pub spec: Amounts,
    /// What the kubelet reports. All zero unless the container runs.
    pub actual: Amounts,
}

impl Key {
    pub const OF_APP: [Self; 3] = [Self::CpuRequest, Self::MemoryRequest, Self::MemoryLimit];

    /// In the world's first manifests.
    pub const fn initial(self) -> u32 {
        match self {
            Self::CpuRequest => 100,
            Self::MemoryRequest => 64,
            Self::MemoryLimit => 128,
        }
    }

    fn section(self) -> &'static str {
        if self == Self::MemoryLimit { "limits" } else { "requests" }
    }

    fn resource(self) -> &'static str {
        if self == Self::CpuRequest { "cpu" } else { "memory" }
    }

    fn unit(self) -> &'static str {
        if self == Self::CpuRequest { "m" } else { "Mi" }
    }

    pub fn quantity(self, amount: u32) -> String {
        format!("{amount}{}", self.unit())
    }

    /// Zero if the container lacks the value.
    pub fn read(self, container: &Value) -> u32 {
        let quantity = container["resources"][self.section()][self.resource()].as_str();
        quantity.map_or(0, |quantity| quantity.strip_suffix(self.unit()).unwrap().parse().unwrap())
    }

    /// For `--set`.
    pub fn assignment(self, amount: u32) -> String {
        format!("{}.{}={}", self.section(), self.resource(), self.quantity(amount))
    }
}

pub fn write_amounts(manifest: &mut Value, amounts: &Amounts) {
    let resources = &mut manifest["spec"]["template"]["spec"]["containers"][0]["resources"];
    for (key, amount) in amounts {
        resources[key.section()][key.resource()] = key.quantity(*amount).into();
    }
}

pub fn read_amounts(containers: &Value) -> Amounts {
    let app = items(containers).iter().find(|container| container["name"] == "app").unwrap_or(&Value::Null);
    Key::OF_APP.into_iter().map(|key| (key, key.read(app))).collect()
}

fn show(amounts: &Amounts) -> String {
    amounts.iter().map(|(key, amount)| key.quantity(*amount)).collect::<Vec<_>>().join("/")
}

impl Pod {
    fn of(pod: &Value) -> Self {
        Self {
            name: text(&pod["metadata"]["name"]).to_owned(),
            node: text(&pod["spec"]["nodeName"]).to_owned(),
            spec: read_amounts(&pod["spec"]["containers"]),
            actual: read_amounts(&pod["status"]["containerStatuses"]),
        }
    }
}

impl Snapshot {
    pub fn of(world: &World, workload: usize) -> Self {
        let view = world.sandbox.view();
        let plural = format!("{}s", kind(workload).to_lowercase());
        let spec = &view.get(&plural, NAMESPACE, NAMES[workload]).unwrap()["spec"];
        let strategy = &spec["updateStrategy"];
        let is_partitioned = strategy["rollingUpdate"]["partition"].as_u64().unwrap_or(0) > 0;
        let pods = world.pods(&view, workload);

        Self {
            git: read_amounts(&world.read(workload)["spec"]["template"]["spec"]["containers"]),
            template: read_amounts(&spec["template"]["spec"]["containers"]),
            pods: pods.map(|pod| (text(&pod["metadata"]["uid"]).to_owned(), Pod::of(pod))).collect(),
            is_held: spec["paused"] == true || strategy["type"] == "OnDelete" || is_partitioned,
        }
    }
}

impl fmt::Display for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "git {}, template {}", show(&self.git), show(&self.template))?;
        for pod in self.pods.values() {
            write!(f, ", {} on {} {}", pod.name, pod.node, show(&pod.actual))?;
            if pod.spec != pod.actual {
                write!(f, " (spec {})", show(&pod.spec))?;
            }
        }
        Ok(())
    }
}
