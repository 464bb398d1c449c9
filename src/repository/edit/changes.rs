//! The differences between two renders, and their descriptions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};

use serde_json::Value;

use crate::manifest::path::{Segment, dotted};
use crate::repository::error::{SharedAmounts, Sharer};
use crate::repository::json::{self, JsonPath, differences, string};
use crate::repository::render::Output;

/// A field that differs.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Change {
    /// The position of the object in the render.
    object: usize,
    path: JsonPath,
}

impl Change {
    /// The container in `namespace` whose request or limit it sets.
    fn sharer(&self, objects: &[Value], namespace: &str) -> Option<Sharer> {
        let workload = &objects[self.object];
        let (_, container) = json::containers(workload).find(|(own, _)| self.path.starts_with(own))?;
        let is_amount = json::resource_key(&self.path).is_some() && !json::get(workload, &self.path).is_null();
        let is_in_namespace = json::namespace(workload).is_none_or(|own| own == namespace);
        (is_amount && is_in_namespace).then(|| Sharer::of(workload, string(&container["name"])))
    }
}

fn has_request_above_limit(container: &Value) -> bool {
    json::resources(&container["resources"]).request_above_limit().is_some()
}

pub(crate) struct Changes<'a> {
    old: &'a [Value],
    new: &'a [Value],
    fields: BTreeSet<Change>,
    /// The fields that a second render has shown to be random.
    random: BTreeSet<Change>,
}

/// A field of an object, wherever a render has that.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Field {
    kind: String,
    name: String,
    path: JsonPath,
}

impl Field {
    fn of(object: &Value, path: &[Segment]) -> Self {
        Self { kind: string(&object["kind"]).to_owned(), name: json::name(object).to_owned(), path: path.to_vec() }
    }
}

/// The random fields that are known of each source, such as generated passwords. Finding them takes a render.
#[derive(Debug, Default)]
pub(crate) struct RandomFields(Mutex<BTreeMap<String, BTreeSet<Field>>>);

impl RandomFields {
    /// Like [`Changes::between`], but renders again only if the known fields of `source` do not explain a difference.
    pub(super) fn changes<'a>(
        &self,
        source: &str,
        [before, after]: [&'a Output; 2],
        is_expected: impl Fn(usize, &[Segment]) -> bool,
        rerender: impl FnOnce() -> Vec<Value>,
    ) -> Changes<'a> {
        let old = &before.objects;
        let all = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let known = all().get(source).cloned().unwrap_or_default();
        let is_explained =
            |object, path: &[Segment]| is_expected(object, path) || known.contains(&Field::of(&old[object], path));

        let changes = Changes::among(before.may_differ_at(after), [old, &after.objects], is_explained, rerender);
        let found = changes.random.iter().map(|change| Field::of(&old[change.object], &change.path));
        all().entry(source.to_owned()).or_default().extend(found);
        changes
    }
}

fn changed_fields(positions: impl IntoIterator<Item = usize>, old: &[Value], new: &[Value]) -> BTreeSet<Change> {
    let fields =
        |object: usize| differences(&old[object], &new[object]).into_iter().map(move |path| Change { object, path });
    positions.into_iter().flat_map(fields).collect()
}

impl<'a> Changes<'a> {
    /// The unexpected differences. Fields that also differ in `rerender`, a second render of `old`, are random and ignored.
    /// No request or limit is, so those need no second render.
    pub(crate) fn between(
        old: &'a [Value],
        new: &'a [Value],
        is_expected: impl Fn(usize, &[Segment]) -> bool,
        rerender: impl FnOnce() -> Vec<Value>,
    ) -> Self {
        Self::among(0..old.len(), [old, new], is_expected, rerender)
    }

    /// The same, if the objects at all other `positions` are known to be equal.
    fn among(
        positions: impl IntoIterator<Item = usize>,
        [old, new]: [&'a [Value]; 2],
        is_expected: impl Fn(usize, &[Segment]) -> bool,
        rerender: impl FnOnce() -> Vec<Value>,
    ) -> Self {
        let mut fields = if old.len() == new.len() { changed_fields(positions, old, new) } else { BTreeSet::new() };
        fields.retain(|change| !is_expected(change.object, &change.path));

        let is_in_resources = |change: &Change| change.path.iter().rev().nth(2) == Some(&json::key("resources"));
        let mut random = BTreeSet::new();
        if !fields.iter().all(is_in_resources) {
            let old_again = rerender();
            if old_again.len() == old.len() {
                random = changed_fields(0..old.len(), old, &old_again);
            }
        }
        Self { old, new, fields: &fields - &random, random }
    }

    /// Describes the first difference, usually as `PATH of KIND NAME`.
    pub(crate) fn first(&self) -> Option<String> {
        if self.old.len() != self.new.len() {
            return Some("the number of rendered objects".to_owned());
        }
        let Change { object, path } = self.fields.first()?;
        Some(match self.name(*object) {
            Some(name) => format!("{} of {name}", dotted(path)),
            None => format!("the value {}", dotted(path)),
        })
    }

    /// Each object before and after.
    pub(super) fn objects(&self) -> impl Iterator<Item = (&'a Value, &'a Value)> + use<'a> {
        self.old.iter().zip(self.new)
    }

    /// The fields that differ in the object at a position.
    pub(super) fn paths_in(&self, object: usize) -> impl Iterator<Item = &JsonPath> {
        self.fields.iter().filter(move |change| change.object == object).map(|change| &change.path)
    }

    /// Removes the fields of one object for which `name` has a name, and returns those names.
    pub(super) fn take_named(
        &mut self,
        object: usize,
        name: impl Fn(&[Segment]) -> Option<String>,
    ) -> BTreeSet<String> {
        let mut names = BTreeSet::new();
        self.fields.retain(|change| {
            let found = if change.object == object { name(&change.path) } else { None };
            let is_unnamed = found.is_none();
            names.extend(found);
            is_unnamed
        });
        names
    }

    /// Removes the requests and limits of the `expected` containers in a namespace. Returns the other containers, if
    /// only their requests and limits differ.
    pub(super) fn take_sharers(
        &mut self,
        expected: &BTreeSet<Sharer>,
        namespace: &str,
    ) -> BTreeMap<Sharer, SharedAmounts> {
        let new = self.new;
        self.fields.retain(|change| change.sharer(new, namespace).is_none_or(|sharer| !expected.contains(&sharer)));

        let mut sharers = BTreeMap::<Sharer, SharedAmounts>::new();
        for change in &self.fields {
            let Some(sharer) = change.sharer(new, namespace) else { return BTreeMap::new() };
            // The path ends with the section and the resource.
            let block = &change.path[..change.path.len() - 2];
            let amounts = sharers.entry(sharer).or_default();
            amounts.current = json::resources(json::get(&self.old[change.object], block));
            amounts.keys.extend(json::resource_key(&change.path));
        }
        sharers
    }

    /// Describes a container whose request the edit puts above its limit.
    pub(super) fn new_request_above_limit(&self, is_exempt: impl Fn(usize, &str) -> bool) -> Option<String> {
        let changed = self.fields.iter().map(|change| change.object).collect::<BTreeSet<_>>();
        for object in changed {
            for (path, container) in json::containers(&self.new[object]) {
                let name = string(&container["name"]);
                let was_valid = !has_request_above_limit(json::get(&self.old[object], &path));
                if was_valid && has_request_above_limit(container) && !is_exempt(object, name) {
                    let owner = self.name(object).unwrap_or_default();
                    return Some(format!("a request of container {name} of {owner} to more than its limit"));
                }
            }
        }
        None
    }

    /// Whether nothing but requests and limits differs.
    pub(super) fn are_only_resources(&self) -> bool {
        self.old.len() == self.new.len() && self.fields.iter().all(|change| json::resource_key(&change.path).is_some())
    }

    /// The objects whose requests or limits differ, as `KIND NAME`.
    pub(crate) fn workloads(&self) -> BTreeSet<String> {
        let resources = self.fields.iter().filter(|change| json::resource_key(&change.path).is_some());
        resources.filter_map(|change| self.name(change.object)).collect()
    }

    /// One line for each object, such as `Deployment worker (app: requests.cpu 100m -> 80m)`.
    pub(super) fn by_workload(&self) -> BTreeSet<String> {
        let mut lines = BTreeMap::<String, Vec<String>>::new();
        for Change { object, path } in &self.fields {
            let quantity = |objects: &[Value]| match json::get(&objects[*object], path) {
                Value::Null => "none".to_owned(),
                value => json::scalar_text(value),
            };
            // A container's path is followed by `resources`, the section and the resource.
            let (container, rest) = path.split_at(path.len().saturating_sub(3));
            let field = match (json::get(&self.new[*object], container)["name"].as_str(), rest) {
                (Some(name), [_, key @ ..]) => format!("{name}: {}", dotted(key)),
                _ => dotted(path),
            };
            let name = self.name(*object).unwrap_or_else(|| "other values".to_owned());
            lines.entry(name).or_default().push(format!("{field} {} -> {}", quantity(self.old), quantity(self.new)));
        }
        lines.into_iter().map(|(name, fields)| format!("{name} ({})", fields.join(", "))).collect()
    }

    /// `None` for the values of a chart that is not rendered.
    fn name(&self, object: usize) -> Option<String> {
        let object = &self.old[object];
        let kind = string(&object["kind"]);
        (!kind.is_empty()).then(|| format!("{kind} {}", json::name(object)))
    }
}
