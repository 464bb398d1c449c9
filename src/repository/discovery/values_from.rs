//! The `valuesFrom` of a Flux `HelmRelease`: which key of which `ConfigMap` each entry reads, and what that gives.

use serde_json::{Value, json};

use super::owner::refers_to;
use crate::manifest::path::{Segment, json_documents};
use crate::repository::json::{self, JsonPath, items, merge_maps, string};
use crate::repository::render::build::HelmBuild;
use crate::repository::render::set_flag;

pub(crate) struct ValuesReference<'a> {
    release: &'a Value,
    entry: &'a Value,
}

impl<'a> ValuesReference<'a> {
    /// Lowest precedence first.
    pub(crate) fn all(release: &'a Value) -> impl DoubleEndedIterator<Item = Self> {
        items(&release["spec"]["valuesFrom"]).iter().map(move |entry| Self { release, entry })
    }

    /// `None` for a Secret, which kapr never reads.
    pub(crate) fn config_map(&self) -> Option<&'a str> {
        self.entry["name"].as_str().filter(|_| self.entry["kind"] == "ConfigMap")
    }

    pub(crate) fn key(&self) -> &'a str {
        self.entry["valuesKey"].as_str().unwrap_or("values.yaml")
    }

    /// Set if the key holds one value, and not a document.
    pub(crate) fn target_path(&self) -> Option<JsonPath> {
        self.entry["targetPath"].as_str().filter(|path| !path.is_empty()).map(set_flag::path)
    }

    /// What the text of its key means at the target path. Flux passes it to the parser of `--set`.
    fn value(&self, text: &str) -> Value {
        const QUOTES: [char; 2] = ['\'', '"'];

        if self.entry["literal"] == true {
            return text.into();
        }
        let is_quoted = QUOTES.iter().any(|quote| text.starts_with(*quote) && text.ends_with(*quote));
        set_flag::value(if is_quoted { text.trim_matches(QUOTES) } else { text }, is_quoted)
    }

    /// Flux skips it if its object or key is missing.
    pub(crate) fn is_optional(&self) -> bool {
        self.entry["optional"] == true
    }

    pub(crate) fn refers_to(&self, object: &Value) -> bool {
        let namespaces = json::namespace(self.release).zip(json::namespace(object));
        refers_to(self.entry, object) && namespaces.is_none_or(|(own, other)| own == other)
    }

    /// The text of its key, if its `ConfigMap` is among the objects.
    pub(crate) fn data<'o>(&self, objects: &'o [Value]) -> Option<&'o Value> {
        self.config_map()?;
        Some(&objects.iter().find(|object| self.refers_to(object))?["data"][self.key()])
    }
}

/// Gives a build the values of a release. `siblings`: the objects that were rendered together with it.
pub(super) fn resolve(helm: &mut HelmBuild, release: &Value, siblings: &[Value]) {
    for reference in ValuesReference::all(release).filter(|reference| reference.target_path().is_none()) {
        match reference.data(siblings) {
            Some(text) => merge_maps(&mut helm.values, &json_documents(string(text))),
            None => helm.uses_release_values = true,
        }
    }
    merge_maps(&mut helm.values, std::slice::from_ref(&release["spec"]["values"]));

    // A `targetPath` can override the inline values.
    for reference in ValuesReference::all(release) {
        let Some(path) = reference.target_path() else { continue };
        match reference.data(siblings) {
            Some(Value::Null) => {}
            Some(value) => json::set(&mut helm.values, &path, reference.value(string(value))),
            None => {
                helm.uses_release_values = true;
                if !reference.is_optional() {
                    remove(&mut helm.values, &path);
                }
            }
        }
    }
}

fn remove(values: &mut Value, path: &[Segment]) {
    let Some((Segment::Key(key), parent)) = path.split_last() else { return };
    if let Value::Object(mut map) = json::get(values, parent).clone() {
        map.remove(key);
        json::set(values, parent, Value::Object(map));
    }
}

/// The object with the values that it reads in place of its references to the `config_maps`. Their names may end in a
/// hash of all their keys, which says nothing about this one.
pub(super) fn with_resolved(object: &Value, config_maps: &[Value]) -> Value {
    let mut resolved = object.clone();
    for (index, reference) in ValuesReference::all(object).enumerate() {
        if let Some(values) = reference.data(config_maps) {
            resolved["spec"]["valuesFrom"][index] = json!({reference.key(): values});
        }
    }
    resolved
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case("false", false, json!(false))]
    #[case("2", false, json!(2))]
    #[case("{a,b}", false, json!(["a", "b"]))]
    #[case("'false'", false, json!("false"))]
    #[case("false", true, json!("false"))]
    fn the_value_of_a_target_path_is_parsed_like_set(
        #[case] text: &str,
        #[case] literal: bool,
        #[case] expected: Value,
    ) {
        let entry =
            json!({"kind": "ConfigMap", "name": "one", "valuesKey": "key", "targetPath": "a", "literal": literal});
        let config_map = json!({"kind": "ConfigMap", "metadata": {"name": "one"}, "data": {"key": text}});
        let mut helm = HelmBuild::default();

        resolve(&mut helm, &json!({"spec": {"valuesFrom": [entry]}}), &[config_map]);

        assert_eq!(helm.values["a"], expected);
    }
}
