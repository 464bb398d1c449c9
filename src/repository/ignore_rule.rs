//! The rules with which an owner leaves a workload's resources alone, so that a merge never reaches its template: Argo
//! CD's `ignoreDifferences`, and the `spec.ignore` of a Flux Kustomization.

use std::fmt;

use regex::Regex;
use serde_json::Value;

use super::json::{self, items, string};
use super::live::{GitOpsOwner, LiveSource, OwnerKind};
use crate::core::model::resources::{ContainerResources, Setting};
use crate::manifest::path::{Segment, dotted};

const RESPECT: &str = "RespectIgnoreDifferences=true";

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct IgnoreRule {
    owner: GitOpsOwner,
    /// The pointer, expression or field manager, as the rule spells it.
    entry: String,
    /// No sync applies the value. Otherwise, that depends on how the sync is started, or on what kapr does not evaluate.
    pub is_certain: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Applies {
    No,
    Possibly,
    Certainly,
}

/// A request or limit in the workload.
struct Field {
    container: String,
    /// The keys and indexes that lead to it.
    path: Vec<String>,
}

/// One step of a rule's path.
#[derive(PartialEq, Eq)]
enum Step<'a> {
    Literal(&'a str),
    /// The `[]` of jq. A JSON pointer has no wildcard.
    Each,
}

impl Applies {
    const fn only_if(self, condition: bool) -> Self {
        if condition { self } else { Self::No }
    }
}

impl IgnoreRule {
    pub(crate) fn of_live(live: &LiveSource, values: &ContainerResources) -> Option<Self> {
        Self::find(live.object(&live.owner()?)?, &live.workload, values)
    }

    pub(crate) fn has_any(owner: &Value) -> bool {
        !rules(owner).is_empty()
    }

    /// The most certain rule that covers one of the values. `workload` is the live object.
    pub(crate) fn find(owner: &Value, workload: &Value, values: &ContainerResources) -> Option<Self> {
        let fields = values.settings().filter_map(|one| Field::of(workload, &one)).collect::<Vec<_>>();
        let identity = GitOpsOwner::from_object(owner)?;

        let mut found = Vec::new();
        for rule in rules(owner) {
            let selects = match identity.kind {
                OwnerKind::Application => argo_selects(rule, owner, workload),
                OwnerKind::FluxKustomization | OwnerKind::HelmRelease => flux_selects(&rule["target"], workload),
            };
            for field in &fields {
                found.extend(field.entries(rule, workload).map(|(covers, entry)| (covers.min(selects), entry)));
            }
        }

        let (applies, entry) = found.into_iter().max().filter(|(applies, _)| *applies != Applies::No)?;
        Some(Self { owner: identity, entry: entry.to_owned(), is_certain: applies == Applies::Certainly })
    }

    /// Whether the change of a file may remove or weaken this rule.
    pub(crate) fn is_edited(&self, before: &str, after: &str) -> bool {
        [self.entry.as_str(), RESPECT].iter().any(|text| after.matches(text).count() < before.matches(text).count())
    }
}

impl fmt::Display for IgnoreRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { owner, entry, is_certain } = self;
        let field = if owner.kind == OwnerKind::Application { "ignoreDifferences" } else { "spec.ignore" };
        let verb = if *is_certain { "keeps" } else { "may keep" };
        write!(f, "`{entry}` in the {field} of {owner} {verb} a merge from changing the template's resources")
    }
}

fn rules(owner: &Value) -> &[Value] {
    match OwnerKind::of(owner) {
        Some(OwnerKind::Application) => items(&owner["spec"]["ignoreDifferences"]),
        Some(OwnerKind::FluxKustomization) => items(&owner["spec"]["ignore"]),
        // The rules of a `HelmRelease` only limit its drift detection, and not an upgrade.
        Some(OwnerKind::HelmRelease) | None => &[],
    }
}

/// Without the sync option, the rule only keeps an automatic sync from starting.
fn argo_selects(rule: &Value, application: &Value, workload: &Value) -> Applies {
    let is = |field: &str, own: &str| rule[field] == "*" || string(&rule[field]) == own;
    let is_if_set = |field: &str, own: &str| string(&rule[field]).is_empty() || rule[field] == own;
    let selects = is("group", group_and_version(workload).0)
        && is("kind", string(&workload["kind"]))
        && is_if_set("name", json::name(workload))
        && is_if_set("namespace", json::namespace(workload).unwrap_or_default());

    let is_respected = items(&application["spec"]["syncPolicy"]["syncOptions"]).iter().any(|option| option == RESPECT);
    if is_respected { Applies::Certainly } else { Applies::Possibly }.only_if(selects)
}

fn flux_selects(target: &Value, workload: &Value) -> Applies {
    let (group, version) = group_and_version(workload);
    let fields = [
        ("group", group),
        ("version", version),
        ("kind", string(&workload["kind"])),
        ("name", json::name(workload)),
        ("namespace", json::namespace(workload).unwrap_or_default()),
    ];
    let selects = fields.iter().all(|(field, own)| {
        let pattern = string(&target[field]);
        pattern.is_empty() || Regex::new(&format!("^(?:{pattern})$")).is_ok_and(|regex| regex.is_match(own))
    });

    let metadata = &workload["metadata"];
    let by_labels = selector_matches(string(&target["labelSelector"]), &metadata["labels"]);
    let by_annotations = selector_matches(string(&target["annotationSelector"]), &metadata["annotations"]);
    by_labels.min(by_annotations).only_if(selects)
}

/// Evaluates only requirements of the form `KEY=VALUE`.
fn selector_matches(selector: &str, labels: &Value) -> Applies {
    let requirements = selector.split(',').filter(|requirement| !requirement.is_empty());
    let results = requirements.map(|requirement| match requirement.split_once('=') {
        Some((key, value)) if !key.ends_with('!') => {
            Applies::Certainly.only_if(labels[key.trim()] == value.trim_start_matches('=').trim())
        }
        _ => Applies::Possibly,
    });
    results.min().unwrap_or(Applies::Certainly)
}

fn group_and_version(workload: &Value) -> (&str, &str) {
    let api_version = string(&workload["apiVersion"]);
    api_version.split_once('/').unwrap_or(("", api_version))
}

impl Field {
    fn of(workload: &Value, setting: &Setting) -> Option<Self> {
        let container = setting.slot.container.clone();
        let path = [json::resources_path(workload, &container)?, json::key_path(setting.slot.key)].concat();
        let path = path.iter().map(|segment| match segment {
            Segment::Index(index) => index.to_string(),
            other => dotted(std::slice::from_ref(other)),
        });
        Some(Self { container, path: path.collect() })
    }

    /// Whether each entry of a rule covers this field.
    fn entries<'a>(&self, rule: &'a Value, workload: &Value) -> impl Iterator<Item = (Applies, &'a str)> {
        let listed = |name: &str| items(&rule[name]).iter().map(string).collect::<Vec<_>>();
        let pointers = [listed("jsonPointers"), listed("paths")].concat().into_iter();

        let pointers = pointers.map(|pointer| (self.is_below_pointer(pointer), pointer));
        let expressions = listed("jqPathExpressions").into_iter().map(|text| (self.is_below_expression(text), text));
        let managers =
            listed("managedFieldsManagers").into_iter().map(|name| (manages_resources(workload, name), name));
        pointers.chain(expressions).chain(managers)
    }

    fn is_below_pointer(&self, pointer: &str) -> Applies {
        let steps = pointer.split('/').skip(1).map(Step::Literal).collect::<Vec<_>>();
        Applies::Certainly.only_if(self.starts_with(&steps))
    }

    /// Evaluates paths, `[]`, and the selection of a container by its name.
    fn is_below_expression(&self, expression: &str) -> Applies {
        let mut applies = Applies::Certainly;
        let mut path = String::new();
        for stage in expression.split('|').map(|stage| stage.replace([' ', '?'], "")) {
            let Some((condition, rest)) = stage.strip_prefix("select(").and_then(|rest| rest.rsplit_once(')')) else {
                path.push_str(&stage);
                continue;
            };
            let name = condition.strip_prefix(".name==\"").and_then(|name| name.strip_suffix('"'));
            applies = applies.min(match name.filter(|name| !name.contains('"')) {
                Some(name) => Applies::Certainly.only_if(name == self.container),
                None => Applies::Possibly,
            });
            path.push_str(rest);
        }

        if path.contains(['(', ',']) || path.contains("..") {
            return Applies::Possibly.only_if(path.contains("resources"));
        }
        let mut steps = Vec::new();
        for (index, part) in path.split("[]").enumerate() {
            steps.extend((index > 0).then_some(Step::Each));
            steps.extend(part.split(['.', '[', ']', '"']).filter(|step| !step.is_empty()).map(Step::Literal));
        }
        applies.only_if(self.starts_with(&steps))
    }

    fn starts_with(&self, steps: &[Step<'_>]) -> bool {
        let mut pairs = steps.iter().zip(&self.path);
        let matches = pairs.all(|(step, own)| *step == Step::Each || *step == Step::Literal(own));
        matches && (1..=self.path.len()).contains(&steps.len())
    }
}

fn manages_resources(workload: &Value, manager: &str) -> Applies {
    let mut own = items(&workload["metadata"]["managedFields"]).iter().filter(|entry| entry["manager"] == manager);
    Applies::Possibly.only_if(own.any(|entry| entry["fieldsV1"].to_string().contains("f:resources")))
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::testing::containers;
    use crate::manifest::path::json_documents;

    const WEB: &str =
        "{apiVersion: apps/v1, kind: Deployment, spec: {template: {spec: {containers: [{name: log}, {name: app}]}}},
        metadata: {name: web, labels: {tier: web}, managedFields: [{manager: sizer, fieldsV1: {'f:resources': {}}}]}}";

    /// Whether the rule is certain, if there is one.
    fn certainty(api_version: &str, kind: &str, spec: &str) -> Option<bool> {
        let spec = spec.replace("POD", "spec/template/spec").replace("ALL", ".spec.template.spec.containers");
        let owner = format!("{{apiVersion: {api_version}, kind: {kind}, metadata: {{name: shop}}, spec: {{{spec}}}}}");
        let values = containers(&[("app", "requests.cpu=250m")]);
        IgnoreRule::find(&json_documents(&owner)[0], &json_documents(WEB)[0], &values).map(|rule| rule.is_certain)
    }

    #[rstest]
    #[case("jsonPointers: [/POD/containers/1/resources]", Some(true))]
    #[case("jsonPointers: [/POD/containers/0/resources, /spec/replicas]", None)]
    #[case("jsonPointers: [/POD/containers/1/resources/limits]", None)]
    #[case("jsonPointers: ['/POD/containers/*/resources']", None)]
    #[case("name: api, jsonPointers: [/spec/template]", None)]
    #[case("jqPathExpressions: ['ALL[]?.resources']", Some(true))]
    #[case("jqPathExpressions: ['ALL[].image']", None)]
    #[case("jqPathExpressions: ['ALL[] | select(.name == \"app\") | .resources.requests']", Some(true))]
    #[case("jqPathExpressions: ['ALL[] | select(.name == \"log\").resources']", None)]
    #[case("jqPathExpressions: ['ALL[] | select(.name != \"log\") | .resources']", Some(false))]
    #[case("managedFieldsManagers: [sizer]", Some(false))]
    #[case("managedFieldsManagers: [kube-controller-manager]", None)]
    fn a_rule_of_argo_cd_is_certain_only_with_its_sync_option(#[case] rule: &str, #[case] want: Option<bool>) {
        let rules = format!("ignoreDifferences: [{{group: apps, kind: '*', {rule}}}]");
        let respected = format!("{rules}, syncPolicy: {{syncOptions: [{RESPECT}]}}");
        assert_eq!(certainty("argoproj.io/v1alpha1", "Application", &respected), want);
        assert_eq!(certainty("argoproj.io/v1alpha1", "Application", &rules), want.map(|_| false));
    }

    #[test]
    fn a_star_is_no_wildcard_for_flux() {
        let spec = "ignore: [{paths: ['/POD/containers/*/resources']}]";
        assert_eq!(certainty("kustomize.toolkit.fluxcd.io/v1", "Kustomization", spec), None);
    }

    #[rstest]
    #[case("{}", Some(true))]
    #[case("{kind: Deployment, name: 'w.*', labelSelector: tier=web}", Some(true))]
    #[case("{name: w}", None)]
    #[case("{labelSelector: tier=db}", None)]
    #[case("{labelSelector: tier!=db}", Some(false))]
    fn a_rule_of_flux_applies_to_its_target(#[case] target: &str, #[case] want: Option<bool>) {
        let spec = format!("ignore: [{{target: {target}, paths: [/POD/containers/1/resources]}}]");
        assert_eq!(certainty("kustomize.toolkit.fluxcd.io/v1", "Kustomization", &spec), want);
    }
}
