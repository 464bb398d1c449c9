//! Comparison of values files with the values of an installed Helm release. Helm stores only the merged values, and not
//! the files and `--set` flags that they came from.

use std::cmp::Reverse;
use std::sync::Arc;

use serde_json::{Value, json};

use super::facts::{contradictions, is_resource, is_volatile};
use crate::manifest::gotmpl;
use crate::manifest::path::{Segment, is_well_formed, json_documents};
use crate::repository::discovery::subject::Subject;
use crate::repository::files::{Snapshot, base_name, is_gotmpl, is_manifest};
use crate::repository::json::{self, JsonPath, differences, last_key, leaves, merge_maps};

#[derive(Clone, Copy)]
pub(crate) struct InstalledValues<'a> {
    pub snapshot: Snapshot<'a>,
    /// The merged user-supplied values. They may contain secrets.
    pub config: &'a Value,
}

impl<'a> InstalledValues<'a> {
    /// Whether the release was installed with only the chart's defaults.
    pub(crate) fn is_empty(&self) -> bool {
        leaves(self.config).is_empty()
    }

    /// Whether it has values, but only images, replicas and the like.
    pub(super) fn has_only_versions(&self) -> bool {
        !self.is_empty() && leaves(self.config).keys().all(|path| is_volatile(path) && !is_resource(path))
    }

    /// Whether `values` and the release agree on everything but volatile fields.
    pub(crate) fn agrees(&self, values: &Value) -> bool {
        let mut facts = leaves(self.config).into_keys().filter(|path| !is_volatile(path));
        contradictions(values, self.config) == 0 && facts.all(|path| !json::get(values, &path).is_null())
    }

    /// The documents of a values file. A conditional block of a template may or may not apply, so it is taken to agree
    /// with the release.
    pub(crate) fn documents(&self, file: &str) -> Arc<[Value]> {
        if !is_gotmpl(file) {
            return self.snapshot.cached_documents(file);
        }
        let mut documents = self.snapshot.documents(file);
        if let [values] = &mut documents[..] {
            let text = gotmpl::unconditional(&self.snapshot.text(file).unwrap_or_default());
            let certain = json_documents(&text).pop().unwrap_or_default();
            for path in differences(values, &certain) {
                json::set(values, &path, json::get(self.config, &path).clone());
            }
        }
        documents.into()
    }

    /// The documents of a values file, merged.
    pub(crate) fn values_of(&self, file: &str) -> Value {
        let mut values = json!({});
        merge_maps(&mut values, &self.documents(file));
        values
    }

    /// Several values files, merged in Helm's order.
    pub(crate) fn merged(&self, layers: &[String]) -> Value {
        let mut values = json!({});
        merge_maps(&mut values, &layers.iter().map(|file| self.values_of(file)).collect::<Vec<_>>());
        values
    }

    /// For a release without values. Any empty file equals those, so it must be named after the release. It may have got
    /// resources since.
    pub(crate) fn empty_files(&self, release: &str) -> Vec<&'a str> {
        let files = self.snapshot.files;
        let mut empty = Vec::new();
        for (file, text) in files.texts().filter(|(file, _)| is_named_after(file, release)) {
            let is_for_values = file.contains("values") || is_named_after(base_name(file), release);
            let has_only_resources = self.documents(file).iter().flat_map(leaves).all(|(path, _)| is_resource(&path));
            if is_for_values && has_only_resources && is_well_formed(text) && files.chart_of(file).is_none() {
                empty.push(file);
            }
        }
        empty
    }

    /// A file that supplies an installed value that `values` lack or contradict.
    pub(crate) fn other_layer(&self, values: &Value) -> Option<&'a str> {
        self.suppliers(&self.differing_paths(values)).first().copied()
    }

    /// The paths of the installed values that `values` lack or contradict.
    pub(super) fn differing_paths(&self, values: &Value) -> Vec<JsonPath> {
        let differing = leaves(self.config).into_iter().filter(|(path, value)| json::get(values, path) != *value);
        differing.map(|(path, _)| path).collect()
    }

    /// The files that are consistent with the release and have its values at some of the paths, most matches first.
    pub(crate) fn suppliers(&self, paths: &[JsonPath]) -> Vec<&'a str> {
        let mut files = self.find_files(paths, |values| self.is_supplier(values, paths));
        files.sort_by_cached_key(|file| {
            Reverse(self.documents(file).iter().map(|values| self.count_supplied(values, paths)).sum::<usize>())
        });
        files
    }

    /// Whether `values` are consistent with the release, and have its values at some of the paths.
    pub(super) fn is_supplier(&self, values: &Value, paths: &[JsonPath]) -> bool {
        self.count_supplied(values, paths) > 0
            && contradictions(values, self.config) == 0
            && !self.has_other_image(values)
    }

    /// The files that set one of its keys to any value.
    pub(super) fn files_with_its_keys(&self) -> Vec<&'a str> {
        let paths = leaves(self.config).into_keys().collect::<Vec<_>>();
        self.find_files(&paths, |values| paths.iter().any(|path| !json::get(values, path).is_null()))
    }

    /// Whether `values` have an installed value besides a request or limit.
    pub(super) fn shares_a_setting_with(&self, values: &Value) -> bool {
        let paths = leaves(self.config).into_keys().filter(|path| !is_resource(path)).collect::<Vec<_>>();
        self.count_supplied(values, &paths) > 0
    }

    /// Whether `values` look like those of another application: the release has another image, or lacks most of their keys.
    pub(super) fn is_unlike(&self, values: &Value) -> bool {
        let mut keys = leaves(values);
        keys.retain(|path, _| !is_resource(path));
        let lacking = keys.keys().filter(|path| json::get(self.config, path).is_null());

        // A pipeline may set the registry.
        let has_other_image = keys.iter().filter(|(path, _)| last_key(path) == "repository").any(|(path, image)| {
            base_name(json::string(image)) != base_name(json::string(json::get(self.config, path)))
        });
        has_other_image || 2 * lacking.count() > keys.len()
    }

    fn count_supplied(&self, values: &Value, paths: &[JsonPath]) -> usize {
        let pairs = paths.iter().map(|path| (json::get(values, path), json::get(self.config, path)));
        pairs.filter(|(value, installed)| !value.is_null() && value == installed).count()
    }

    fn has_other_image(&self, values: &Value) -> bool {
        let mut images = leaves(values).into_iter().filter(|(path, _)| last_key(path) == "repository");
        images.any(|(path, image)| json::get(self.config, &path) != image)
    }

    /// The values files with a document that satisfies `is_match`. Only those that mention one of `paths` are parsed.
    fn find_files(&self, paths: &[JsonPath], is_match: impl Fn(&Value) -> bool) -> Vec<&'a str> {
        let files = self.snapshot.files;
        let mentions = |text: &str, path: &[Segment]| {
            path.iter().all(|segment| if let Segment::Key(key) = segment { text.contains(key.as_str()) } else { true })
        };
        let texts = files.texts().filter(|(_, text)| paths.iter().any(|path| mentions(text, path)));
        let candidates = texts.filter(|(file, text)| !is_manifest(text) && !files.is_default_values(file));
        candidates.map(|(file, _)| file).filter(|file| self.documents(file).iter().any(&is_match)).collect()
    }
}

pub(crate) fn installed_values<'a>(subject: Subject<'a>, snapshot: Snapshot<'a>) -> Option<InstalledValues<'a>> {
    let release = subject.live.release.as_ref()?;
    Some(InstalledValues { snapshot, config: &release["config"] })
}

/// For `web`, matches `web/values.yaml`, `web.yaml`, `web.values.yaml`, `web-values.yaml` and `values-web.yaml`.
pub(super) fn is_named_after(file: &str, name: &str) -> bool {
    file.split(['/', '.']).any(|part| part.trim_start_matches("values-").trim_end_matches("-values") == name)
}
