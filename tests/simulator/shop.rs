//! One namespace on a sandbox, and the screens of the commands that a user runs in it.

use kapr::sandbox::{Sandbox, SandboxConfig};
use serde_json::{Value, json};

use crate::environment::{NAMESPACE, START};
use crate::process::{Launch, Process, WallClock};

pub struct Shop {
    clock: WallClock,
    pub sandbox: Sandbox,
}

/// With one container, `app`.
pub fn deployment(name: &str, replicas: usize, resources: &Value) -> Value {
    let container = json!({"name": "app", "image": "x", "resources": resources});
    let template = json!({"metadata": {"labels": {"app": name}}, "spec": {"containers": [container]}});
    let metadata = json!({"name": name, "namespace": NAMESPACE, "labels": {"app": name}});
    let spec = json!({"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template});
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec})
}

impl Shop {
    pub async fn empty(config: SandboxConfig) -> Self {
        let clock = WallClock::new();
        let sandbox = Sandbox::start(SandboxConfig { start_time: START.parse().ok(), ..config }).await;
        sandbox.apply(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}})).await.unwrap();
        Self { clock, sandbox }
    }

    pub fn start(&self, line: &str) -> Process {
        self.start_as(1, line)
    }

    /// Processes with the same number share their leases.
    pub fn start_as(&self, number: usize, line: &str) -> Process {
        Launch::new(number, &self.clock, std::slice::from_ref(&self.sandbox)).start(line)
    }

    /// The command line and its output.
    pub async fn screen(&self, line: &str, expected_code: u8) -> String {
        let (code, output) = self.start(line).finish().await;
        assert_eq!(code, expected_code, "{line}: {output:#?}");
        // The tests may run outside a git work tree.
        let stdout = output.stdout.split_inclusive('\n').filter(|line| !line.contains("without git"));
        format!("$ kubectl kapr {line}\n{}{}", output.stderr, stdout.collect::<String>())
    }

    pub async fn document(&self, line: &str) -> Value {
        self.start(&format!("{line} -o json")).finish().await.1.document()
    }
}
