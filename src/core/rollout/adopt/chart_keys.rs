//! The Helm values that set a workload's requests and limits, as far as its installed release shows them.
//!
//! Nothing is rendered. A key counts only if the workload's template reads it in a `resources:` block, nothing else
//! reads it, and its installed values are those of this container and of no other.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::core::model::resources::{ContainerResources, ResourceKey, Slot};
use crate::core::model::suggestion::{Suggestion, deploy_command};
use crate::core::model::workload::WorkloadRef;
use crate::core::model::workload::managed_by::Deployer;

const VALUES: &str = ".Values.";

/// Not `Debug`, because it may contain secrets. Only the names of keys leave this module.
pub(crate) struct InstalledRelease {
    pub namespace: String,
    pub default_values: Value,
    pub user_values: Value,
    /// By their paths in the chart. Helm does not store those of subcharts.
    pub templates: BTreeMap<String, String>,
    pub objects: Vec<RenderedObject>,
}

pub(crate) struct RenderedObject {
    /// The path of its template.
    pub source: String,
    pub manifest: Value,
}

impl InstalledRelease {
    pub(crate) fn find(&self, workload: &WorkloadRef) -> Option<&RenderedObject> {
        self.objects.iter().find(|RenderedObject { manifest, .. }| {
            manifest["kind"] == workload.kind.name()
                && manifest["metadata"]["name"] == workload.name.as_str()
                && manifest["metadata"]["namespace"].as_str().unwrap_or(&self.namespace) == workload.namespace
        })
    }

    /// The key for `--set` of each value whose key is certain.
    pub(crate) fn keys(&self, workload: &WorkloadRef, values: &ContainerResources) -> BTreeMap<Slot, String> {
        let keys = values.settings().filter_map(|setting| {
            let key = self.block_of(workload, &setting.slot.container)?.key(setting.slot.key)?;
            Some((setting.slot, key))
        });
        keys.collect()
    }

    fn block_of(&self, workload: &WorkloadRef, name: &str) -> Option<Block> {
        let object = self.find(workload)?;
        let template = self.templates.get(&object.source)?;
        let container = containers(&object.manifest).into_iter().find(|container| container["name"] == name)?;
        let rendered = rendered_amounts(container);

        // Containers with equal values may share their key through a loop or a named template.
        let all_containers = self.objects.iter().flat_map(|other| containers(&other.manifest));
        if all_containers.filter(|other| rendered_amounts(other) == rendered).count() > 1 {
            return None;
        }

        // Otherwise a block may be that of a container that is switched off.
        let siblings = self.objects.iter().filter(|other| other.source == object.source);
        let rendered_count = siblings.flat_map(|other| containers(&other.manifest)).count();
        let images = template.lines().filter(|line| line.trim_start_matches([' ', '-']).starts_with("image:"));
        let renders_every_container = images.count() == rendered_count;

        let mut candidates = Block::all(template);
        candidates.retain(|block| block.container.as_ref().map_or(renders_every_container, |own| own == name));
        candidates.retain(|block| self.installed_amounts(&block.path) == rendered);
        let [block] = <[Block; 1]>::try_from(candidates).ok()?;
        self.is_only_reader(&block).then_some(block)
    }

    fn installed_amounts(&self, path: &str) -> [Option<String>; 4] {
        ResourceKey::ALL.map(|key| {
            let path = format!("{path}.{key}");
            scalar(get(&self.user_values, &path).or_else(|| get(&self.default_values, &path))?)
        })
    }

    fn is_only_reader(&self, block: &Block) -> bool {
        // Subcharts read the global values too.
        if block.path.starts_with("global.") {
            return false;
        }
        let prefix = format!("{}.", block.path);
        let all = self.templates.values().flat_map(|text| references(text));
        let reads = all.filter(|path| *path == block.path || path.starts_with(&prefix));
        reads.count() == references(&block.text).count()
    }
}

/// The `helm upgrade` that sets these values. Those without a key need a file.
pub(crate) fn upgrade(release: &Deployer, values: &ContainerResources, keys: &BTreeMap<Slot, String>) -> Suggestion {
    let mut upgrade = deploy_command(release).with_flags(" --reuse-values");
    for setting in values.settings() {
        let Some(key) = keys.get(&setting.slot) else { continue };
        let amount = setting.slot.key.exact(setting.amount);
        // Helm would read a whole number as an integer, which a values schema may reject.
        let flag = if amount.bytes().all(|byte| byte.is_ascii_digit()) { "--set-string" } else { "--set" };
        upgrade = upgrade.with_flags(&format!(" {flag} {key}={amount}"));
    }

    let needs_file = values.settings().any(|setting| !keys.contains_key(&setting.slot));
    upgrade.with_flags(if needs_file { " -f FILE" } else { "" })
}

/// A `resources:` block of a template that reads one map of the values.
struct Block {
    /// Such as `web.resources`.
    path: String,
    /// `None` unless the template spells the name out.
    container: Option<String>,
    text: String,
}

impl Block {
    fn all(template: &str) -> Vec<Self> {
        let lines = template.lines().collect::<Vec<_>>();
        let starts = (0..lines.len()).filter(|at| lines[*at].trim_start().starts_with("resources:"));
        starts.filter_map(|at| Self::parse(&lines, at)).collect()
    }

    fn parse(lines: &[&str], at: usize) -> Option<Self> {
        let depth = indent(lines[at]);
        let before = &lines[..at];
        let has_guard = before.last().is_some_and(|line| matches!(action(line), Some("with" | "if")));
        let body = lines[at + 1..].iter().take_while(|line| indent(line) > depth || action(line) == Some("toYaml"));
        let text = lines[at - usize::from(has_guard)..=at + body.count()].join("\n");

        let path = references(&text).map(map_path).next()?.to_owned();
        if references(&text).any(|other| map_path(other) != path) {
            return None;
        }

        let item = before.iter().rfind(|line| indent(line) < depth && line.trim_start().starts_with("- "))?;
        let name = item.trim().strip_prefix("- name:").filter(|name| !name.contains("{{"));
        let container = name.map(|name| name.trim_matches([' ', '"', '\'']).to_owned());
        Some(Self { path, container, text })
    }

    /// `None` if the block would ignore the key, or use it for another value too.
    fn key(&self, key: ResourceKey) -> Option<String> {
        let full = format!("{}.{key}", self.path);
        let copies_map = self.text.contains("toYaml") && references(&self.text).all(|path| path == self.path);
        let reads_key_once = references(&self.text).filter(|path| *path == full).count() == 1;
        (copies_map || reads_key_once).then_some(full)
    }
}

fn indent(line: &str) -> usize {
    line.len() - line.trim_start().len()
}

/// The first word of a line that starts with `{{`.
fn action(line: &str) -> Option<&str> {
    line.trim_start().strip_prefix("{{")?.trim_start_matches('-').split_whitespace().next()
}

/// The paths after `.Values.`. They have no character that a shell or `--set` would interpret.
fn references(text: &str) -> impl Iterator<Item = &str> {
    let ends_path = |c: char| !c.is_ascii_alphanumeric() && c != '_' && c != '.';
    text.split(VALUES).skip(1).filter_map(move |rest| rest.split(ends_path).next())
}

/// The path without a final `.requests.cpu` or the like.
fn map_path(path: &str) -> &str {
    ResourceKey::ALL.iter().find_map(|key| path.strip_suffix(key.path())?.strip_suffix('.')).unwrap_or(path)
}

/// The containers and init containers of an object of any kind.
fn containers(object: &Value) -> Vec<&Value> {
    let mut found = Vec::new();
    for (field, value) in object.as_object().into_iter().flatten() {
        match value {
            Value::Array(items) if field == "containers" || field == "initContainers" => found.extend(items),
            Value::Array(items) => found.extend(items.iter().flat_map(containers)),
            Value::Object(_) => found.extend(containers(value)),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
        }
    }
    found
}

fn rendered_amounts(container: &Value) -> [Option<String>; 4] {
    ResourceKey::ALL.map(|key| scalar(get(&container["resources"], key.path())?))
}

fn get<'a>(root: &'a Value, path: &str) -> Option<&'a Value> {
    path.split('.').try_fold(root, |value, field| value.get(field))
}

/// A template may quote a number.
fn scalar(value: &Value) -> Option<String> {
    value.as_str().map(str::to_owned).or_else(|| value.as_number().map(ToString::to_string))
}

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use serde_json::json;

    use super::*;
    use crate::core::model::workload::WorkloadKind;
    use crate::core::testing;

    const COPIED: &str = "  resources:\n    {{- toYaml .Values.web.resources | nindent 4 }}";

    fn object(name: &str, memory: &str) -> RenderedObject {
        let pod = json!({"spec": {"containers": [{"name": "app", "resources": {"limits": {"memory": memory}}}]}});
        let manifest = json!({"kind": "Deployment", "metadata": {"name": name}, "spec": {"template": pod}});
        RenderedObject { source: name.to_owned(), manifest }
    }

    fn release(block: &str) -> InstalledRelease {
        InstalledRelease {
            namespace: "shop".to_owned(),
            default_values: json!({"web": {"resources": {"limits": {"memory": "32Mi"}}}}),
            user_values: json!({"web": {"resources": {"limits": {"memory": "64Mi"}}}}),
            templates: [("web".to_owned(), ["- name: {{ .Chart.Name }}\n  image: a\n", block].concat())].into(),
            objects: vec![object("web", "64Mi"), object("api", "1Gi")],
        }
    }

    fn key(release: &InstalledRelease) -> Option<String> {
        let web = WorkloadRef { kind: WorkloadKind::Deployment, namespace: "shop".to_owned(), name: "web".to_owned() };
        release.keys(&web, &testing::containers(&[("app", "limits.memory=96Mi")])).into_values().next()
    }

    #[rstest]
    #[case::copied(COPIED)]
    #[case::unindented("  resources:\n{{ toYaml .Values.web.resources | indent 4 }}")]
    #[case::guarded("  {{- with .Values.web.resources }}\n  resources:\n    {{- toYaml . }}\n  {{- end }}")]
    #[case::single_key("  resources:\n    limits:\n      memory: {{ .Values.web.resources.limits.memory }}")]
    fn the_key_that_the_container_reads_is_found(#[case] block: &str) {
        assert_eq!(key(&release(block)).as_deref(), Some("web.resources.limits.memory"));
    }

    #[rstest]
    #[case::hard_coded("  resources:\n    limits: {memory: 64Mi}")]
    #[case::other_values("  resources: {{ toYaml .Values.api.resources }}")]
    #[case::other_key("  resources:\n    limits:\n      cpu: {{ .Values.web.resources.limits.cpu }}")]
    #[case::sidecar("- name: proxy\n  resources: {{ toYaml .Values.web.resources }}")]
    #[case::switched_off("- name: {{ $name }}\n  image: b\n  resources: {{ toYaml .Values.web.resources }}")]
    fn a_key_is_not_guessed(#[case] block: &str) {
        assert_eq!(key(&release(block)), None);
    }

    #[test]
    fn a_key_that_may_be_shared_is_left_out() {
        let mut with_twin = release(COPIED);
        with_twin.objects.push(object("worker", "64Mi"));
        assert_eq!(key(&with_twin), None);

        let mut with_hook = release(COPIED);
        with_hook.templates.insert("hook".to_owned(), COPIED.to_owned());
        assert_eq!(key(&with_hook), None);
    }
}
