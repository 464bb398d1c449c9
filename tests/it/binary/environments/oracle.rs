//! Renders each environment from the work tree as its deployer would, without any of kapr's code.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use super::repository::{CHART, HELMFILE, SECRETS};
use super::scenario::{Deployer, Scenario};
use crate::binary::process::CommandOutput;

pub const CONTAINER: &str = "/spec/template/spec/containers/0";

/// What an environment's cluster gets.
#[derive(Default)]
pub struct Render {
    /// By name, with the labels and annotations of their deployer.
    pub workloads: BTreeMap<String, Value>,
    /// By kind and name.
    pub owners: BTreeMap<String, Value>,
    /// The merged values, if Helm installs a release.
    pub release_values: Option<Value>,
}

/// By the name of the environment.
pub type Renders = BTreeMap<&'static str, Render>;

pub fn render_all(scenario: &Scenario, root: &Path) -> Renders {
    scenario.environments.iter().map(|name| (*name, render(scenario, root, name))).collect()
}

pub fn render(scenario: &Scenario, root: &Path, environment: &str) -> Render {
    let mut render = Render::default();
    let objects = match scenario.deployer {
        Deployer::Flux | Deployer::FluxBootstrap | Deployer::Argo => read(&root.join(scenario.root_file(environment))),
        Deployer::CentralArgo => sync_application(root, &scenario.owner(environment)),
        Deployer::Kubectl => build(&root.join(scenario.directory(environment))),
        Deployer::Helmfile => render.install(root, helmfile_values(root, environment)),
        Deployer::Helm => {
            let files = scenario.values_files(environment);
            render.install(root, merge(files.iter().flat_map(|file| read(&root.join(file)))))
        }
    };
    render.apply(root, objects);
    assert!(render.workloads.keys().eq(scenario.workloads), "{environment} has {:?}", render.workloads.keys());
    render
}

impl Render {
    /// Adds the objects, and whatever the owners among them deploy.
    fn apply(&mut self, root: &Path, objects: Vec<Value>) {
        for object in objects.into_iter().filter(|object| object["kind"] != "GitRepository") {
            let kind = text(&object["kind"]);
            let name = text(&object["metadata"]["name"]);
            if kind == "Deployment" {
                let first = self.workloads.entry(name.to_owned()).or_insert_with(|| object.clone());
                assert_eq!(first["spec"], object["spec"], "two owners disagree about {name}");
                continue;
            }
            // Flux's root deploys itself.
            if let Some(first) = self.owners.get(&format!("{kind}/{name}")) {
                assert_eq!(first["spec"], object["spec"], "two owners disagree about {name}");
                continue;
            }

            self.owners.insert(format!("{kind}/{name}"), object.clone());
            let spec = &object["spec"];
            let children = match kind {
                "Application" => sync_application(root, &object),
                "HelmRelease" => with_flux_labels(self.install(root, spec["values"].clone()), &object),
                _ => with_flux_labels(patch(build(&root.join(text(&spec["path"]))), &spec["patches"]), &object),
            };
            self.apply(root, children);
        }
    }

    fn install(&mut self, root: &Path, values: Value) -> Vec<Value> {
        let mut objects = parse(&helm_template(root, &values));
        for object in &mut objects {
            object["metadata"]["annotations"]["meta.helm.sh/release-name"] = json!("shop");
            object["metadata"]["annotations"]["meta.helm.sh/release-namespace"] = json!("shop");
        }
        self.release_values = Some(values);
        objects
    }
}

fn with_flux_labels(mut objects: Vec<Value>, owner: &Value) -> Vec<Value> {
    for object in &mut objects {
        for key in ["name", "namespace"] {
            object["metadata"]["labels"][format!("{}/{key}", group(owner))] = owner["metadata"][key].clone();
        }
    }
    objects
}

fn sync_application(root: &Path, application: &Value) -> Vec<Value> {
    let source = &application["spec"]["source"];
    let directory = root.join(text(&source["path"]));
    let of_plugin =
        source["plugin"]["env"][0]["value"].as_str().map(|helm| serde_json::from_str::<Value>(helm).unwrap());
    let mut objects = if let Some(helm) = source.get("helm").or(of_plugin.as_ref()) {
        let files = helm["valueFiles"].as_array().unwrap().iter().flat_map(|file| read(&directory.join(text(file))));
        // Argo CD ignores `values` if there is a `valuesObject`.
        let inline = helm.get("valuesObject").cloned().or_else(|| parse(helm["values"].as_str()?).pop());
        parse(&helm_template(root, &merge(files.chain(inline))))
    } else if let Some(include) = source["directory"]["include"].as_str() {
        build(&directory.join(include.strip_suffix("/*.yaml").unwrap()))
    } else {
        patch(build(&directory), &source["kustomize"]["patches"])
    };

    let owner = text(&application["metadata"]["name"]);
    for object in &mut objects {
        let [namespace, name] = ["namespace", "name"].map(|key| text(&object["metadata"][key]));
        let id = format!("{owner}:{}/{}:{namespace}/{name}", group(object), text(&object["kind"]));
        object["metadata"]["annotations"]["argocd.argoproj.io/tracking-id"] = json!(id);
    }
    objects
}

fn helmfile_values(root: &Path, environment: &str) -> Value {
    let template = std::fs::read_to_string(root.join(HELMFILE)).unwrap();
    let state = parse(&template.replace("{{ .Environment.Name }}", environment)).pop().unwrap();
    merge(state["releases"][0]["values"].as_array().unwrap().iter().flat_map(|entry| match entry.as_str() {
        Some(SECRETS) => vec![json!({"mailServer": "mail.test"})],
        Some(file) if root.join(file).exists() => read(&root.join(file)),
        Some(_) => Vec::new(),
        None => vec![entry.clone()],
    }))
}

/// The objects of a kustomization, or else of all files below the path.
fn build(path: &Path) -> Vec<Value> {
    if path.is_file() {
        read(path)
    } else if path.join("kustomization.yaml").exists() {
        parse(&run(Command::new("kubectl").arg("kustomize").arg(path)))
    } else {
        let entries = path.read_dir().unwrap().map(|entry| entry.unwrap().path()).collect::<BTreeSet<_>>();
        entries.iter().flat_map(|entry| build(entry)).collect()
    }
}

fn patch(objects: Vec<Value>, patches: &Value) -> Vec<Value> {
    if patches.is_null() {
        return objects;
    }

    let scratch = tempfile::tempdir().unwrap();
    let list = json!({"apiVersion": "v1", "kind": "List", "items": objects});
    let kustomization = json!({"resources": ["list.yaml"], "patches": patches});
    std::fs::write(scratch.path().join("list.yaml"), list.to_string()).unwrap();
    std::fs::write(scratch.path().join("kustomization.yaml"), kustomization.to_string()).unwrap();
    build(scratch.path())
}

pub fn helm_template(root: &Path, values: &Value) -> String {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, values.to_string()).unwrap();
    run(Command::new("helm").current_dir(root).args(["template", "shop", CHART, "-n", "shop", "-f"]).arg(file.path()))
}

fn run(command: &mut Command) -> String {
    let output = CommandOutput::from(command.output().unwrap());
    assert_eq!(output.code, Some(0), "{command:?}: {}", output.stderr);
    output.stdout
}

fn merge(layers: impl Iterator<Item = Value>) -> Value {
    let mut values = json!({});
    for layer in layers {
        json_patch::merge(&mut values, &layer);
    }
    values
}

pub fn read(file: &Path) -> Vec<Value> {
    parse(&std::fs::read_to_string(file).unwrap())
}

fn parse(yaml: &str) -> Vec<Value> {
    serde_saphyr::from_multiple::<Value>(yaml).unwrap().into_iter().filter(|document| !document.is_null()).collect()
}

fn group(object: &Value) -> &str {
    text(&object["apiVersion"]).split('/').next().unwrap()
}

#[track_caller]
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}
