//! Expansion of Argo CD `ApplicationSet` objects with list, git, cluster, matrix and merge generators and simple
//! `{{ name }}` parameters.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};

use super::glob::{Glob, Wildcards};
use crate::core::preflight::capacity::trial_room::selects;
use crate::manifest::path::{dotted, json_documents};
use crate::repository::files::{Files, ancestors, base_name, folder};
use crate::repository::json::{self, items, leaves, string};

type Parameters = BTreeMap<String, String>;

/// The placeholder cluster that a cluster generator yields, because the registered clusters are unknown.
pub(crate) const OTHER_CLUSTER: &str = "OTHER-CLUSTER";

pub(crate) fn is_application_set(object: &Value) -> bool {
    object["kind"] == "ApplicationSet" && string(&object["apiVersion"]).starts_with("argoproj.io/")
}

/// Whether some values of its `{{ … }}` fields turn a template into the text.
pub(crate) fn may_expand_to(template: &str, text: &str) -> bool {
    let Some((prefix, _)) = template.split_once("{{") else { return template == text };
    let suffix = template.rsplit("}}").next().unwrap_or_default();
    text.strip_prefix(prefix).is_some_and(|rest| rest.ends_with(suffix))
}

/// Whether a git generator of a set reads the file.
pub(crate) fn reads_parameters_from(set: &Value, file: &str) -> bool {
    let mut is_read = false;
    json::walk(&set["spec"]["generators"], &mut Vec::new(), &mut |_, generator| {
        let mut entries = generator["git"]["files"].clone();
        json::substitute(&mut entries, ["{{", "}}"], &|_| Some("**".to_owned()));
        is_read |= !matching_files(&entries, &[file]).is_empty();
    });
    is_read
}

/// The Applications of a set. Those that need cluster labels or a template function are omitted.
pub(crate) fn expand(files: &Files, set: &Value) -> Vec<Value> {
    applications(files, set).into_iter().filter(is_complete).collect()
}

/// Whether the set may have an Application that `expand` omits, or one that reads other files.
pub(crate) fn is_partly_unknown(files: &Files, set: &Value) -> bool {
    let applications = applications(files, set);
    let has_known_generators = items(&set["spec"]["generators"]).iter().all(is_known);
    !has_known_generators || applications.is_empty() || !applications.iter().all(is_complete) || patches_sources(set)
}

fn is_known(generator: &Value) -> bool {
    if let Some(children) = ["matrix", "merge"].iter().find_map(|kind| generator[kind]["generators"].as_array()) {
        return children.iter().all(is_known);
    }
    let has_computed_elements = string(&generator["list"]["elementsYaml"]).contains("{{");
    ["list", "git", "clusters"].iter().any(|kind| generator.get(kind).is_some()) && !has_computed_elements
}

fn is_complete(application: &Value) -> bool {
    let spec = &application["spec"];
    [&application["metadata"], &spec["source"], &spec["sources"], &spec["sourceHydrator"]["drySource"]]
        .iter()
        .all(|part| !part.to_string().contains("{{"))
}

fn applications(files: &Files, set: &Value) -> Vec<Value> {
    let generators = items(&set["spec"]["generators"]).iter();
    let parameter_sets = generators
        .flat_map(|generator| generate(files, generator).into_iter().map(move |parameters| (generator, parameters)));
    // Owners are identified by name, so make the placeholder cluster's name unique in each parameter set.
    let applications = parameter_sets.enumerate().map(|(index, (generator, mut parameters))| {
        let names = parameters.values_mut().filter(|value| index > 0 && *value == OTHER_CLUSTER);
        names.for_each(|name| *name = format!("{OTHER_CLUSTER}-{index}"));
        substitute(&application_template(set, generator), &parameters)
    });
    applications.collect()
}

/// The fields of a generator's own template replace those of the set's, unless they are empty.
fn application_template(set: &Value, generator: &Value) -> Value {
    let mut template = set["spec"]["template"].clone();
    let own = generator.as_object().into_iter().flat_map(Map::values).map(|kind| &kind["template"]);
    own.for_each(|own| override_fields(&mut template, own));

    let metadata = json!({"name": template["metadata"]["name"], "namespace": set["metadata"]["namespace"]});
    json!({"apiVersion": set["apiVersion"], "kind": "Application", "metadata": metadata, "spec": template["spec"]})
}

fn override_fields(template: &mut Value, own: &Value) {
    match own {
        Value::Object(fields) if template.is_object() => {
            fields.iter().for_each(|(name, value)| override_fields(&mut template[name], value));
        }
        _ if own.is_null() || own == "" || *own == json!([]) => {}
        _ => template.clone_from(own),
    }
}

/// Whether the `selector` of a generator may keep these parameters. It does if kapr lacks one, such as a label of a cluster.
fn may_select(generator: &Value, parameters: &Parameters) -> bool {
    let selector = &generator["selector"];
    let is_list = generator["list"].is_object();
    let of_expressions = items(&selector["matchExpressions"]).iter().map(|expression| string(&expression["key"]));
    let mut keys =
        selector["matchLabels"].as_object().into_iter().flat_map(Map::keys).map(String::as_str).chain(of_expressions);
    let is_known = is_list || keys.all(|key| parameters.get(key).is_some_and(|value| !value.contains(OTHER_CLUSTER)));

    !selector.is_object() || !is_known || selects(&json!({"labelSelector": selector}), &json!({"labels": parameters}))
}

/// Whether a set patches the files that its Applications read, with a template that kapr does not run.
fn patches_sources(set: &Value) -> bool {
    ["valueFiles", "path:"].iter().any(|field| string(&set["spec"]["templatePatch"]).contains(field))
}

/// The parameter sets of a generator, one for each Application.
fn generate(files: &Files, generator: &Value) -> Vec<Parameters> {
    let mut all = unselected(files, generator);
    all.retain(|parameters| may_select(generator, parameters));
    all
}

fn unselected(files: &Files, generator: &Value) -> Vec<Parameters> {
    if let [first, second] = items(&generator["matrix"]["generators"]) {
        let combine = |outer: Parameters| {
            let inner = generate(files, &substitute(second, &outer));
            // Of two parameters with one name, that of the first child wins.
            inner.into_iter().map(move |inner| inner.into_iter().chain(outer.clone()).collect())
        };
        return generate(files, first).into_iter().flat_map(combine).collect();
    }
    // One placeholder cluster is enough to find the files that all clusters read.
    if let Some(clusters) = generator.get("clusters") {
        let cluster = ["name", "nameNormalized", "server"].map(|key| (key.to_owned(), OTHER_CLUSTER.to_owned())).into();
        let values = flatten(&json!({"values": substitute(&clusters["values"], &cluster)}));
        return vec![cluster.into_iter().chain(values).collect()];
    }
    if let Some(merge) = generator.get("merge") {
        return merged(files, merge);
    }
    // A git or list generator. The fields of the other kind are null and yield nothing.
    let git = &generator["git"];
    let directories = files.texts().filter(|_| git["directories"].is_array()).flat_map(|(file, _)| ancestors(file));
    let directories = Vec::from_iter(directories.collect::<BTreeSet<_>>());
    let directories = matching_paths(&git["directories"], &directories, Wildcards::StayInDirectory);
    let all_files = files.texts().filter(|_| git["files"].is_array()).map(|(file, _)| file).collect::<Vec<_>>();
    let configs = matching_files(&git["files"], &all_files).into_iter().flat_map(|file| file_parameters(files, file));
    let as_text = json_documents(string(&generator["list"]["elementsYaml"]));
    let elements = [&generator["list"]["elements"]].into_iter().chain(&as_text).flat_map(items).map(flatten);
    elements.chain(directories.into_iter().map(path_parameters)).chain(configs).collect()
}

/// The parameters of a merge generator's first generator, overridden by the later entries with the same merge keys.
fn merged(files: &Files, merge: &Value) -> Vec<Parameters> {
    let keys = items(&merge["mergeKeys"]).iter().map(string).collect::<Vec<_>>();
    let mut generated = items(&merge["generators"]).iter().map(|generator| generate(files, generator));
    let (bases, overrides) = (generated.next().unwrap_or_default(), generated.flatten().collect::<Vec<_>>());
    // An override that occurs for several clusters may select files that they share, so it gets a placeholder cluster
    // of its own. A cluster with a unique override is found through its live Application.
    let without_keys = |entry: &Parameters| {
        entry.clone().into_iter().filter(|(name, _)| !keys.contains(&name.as_str())).collect::<Parameters>()
    };
    let mut seen = BTreeSet::new();
    let is_repeated = |entry: &Parameters| !seen.insert(entry.clone());
    let shared = overrides.iter().map(without_keys).filter(is_repeated).collect::<BTreeSet<_>>();
    let mut result = Vec::new();
    for base in bases {
        if keys.iter().any(|key| base.get(*key).is_some_and(|value| value == OTHER_CLUSTER)) {
            result.extend(shared.iter().map(|entry| base.clone().into_iter().chain(entry.clone()).collect()));
            result.push(base);
        } else {
            let applicable = overrides.iter().filter(|entry| keys.iter().all(|key| entry.get(*key) == base.get(*key)));
            result.push(base.clone().into_iter().chain(applicable.flat_map(Parameters::clone)).collect());
        }
    }
    result
}

/// A file may hold one set of parameters, or a list of them.
fn file_parameters(files: &Files, file: &str) -> Vec<Parameters> {
    let mut of_path = path_parameters(folder(file));
    of_path.insert("path.filename".to_owned(), base_name(file).to_owned());
    of_path.insert("path.filenameNormalized".to_owned(), normalized(base_name(file)));

    let documents = json_documents(files.text(file).unwrap_or_default());
    let configs = documents.iter().flat_map(|one| if one.is_array() { items(one) } else { std::slice::from_ref(one) });
    configs.map(|config| flatten(config).into_iter().chain(of_path.clone()).collect()).collect()
}

/// A setting of the controller decides whether `*` also matches `/`. kapr cannot see it, so both readings count.
fn matching_files<'a>(entries: &Value, files: &[&'a str]) -> BTreeSet<&'a str> {
    let modes = [Wildcards::StayInDirectory, Wildcards::CrossDirectories];
    modes.into_iter().flat_map(|wildcards| matching_paths(entries, files, wildcards)).collect()
}

/// The paths that match an entry of a git generator and none of its exclusions.
fn matching_paths<'a>(entries: &Value, paths: &[&'a str], wildcards: Wildcards) -> Vec<&'a str> {
    let glob = |entry: &Value| (Glob::new(string(&entry["path"]), wildcards), entry["exclude"] == true);
    let globs = items(entries).iter().map(glob).collect::<Vec<_>>();
    let is_included = |path: &str| globs.iter().any(|(glob, is_exclusion)| !is_exclusion && glob.matches(path));
    let is_excluded = |path: &str| globs.iter().any(|(glob, is_exclusion)| *is_exclusion && glob.matches(path));
    paths.iter().copied().filter(|path| is_included(path) && !is_excluded(path)).collect()
}

fn flatten(element: &Value) -> Parameters {
    leaves(element).into_iter().map(|(path, value)| (dotted(&path), json::scalar_text(value))).collect()
}

/// The `path` parameters of a git generator, in both the default and the Go template syntax.
fn path_parameters(path: &str) -> Parameters {
    let (base, normalized) = (base_name(path), normalized(base_name(path)));
    let named =
        [("path", path), ("path.path", path), ("path.basename", base), ("path.basenameNormalized", &normalized)];
    let segments = path.split('/').enumerate().flat_map(|(index, segment)| {
        [format!("path[{index}]"), format!("index .path.segments {index}")].map(|name| (name, segment.to_owned()))
    });
    named.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).chain(segments).collect()
}

/// As a part of an object's name.
fn normalized(name: &str) -> String {
    let name = name.to_lowercase().replace(|next: char| !next.is_ascii_alphanumeric() && next != '.', "-");
    name.trim_matches(['-', '.']).to_owned()
}

fn substitute(value: &Value, parameters: &Parameters) -> Value {
    let mut value = value.clone();
    json::substitute(&mut value, ["{{", "}}"], &|name| parameters.get(name.trim().trim_start_matches('.')).cloned());
    value
}
