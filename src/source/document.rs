//! Strict parsing of `kapr.dev/v1alpha1` recommendation files (docs/reference/recommendation.md), with a position for
//! every error. A file may also contain `VerticalPodAutoscaler`s.

use std::collections::BTreeMap;
use std::fmt;

use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_saphyr::Spanned;

use super::diagnostic::{Diagnostic, InputError, SourceSpan};
use super::text::{Document, documents};
use super::vpa::{self, VpaObject};
use super::{LoadedRecommendation, Origin, SourceContents, quantity};
use crate::core::base::did_you_mean::nearest;
use crate::core::base::quote::quote;
use crate::core::model::recommendation::{MAX_CONTAINERS, Recommendation, RecommendationError};
use crate::core::model::resources::{ContainerResources, ResourceKey, Resources};
use crate::core::model::workload::{WorkloadKind, WorkloadRef};
use crate::core::record::run::policy::PolicyPatch;

pub(crate) const API_VERSION: &str = "kapr.dev/v1alpha1";
pub const KIND: &str = "Recommendation";

/// The fields that identify an object's kind and, for a list, the kinds of its items.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ObjectHeader {
    api_version: Option<Spanned<String>>,
    kind: Option<Spanned<String>>,
    items: Option<Vec<Spanned<Self>>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Recommendation,
    Vpa,
    List,
}

/// A parsed object of a supported kind.
enum Object {
    Recommendation(Box<RecommendationFile>),
    Vpa(Box<VpaObject>),
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct RecommendationFile {
    #[serde(rename = "apiVersion")]
    _api_version: IgnoredAny,
    #[serde(rename = "kind")]
    _kind: IgnoredAny,
    metadata: Option<Metadata>,
    spec: Spec,
}

/// Only the namespace is used. The other fields are accepted because tools add them.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Metadata {
    #[serde(rename = "name")]
    _name: Option<IgnoredAny>,
    namespace: Option<Spanned<String>>,
    #[serde(rename = "labels")]
    _labels: Option<IgnoredAny>,
    #[serde(rename = "annotations")]
    _annotations: Option<IgnoredAny>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Spec {
    workload: Workload,
    containers: Spanned<Option<Vec<Container>>>,
    policy: Option<Spanned<PolicyPatch>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Workload {
    api_version: Option<Spanned<String>>,
    kind: Spanned<String>,
    name: Spanned<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Container {
    name: Spanned<String>,
    requests: Option<Amounts>,
    limits: Option<Amounts>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Amounts {
    cpu: Option<Spanned<String>>,
    memory: Option<Spanned<String>>,
}

/// Reads all recommendations in a text. `source` names it in diagnostics.
pub fn read(source: &str, content: &str, default_namespace: &str) -> Result<SourceContents, Diagnostic> {
    let mut contents = SourceContents::default();
    for document in documents(content) {
        let result = read_document(source, &document, default_namespace, &mut contents);
        result.map_err(|error| document.explain(error).in_source(source, content))?;
    }
    Ok(contents)
}

/// Splits a stream into its Recommendations and VPAs, and the rest, which may be a report. Each result has blanks in
/// place of the other, so that positions stay valid. `None` if there is no such object.
pub(crate) fn split_objects(content: &str) -> Option<(String, String)> {
    let is_object = |document: &Document<'_>| {
        let mut versions =
            document.text.split("apiVersion").skip(1).map(|rest| rest.trim_start_matches(['"', '\'', ':', ' ']));
        versions.any(|version| version.starts_with("kapr.dev/") || version.starts_with("autoscaling.k8s.io/"))
    };
    let all = if content.contains("apiVersion") { documents(content) } else { Vec::new() };
    let blank = |text: &str| text.chars().map(|next| if next == '\n' { next } else { ' ' }).collect::<String>();
    let (mut objects, mut rest, mut at) = (String::new(), String::new(), 0);
    all.iter().find(|document| is_object(document))?;
    for document in &all {
        let (separator, text) = (&content[at..document.start], document.text);
        let (in_objects, in_rest) =
            if is_object(document) { (text.to_owned(), blank(text)) } else { (blank(text), text.to_owned()) };
        objects.extend([separator, &in_objects]);
        rest.extend([blank(separator), in_rest]);
        at = document.start + text.len();
    }
    Some((objects, rest))
}

/// Reads the recommendation in the `functionConfig` of a KRM `ResourceList`.
pub(crate) fn read_function_config(
    source: &str,
    content: &str,
    default_namespace: &str,
) -> Result<Option<LoadedRecommendation>, Diagnostic> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct ResourceList<T> {
        function_config: Option<Spanned<T>>,
    }
    let parse = || {
        let Some(document) = documents(content).into_iter().next() else { return Ok(None) };
        let list = document.read_checking_syntax::<ResourceList<ObjectHeader>>()?;
        let Some(header) = list.function_config else { return Ok(None) };
        let span = document.span(header.referenced);
        let Kind::Recommendation = identify_kind(&document, &header, "functionConfig")? else {
            return Err(InputError::at(span, "functionConfig must be a single Recommendation"));
        };
        let Some(file) = document.read::<ResourceList<RecommendationFile>>()?.function_config else { return Ok(None) };
        let origin = Origin { source: source.to_owned(), document: Some(document.number), line: Some(span.line) };
        file.value.into_recommendation(&document, default_namespace, origin).map(Some)
    };
    parse().map_err(|error: InputError| error.in_source(source, content))
}

fn read_document(
    source: &str,
    document: &Document<'_>,
    default_namespace: &str,
    contents: &mut SourceContents,
) -> Result<(), InputError> {
    let label = format!("document {}", document.number);
    let Some(header) = document.read_checking_syntax::<Option<Spanned<ObjectHeader>>>()? else { return Ok(()) };
    let objects = match identify_kind(document, &header, &label)? {
        Kind::Recommendation => vec![(document.span(header.referenced), Object::Recommendation(document.read()?))],
        Kind::Vpa => vec![(document.span(header.referenced), Object::Vpa(document.read()?))],
        Kind::List => {
            let items = header.value.items.as_deref().unwrap_or_default();
            let mut kinds = Vec::with_capacity(items.len());
            for (index, item) in items.iter().enumerate() {
                let label = format!("item {} of {label}", index + 1);
                let kind = identify_kind(document, item, &label)?;
                if kind == Kind::List {
                    return Err(InputError::at(document.span(item.referenced), format!("{label} is a nested List")));
                }
                kinds.push(kind);
            }
            let spans = items.iter().map(|item| document.span(item.referenced));
            spans.zip(document.read_with(ListSeed(&kinds))?).collect()
        }
    };
    for (span, object) in objects {
        let origin = Origin { source: source.to_owned(), document: Some(document.number), line: Some(span.line) };
        match object {
            Object::Recommendation(file) => {
                contents.recommendations.push(file.into_recommendation(document, default_namespace, origin)?);
            }
            Object::Vpa(object) => match object.into_recommendation(document, default_namespace, origin) {
                Ok(loaded) => contents.recommendations.push(loaded),
                Err(unusable) => contents.unusable.push(unusable),
            },
        }
    }
    Ok(())
}

/// `label` names the object in errors.
fn identify_kind(document: &Document<'_>, header: &Spanned<ObjectHeader>, label: &str) -> Result<Kind, InputError> {
    let expected = format!("expected kind {KIND} of {API_VERSION}");
    let missing =
        |field| InputError::at(document.span(header.referenced), format!("{label} has no {field}; {expected}"));
    let kind = header.value.kind.as_ref().ok_or_else(|| missing("kind"))?;
    let version = header.value.api_version.as_ref().ok_or_else(|| missing("apiVersion"))?;
    let (at_kind, at_version) = (document.span(kind.referenced), document.span(version.referenced));
    match (version.value.as_str(), kind.value.as_str()) {
        (API_VERSION, KIND) => Ok(Kind::Recommendation),
        ("v1", "List") => Ok(Kind::List),
        (version, vpa::KIND) if version.starts_with(vpa::API_VERSION_PREFIX) => Ok(Kind::Vpa),
        (version, "VerticalPodAutoscalerList") if version.starts_with(vpa::API_VERSION_PREFIX) => Ok(Kind::List),
        (API_VERSION, other) => {
            let hint =
                nearest(other, [KIND]).map_or_else(String::new, |closest| format!("; did you mean \"{closest}\"?"));
            Err(InputError::at(at_kind, format!("{label} has kind {}, {expected}{hint}", quote(other))))
        }
        (other, KIND) => {
            Err(InputError::at(at_version, format!("{label} has apiVersion {}, {expected}", quote(other))))
        }
        (version, other) => {
            Err(InputError::at(at_kind, format!("{label} is a {} of {}; {expected}", quote(other), quote(version))))
        }
    }
}

/// Deserializes the items of a list, given the kind of each. The same visitor handles the List object (`visit_map`) and
/// its `items` (`visit_seq`).
struct ListSeed<'a>(&'a [Kind]);

impl<'de> DeserializeSeed<'de> for ListSeed<'_> {
    type Value = Vec<Object>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ListSeed<'_> {
    type Value = Vec<Object>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut items = Vec::new();
        while let Some(key) = map.next_key::<String>()? {
            if key == "items" {
                items = map.next_value_seed(ListSeed(self.0))?;
            } else {
                map.next_value::<IgnoredAny>()?;
            }
        }
        Ok(items)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self::Value, A::Error> {
        let mut objects = Vec::with_capacity(self.0.len());
        for kind in self.0 {
            objects.extend(match kind {
                Kind::Vpa => items.next_element()?.map(Object::Vpa),
                // `read_document` has already rejected nested lists.
                Kind::Recommendation | Kind::List => items.next_element()?.map(Object::Recommendation),
            });
        }
        Ok(objects)
    }
}

impl RecommendationFile {
    fn into_recommendation(
        self,
        document: &Document<'_>,
        default_namespace: &str,
        origin: Origin,
    ) -> Result<LoadedRecommendation, InputError> {
        let Spec { workload, containers, policy } = self.spec;
        let kind = workload.kind(document)?;
        let namespace = self.metadata.unwrap_or_default().namespace;
        let namespace_name = namespace.as_ref().map_or(default_namespace, |namespace| &namespace.value).to_owned();
        let reference = WorkloadRef { kind, namespace: namespace_name, name: workload.name.value };
        let at_containers = document.span(containers.referenced);
        let (containers, name_spans) = parse_containers(document, containers.value.unwrap_or_default(), at_containers)?;
        if let Some(policy) = &policy
            && let Some(text) = policy.value.validation_error()
        {
            return Err(InputError::at(document.span(policy.referenced), format!("spec.policy: {text}")));
        }
        let policy = policy.map_or_default(|policy| policy.value);
        let span_of = |error: &RecommendationError| match error {
            RecommendationError::NoContainers(_) | RecommendationError::TooManyContainers { .. } => Some(at_containers),
            RecommendationError::BadName { what: "workload name", .. } => Some(document.span(workload.name.referenced)),
            RecommendationError::BadName { what: "namespace", .. } => {
                namespace.as_ref().map(|namespace| document.span(namespace.referenced))
            }
            RecommendationError::NoValues { container: name }
            | RecommendationError::RequestAboveLimit { container: name, .. }
            | RecommendationError::BadName { name, .. } => name_spans.get(name).copied().or(Some(at_containers)),
        };
        let recommendation = Recommendation::new(reference, containers)
            .map_err(|error| InputError { span: span_of(&error), text: error.to_string() })?;
        let header = document.text.lines().map(str::trim).filter(|line| !["", "---"].contains(line));
        Ok(LoadedRecommendation {
            comments: header.map_while(|line| Some(line.strip_prefix('#')?.trim().to_owned())).collect(),
            recommendation,
            policy,
            origin,
            has_namespace: namespace.is_some(),
            recommender_options: None,
        })
    }
}

impl Workload {
    fn kind(&self, document: &Document<'_>) -> Result<WorkloadKind, InputError> {
        let given = &self.kind.value;
        let names = [&WorkloadKind::VPA_AND_KRR_KINDS[..], &[WorkloadKind::Job]].concat();
        let names = names.into_iter().map(WorkloadKind::name).collect::<Vec<_>>();
        let known = WorkloadKind::from_kind(given).or((given == "CronJob").then_some(WorkloadKind::CronJob));
        let custom = self.api_version.as_ref().and_then(|version| WorkloadKind::custom(&version.value, given));
        // An operator may have a kind with the name of a built-in one. Only Argo's own group has Rollouts.
        if let Some(custom) = custom.filter(|custom| custom.group() != WorkloadKind::Rollout.group()) {
            return Ok(custom);
        }
        // Report a wrong `apiVersion` first, because it may explain an unknown kind.
        let expected = known.unwrap_or(WorkloadKind::Deployment).api_version();
        if let Some(version) = self.api_version.as_ref().filter(|version| version.value != expected) {
            let text = format!("spec.workload.apiVersion is {}; expected {expected}", quote(&version.value));
            return Err(InputError::at(document.span(version.referenced), text));
        }
        known.ok_or_else(|| {
            let hint = match nearest(given, names.iter().copied()) {
                None => format!("supported kinds are {}", names.join(", ")),
                Some(closest) => format!("did you mean \"{closest}\"?"),
            };
            let text = format!("spec.workload.kind {} cannot be resized; {hint}", quote(given));
            InputError::at(document.span(self.kind.referenced), text)
        })
    }
}

/// The containers' resources, and the position of each container name.
fn parse_containers(
    document: &Document<'_>,
    entries: Vec<Container>,
    list_span: SourceSpan,
) -> Result<(ContainerResources, BTreeMap<String, SourceSpan>), InputError> {
    if entries.len() > MAX_CONTAINERS {
        let text = format!("spec.containers names {} containers: at most {MAX_CONTAINERS} are allowed", entries.len());
        return Err(InputError::at(list_span, text));
    }
    let (mut containers, mut spans) = (ContainerResources::new(), BTreeMap::new());
    for Container { name, requests, limits } in entries {
        let (requests, limits) = (requests.unwrap_or_default(), limits.unwrap_or_default());
        let fields = [
            (ResourceKey::RequestsCpu, requests.cpu),
            (ResourceKey::RequestsMemory, requests.memory),
            (ResourceKey::LimitsCpu, limits.cpu),
            (ResourceKey::LimitsMemory, limits.memory),
        ];
        let mut values = Resources::default();
        for (key, field) in fields.into_iter().filter_map(|(key, field)| Some((key, field?))) {
            let value = quantity::parse(key, &field.value);
            let error = |why| InputError::at(document.span(field.referenced), format!("{key}: {why}"));
            values.set(key, Some(value.map_err(error)?));
        }
        let span = document.span(name.referenced);
        if let Some(first) = spans.insert(name.value.clone(), span) {
            let text = format!("container {} is duplicated, first on line {}", quote(&name.value), first.line);
            return Err(InputError::at(span, text));
        }
        containers.insert(name.value, values);
    }
    Ok((containers, spans))
}

#[cfg(test)]
mod tests;
