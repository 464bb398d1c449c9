//! Where a statement appears to deploy: the namespace, cluster, release and environment that it or its surroundings name.
//!
//! - A command deploys to another environment if it names another namespace or Helm release, or a stage such as
//!   `staging` that the workload's namespace, name, context and source do not mention. Without such a word, the
//!   workload is assumed to be in production. A command also does if it deploys the same file for each item of a loop
//!   or matrix, or wherever a required argument or a variable such as `ENV` says.
//! - The names of contexts and kubeconfigs differ between machines. They count only if they mention a stage, or if two
//!   commands name different ones.
//! - In the name of a file or job, `test` and `dev` count only as the target: in `deploy-to-test`, but not in
//!   `test-and-deploy`. `--set` values do not count, except those of keys such as `env` and `namespace`.

use std::collections::BTreeSet;

use super::kind::Kind;
use super::stages::{PRODUCTION, stages, stages_of_title};
use super::statement::{PARAMETER, Statement, Text, VARIABLE, words};
use crate::manifest::path::json_documents;
use crate::repository::files::base_name;
use crate::repository::identify::Scope;
use crate::repository::json;
use crate::repository::render::build::Build;

const NAMESPACE_KEYS: &str = "-n --namespace --dest-namespace namespace namespace: release_namespace: targetNamespace:";
const CLUSTER_KEYS: &str = "--context --kube-context --cluster --dest-server use-context kubectx \
    context context: kubeContext: kube_context config_context cluster cluster:";
const KUBECONFIG_KEYS: &str = "--kubeconfig KUBECONFIG";
const ENVIRONMENT_KEYS: &str = "environment environment: env env:";

/// Keys that repeat a deployment for several targets.
const REPEAT_KEYS: &str =
    "for_each loop: with_items: targetCustomizations: environments: environments clusters: clusters";

/// Signs of a cluster that exists only for a test run.
const DISPOSABLE: [&str; 8] =
    ["kind create", "kind load", "kind-", "minikube", "k3d", "e2e", "docker-desktop", "Tiltfile"];

#[derive(Clone, Debug, Default)]
pub(super) struct Destination {
    namespace: Option<String>,
    cluster: Option<String>,
    kubeconfig: Option<String>,
    release: Option<String>,
    environment: Option<String>,
    /// The common environments that are mentioned.
    stages: BTreeSet<&'static str>,
    /// The same file goes to several places.
    pub is_repeated: bool,
    pub is_disposable: bool,
}

impl Destination {
    /// Where the workload runs. Without a sign of its environment, it is assumed to be in production.
    pub(super) fn own(scope: Scope<'_>, file: &str) -> Self {
        let Scope { subject, source, .. } = scope;
        let (live, namespace) = (subject.live, &subject.workload.namespace);
        let names = [
            namespace,
            file,
            &subject.workload.name,
            &source.pipeline.label(),
            live.context.as_deref().unwrap_or_default(),
        ];
        let mut stages = names.iter().flat_map(|name| stages(name)).collect::<BTreeSet<_>>();
        if stages.is_empty() {
            stages.insert(PRODUCTION);
        }
        let is_helm = matches!(source.resolved.leaf, Build::Helm(_));
        // A flag does not change the namespace of a manifest that has one.
        let has_namespace = !is_helm && source.rendered.as_ref().and_then(json::namespace).is_some();
        // The manifest of an owner is not applied in the workload's namespace.
        let declares_owner =
            source.resolved.parents.iter().any(|stage| subject.catalog.inputs(&stage.build).files.contains(file));
        let is_pinned = has_namespace || declares_owner;
        Self {
            namespace: (!is_pinned).then(|| live.release_namespace().unwrap_or(namespace).to_owned()),
            cluster: live.context.clone(),
            release: live.release_name().map(str::to_owned),
            stages,
            ..Self::default()
        }
    }

    /// `index`: the position of the path. `is_fixed`: the path stands for the same files in every environment.
    pub(super) fn of(text: &Text, statement: &Statement, index: usize, is_fixed: bool) -> Self {
        let mut own = statement.words.clone();
        own[index].clear();
        let mut destination = Self::default();
        destination.read(&[own.clone()], is_fixed);
        let (lines, headings) = (text.lines(), text.headings(statement.line));
        for index in text.surroundings(statement.line).into_iter().filter(|index| *index != statement.line) {
            // The value may be nested, as in `environment:` with `name: prod` below it.
            let nested = lines.get(index + 1).and_then(|next| next.trim().strip_prefix("name:"));
            let line = [&lines[index], nested.filter(|_| lines[index].ends_with(':')).unwrap_or_default()].concat();
            let variants = text.expand(&line).iter().map(|line| words(line)).collect::<Vec<_>>();
            let first = variants[0].iter().find(|word| *word != "-").map_or("", String::as_str);
            // The flags of a neighboring command are not those of this one.
            let is_setting = is_in(&[NAMESPACE_KEYS, CLUSTER_KEYS, KUBECONFIG_KEYS, ENVIRONMENT_KEYS], first);
            if is_setting
                || index < statement.line
                    && ["use-context", "set-context", "kubectx", "KUBECONFIG="].iter().any(|word| line.contains(word))
            {
                destination.read(&variants, is_fixed);
            }
            if is_fixed && text.kind != Kind::Script && is_in(&[REPEAT_KEYS], first) {
                destination.add_targets(&lines[index..]);
            }
        }
        let is_name = |index: &usize| {
            text.kind != Kind::Script && lines[*index].trim_start_matches([' ', '-']).starts_with("name:")
        };
        let names = text.surroundings(statement.line).into_iter().filter(is_name).collect::<Vec<_>>();
        let titles =
            headings.iter().chain(&names).map(|index| lines[*index].as_str()).filter(|line| !line.contains(" in "));
        let titles = titles.collect::<Vec<_>>();
        let label = [text.file.clone(), titles.join(" "), own.join(" ")].join(" ");
        // What names the cluster says more than the name of the file or of a job.
        let named = [&destination.namespace, &destination.cluster, &destination.environment];
        let kubeconfig = destination.kubeconfig.as_deref().map(base_name);
        destination.stages =
            named.into_iter().flatten().map(String::as_str).chain(kubeconfig).flat_map(stages).collect();
        if destination.stages.is_empty() {
            let paths = arguments(&own).chain([text.file.as_str()]).flat_map(|path| path.split('/'));
            destination.stages = paths.chain(titles).flat_map(stages_of_title).collect();
        }
        let has_one_purpose = !text.is_makefile() && destination.cluster.is_none() && destination.environment.is_none();
        // End-to-end tests also run against a permanent environment, such as staging.
        let is_permanent = destination.stages.iter().any(|stage| *stage != "test");
        let is_in_text = |sign: &str| has_one_purpose && text.text.contains(sign) && !(sign == "e2e" && is_permanent);
        destination.is_disposable = DISPOSABLE.iter().any(|sign| label.contains(sign) || is_in_text(sign));
        // Flux installs this release, so it is not the one that is being edited.
        destination.is_repeated |= text.text.contains("kind: HelmRelease");
        destination
    }

    /// `lines` start with a key that lists where the file goes.
    fn add_targets(&mut self, lines: &[String]) {
        match only_item(lines) {
            Some(target) => self.cluster = self.cluster.take().or(Some(target)),
            None => self.is_repeated = true,
        }
    }

    /// Takes what is still unknown from a line. `variants`: its words for each value of its variables.
    fn read(&mut self, variants: &[Vec<String>], is_path_fixed: bool) {
        let fields = [
            (&mut self.namespace, Some(NAMESPACE_KEYS)),
            (&mut self.cluster, Some(CLUSTER_KEYS)),
            (&mut self.kubeconfig, Some(KUBECONFIG_KEYS)),
            (&mut self.environment, Some(ENVIRONMENT_KEYS)),
            (&mut self.release, None),
        ];
        for (field, keys) in fields.into_iter().filter(|(field, _)| field.is_none()) {
            let value = |words| keys.map_or_else(|| release_name(words), |keys| value_after(words, keys));
            let mut values = variants.iter().filter_map(|words| value(words)).collect::<BTreeSet<_>>();
            values.retain(|value| !value.contains(VARIABLE) || value.contains(PARAMETER));
            self.is_repeated |=
                is_path_fixed && (values.len() > 1 || values.iter().any(|value| value.contains(PARAMETER)));
            let is_literal = |value: &&str| {
                !value.contains([PARAMETER, ':'])
                    && !value.starts_with("var.")
                    && !value.starts_with("local.")
                    && value.rsplit_once('.').is_none_or(|(_, field)| field != "name")
            };
            *field = values.pop_first().filter(|value| values.is_empty() && is_literal(value)).map(str::to_owned);
        }
    }

    /// Whether this is not where the workload runs. The names of contexts differ between machines, so only the
    /// environment that a name mentions counts.
    pub(super) fn is_other_than(&self, own: &Self) -> bool {
        let is_same_cluster = self.cluster.is_some() && self.cluster == own.cluster;
        let is_other_cluster = !self.stages.is_empty() && self.stages.is_disjoint(&own.stages);
        self.is_repeated
            || differ(self.namespace.as_ref(), own.namespace.as_ref())
            || differ(self.release.as_ref(), own.release.as_ref())
            || is_other_cluster && !is_same_cluster
    }

    /// Whether two statements deploy to different places.
    pub(super) fn differs_from(&self, other: &Self) -> bool {
        let fields = |one: &Self| {
            [&one.namespace, &one.cluster, &one.kubeconfig, &one.release, &one.environment].map(Clone::clone)
        };
        fields(self).iter().zip(&fields(other)).any(|(left, right)| differ(left.as_ref(), right.as_ref()))
    }
}

/// The key of a line ends before this.
const MAX_KEY_COLUMN: usize = 256;

/// Whether an unknown configuration says where the path in this statement goes.
pub(super) fn has_destination(text: &Text, statement: &Statement) -> bool {
    let names_target = |index: usize| {
        let line = &text.lines()[index];
        // Only the first words count, and a line of data can have megabytes.
        let start = &line[..line.floor_char_boundary(MAX_KEY_COLUMN)];
        words(start)
            .iter()
            .take(2)
            .any(|word| is_in(&["namespace namespace: cluster cluster: environment environment:", REPEAT_KEYS], word))
    };
    let is_stage = |index: &usize| stages(&text.lines()[*index]).next().is_some();
    text.surroundings(statement.line).into_iter().any(names_target)
        || text.mentions_deploying && text.headings(statement.line).iter().any(is_stage)
}

/// The name in a YAML list of one, such as `clusters: [eu]`. `lines` start with its key.
fn only_item(lines: &[String]) -> Option<String> {
    let (first, rest) = lines.split_first()?;
    let key = first.trim_start_matches([' ', '-']);
    let column = first.len() - key.len();
    let is_below = |line: &&String| {
        let content = line.trim_start();
        let depth = line.len() - content.len();
        content.is_empty() || content.starts_with('#') || depth > column || depth == column && content.starts_with('-')
    };

    let field = [key].into_iter().chain(rest.iter().take_while(is_below).map(String::as_str));
    let map = json_documents(&field.collect::<Vec<_>>().join("\n")).pop()?;
    let [name] = json::items(map.as_object()?.values().next()?) else { return None };
    let is_plain = |name: &&str| name.chars().all(|next| next.is_alphanumeric() || "-_.".contains(next));
    name.as_str().filter(is_plain).map(str::to_owned)
}

fn differ(left: Option<&String>, right: Option<&String>) -> bool {
    left.zip(right).is_some_and(|(left, right)| left != right)
}

fn is_in(lists: &[&str], word: &str) -> bool {
    lists.iter().flat_map(|list| list.split_whitespace()).any(|known| known == word)
}

/// The words of a command, without the chart values that it sets and the location of its kubeconfig.
fn arguments(words: &[String]) -> impl Iterator<Item = &str> {
    let mut is_value = false;
    words.iter().map(String::as_str).filter(move |word| {
        if word.starts_with('-') || *word == "|" {
            is_value = word.starts_with("--set") || word.starts_with("--state-values-set") || *word == "--kubeconfig";
        }
        !is_value && !word.starts_with("/dev/")
    })
}

fn value_after<'a>(words: &'a [String], keys: &str) -> Option<&'a str> {
    // A number follows the `-n` of xargs or head.
    let is_value = |word: &str| !word.starts_with('-') && !word.is_empty() && word.parse::<u16>().is_err();
    let pair = words.windows(2).find(|pair| is_in(&[keys], &pair[0]) && is_value(&pair[1]))?;
    Some(&pair[1])
}

/// The first argument of `helm install` or `helm upgrade`.
fn release_name(words: &[String]) -> Option<&str> {
    const SWITCHES: &str =
        "-i --install --wait --atomic --create-namespace --debug --force --cleanup-on-fail --reuse-values";
    let start = words.iter().position(|word| base_name(word) == "helm")?;
    let verb = start + words[start..].iter().position(|word| word == "install" || word == "upgrade")?;
    // After any other flag, it is not clear which word is its value.
    let first = words[verb + 1..].iter().find(|word| !is_in(&[SWITCHES], word))?;
    Some(first.as_str()).filter(|name| !name.is_empty() && !name.starts_with(['-', '.']) && !name.contains('/'))
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    #[rstest]
    #[case("  clusters: [eu]\n  path: a", Some("eu"))]
    #[case("- clusters:\n  - eu\n  path: a\n- clusters: [us]", Some("eu"))]
    #[case("clusters:\n  - eu\n\n  # later\n  - us", None)]
    #[case("clusters: [eu, us]", None)]
    #[case("clusters: ['*']", None)]
    #[case("clusters:\n- selector: {}", None)]
    #[case("for_each = var.clusters", None)]
    fn a_list_of_one_name_has_one_target(#[case] text: &str, #[case] want: Option<&str>) {
        let lines = text.lines().map(str::to_owned).collect::<Vec<_>>();
        assert_eq!(super::only_item(&lines).as_deref(), want);
    }
}
