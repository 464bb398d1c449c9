//! The files of a scenario's repository.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::scenario::{Content, Deployer, Feature, Layers, Scenario};

pub const URL: &str = "https://git.invalid/team/shop";
pub const CHART: &str = "charts/shop";
pub const HELMFILE: &str = "helmfile.yaml.gotmpl";
pub const SECRETS: &str = "private/secrets.yaml";

pub const CHANGED_LOG_LEVEL: &str = "debug";

const BASE: &str = "base";

/// The text of each path.
pub type Files = BTreeMap<String, String>;

pub fn yaml(value: &Value) -> String {
    serde_saphyr::to_string(value).unwrap()
}

impl Scenario {
    /// The files of the deployed branch.
    pub fn files(&self) -> Files {
        let mut files = Files::new();
        if self.content != Content::Manifests {
            self.add_chart(&mut files);
        }
        if self.deployer == Deployer::Helmfile {
            files.insert(HELMFILE.to_owned(), self.helmfile());
            files.insert(".gitignore".to_owned(), "/private/\n".to_owned());
        }

        for environment in self.environments {
            self.add_owners(&mut files, environment);
            let mut below = None;
            for layer in self.layers_of(environment) {
                self.add_layer(&mut files, layer, below);
                below = Some(layer);
            }
        }
        files
    }

    /// The flags with which a user declares the live environment's source.
    pub fn declaration(&self) -> String {
        match (self.deployer, self.content) {
            (Deployer::Helmfile, _) => format!("--environment {}", self.live),
            (_, Content::Chart) => {
                format!("--chart {CHART} --values-file {}", self.values_files(self.live).join(" --values-file "))
            }
            _ => format!("--file {}", self.directory(self.live)),
        }
    }

    /// A recommendation for each workload.
    pub fn proposals(&self) -> Vec<String> {
        let container = json!({"name": "app", "requests": {"cpu": self.proposed_cpu}});
        let specs = self
            .workloads
            .iter()
            .map(|name| json!({"workload": {"kind": "Deployment", "name": name}, "containers": [container]}));
        specs
            .map(|spec| yaml(&json!({"apiVersion": "kapr.dev/v1alpha1", "kind": "Recommendation", "spec": spec})))
            .collect()
    }

    /// The files of the live environment's last layer, as a pattern of the shell.
    #[cfg(unix)]
    pub fn own_files(&self) -> String {
        if self.content == Content::Chart {
            return self.values_files(self.live).pop().unwrap();
        }
        format!("{}/*.yaml", self.directory(self.live))
    }

    /// Lowest precedence first.
    fn layers_of<'a>(&self, environment: &'a str) -> Vec<&'a str> {
        match (self.layers, self.content, environment) {
            (Layers::Copies, ..) => vec![environment],
            (Layers::Shared, ..) | (Layers::OnProduction, Content::Chart, "production") => vec![BASE],
            (Layers::Overlays, ..) | (_, Content::Chart, _) | (_, _, "production") => vec![BASE, environment],
            (Layers::OnProduction, ..) => vec![BASE, "production", environment],
        }
    }

    pub fn values_files(&self, environment: &str) -> Vec<String> {
        self.layers_of(environment).iter().map(|layer| format!("values/{layer}.yaml")).collect()
    }

    pub fn directory(&self, environment: &str) -> String {
        format!("apps/{}", self.layers_of(environment).last().unwrap())
    }

    /// What a layer sets, as Helm values.
    fn values(&self, layer: &str, is_lowest: bool) -> Value {
        let number = self.environments.iter().position(|name| *name == layer).map_or(0, |index| index + 1);
        let mut values = json!({"image": {"tag": format!("v{number}")}});
        if is_lowest || self.has(Feature::Sites) {
            for key in ["site", "region", "tier"] {
                values[key] = json!(if self.has(Feature::Sites) { layer } else { "shop" });
            }
        }

        if self.has(Feature::Sites) && self.has(Feature::ChangedVariable) && layer == self.lookalike {
            values["logLevel"] = json!(CHANGED_LOG_LEVEL);
        }
        if self.is_ahead_of_cluster && self.layers_of(self.live).last() == Some(&layer) {
            values["mailServer"] = json!("next.test");
        }

        for name in self.workloads {
            values[name]["replicas"] = json!(number.max(1));
            if is_lowest {
                values[name]["resources"]["requests"] = json!({"cpu": "200m", "memory": "64Mi"});
            }
            if self.has(Feature::OwnRequests) {
                values[name]["resources"]["requests"]["cpu"] = json!(format!("{}00m", number + 2));
            }
        }
        values
    }

    fn add_layer(&self, files: &mut Files, layer: &str, below: Option<&str>) {
        let values = self.values(layer, below.is_none());
        let objects = match self.content {
            Content::Manifests => {
                self.workloads.iter().map(|name| deployment(name, &values, below.is_none())).collect()
            }
            Content::HelmRelease => vec![helm_release(&values, below.is_none())],
            Content::Chart => {
                files.insert(format!("values/{layer}.yaml"), yaml(&values));
                return;
            }
        };

        let mut names = Vec::new();
        for object in objects {
            let name = format!("{}.yaml", object["metadata"]["name"].as_str().unwrap());
            files.insert(format!("apps/{layer}/{name}"), yaml(&object));
            names.push(name);
        }

        let patches = names.iter().map(|name| json!({"path": name})).collect::<Vec<_>>();
        let kustomization = match below {
            Some(below) => json!({"resources": [format!("../{below}")], "patches": patches}),
            None => json!({"resources": names}),
        };
        files.insert(format!("apps/{layer}/kustomization.yaml"), yaml(&kustomization));
    }

    fn add_chart(&self, files: &mut Files) {
        let mut defaults = json!({"image": {"tag": "latest"}, "mailServer": "none", "logLevel": "info"});
        for key in ["site", "region", "tier"] {
            defaults[key] = json!("none");
        }
        for name in self.workloads {
            defaults[name] = json!({"replicas": 1, "resources": {}});
            files.insert(format!("{CHART}/templates/{name}.yaml"), TEMPLATE.replace("WORKLOAD", name));
        }
        files.insert(format!("{CHART}/values.yaml"), yaml(&defaults));
        files.insert(format!("{CHART}/Chart.yaml"), "apiVersion: v2\nname: shop\nversion: 1.0.0\n".to_owned());
    }

    fn helmfile(&self) -> String {
        let environments = self.environments.iter().map(|name| (*name, json!({}))).collect::<Value>();
        let secrets = if self.has(Feature::Secrets) { format!("  - {SECRETS}\n") } else { String::new() };
        format!(
            "{}---\nreleases:\n- name: shop\n  namespace: shop\n  chart: ./{CHART}\n  missingFileHandler: Warn\n  \
             values:\n  - values/{BASE}.yaml\n{secrets}  - values/{{{{ .Environment.Name }}}}.yaml\n",
            yaml(&json!({"environments": environments}))
        )
    }

    /// The file that was applied by hand to set up a cluster.
    pub fn root_file(&self, environment: &str) -> String {
        if self.deployer == Deployer::Argo {
            return format!("bootstrap/{environment}.yaml");
        }
        format!("clusters/{environment}/flux-system/gotk-sync.yaml")
    }

    pub fn owner_file(&self, environment: &str) -> String {
        format!("{}/{environment}/shop.yaml", if self.has(Feature::Chain) { "tenants" } else { "clusters" })
    }

    fn add_owners(&self, files: &mut Files, environment: &str) {
        let cluster = format!("clusters/{environment}");
        let root = match self.deployer {
            Deployer::Flux => gotk_sync(&cluster),
            Deployer::FluxBootstrap => gotk_sync(&self.directory(environment)),
            Deployer::Argo if self.has(Feature::IncludeFilter) => {
                let mut root = application("root", ".");
                root["spec"]["source"]["directory"] = json!({"recurse": true, "include": format!("{cluster}/*.yaml")});
                yaml(&root)
            }
            Deployer::Argo => yaml(&application("root", &cluster)),
            Deployer::CentralArgo | Deployer::Helmfile | Deployer::Helm | Deployer::Kubectl => return,
        };
        files.insert(self.root_file(environment), root);

        if self.has(Feature::Chain) {
            let parent = if self.deployer == Deployer::Argo { application } else { flux_kustomization };
            files
                .insert(format!("{cluster}/tenants.yaml"), yaml(&parent("tenants", &format!("tenants/{environment}"))));
        }
        if self.has(Feature::SecondOwner) {
            files.insert(
                format!("{cluster}/team.yaml"),
                yaml(&flux_kustomization("team", &self.directory(environment))),
            );
        }
        if self.deployer != Deployer::FluxBootstrap {
            files.insert(self.owner_file(environment), yaml(&self.owner(environment)));
        }
    }

    /// The Kustomization or Application that deploys an environment's layers.
    pub fn owner(&self, environment: &str) -> Value {
        if self.deployer == Deployer::Flux {
            return flux_kustomization("shop", &self.directory(environment));
        }

        let mut owner = application("shop", &self.directory(environment));
        owner["spec"]["destination"]["namespace"] = json!("shop");
        if self.content == Content::Chart {
            let files = self.values_files(environment).iter().map(|file| format!("../../{file}")).collect::<Value>();
            owner["spec"]["source"]["path"] = json!(CHART);
            owner["spec"]["source"]["helm"]["valueFiles"] = files;
        }
        if self.has(Feature::Plugin) {
            let helm = owner["spec"]["source"].as_object_mut().unwrap().remove("helm");
            let env = helm.map(|helm| json!({"name": "HELM", "value": helm.to_string()}));
            owner["spec"]["source"]["plugin"] = json!({"name": "secrets", "env": Vec::from_iter(env)});
        }
        owner
    }

    /// The live owner, with a patch or inline values that give `api` these resources.
    pub fn patched_owner(&self, resources: &Value) -> Value {
        let values = json!({"api": {"resources": resources}});
        let is_release = self.content == Content::HelmRelease;
        let patch = if is_release { helm_release(&values, false) } else { deployment("api", &values, false) };
        let target = json!({"kind": patch["kind"], "name": patch["metadata"]["name"]});
        let patches = json!([{"target": target, "patch": yaml(&patch)}]);

        let mut owner = self.owner(self.live);
        match (self.deployer, self.content) {
            (Deployer::Flux, _) => owner["spec"]["patches"] = patches,
            (_, Content::Chart) => owner["spec"]["source"]["helm"]["valuesObject"] = values,
            _ => owner["spec"]["source"]["kustomize"]["patches"] = patches,
        }
        owner
    }
}

const TEMPLATE: &str = "\
apiVersion: apps/v1
kind: Deployment
metadata:
  name: WORKLOAD
  namespace: {{ .Release.Namespace }}
  labels: {helm.sh/chart: shop-1.0.0, app.kubernetes.io/managed-by: Helm}
spec:
  replicas: {{ .Values.WORKLOAD.replicas }}
  selector: {matchLabels: {app: WORKLOAD}}
  template:
    metadata: {labels: {app: WORKLOAD}}
    spec:
      containers:
      - name: app
        image: kapr.test/busybox:{{ .Values.image.tag }}
        env:
        - name: SITE
          value: {{ .Values.site }}
        - name: REGION
          value: {{ .Values.region }}
        - name: TIER
          value: {{ .Values.tier }}
        - name: LOG_LEVEL
          value: {{ .Values.logLevel }}
        - name: MAIL_SERVER
          value: {{ .Values.mailServer }}
        resources: {{- toYaml .Values.WORKLOAD.resources | nindent 10 }}
";

fn object(api_version: &str, kind: &str, namespace: &str, name: &str, spec: &Value) -> Value {
    json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": name, "namespace": namespace}, "spec": spec})
}

/// A whole manifest, or else a patch that has only what `values` set.
fn deployment(name: &str, values: &Value, is_whole: bool) -> Value {
    let image = values["image"]["tag"].as_str().map(|tag| format!("kapr.test/busybox:{tag}"));
    let env = Some(variables(values, is_whole)).filter(|variables| !variables.is_empty());
    let container =
        without_nulls(json!({"name": "app", "image": image, "env": env, "resources": values[name]["resources"]}));

    let mut spec = json!({"replicas": values[name]["replicas"], "template": {"spec": {"containers": [container]}}});
    if is_whole {
        spec["selector"]["matchLabels"]["app"] = json!(name);
        spec["template"]["metadata"]["labels"]["app"] = json!(name);
    }
    object("apps/v1", "Deployment", "shop", name, &without_nulls(spec))
}

fn variables(values: &Value, is_whole: bool) -> Vec<Value> {
    let mut variables = Vec::new();
    for (name, key) in [
        ("SITE", "site"),
        ("REGION", "region"),
        ("TIER", "tier"),
        ("LOG_LEVEL", "logLevel"),
        ("MAIL_SERVER", "mailServer"),
    ] {
        let value = values[key].as_str().or(is_whole.then_some("none"));
        variables.extend(value.map(|value| json!({"name": name, "value": value})));
    }
    variables
}

fn without_nulls(mut map: Value) -> Value {
    map.as_object_mut().unwrap().retain(|_, value| !value.is_null());
    map
}

fn helm_release(values: &Value, is_whole: bool) -> Value {
    let mut spec = json!({"values": values});
    if is_whole {
        let source = json!({"kind": "GitRepository", "name": "flux-system", "namespace": "flux-system"});
        spec["chart"]["spec"] = json!({"chart": format!("./{CHART}"), "sourceRef": source});
        spec["interval"] = json!("1h");
    }
    object("helm.toolkit.fluxcd.io/v2", "HelmRelease", "shop", "shop", &spec)
}

fn flux_kustomization(name: &str, path: &str) -> Value {
    let source = json!({"kind": "GitRepository", "name": "flux-system"});
    let spec = json!({"interval": "1h", "path": format!("./{path}"), "prune": true, "sourceRef": source});
    object("kustomize.toolkit.fluxcd.io/v1", "Kustomization", "flux-system", name, &spec)
}

fn gotk_sync(path: &str) -> String {
    let spec = json!({"interval": "1m", "ref": {"branch": "main"}, "url": URL});
    let source = yaml(&object("source.toolkit.fluxcd.io/v1", "GitRepository", "flux-system", "flux-system", &spec));
    let root = yaml(&flux_kustomization("flux-system", path));
    format!("# This manifest was generated by flux. DO NOT EDIT.\n---\n{source}---\n{root}")
}

fn application(name: &str, path: &str) -> Value {
    let spec = json!({
        "project": "default",
        "destination": {"name": "in-cluster", "namespace": "argocd"},
        "source": {"repoURL": URL, "targetRevision": "main", "path": path},
    });
    object("argoproj.io/v1alpha1", "Application", "argocd", name, &spec)
}
