//! Translation of an Application, a Flux Kustomization or a `HelmRelease` into the builds that its controller runs.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::argo_directory::{is_applied, is_jsonnet, selected_files};
use super::argo_files::ArgoSource;
use super::argo_helm::{argo_helm, remote_chart};
use super::flux_artifact::{self, Artifact, IgnoreRule};
use super::values_from;
use crate::manifest::path::json_documents;
use crate::repository::deploy::HEAD;
use crate::repository::files::{Files, child, folder, join};
use crate::repository::json::{self, items, merge_maps, string};
use crate::repository::live::OwnerKind;
use crate::repository::memo::Memo;
use crate::repository::prefer::prefer;
use crate::repository::render::build::{
    Build, ChartSource, ChartValuesFile, GitChart, HelmBuild, Manifests, plugin_reason,
};
use crate::repository::render::objects;

/// Resolves the source references of owners.
#[derive(Debug)]
pub(crate) struct SourceResolver {
    /// The Flux source objects in the work tree.
    flux_sources: Vec<Value>,
    /// The rules of the `.sourceignore` files.
    ignore_rules: Vec<IgnoreRule>,
    /// The repository names of the git remotes.
    remotes: BTreeSet<String>,
    /// Whether a manifest refers to one of the remotes. If so, any other URL is another repository, not a fork or
    /// mirror.
    references_own_remote: bool,
    /// Whether a Flux Kustomization patches the variables of others.
    patches_variables: bool,
    /// Whether the root of the work tree is a chart.
    is_chart_repository: bool,
    /// An owner is translated again for each edit that is tried, and no edit changes what its directory has.
    listings: Memo<Listing, Vec<String>>,
}

/// A directory of a Flux source, with the rules that leave files out.
#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Listing {
    path: String,
    filters: BTreeSet<String>,
}

/// `shop` for `git@example.com:team/shop.git`. The rest of a URL varies by protocol and may contain credentials.
pub(crate) fn repository_name(url: &str) -> String {
    let url = url.trim().trim_matches(['"', '\'']).split('?').next().unwrap_or_default();
    let last = url.trim_end_matches('/').rsplit(['/', ':', '@']).next().unwrap_or_default();
    last.trim_end_matches(".git").to_lowercase()
}

impl SourceResolver {
    pub(crate) fn new(files: &Files, remotes: &[String]) -> Self {
        let has_source = |text: &&str| text.contains("apiVersion: source.") && text.contains("fluxcd.io/");
        let texts = || files.texts().map(|(_, text)| text);
        let remotes = remotes.iter().map(|url| repository_name(url)).collect::<BTreeSet<_>>();
        // `repository_name` reads only the end of its argument, so it also works on a whole YAML line.
        let is_own_url = |line: &str| {
            (line.contains("repoURL:") || line.contains("url:")) && remotes.contains(&repository_name(line))
        };
        let references_own_remote = !remotes.is_empty() && texts().flat_map(str::lines).any(is_own_url);
        let flux_sources = objects(texts().filter(has_source).flat_map(json_documents));
        let with_both = texts().filter(|text| text.contains("postBuild") && text.contains("patches"));
        let patches_variables =
            with_both.flat_map(json_documents).any(|owner| owner["spec"]["patches"].to_string().contains("postBuild"));
        Self {
            flux_sources,
            ignore_rules: IgnoreRule::of_work_tree(files),
            remotes,
            references_own_remote,
            patches_variables,
            is_chart_repository: files.is_chart(""),
            listings: Memo::default(),
        }
    }

    /// Whether `url` matches none of the remotes. `false` if the work tree has no remotes.
    pub(crate) fn is_other_repository(&self, url: &str) -> bool {
        !url.is_empty() && !self.remotes.is_empty() && !self.remotes.contains(&repository_name(url))
    }

    /// Like `is_other_repository`, but only if `url` cannot be a fork or mirror of this repository.
    pub(crate) fn is_unrelated_repository(&self, url: &Value) -> bool {
        self.references_own_remote && self.is_other_repository(string(url))
    }

    /// The chart that a source of an Application pulls, in place of reading a git repository.
    pub(crate) fn pulled_chart(&self, source: &Value) -> Option<ChartSource> {
        // A pipeline may publish this repository's manifests as an artifact of the same name.
        let has_own_name = self.remotes.contains(&repository_name(string(&source["repoURL"])));
        let may_be_manifests = source["chart"].is_null() && source["helm"].is_null() && !self.is_chart_repository;
        if has_own_name && may_be_manifests { None } else { remote_chart(source) }
    }

    /// Whether a source of an Application may be this repository.
    pub(crate) fn is_own_source(&self, source: &Value) -> bool {
        self.pulled_chart(source).is_none() && !self.is_unrelated_repository(&source["repoURL"])
    }

    /// The revisions of this repository that an Application or Flux Kustomization syncs; empty if it does not say.
    pub(crate) fn synced_revisions(&self, owner: &Value) -> BTreeSet<String> {
        let branch = |revision: &str| revision.trim_start_matches("refs/heads/").to_owned();
        if OwnerKind::of(owner) != Some(OwnerKind::Application) {
            // Flux reports a git revision as `BRANCH@sha1:COMMIT`, and an OCI artifact as `TAG@sha256:DIGEST`.
            // A pinned commit is `sha1:COMMIT`.
            let applied = string(&owner["status"]["lastAppliedRevision"]);
            let revision = applied.split_once("@sha1:").map(|(name, _)| name).or(applied.strip_prefix("sha1:"));
            return revision.into_iter().map(branch).collect();
        }
        let mut sources = application_sources(owner).iter().collect::<Vec<_>>();
        sources.retain(|source| self.is_own_source(source));
        prefer(&mut sources, |source| !self.is_other_repository(string(&source["repoURL"])));
        let revisions = sources.iter().map(|source| string(&source["targetRevision"]));
        revisions.map(|revision| branch(if revision.is_empty() { HEAD } else { revision })).collect()
    }

    /// The specs that a reference to a Flux source may mean: those among the owner's siblings, or else all others.
    fn flux_source_specs<'a>(&'a self, reference: &Value, siblings: &'a [Value]) -> Vec<&'a Value> {
        let mut sources = siblings.iter().filter(|object| refers_to(reference, object)).collect::<Vec<_>>();
        if sources.is_empty() {
            sources.extend(self.flux_sources.iter().filter(|object| refers_to(reference, object)));
        }
        // A kustomization may change the namespace of a manifest.
        prefer(&mut sources, |source| {
            json::namespace(source).zip(reference["namespace"].as_str()).is_none_or(|(own, wanted)| own == wanted)
        });
        sources.into_iter().map(|source| &source["spec"]).collect()
    }

    fn flux_source_spec<'a>(&'a self, reference: &Value, siblings: &'a [Value]) -> &'a Value {
        self.flux_source_specs(reference, siblings).first().copied().unwrap_or(&Value::Null)
    }

    /// A path in a Flux source as a path in the work tree; `None` if it is not in this repository.
    fn work_tree_path(&self, reference: &Value, path: &Value, siblings: &[Value]) -> Option<String> {
        let path = join("", string(path))?;
        if reference["kind"] != "ExternalArtifact" {
            return if reference["kind"] == "GitRepository" {
                self.git_path(reference, path, siblings)
            } else {
                Some(path)
            };
        }
        // An ArtifactGenerator copies `@source/from/**` to `@artifact/to/`.
        let directory = |text: &Value| join("", string(text).split_once('/')?.1.trim_end_matches('*'));
        let artifacts =
            siblings.iter().chain(&self.flux_sources).flat_map(|object| items(&object["spec"]["artifacts"]));
        let copies = artifacts
            .filter(|artifact| artifact["name"] == reference["name"])
            .flat_map(|artifact| items(&artifact["copy"]));
        let mut copies = copies.peekable();
        if copies.peek().is_none() {
            return Some(path);
        }
        copies.find_map(|copy| {
            let below = std::path::Path::new(&path).strip_prefix(directory(&copy["to"])?).ok()?;
            join(&directory(&copy["from"])?, below.to_str()?)
        })
    }

    /// The same for a `GitRepository`, which may `include` directories of others.
    fn git_path(&self, reference: &Value, path: String, siblings: &[Value]) -> Option<String> {
        let spec = self.flux_source_spec(reference, siblings);
        let is_own = !self.is_unrelated_repository(&spec["url"]);

        for include in items(&spec["include"]) {
            let name = string(&include["repository"]["name"]);
            let target = join("", include["toPath"].as_str().unwrap_or(name))?;
            let Ok(below) = std::path::Path::new(&path).strip_prefix(target) else { continue };
            let included = json!({"kind": "GitRepository", "name": name, "namespace": reference["namespace"]});
            let url = &self.flux_source_spec(&included, siblings)["url"];
            if url.is_string() && !self.is_other_repository(string(url)) {
                return join(&join("", string(&include["fromPath"]))?, below.to_str()?);
            }
        }
        is_own.then_some(path)
    }

    /// One entry per source of the owner; `None` for a source that is not in this work tree.
    /// `siblings`: the objects that were rendered together with the owner.
    pub(crate) fn builds(&self, files: &Files, owner: &Value, siblings: &[Value]) -> Vec<Option<Build>> {
        match OwnerKind::of(owner) {
            Some(OwnerKind::Application) => {
                application_sources(owner).iter().map(|source| self.application_build(files, owner, source)).collect()
            }
            Some(OwnerKind::FluxKustomization) => vec![self.flux_kustomization_build(files, owner, siblings)],
            Some(OwnerKind::HelmRelease) => vec![Some(self.helm_release_build(files, owner, siblings))],
            None => Vec::new(),
        }
    }

    fn application_build(&self, files: &Files, owner: &Value, source: &Value) -> Option<Build> {
        let argo = ArgoSource { resolver: self, files, owner, source };
        if let Some(chart) = self.pulled_chart(source) {
            return Some(argo_helm(argo, chart));
        }
        let path = join("", source["path"].as_str()?)?;
        if self.is_unrelated_repository(&source["repoURL"]) || files.under(&path).next().is_none() {
            // The source is in another repository, but its values may be in this one: inline, or in `$values/` files.
            return source["helm"].is_object().then(|| argo_helm(argo, self.argo_git_chart(source, path)));
        }
        let source = &mut source.clone();
        for file in override_files(files, owner, &path) {
            merge_maps(source, &json_documents(files.text(&file).unwrap_or_default()));
        }
        let has_plugin = !source["plugin"].is_null();
        // A plugin passes its own values to a chart.
        if has_plugin && files.is_chart(&path) {
            return Some(Build::Unsupported(plugin_reason(&path)));
        }
        // The settings of a tool outweigh the files that Argo CD would detect.
        let is_directory = has_settings(&source["directory"])
            && !has_settings(&source["helm"])
            && !has_settings(&source["kustomize"])
            && !has_plugin;
        let kustomization = files.kustomization(&path).filter(|_| !is_directory);
        let is_kustomize = kustomization.is_some() && !has_settings(&source["helm"]);
        if files.is_chart(&path) && !is_directory && !is_kustomize {
            return Some(argo_helm(ArgoSource { source, ..argo }, ChartSource::Local(path)));
        }

        if kustomization.is_none() && !has_plugin && !items(&source["kustomize"]["patches"]).is_empty() {
            return Some(Build::Unsupported(format!(
                "Argo CD cannot apply kustomize.patches, because {path} has no kustomization"
            )));
        }

        let options = &source["directory"];
        let selected =
            if kustomization.is_none() || has_plugin { selected_files(files, &path, options) } else { Vec::new() };
        let applied = selected.iter().copied().filter(|file| is_applied(files, file, options));
        let entries = kustomization.map_or_else(|| applied.map(str::to_owned).collect(), |file| vec![file]);
        let jsonnet = selected.into_iter().filter(|file| is_jsonnet(file)).map(str::to_owned).collect::<Vec<_>>();
        // Jsonnet in a subdirectory does not stop the workloads that have a plain manifest.
        if jsonnet.iter().any(|file| folder(file) == path || entries.is_empty()) {
            return Some(Build::Unsupported(format!("{path} is generated by Jsonnet")));
        }

        let mut manifests = manifests(files, path, entries, &source["kustomize"]);
        manifests.namespace = source["kustomize"]["namespace"].as_str().map(str::to_owned);
        Some(Build::Manifests(Manifests { jsonnet, has_plugin, ..manifests }))
    }

    fn argo_git_chart(&self, source: &Value, path: String) -> ChartSource {
        let url = string(&source["repoURL"]);
        if !self.is_other_repository(url) {
            return ChartSource::Unknown;
        }
        let revision = source["targetRevision"].as_str().filter(|revision| !revision.is_empty()).unwrap_or(HEAD);
        ChartSource::Git(GitChart { url: url.to_owned(), revision: revision.to_owned(), path })
    }

    /// The chart of a `HelmRelease` in another `GitRepository`. `None` for a range of versions.
    fn flux_git_chart(&self, chart: &Value, siblings: &[Value]) -> Option<GitChart> {
        let source = self.flux_source_spec(&chart["sourceRef"], siblings);
        let url = string(&source["url"]);
        if chart["sourceRef"]["kind"] != "GitRepository" || !self.is_other_repository(url) {
            return None;
        }
        // In Flux's order of precedence, with its default.
        let field =
            ["commit", "name", "semver", "tag", "branch"].into_iter().find(|field| source["ref"][field].is_string());
        let revision = match field {
            Some("semver") => return None,
            Some(field) => string(&source["ref"][field]),
            None => "master",
        };
        Some(GitChart { url: url.to_owned(), revision: revision.to_owned(), path: join("", string(&chart["chart"]))? })
    }

    /// What a Flux Kustomization reads from a directory of its source.
    fn flux_entries(&self, files: &Files, reference: &Value, path: &str, siblings: &[Value]) -> Vec<String> {
        let mut specs = Vec::new();
        if reference["kind"] == "GitRepository" {
            specs = self.flux_source_specs(reference, siblings);
            specs.extend(specs.is_empty().then_some(&Value::Null));
        }

        let filters = specs.iter().map(|spec| format!("{} {}", spec["ignore"], spec["sparseCheckout"]));
        let listing = Listing { path: path.to_owned(), filters: filters.collect() };
        self.listings.get_or_compute(listing, || {
            // Each cluster may declare a source of this name, so a file is left out only if all of them do that.
            let artifacts = specs.iter().map(|spec| Artifact::new(&self.ignore_rules, spec)).collect::<Vec<_>>();
            let entries = flux_artifact::entries(files, path, |file| artifacts.iter().any(|one| one.has(file)));
            // Flux fails if the whole directory is left out, so such rules are not those of the cluster.
            if entries.is_empty() { flux_artifact::entries(files, path, |_| true) } else { entries }
        })
    }

    fn flux_kustomization_build(&self, files: &Files, owner: &Value, siblings: &[Value]) -> Option<Build> {
        let spec = &owner["spec"];
        let source = &spec["sourceRef"];
        // This is a patch that no kustomization lists. As an owner, it would deploy the whole repository.
        if source.is_null() && spec["path"].is_null() {
            return None;
        }

        let namespace = source["namespace"].as_str().or_else(|| json::namespace(owner));
        let reference = json!({"kind": source["kind"], "name": source["name"], "namespace": namespace});
        let path = self.work_tree_path(&reference, &spec["path"], siblings)?;
        let entries = self.flux_entries(files, &reference, &path, siblings);

        let mut manifests = manifests(files, path, entries, spec);
        manifests.namespace = spec["targetNamespace"].as_str().map(str::to_owned);
        let variables = spec["postBuild"]["substitute"].as_object().into_iter().flatten();
        manifests.variables = variables.map(|(name, value)| (name.clone(), string(value).to_owned())).collect();
        // By default, Flux substitutes nothing if it has no variable.
        let substitutes = !manifests.variables.is_empty() || spec["postBuild"]["substituteStrategy"] == "Always";
        manifests.uses_defaults =
            substitutes && items(&spec["postBuild"]["substituteFrom"]).is_empty() && !self.patches_variables;
        (!manifests.entries.is_empty()).then_some(Build::Manifests(manifests))
    }

    fn helm_release_build(&self, files: &Files, owner: &Value, siblings: &[Value]) -> Build {
        let (spec, name) = (&owner["spec"], json::name(owner));
        let post_renderers = spec["postRenderers"].to_string();
        if ["requests", "limits"].iter().any(|keyword| post_renderers.contains(keyword)) {
            return Build::Unsupported(format!("a post-renderer of HelmRelease {name} sets resources"));
        }
        let target = spec["targetNamespace"].as_str();
        let default_name = target.map_or_else(|| name.to_owned(), |target| format!("{target}-{name}"));
        let mut helm = HelmBuild {
            chart: self.chart_source(files, spec, siblings),
            release_name: spec["releaseName"].as_str().map_or(default_name, str::to_owned),
            namespace: target.or_else(|| json::namespace(owner)).unwrap_or("default").to_owned(),
            values: json!({}),
            skips_schema: spec["upgrade"]["disableSchemaValidation"] == true,
            ..HelmBuild::default()
        };
        if helm.chart == ChartSource::Unknown {
            let chart = &spec["chart"]["spec"];
            helm.unknown_chart = Some(json!([chart["chart"], chart["version"], spec["chartRef"]["name"]]).to_string());
        }
        let paths = items(&spec["chart"]["spec"]["valuesFiles"]).iter().filter_map(|file| join("", string(file)));
        if matches!(helm.chart, ChartSource::Local(_)) {
            helm.files = paths.collect();
        } else {
            helm.chart_files = paths.map(|path| ChartValuesFile { path, position: 0 }).collect();
        }
        values_from::resolve(&mut helm, owner, siblings);
        Build::Helm(helm)
    }

    /// The chart of a `HelmRelease`: from its `chartRef`, a `HelmRepository`, or a path in a git repository.
    fn chart_source(&self, files: &Files, spec: &Value, siblings: &[Value]) -> ChartSource {
        let remote = |repository: &str, name: &str, version: &Value| ChartSource::Remote {
            repository: repository.to_owned(),
            name: name.to_owned(),
            version: string(version).to_owned(),
        };
        let (chart, oci) = (&spec["chart"]["spec"], self.flux_source_spec(&spec["chartRef"], siblings));
        if let Some((repository, name)) = string(&oci["url"]).rsplit_once('/') {
            // In Flux's order of precedence.
            let version = ["digest", "semver", "tag"].into_iter().find_map(|field| oci["ref"].get(field));
            return remote(repository, name, version.unwrap_or(&Value::Null));
        }
        if chart["sourceRef"]["kind"] == "HelmRepository" {
            let url = self.flux_source_spec(&chart["sourceRef"], siblings)["url"].as_str();
            return url.map_or(ChartSource::Unknown, |url| remote(url, string(&chart["chart"]), &chart["version"]));
        }
        let path = self.work_tree_path(&chart["sourceRef"], &chart["chart"], siblings);
        match path.filter(|path| chart.is_object() && files.is_chart(path)) {
            Some(path) => ChartSource::Local(path),
            None => self.flux_git_chart(chart, siblings).map_or(ChartSource::Unknown, ChartSource::Git),
        }
    }
}

/// Whether a `sourceRef` or an entry of `valuesFrom` refers to this object.
pub(crate) fn refers_to(reference: &Value, object: &Value) -> bool {
    reference["kind"] == object["kind"] && reference["name"] == json::name(object)
}

/// The `.argocd-source.yaml` and `.argocd-source-APPLICATION.yaml` in a source's directory, lowest precedence first.
pub(crate) fn override_files(files: &Files, owner: &Value, directory: &str) -> Vec<String> {
    let name = json::name(owner);
    // An Application outside Argo CD's own namespace is named NAMESPACE_NAME.
    let qualified = json::namespace(owner).map(|namespace| format!("-{namespace}_{name}"));
    let suffixes = [String::new(), format!("-{name}")].into_iter().chain(qualified);
    suffixes
        .map(|suffix| child(directory, &format!(".argocd-source{suffix}.yaml")))
        .filter(|file| files.has(file))
        .collect()
}

/// The build of a directory. `options`: the owner's kustomize settings.
fn manifests(files: &Files, path: String, entries: Vec<String>, options: &Value) -> Manifests {
    let overlay = ["patches", "namePrefix", "nameSuffix"].into_iter().filter(|field| !options[field].is_null());
    let overlay = overlay.map(|field| (field.to_owned(), options[field].clone())).collect::<Map<_, _>>();
    let mut manifests = Manifests { path, entries, overlay, ..Manifests::default() };

    for component in items(&options["components"]).iter().map(string) {
        match join(&manifests.path, component).and_then(|directory| files.kustomization(&directory)) {
            Some(file) => manifests.components.push(file),
            None if options["ignoreMissingComponents"] == true => {}
            None => manifests.missing_components.push(component.to_owned()),
        }
    }
    manifests
}

/// Argo CD drops a section of a source that has only zero values, such as `directory: {recurse: false}`.
fn has_settings(section: &Value) -> bool {
    json::leaves(section).into_values().any(|value| value.as_bool() != Some(false) && value != "")
}

/// The sources of an Argo CD Application: the one that it hydrates, or `spec.sources`, or else `spec.source`.
pub(crate) fn application_sources(application: &Value) -> &[Value] {
    let spec = &application["spec"];
    match (spec["sourceHydrator"].get("drySource"), items(&spec["sources"])) {
        (Some(source), _) => std::slice::from_ref(source),
        (None, []) => std::slice::from_ref(&spec["source"]),
        (None, sources) => sources,
    }
}
