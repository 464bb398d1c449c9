//! Comparison of values files with the values of an installed Helm release. Helm stores only the merged values, and not
//! the files and `--set` flags that they came from.
//!
//! A file can be like the installed values in three ways, from the weakest to the strongest:
//!
//! | the file | may differ in |
//! |---|---|
//! | **agrees** | volatile fields, such as resources, replicas and image tags (see `facts.rs`) |
//! | is **identical but for the goal** | the requests and limits that it already has at their desired amounts |
//! | is **identical** | nothing |
//!
//! For a plain Helm release, these rules choose among the files that agree:
//!
//! - `apps/dex/values.yaml` is no rival to `apps/kong/values.yaml` if both `dex` and `kong` are installed. kapr lists
//!   the names of the releases in all namespaces, or else in the command's.
//! - A file that is identical but for the goal wins, unless another one fits an earlier revision of the release.
//! - A file also counts as it was in a recent commit, because its change may still wait for a deploy. Beside a file
//!   that has or had the installed sizes (see `past.rs`), that version needs the sizes of some revision.
//! - A release without values needs an empty file that is named after it, such as `kong.yaml` or `kong/values.yaml`.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::{Value, json};

use super::facts::{contradictions, is_resource, is_volatile};
use super::past::{has_sizes, has_sizes_of_a_revision};
use crate::core::model::resources::{ContainerResources, Resources};
use crate::manifest::gotmpl;
use crate::manifest::path::{Segment, is_well_formed, json_documents};
use crate::repository::discovery::history::DeployHistory;
use crate::repository::discovery::subject::Subject;
use crate::repository::files::{Edits, Snapshot, base_name, is_gotmpl, is_manifest};
use crate::repository::identify::Sought;
use crate::repository::json::{self, JsonPath, differences, last_key, leaves, merge_maps};
use crate::repository::prefer::prefer;

#[derive(Clone, Copy)]
pub(crate) struct InstalledValues<'a> {
    pub snapshot: Snapshot<'a>,
    /// The merged user-supplied values. They may contain secrets.
    pub config: &'a Value,
    /// Its last revisions, newest first.
    pub earlier: &'a [Value],
}

/// What a values file has, or has had.
pub(crate) struct FileVersion<'a> {
    pub file: &'a str,
    pub values: Value,
}

impl<'a> InstalledValues<'a> {
    /// Whether the release was installed with only the chart's defaults.
    pub(crate) fn is_empty(&self) -> bool {
        leaves(self.config).is_empty()
    }

    /// The values of its last revisions, with the installed ones.
    pub(crate) fn revisions(&self) -> impl Iterator<Item = &'a Value> + use<'a> {
        self.earlier.iter().map(|revision| &revision["config"]).chain([self.config])
    }

    /// The paths of the values that can identify an environment.
    pub(crate) fn stable_paths(&self) -> Vec<JsonPath> {
        leaves(self.config).into_keys().filter(|path| !is_volatile(path)).collect()
    }

    /// Whether `values` and the release agree on everything but volatile fields.
    pub(crate) fn agrees(&self, values: &Value) -> bool {
        contradictions(values, self.config) == 0
            && self.stable_paths().iter().all(|path| !json::get(values, path).is_null())
    }

    /// Whether `values` are the installed ones. A quantity may also be the `desired` one, as it is after a commit.
    pub(crate) fn is_identical_but_for(&self, values: &Value, desired: &ContainerResources) -> bool {
        let is_desired = |path: &JsonPath| {
            let mut quantities = desired.values().flat_map(Resources::present);
            is_resource(path)
                && quantities.any(|(key, value)| json::quantity(key, json::get(values, path)) == Some(value))
        };
        let is_same = |path: &JsonPath| json::is_same(json::get(values, path), json::get(self.config, path));
        differences(values, self.config).iter().all(|path| is_same(path) || is_desired(path))
    }

    pub(crate) fn is_identical(&self, values: &Value) -> bool {
        self.is_identical_but_for(values, &ContainerResources::new())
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

    /// The files that may be the release's only values file, as they are now or in one of their `former` versions.
    pub(crate) fn agreeing_files(&self, former: &[FileVersion<'a>]) -> Vec<&'a str> {
        let (stable, all_paths) = (self.stable_paths(), leaves(self.config).into_keys().collect::<Vec<_>>());
        let paths = if stable.is_empty() { &all_paths } else { &stable };
        let overlaps = |values: &Value| paths.iter().any(|path| !json::get(values, path).is_null());
        let fits = |values: &Value| overlaps(values) && self.agrees(values);

        let mut files = self.find_files(paths, fits);
        let current = files.iter().map(|file| self.values_of(file));
        let earlier = former.iter().filter(|one| files.contains(&one.file)).map(|one| one.values.clone());
        let has_sized_file = current.chain(earlier).any(|values| has_sizes(&values, self.config));
        for version in former.iter().filter(|version| fits(&version.values)) {
            let is_rival = !has_sized_file || has_sizes_of_a_revision(*self, &version.values);
            if is_rival && !files.contains(&version.file) {
                files.push(version.file);
            }
        }

        // Tags are promoted between environments, but a file with another image belongs to another application.
        let images = all_paths.iter().filter(|path| last_key(path) == "repository").collect::<Vec<_>>();
        let has_images =
            |values: &Value| images.iter().all(|path| json::get(values, path) == json::get(self.config, path));
        prefer(&mut files, |file| {
            self.documents(file).iter().any(has_images)
                || former.iter().any(|version| version.file == *file && has_images(&version.values))
        });
        files
    }

    /// Whether their agreement proves nothing: every installed value is volatile, so any environment's file would agree, and
    /// `values` differ from the release in a field other than CPU or memory.
    pub(crate) fn agrees_trivially(&self, values: &Value) -> bool {
        let differs =
            |(path, value): (&JsonPath, &&Value)| !is_resource(path) && json::get(self.config, path) != *value;
        self.stable_paths().is_empty() && leaves(values).iter().any(differs)
    }

    /// A file that supplies an installed value that `values` lack or contradict.
    pub(crate) fn other_layer(&self, values: &Value) -> Option<&'a str> {
        self.suppliers(&self.differing_paths(values)).first().copied()
    }

    /// The paths of the installed values that `values` lack or contradict.
    pub(crate) fn differing_paths(&self, values: &Value) -> Vec<JsonPath> {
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
    pub(crate) fn is_supplier(&self, values: &Value, paths: &[JsonPath]) -> bool {
        self.count_supplied(values, paths) > 0
            && contradictions(values, self.config) == 0
            && !self.has_other_image(values)
    }

    /// The files that set one of its keys to any value, and have no other image.
    pub(super) fn files_with_its_keys(&self) -> Vec<&'a str> {
        let paths = leaves(self.config).into_keys().collect::<Vec<_>>();
        self.find_files(&paths, |values| {
            paths.iter().any(|path| !json::get(values, path).is_null()) && !self.has_other_image(values)
        })
    }

    /// Whether a file has any of the installed values. A fact may contradict it.
    pub(super) fn shares_a_value_with(&self, file: &str) -> bool {
        let paths = leaves(self.config).into_keys().collect::<Vec<_>>();
        self.documents(file).iter().any(|values| self.count_supplied(values, &paths) > 0)
    }

    fn count_supplied(&self, values: &Value, paths: &[JsonPath]) -> usize {
        let pairs = paths.iter().map(|path| (json::get(values, path), json::get(self.config, path)));
        pairs.filter(|(value, installed)| !value.is_null() && value == installed).count()
    }

    fn has_other_image(&self, values: &Value) -> bool {
        let mut images = leaves(values).into_iter().filter(|(path, _)| last_key(path) == "repository");
        images.any(|(path, image)| json::get(self.config, &path) != image)
    }

    /// The fewest of `files` that supply what all of them do, preferring the earlier ones.
    pub(crate) fn without_redundant(&self, mut files: Vec<&'a str>) -> Vec<&'a str> {
        let mut missing = self.stable_paths();
        files.retain(|file| {
            let (documents, before) = (self.documents(file), missing.len());
            missing.retain(|path| documents.iter().all(|values| json::get(values, path).is_null()));
            missing.len() < before
        });
        files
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
    Some(InstalledValues { snapshot, config: &release["config"], earlier: json::items(&release["earlier"]) })
}

/// Whether a file has exactly the installed values, or had them in a revision that may have been deployed.
pub(super) fn is_or_was_identical(subject: Subject<'_>, snapshot: Snapshot<'_>, file: &String) -> bool {
    if is_identical_in(subject, snapshot.edits, file) {
        return true;
    }

    let revisions = DeployHistory::of(subject).deployable(std::slice::from_ref(file));
    revisions.iter().any(|revision| is_identical_in(subject, revision, file))
}

/// The values files that have changed since the release was deployed, in each version from then on.
pub(crate) fn former_versions<'a>(subject: Subject<'a>, installed: InstalledValues<'_>) -> Vec<FileVersion<'a>> {
    if installed.is_empty() {
        return Vec::new();
    }

    let files = &subject.catalog.files;
    let history = DeployHistory::of(subject);
    let branch = history.branch();
    let mut changed = branch.changed_since(subject.live.deployed_at());
    changed.retain(|file| subject.catalog.may_be_values(file) && !files.is_default_values(file));

    let mut versions = Vec::new();
    for (file, _) in files.texts().filter(|(file, _)| changed.contains(*file)) {
        for edits in &history.since_deploy(&[file.to_owned()]) {
            let then = InstalledValues { snapshot: Snapshot { files, edits }, ..installed };
            versions.push(FileVersion { file, values: then.values_of(file) });
        }
    }

    // A file from after the deploy is its source only if it has recorded a deploy by hand.
    let deployed_at = subject.live.deployed_at();
    versions.retain(|one| !branch.is_added_after(one.file, deployed_at) || installed.is_identical(&one.values));
    versions
}

fn is_identical_in(subject: Subject<'_>, revision: &Edits, file: &str) -> bool {
    let installed = installed_values(subject, Snapshot { files: &subject.catalog.files, edits: revision });
    installed.is_some_and(|installed| installed.is_identical(&installed.values_of(file)))
}

/// Keeps the candidates that have exactly the installed values, if any has. One that had those of an earlier
/// revision stays too, because a hotfix with `--set` may have made the release equal to another environment.
///
/// `values_of` is also asked for the recent revisions of `files_of`.
pub(crate) fn prefer_identical<'a, T>(
    sought: Sought<'a>,
    snapshot: Snapshot<'a>,
    candidates: &mut Vec<T>,
    files_of: impl Fn(&T) -> Vec<String>,
    values_of: impl Fn(&T, Snapshot<'_>) -> Value,
) {
    let Some(installed) = installed_values(sought.subject, snapshot).filter(|_| candidates.len() > 1) else { return };
    let history = DeployHistory::of(sought.subject);

    let mut all = Vec::new();
    for candidate in candidates.iter() {
        let revisions = history.deployable(&files_of(candidate));
        let former = revisions.iter().map(|edits| values_of(candidate, Snapshot { edits, ..snapshot })).collect();
        all.push(RecentValues { now: values_of(candidate, snapshot), former });
    }

    if all.iter().any(|values| values.have_been(installed, sought.desired)) {
        let mut stays = all.iter().map(|values| {
            installed
                .revisions()
                .any(|config| values.have_been(InstalledValues { config, ..installed }, sought.desired))
        });
        candidates.retain(|_| stays.next() == Some(true));
    }
}

/// What a candidate has, and what it may have had at the last deploy.
struct RecentValues {
    now: Value,
    former: Vec<Value>,
}

impl RecentValues {
    fn have_been(&self, installed: InstalledValues<'_>, desired: &ContainerResources) -> bool {
        installed.is_identical_but_for(&self.now, desired) || self.former.iter().any(|one| installed.is_identical(one))
    }
}

/// For `web`, matches `web/values.yaml`, `web.yaml`, `web.values.yaml`, `web-values.yaml` and `values-web.yaml`.
fn is_named_after(file: &str, name: &str) -> bool {
    file.split(['/', '.']).any(|part| part.trim_start_matches("values-").trim_end_matches("-values") == name)
}

/// Sparse values files look alike, even those of different charts. For release `kong`, this drops `apps/dex/values.yaml`
/// if `dex` is a release too, and `apps/kong/values.yaml` is among the files.
pub(crate) fn drop_files_of_other_releases(files: &mut Vec<&str>, release: &str, all: &BTreeSet<String>) {
    let mut of_others = BTreeSet::new();
    for own in files.iter().filter(|file| is_named_after(file, release)) {
        of_others.extend(all.iter().filter(|other| *other != release).map(|other| own.replace(release, other)));
    }
    files.retain(|file| !of_others.contains(*file));
}
