//! The one way to set up a cluster, a repository and a command line. CONTRIBUTING.md has a whole test.
//!
//! | file | has |
//! |---|---|
//! | this one | [`World`], which says what a test starts with |
//! | `shop.rs` | [`Shop`], the started cluster and working directory, which runs command lines |
//! | `process.rs` | a running command, its signals and its output |
//! | `assertions.rs` | its exit code and its error |
//! | `objects.rs` | what the commands have left in the cluster, and changes by others |
//! | `repository.rs` | the files and git |
//! | `crashes.rs` | a command that dies at one of its writes |
//! | `screens.rs` | output for a snapshot |

pub mod assertions;
pub mod crashes;
mod objects;
pub mod process;
mod repository;
mod screens;
mod shop;

use std::io::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flate2::Compression;
use flate2::write::GzEncoder;
use kapr::sandbox::{Behavior, Lifecycle, NodeConfig, PROMETHEUS_SERVICE, SandboxConfig, Version};
use serde_json::{Value, json};

pub use self::objects::values_of;
pub use self::repository::GIT_SETTINGS;
pub use self::shop::{Ended, Shop};
use crate::command_line::{parse_change, text};
use crate::environment::NAMESPACE;

/// What a test starts with. By default, that is Kubernetes 1.37 with two large nodes, and the empty namespace `shop`.
#[derive(Clone, Default)]
pub struct World {
    config: SandboxConfig,
    has_own_nodes: bool,
    manifests: Vec<Manifest>,
    files: Vec<(String, String)>,
    has_repository: bool,
}

#[derive(Clone)]
enum Manifest {
    Object(Value),
    Text(String),
}

impl World {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn on(config: SandboxConfig) -> Self {
        Self { config, ..Self::default() }
    }

    pub const fn version(mut self, version: Version) -> Self {
        self.config.version = version;
        self
    }

    #[cfg_attr(not(unix), expect(dead_code, reason = "only the tests of responders use it, and they need sh"))]
    pub const fn lifecycle(mut self, lifecycle: Lifecycle) -> Self {
        self.config.lifecycle = lifecycle;
        self
    }

    /// The first call replaces the default nodes.
    pub fn node(mut self, name: &str, cpu: &str, memory: &str) -> Self {
        if !std::mem::replace(&mut self.has_own_nodes, true) {
            self.config.nodes.clear();
        }
        self.config.nodes.push(NodeConfig::new(name, cpu, memory));
        self
    }

    /// That of all pods, from their creation.
    pub fn behavior(mut self, change: impl FnOnce(&mut Behavior)) -> Self {
        change(&mut self.config.behavior);
        self
    }

    /// Adds a Service through which kapr discovers the sandbox's Prometheus.
    pub fn prometheus(self) -> Self {
        self.manifest(PROMETHEUS_SERVICE)
    }

    /// Its one container, `app`, has the `values`, which are written as for `--set`.
    pub fn deployment(self, name: &str, replicas: usize, values: &str) -> Self {
        self.object(deployment(name, replicas, &resources(values)))
    }

    pub fn object(mut self, object: Value) -> Self {
        self.manifests.push(Manifest::Object(object));
        self
    }

    /// YAML documents, which are applied and saved as they are written.
    pub fn manifest(mut self, yaml: &str) -> Self {
        self.manifests.push(Manifest::Text(yaml.to_owned()));
        self
    }

    /// Merges fields into the last object.
    pub fn with(self, fields: &Value) -> Self {
        self.merge("", fields)
    }

    /// Merges fields into the pod template of the last object.
    pub fn with_template(self, fields: &Value) -> Self {
        self.merge("/spec/template", fields)
    }

    /// Merges fields into the first container of the last object.
    pub fn with_container(self, fields: &Value) -> Self {
        self.merge("/spec/template/spec/containers/0", fields)
    }

    fn merge(mut self, pointer: &str, fields: &Value) -> Self {
        let Some(Manifest::Object(object)) = self.manifests.last_mut() else { panic!("no object to change") };
        json_patch::merge(object.pointer_mut(pointer).unwrap(), fields);
        self
    }

    /// A further file in the working directory.
    pub fn file(mut self, path: &str, content: &str) -> Self {
        self.files.push((path.to_owned(), content.to_owned()));
        self
    }

    /// Makes the working directory a clone, with all files on the pushed branch `main`.
    pub const fn repository(mut self) -> Self {
        self.has_repository = true;
        self
    }

    /// Applies each manifest, saves it as `NAME.yaml`, and lets the pods start. The test must have `start_paused = true`.
    pub async fn start(self) -> Shop {
        let shop = Shop::empty(self.config).await;
        for manifest in self.manifests {
            let yaml = match manifest {
                Manifest::Object(object) => serde_saphyr::to_string(&object).unwrap(),
                Manifest::Text(yaml) => yaml,
            };
            let objects = shop.sandbox.apply_yaml(&yaml).await.unwrap();
            shop.write(&format!("{}.yaml", text(&objects[0]["metadata"]["name"])), &yaml);
        }
        for (path, content) in &self.files {
            shop.write(path, content);
        }

        shop.settle().await;
        if self.has_repository {
            shop.start_repository();
        }
        shop
    }
}

/// With one container, `app`.
pub fn deployment(name: &str, replicas: usize, resources: &Value) -> Value {
    let container = json!({"name": "app", "image": "x", "resources": resources});
    let template = json!({"metadata": {"labels": {"app": name}}, "spec": {"containers": [container]}});
    let metadata = json!({"name": name, "namespace": NAMESPACE, "labels": {"app": name}});
    let spec = json!({"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template});
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec})
}

/// The block `resources` for values such as `requests.cpu=100m,limits.memory=1Gi`.
pub fn resources(values: &str) -> Value {
    if values.is_empty() { json!({}) } else { parse_change(&format!("app={values}")).1 }
}

/// The Secret in which Helm stores the first version of a release.
pub fn helm_secret(release: &Value) -> Value {
    let mut compressed = GzEncoder::new(Vec::new(), Compression::fast());
    compressed.write_all(release.to_string().as_bytes()).unwrap();
    let stored = STANDARD.encode(compressed.finish().unwrap());

    let name = text(&release["name"]);
    let labels = json!({"owner": "helm", "name": name, "status": "deployed", "version": "1"});
    let name = format!("sh.helm.release.v1.{name}.v1");
    let metadata = json!({"name": name, "namespace": release["namespace"], "labels": labels});
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": {"release": STANDARD.encode(stored)}})
}

/// For a property test, which cannot be asynchronous.
pub fn on_paused_clock(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
    runtime.block_on(Box::pin(test));
}
