//! The changes of the `ApplicationSet` that generates a workload's Application, and of its parameters.

use serde_json::{Value, json};

use super::{Comparison, Lineage, LineageChanges, RevisionChange, unrendered};
use crate::repository::committed::objects::ObjectPair;
use crate::repository::committed::settings::{self, ChangedSetting};
use crate::repository::committed::template;
use crate::repository::discovery::application_set::{is_application_set, reads_parameters_from};
use crate::repository::discovery::owner::application_sources;
use crate::repository::files::{base_name, folder};
use crate::repository::json::{self, items, string};
use crate::repository::live::OwnerKind;

impl Comparison<'_> {
    /// Returns whether the effect on the workload is known, or will be from `changes`.
    pub(super) fn compare_set(&self, pair: &ObjectPair, lineage: &Lineage, changes: &mut LineageChanges) -> bool {
        let Some(owner) = self.query.live.owner() else { return true };
        let is_successor = |new: &&ObjectPair| {
            new.before.is_null()
                && is_application_set(&new.after)
                && template::may_generate(&new.after, &owner.name, None)
        };
        let renamed = || Some(&self.changed_objects.iter().find(is_successor)?.after);
        let Some(new_set) = (if pair.after.is_null() { renamed() } else { Some(&pair.after) }) else { return true };
        if !self.may_be_own_set(&pair.before) || self.has_closer_namesake([&pair.before, new_set]) {
            return true;
        }
        let [before, after] = [&pair.before["spec"], &new_set["spec"]];
        let [old, new] = [before, after].map(|spec| own_generators(&spec["generators"], &owner.name));
        let mut parameters = settings::changed(&old, &new);
        let is_expanded = !lineage.unrendered.iter().any(|ancestor| ancestor.identity == owner);
        // An expansion ignores the template of a generator, and `templatePatch`.
        parameters.retain(|setting| !is_expanded || setting.path.contains(".template."));
        parameters.extend(settings::changed(&before["templatePatch"], &after["templatePatch"]));
        if !parameters.iter().all(|parameter| self.compare_parameter(new_set, parameter, changes)) {
            return false;
        }
        let live = self.query.live.object(&owner);
        is_expanded
            || self.compare_declared(live, [&before["template"], &after["template"]], &pair.object.source, changes)
    }

    /// Compares the files of a git generator, if the Application cannot be expanded from them.
    pub(super) fn compare_parameter_files(&self, lineage: &Lineage, changes: &mut LineageChanges) {
        let Some(owner) = self.query.live.owner() else { return };
        if !lineage.unrendered.iter().any(|ancestor| ancestor.identity == owner) {
            return;
        }
        for set in self.own_sets() {
            for file in self.changed_files.iter().filter(|file| reads_parameters_from(&set, file)) {
                let [before, after] = [self.base, self.head].map(|commit| Value::Array(commit.documents_of(file)));
                let names = json!([before, base_name(folder(file)), base_name(file).split('.').next()]);
                let is_own = self.base.snapshot().has(file) && gives_part_of(&names, &owner.name);
                if is_own
                    && !settings::changed(&before, &after).iter().all(|one| self.compare_parameter(&set, one, changes))
                {
                    changes.unreadable = Some(unrendered(file));
                }
            }
        }
    }

    /// Follows a parameter to the fields of the template that use it. Returns whether its effect is known.
    fn compare_parameter(&self, set: &Value, parameter: &ChangedSetting, changes: &mut LineageChanges) -> bool {
        let ChangedSetting { path, before, after } = parameter;
        let live = self.query.live.owners.first().map_or_default(|owner| owner["spec"].to_string());
        let is_live = |value: &String| live.contains(value);
        let removed = before.iter().filter(|value| !after.contains(value)).collect::<Vec<_>>();
        let replaced = before.iter().zip(after).filter(|(from, to)| from != to).collect::<Vec<_>>();
        let keeps_length = before.len() == after.len();
        let changes_live_value = if keeps_length {
            replaced.iter().any(|(from, _)| is_live(from))
        } else {
            removed.iter().copied().any(is_live)
        };
        // The live Application has the value of another generator.
        if before.iter().any(is_live) && !changes_live_value {
            return true;
        }
        let name = path.rsplit('.').next().unwrap_or_default();
        let is_used_in = |text: &str| {
            let actions = text.split("{{").skip(1).filter_map(|rest| rest.split("}}").next());
            actions
                .flat_map(|action| action.split([' ', '.', '"', '(', ')']))
                .any(|word| word.eq_ignore_ascii_case(name))
        };
        let template = &set["spec"]["template"];
        if let Some(source) =
            application_sources(template).iter().find(|one| is_used_in(string(&one["targetRevision"])))
        {
            if !keeps_length {
                return removed.is_empty() && !before.is_empty();
            }
            let is_own = self.is_own(source);
            changes.revisions.extend(replaced.iter().map(|&(from, to)| RevisionChange {
                from: from.clone(),
                to: to.clone(),
                is_own,
            }));
        }
        let mut fields = settings::changed(&Value::Null, &json!([template, set["spec"]["templatePatch"]]));
        fields.retain(|field| field.after.iter().any(|text| is_used_in(text)));
        let only_adds_entries = !keeps_length && removed.is_empty() && !before.is_empty();
        let selects_files =
            !only_adds_entries && !path.contains(".git.") && fields.iter().any(ChangedSetting::selects_files);
        !selects_files && !fields.iter().chain([parameter]).any(ChangedSetting::may_set_resources)
    }

    fn may_be_own_set(&self, object: &Value) -> bool {
        let live = &self.query.live;
        let Some(owner) = live.owner().filter(|owner| owner.kind == OwnerKind::Application) else { return false };
        is_application_set(object) && template::may_generate(object, &owner.name, live.object(&owner))
    }

    fn own_sets(&self) -> Vec<Value> {
        let snapshot = self.base.snapshot();
        let files = snapshot.files.texts().filter(|(_, text)| text.contains("ApplicationSet"));
        files.flat_map(|(file, _)| self.base.documents_of(file)).filter(|object| self.may_be_own_set(object)).collect()
    }

    /// Whether both versions of a set contradict the live Application, and the set of another environment does not.
    fn has_closer_namesake(&self, versions: [&Value; 2]) -> bool {
        let Some(live) = self.query.live.owners.first() else { return false };
        let fits = |set: &Value| {
            let spec = &set["spec"]["template"]["spec"];
            ["source", "sources"].iter().all(|field| {
                let is_unexpanded = |path: &json::JsonPath| string(json::get(&spec[field], path)).contains("{{");
                json::differences(&spec[field], &live["spec"][field]).iter().all(is_unexpanded)
            })
        };
        !versions.into_iter().any(fits) && self.own_sets().iter().any(fits)
    }
}

/// The generators without the list elements of other Applications.
fn own_generators(node: &Value, name: &str) -> Value {
    match node {
        Value::Array(list) => list.iter().map(|item| own_generators(item, name)).collect(),
        Value::Object(_) if items(&node["elements"]).iter().any(|element| gives_part_of(element, name)) => {
            let own = items(&node["elements"]).iter().filter(|element| gives_part_of(element, name));
            json!({"elements": own.collect::<Vec<_>>(), "template": node["template"]})
        }
        Value::Object(fields) => fields.iter().map(|(key, inner)| (key.clone(), own_generators(inner, name))).collect(),
        scalar => scalar.clone(),
    }
}

/// Whether one of the parameters occurs in the name of an Application.
fn gives_part_of(parameters: &Value, name: &str) -> bool {
    json::leaves(parameters).into_values().map(string).any(|value| !value.is_empty() && name.contains(value))
}
