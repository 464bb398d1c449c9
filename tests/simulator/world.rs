//! Sets up a cluster, runs command lines on it, and reads what they have left.

use std::collections::BTreeSet;
use std::time::Duration;

use kapr::sandbox::SandboxConfig;
use serde_json::Value;

use crate::command_line::{items, parse_change, text};
use crate::environment::NAMESPACE;
use crate::process::Output;
use crate::record::unread_appends;
use crate::shop::{Shop, deployment};

/// What a test's cluster starts with.
#[derive(Default)]
pub struct World {
    config: SandboxConfig,
    objects: Vec<Value>,
}

/// A command that has ended.
#[must_use]
pub struct Ended {
    line: String,
    pub code: u8,
    pub output: Output,
}

impl World {
    pub fn new() -> Self {
        Self::default()
    }

    /// Its one container, `app`, has the `values`, which are written as for `--set`.
    pub fn deployment(mut self, name: &str, replicas: usize, values: &str) -> Self {
        self.objects.push(deployment(name, replicas, &resources(values)));
        self
    }

    /// The test must have `start_paused = true`.
    pub async fn start(self) -> Shop {
        let shop = Shop::empty(self.config).await;
        for object in self.objects {
            shop.sandbox.apply(object).await.unwrap();
        }
        shop.settle().await;
        shop
    }
}

impl Shop {
    /// Lets the controllers finish.
    pub async fn settle(&self) {
        tokio::time::sleep(Duration::from_mins(2)).await;
    }

    pub async fn kapr(&self, line: &str) -> Ended {
        let (code, output) = self.start(line).finish().await;
        Ended { line: line.to_owned(), code, output }
    }

    /// Sorted by name.
    pub fn pods(&self, workload: &str) -> Vec<Value> {
        let view = self.sandbox.view();
        let pods = view.list("pods", NAMESPACE).into_iter();
        pods.filter(|pod| pod["metadata"]["labels"]["app"] == workload).cloned().collect()
    }

    pub fn pod_names(&self, workload: &str) -> Vec<String> {
        self.pods(workload).iter().map(|pod| text(&pod["metadata"]["name"]).to_owned()).collect()
    }

    /// Those of each pod's first container.
    pub fn pod_values(&self, workload: &str) -> Vec<String> {
        self.pods(workload).iter().map(values_of).collect()
    }

    /// The entries of all records, oldest first in each.
    pub fn record_entries(&self) -> Vec<Value> {
        let view = self.sandbox.view();
        let records = view.list("configmaps", NAMESPACE);
        let appends = records.into_iter().flat_map(|record| unread_appends(record, &mut BTreeSet::new()));
        appends.flat_map(|append| items(&append["entries"]).to_vec()).collect()
    }
}

impl Ended {
    #[track_caller]
    pub fn succeeds(self) -> Output {
        self.exits_with(0)
    }

    #[track_caller]
    pub fn exits_with(self, code: u8) -> Output {
        assert_eq!(self.code, code, "$ kubectl kapr {}\n{}{}", self.line, self.output.stderr, self.output.stdout);
        self.output
    }
}

/// The block `resources` for values such as `requests.cpu=100m,limits.memory=1Gi`.
pub fn resources(values: &str) -> Value {
    parse_change(&format!("app={values}")).1
}

/// The values of the first container of a pod or template, with the requests first.
pub fn values_of(pod: &Value) -> String {
    let resources = &pod["spec"]["containers"][0]["resources"];
    let mut values = Vec::new();
    for section in ["requests", "limits"] {
        let amounts = resources[section].as_object().into_iter().flatten();
        values.extend(amounts.map(|(resource, amount)| format!("{section}.{resource}={}", text(amount))));
    }
    values.join(",")
}
