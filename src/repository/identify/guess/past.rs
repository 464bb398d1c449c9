//! How a source compares with each revision of a Helm release, in the versions that may have been deployed then.
//! `rival.rs` draws the conclusions.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde_json::Value;

use super::facts::{Mismatch, is_size, is_volatile};
use super::release::{InstalledValues, installed_values};
use crate::manifest::path::dotted;
use crate::repository::discovery::history::DeployHistory;
use crate::repository::discovery::subject::Subject;
use crate::repository::files::{Edits, Snapshot};
use crate::repository::json::{self, differences, leaves};

/// A source of Helm values.
#[derive(Clone, Copy)]
pub(super) struct Compared<'a> {
    /// Its last values file, or its helmfile environment.
    pub name: &'a str,
    pub files: &'a [String],
    pub last_file: Option<&'a str>,
}

/// It is empty if the release cannot be read. Not `Debug`, because the values may be secret.
#[derive(Clone, Default)]
pub(crate) struct Past {
    pub(super) name: String,
    pub(super) sizes: SizeFit,
    /// The fields in which the source now differs from the installed values.
    pub(super) gap: Gap,
    /// The installed revision, and then the earlier ones.
    pub(super) revisions: Vec<AtRevision>,
    /// How each version since the installation differs from the installed values, if Helm has dropped revisions.
    pub(super) gaps_since_install: Vec<Gap>,
}

/// How a source compares with the replicas and resources of the installed release or workload, which are its **sizes**.
#[derive(Clone, PartialEq, Eq, Default)]
pub(super) enum SizeFit {
    /// It has them, or recently had them. Every revision of the release contradicts it in these fields.
    Installed { contradicted: BTreeSet<String> },
    /// No recent version of it has had those of any revision.
    Never,
    #[default]
    Unknown,
}

/// The fields in which two sets of values differ.
pub(super) type Gap = BTreeSet<Field>;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Field {
    Fact(String),
    Size(String),
    /// Any other volatile field, such as an image tag.
    Version(String),
}

/// A revision of the release, compared with the installed one.
#[derive(Clone)]
pub(super) struct Revision {
    pub number: u64,
    pub is_installed: bool,
    pub is_rollback: bool,
    /// What the release has changed since.
    pub change: Gap,
    /// The facts of that change. Its `source` has the revision's values, and its `live` the installed ones.
    pub changed_facts: Mismatch,
}

/// A source, compared with one revision.
#[derive(Clone)]
pub(super) struct AtRevision {
    pub revision: Revision,
    /// How each version of the source since the revision's deploy differs from the revision.
    pub gaps_since: Vec<Gap>,
    /// The same, with the versions from shortly before it.
    pub deployable_gaps: Vec<Gap>,
    /// The clone has the commit that was current at the deploy.
    pub has_full_history: bool,
    /// The source's last file is newer than the revision.
    pub is_added_later: bool,
}

impl Field {
    pub(super) const fn is_fact(&self) -> bool {
        matches!(self, Self::Fact(_))
    }

    pub(super) const fn is_size(&self) -> bool {
        matches!(self, Self::Size(_))
    }
}

/// The values of a source in each version that is asked for. Many revisions of a release share a version.
struct Versions<'a, F> {
    snapshot: Snapshot<'a>,
    values_in: F,
    known: BTreeMap<Edits, Value>,
}

impl<F: Fn(Snapshot<'_>) -> Value> Versions<'_, F> {
    fn values(&mut self, edits: &Edits) -> &Value {
        let then = Snapshot { edits, ..self.snapshot };
        self.known.entry(edits.clone()).or_insert_with(|| (self.values_in)(then))
    }

    fn gaps(&mut self, versions: &[Edits], config: &Value) -> Vec<Gap> {
        versions.iter().map(|edits| gap(self.values(edits), config)).collect()
    }
}

impl Past {
    /// For the values files of a plain Helm release.
    pub(super) fn of_files(
        subject: Subject<'_>,
        snapshot: Snapshot<'_>,
        files: &[String],
        values_in: impl Fn(Snapshot<'_>) -> Value,
    ) -> Self {
        let last_file = files.last().map(String::as_str);
        Self::of(subject, snapshot, Compared { name: last_file.unwrap_or_default(), files, last_file }, values_in)
    }

    /// `values_in` is asked for each version of the source's files.
    pub(super) fn of(
        subject: Subject<'_>,
        snapshot: Snapshot<'_>,
        source: Compared<'_>,
        values_in: impl Fn(Snapshot<'_>) -> Value,
    ) -> Self {
        let Some((installed, release)) = installed_values(subject, snapshot).zip(subject.live.release.as_ref()) else {
            return Self::default();
        };
        let history = DeployHistory::of(subject);
        let branch = history.branch();
        let mut versions = Versions { snapshot, values_in, known: BTreeMap::new() };

        let mut revisions = Vec::new();
        for stored in std::iter::once(release).chain(installed.earlier) {
            let config = &stored["config"];
            let deployed_at = json::string(&stored["deployedAt"]).parse().unwrap_or(Timestamp::MIN);
            let mut then = history.versions_for(source.files, deployed_at);
            then.deployable.push(snapshot.edits.clone());

            let revision = Revision {
                number: stored["revision"].as_u64().unwrap_or_default(),
                is_installed: revisions.is_empty(),
                is_rollback: stored["isRollback"] == true,
                change: gap(config, installed.config),
                changed_facts: Mismatch::between(config, installed.config),
            };
            revisions.push(AtRevision {
                revision,
                gaps_since: versions.gaps(&then.since, config),
                deployable_gaps: versions.gaps(&then.deployable, config),
                has_full_history: branch.reaches_back_to(deployed_at),
                is_added_later: source.last_file.is_some_and(|file| branch.is_added_after(file, deployed_at)),
            });
        }

        let has_dropped_revisions = revisions.last().is_some_and(|oldest| oldest.revision.number > 1);
        let installed_at = json::string(&release["installedAt"]).parse().ok().filter(|_| has_dropped_revisions);
        let since_install = installed_at.map_or_default(|at| history.versions_for(source.files, at).since);
        let gaps_since_install = versions.gaps(&since_install, installed.config);

        let recent = [vec![snapshot.edits.clone()], history.deployable(source.files)].concat();
        let recent = recent.iter().map(|edits| versions.values(edits).clone()).collect::<Vec<_>>();
        let gap = gap(&recent[0], installed.config);
        Self { name: source.name.to_owned(), sizes: size_fit(installed, &recent), gap, revisions, gaps_since_install }
    }
}

fn gap(values: &Value, config: &Value) -> Gap {
    let facts = Mismatch::between(values, config);
    let mut gap = facts.fields().into_iter().cloned().map(Field::Fact).collect::<Gap>();

    let volatile = differences(values, config).into_iter().filter(|path| is_volatile(path));
    for path in volatile.filter(|path| !json::is_same(json::get(values, path), json::get(config, path))) {
        gap.insert(if is_size(&path) { Field::Size(dotted(&path)) } else { Field::Version(dotted(&path)) });
    }
    gap
}

/// Whether `values` have the replicas and resources of `config`.
pub(super) fn has_sizes(values: &Value, config: &Value) -> bool {
    let mut sizes = differences(values, config).into_iter().filter(|path| is_size(path));
    sizes.all(|path| json::is_same(json::get(values, &path), json::get(config, &path)))
}

pub(super) fn has_sizes_of_a_revision(installed: InstalledValues<'_>, values: &Value) -> bool {
    installed.revisions().any(|config| has_sizes(values, config))
}

fn size_fit(installed: InstalledValues<'_>, versions: &[Value]) -> SizeFit {
    let mut fit = SizeFit::Never;
    for values in versions {
        let has_any_size = leaves(values).keys().any(|path| is_size(path));
        if has_any_size && has_sizes(values, installed.config) {
            return SizeFit::Installed { contradicted: always_contradicted(installed, values) };
        }
        if has_sizes_of_a_revision(installed, values) {
            fit = SizeFit::Unknown;
        }
    }
    fit
}

/// The fields of `values` that every revision of the release contradicts.
fn always_contradicted(installed: InstalledValues<'_>, values: &Value) -> BTreeSet<String> {
    let each = installed.revisions().map(|config| Mismatch::between(values, config).contradicted().cloned().collect());
    each.reduce(|all: BTreeSet<_>, one| &all & &one).unwrap_or_default()
}
