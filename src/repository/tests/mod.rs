//! Placement in small repositories. The ignored tests run kubectl and helm on the edited tree, and need both installed:
//! `cargo test --lib repository:: -- --ignored`.

mod ahead;
mod application_sets;
mod asking;
mod chain;
mod committed;
mod confinement;
mod controllers;
mod custom_resources;
mod declarations;
mod downloads;
mod followers;
mod generators;
mod helm;
mod helm_charts;
mod helmfile;
mod history;
mod kustomize;
mod lineage;
mod loops;
mod new_places;
mod offers;
mod orders;
mod own_layer;
mod owner_fields;
mod owners;
mod placement;
mod readers;
mod remote_charts;
mod render_cache;
mod saved_overlays;
mod scripts;
mod setups;
mod shared_paths;
mod sharing;
mod sparse_values;
mod values_from;
mod without_tools;

use std::collections::BTreeMap;
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;

use super::committed::SourceQuery;
use super::*;
use crate::core::model::workload::WorkloadKind;
use crate::core::testing::containers;
use crate::manifest::path::json_documents;

const WEB: &str = "apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
spec:
  selector: {matchLabels: {app: web}}
  template:
    spec:
      containers:
      - name: log
        image: log
      - name: app
        image: web # the shop
        resources:
          requests: {cpu: 100m}
          limits:
            memory: 128Mi
";

const BASE: [(&str, &str); 2] = [("base/kustomization.yaml", "resources: [web.yaml]\n"), ("base/web.yaml", WEB)];

const RESOURCES: &str = "resources:\n  requests:\n    cpu: 100m\n";

/// A repository on disk, and the request to set `requests.cpu=250m` for container `app` of a Deployment in `shop`.
struct WorkTree {
    directory: TempDir,
    /// The tracked files.
    names: std::collections::BTreeSet<String>,
    tools: Tools,
    live: LiveSource,
    remotes: Vec<String>,
    options: PlacementOptions,
    workload_name: &'static str,
    /// The values that are requested for `app`.
    desired: &'static str,
    default_branch: Option<git_commits::RemoteBranch>,
}

impl WorkTree {
    fn new(files: &[(&str, &str)]) -> Self {
        let (names, live, remotes, options) = Default::default();
        let tools = Tools { is_offline: true, ..Tools::default() };
        let directory = tempfile::tempdir().unwrap();
        Self {
            directory,
            names,
            tools,
            live,
            remotes,
            options,
            workload_name: "web",
            desired: "requests.cpu=250m",
            default_branch: None,
        }
        .with(files)
    }

    fn with(mut self, files: &[(&str, &str)]) -> Self {
        for (file, text) in files {
            self.put(file, text);
        }
        self
    }

    fn put(&mut self, file: &str, text: &str) {
        let path = self.directory.path().join(file);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
        self.names.insert(file.to_owned());
    }

    #[cfg(unix)]
    fn link(mut self, link: &str, target: &str) -> Self {
        let path = self.directory.path().join(link);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::os::unix::fs::symlink(target, path).unwrap();
        self.names.insert(link.to_owned());
        self
    }

    fn lowering(self) -> Self {
        Self { desired: "requests.cpu=50m", ..self }
    }

    fn without_tools(mut self) -> Self {
        let missing = self.directory.path().join("missing");
        (self.tools.kubectl, self.tools.helm) = (missing.clone().into(), missing.into());
        self
    }

    #[cfg(unix)]
    fn fake_kubectl(mut self, script: &str) -> Self {
        self.put("kubectl", script);
        let path = self.directory.path().join("kubectl");
        std::fs::set_permissions(&path, std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
        self.tools.kubectl = path.into();
        self
    }

    /// Marks the live workload as deployed by this Argo CD Application.
    fn argo(mut self, application: &str) -> Self {
        let id = format!("{application}:apps/Deployment:shop/web");
        self.live.workload["metadata"] = json!({"annotations": {"argocd.argoproj.io/tracking-id": id}});
        self
    }

    /// Makes `WEB` the live workload, deployed by the Flux object `name`. `controller`: `kustomize` or `helm`.
    fn flux(mut self, controller: &str, name: &str) -> Self {
        self.live.workload = json_documents(WEB).remove(0);
        self.live.workload["metadata"]["labels"][format!("{controller}.toolkit.fluxcd.io/name")] = json!(name);
        self
    }

    /// Passes `--values-file FILE --values-path app=PATH`.
    fn values(mut self, file: &str, path: &str) -> Self {
        self.options.naming.values_file = Some(file.to_owned());
        self.options.naming.values_paths.insert("app".to_owned(), path.to_owned());
        self
    }

    fn request(&self) -> (Repository, WorkloadRef, ContainerResources) {
        let mut files = Files::read(self.directory.path(), self.names.clone());
        let has_history = self.directory.path().join(".git").exists();
        files.revisions = revisions::Revisions::new(
            self.directory.path(),
            has_history.then(|| "HEAD".to_owned()),
            self.default_branch.clone(),
        );
        let repository = Repository::new(files, Renderer::new(self.tools.clone()).unwrap(), &self.remotes);
        let workload =
            WorkloadRef { kind: WorkloadKind::Deployment, namespace: "shop".into(), name: self.workload_name.into() };
        (repository, workload, containers(&[("app", self.desired)]))
    }

    fn identify(&self) -> Result<identify::Source, PlacementError> {
        let (repository, workload, desired) = self.request();
        let subject = repository.subject(&workload, &self.live);
        identify(
            Sought { subject, desired: &desired, accepts_twins: false },
            repository.snapshot(),
            &self.options.naming,
        )
    }

    fn query(&self, naming: Naming) -> SourceQuery {
        let options = PlacementOptions { naming, ..self.options.clone() };
        SourceQuery { workload: self.request().1, live: self.live.clone(), options }
    }

    /// If kapr asks for the source of a workload without an owner, the user has given the first answer on an earlier day.
    fn answered(&self, repository: &Repository) -> PlacementOptions {
        let mut options = self.options.clone();
        if let Err(PlacementError::UnknownSource(question)) = self.identify()
            && self.live.owner().is_none()
            && let Some(offer) = identify::offers::offers(&[&question]).first()
        {
            let mut config = repository.config().unwrap();
            repository.declare(&mut config, &self.query(offer.answer.naming()), true);
            options.naming.unsaved = Some(Arc::new(config));
        }
        options
    }

    /// Checks and saves the flags as `commit` does.
    fn place(&self) -> Result<Placement, PlacementError> {
        let (mut repository, workload, desired) = self.request();
        let mut saved = None;
        if self.options.naming.names_source() {
            let query = self.query(self.options.naming.clone());
            if let Verdict::Refuted(error) = repository.judge(&query).verdict {
                return Err(error);
            }
            let mut config = repository.config()?;
            repository.declare(&mut config, &query, false);
            saved = repository.set_config(&config)?;
        }

        let mut placement = match repository.place(&workload, &self.live, &desired, &self.options) {
            Err(PlacementError::UnknownSource(_)) => {
                repository.place(&workload, &self.live, &desired, &self.answered(&repository))?
            }
            result => result?,
        };
        placement.files.extend(saved.map_or_default(|saved| saved.files));
        Ok(placement)
    }

    /// Before any answer.
    #[track_caller]
    fn first_advice(&self) -> Advice {
        let (repository, workload, desired) = self.request();
        let error = repository.place(&workload, &self.live, &desired, &self.options).unwrap_err();
        repository.advise(&workload, &self.live, &desired, &self.options, &error)
    }

    #[track_caller]
    fn advice(&self) -> Advice {
        let (repository, workload, desired) = self.request();
        repository.advise(&workload, &self.live, &desired, &self.answered(&repository), &self.place().unwrap_err())
    }

    #[track_caller]
    fn question(&self) -> SourceQuestion {
        let (repository, workload, desired) = self.request();
        match repository.place(&workload, &self.live, &desired, &self.options) {
            Err(PlacementError::UnknownSource(question)) => *question,
            other => panic!("{other:?}"),
        }
    }

    /// The answers that kapr offers.
    #[track_caller]
    fn choices(&self) -> Vec<String> {
        identify::offers::offers(&[&self.question()]).iter().map(|offer| offer.answer.to_string()).collect()
    }

    #[track_caller]
    fn refusal(&self) -> String {
        self.place().unwrap_err().to_string()
    }

    /// Writes the placement, which must be in exactly these files, and checks that placing again edits nothing.
    #[track_caller]
    fn edit(&mut self, files: &[&str]) -> Placement {
        let placement = self.place().unwrap();
        assert_eq!(placement.files.keys().collect::<Vec<_>>(), files);
        let is_unnamed = !self.options.naming.names_source() && self.live.owner().is_none();
        let options = if is_unnamed { self.answered(&self.request().0) } else { self.options.clone() };

        placement.files.iter().for_each(|(file, text)| self.put(file, text));
        let earlier = std::mem::replace(&mut self.options, options);
        assert_eq!(self.place().unwrap().files, Edits::new());
        self.options = earlier;
        placement
    }

    /// Runs kubectl or helm in the work tree.
    fn render(&self, command: &str) -> Vec<Value> {
        let args = command.split(' ').collect::<Vec<_>>();
        let output = Command::new(args[0]).args(&args[1..]).current_dir(self.directory.path()).output().unwrap();
        assert!(output.status.success(), "{command}: {}", String::from_utf8_lossy(&output.stderr));
        json_documents(&String::from_utf8(output.stdout).unwrap())
    }

    /// Checks that exactly `files` are edited, that only the CPU request changes in the objects that `ours` renders,
    /// and that the output of the commands in `others` does not change.
    #[track_caller]
    fn assert_edit(&mut self, files: &[&str], ours: impl Fn(&Self) -> Vec<Value>, others: &[&str]) {
        let render_others = |tree: &Self| others.iter().map(|command| tree.render(command)).collect::<Vec<_>>();
        let (mut want, unchanged) = (ours(self), render_others(self));
        let workload = want.iter_mut().find(|object| object["metadata"]["name"] == self.workload_name).unwrap();
        let list = workload["spec"]["template"]["spec"]["containers"].as_array_mut().unwrap();
        list.iter_mut().find(|container| container["name"] == "app").unwrap()["resources"]["requests"]["cpu"] =
            json!("250m");
        assert_eq!(self.edit(files).unverified(), None);
        assert_eq!((ours(self), render_others(self)), (want, unchanged));
    }
}

fn application(name: &str, source: &str) -> String {
    format!(
        "apiVersion: argoproj.io/v1alpha1\nkind: Application\nmetadata:\n  name: {name}\nspec:\n  project: default\n  \
         destination: {{namespace: shop}}\n  source: {source}\n"
    )
}

fn flux_kustomization(name: &str, path: &str) -> String {
    format!(
        "apiVersion: kustomize.toolkit.fluxcd.io/v1\nkind: Kustomization\nmetadata:\n  name: {name}\nspec:\n  interval: 1h\n  \
         path: {path}\n"
    )
}

fn helm_release(spec_fields: &str) -> String {
    format!(
        "apiVersion: helm.toolkit.fluxcd.io/v2\nkind: HelmRelease\nmetadata:\n  name: web\n  namespace: shop\nspec:\n  \
         interval: 1h\n{spec_fields}"
    )
}
