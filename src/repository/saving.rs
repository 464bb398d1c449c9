//! Turns the flags that name a source into entries of `.kapr.yaml`.

use std::sync::Arc;

use super::committed::SourceQuery;
use super::config::{CONFIG_FILE, ChartEntry, HelmfileEntry, OverlayEntry, ReleaseEntry, RepositoryConfig};
use super::discovery::subject::Subject;
use super::error::PlacementError;
use super::files::Snapshot;
use super::identify::answer::{NAME, or_root};
use super::identify::installed::is_only_values_file;
use super::identify::verdict::{Verdict, verdict};
use super::identify::{Scope, Sought, Source, identify};
use super::readers::variables;
use super::render::build::{Build, HelmBuild};
use super::saved::{helmfile_entry, named_source, overlay_entry, release_entry, release_identity};
use super::site::{Site, Sited};
use super::{NamedBy, Naming, Placement, Repository};
use crate::core::model::resources::ContainerResources;

/// How a workload relates to the flags that name a source.
pub(crate) struct Judgement {
    /// Equal for the workloads of one release.
    pub release: String,
    /// Only its kind and name tie it to the source.
    pub is_matched_by_name: bool,
    pub verdict: Verdict,
}

/// The entries that one workload adds or replaces.
struct Saving<'a> {
    subject: Subject<'a>,
    snapshot: Snapshot<'a>,
    /// They may have patterns.
    flags: &'a Naming,
    /// What they stand for, and lead to.
    named: &'a Naming,
    source: &'a Source,
    /// The flags are for several workloads, and so describe a whole release.
    is_for_several: bool,
    /// They answer the question whether the source serves only this environment.
    is_exclusive: bool,
}

impl Repository {
    pub(crate) fn config(&self) -> Result<RepositoryConfig, PlacementError> {
        RepositoryConfig::of(self.snapshot())
    }

    pub(crate) fn judge(&self, SourceQuery { workload, live, options }: &SourceQuery) -> Judgement {
        let subject = self.subject(workload, live);
        let sought = Sought { subject, desired: &ContainerResources::new(), accepts_twins: options.allow_shared };
        let source = identify(sought, self.snapshot(), &options.naming);

        let pipeline = source.as_ref().ok().map(|source| &source.pipeline);
        let is_ownerless = live.release_name().is_none() && live.owner().is_none();
        Judgement {
            release: release_identity(subject, pipeline).qualified_name(),
            is_matched_by_name: is_ownerless && source.as_ref().is_ok_and(|one| !super::identify::names_namespace(one)),
            verdict: match source {
                Ok(source) => verdict(sought, self.snapshot(), &options.naming, &source),
                Err(error) => Verdict::Elsewhere(error),
            },
        }
    }

    /// Adds what the query's flags say to `config`, unless they do not lead to exactly one source.
    pub(crate) fn declare(&self, config: &mut RepositoryConfig, query: &SourceQuery, is_for_several: bool) {
        let SourceQuery { workload, live, options } = query;
        let (subject, snapshot) = (self.subject(workload, live), self.snapshot());
        let flags = &Naming { unsaved: Some(Arc::new(config.clone())), ..options.naming.clone() };
        let Ok(named) = &named_source(subject, snapshot, flags) else { return };

        // `--allow-shared` lets a file name several sources, but its entry would not.
        let accepts_twins = options.allow_shared && named.file.is_none();
        let sought = Sought { subject, desired: &ContainerResources::new(), accepts_twins };
        if named.named_by == Some(NamedBy::Flags)
            && let Ok(source) = &identify(sought, snapshot, named)
        {
            let is_exclusive = flags.is_exclusive && variables::question(Scope { subject, snapshot, source }).is_some();
            let saving = Saving { subject, snapshot, flags, named, source, is_for_several, is_exclusive };
            saving.save_chart(config);
            saving.save_environment(config);
            saving.save_overlay(sought, config);
        }
    }

    /// Makes later placements build on these entries. Returns the edit that saves them, unless git has them already.
    pub(crate) fn set_config(&mut self, config: &RepositoryConfig) -> Result<Option<Placement>, PlacementError> {
        let committed = Snapshot::unedited(&self.catalog.files);
        let earlier = RepositoryConfig::of(committed)?;
        if *config == earlier {
            return Ok(None);
        }

        let text = config.to_text(&earlier, &committed.masked_text(CONFIG_FILE), self.catalog.layout_near(CONFIG_FILE));
        let text = text.map_err(|error| PlacementError::uneditable(error, CONFIG_FILE))?;
        let mut placement = Placement::default();
        placement
            .original_files
            .extend(committed.text(CONFIG_FILE).map(|text| (CONFIG_FILE.to_owned(), text.into_owned())));
        placement.files.insert(CONFIG_FILE.to_owned(), text);

        self.declared.clone_from(&placement.files);
        self.reset();
        Ok(Some(placement))
    }
}

impl Saving<'_> {
    /// `known` is the entry that applies so far. It stays if it says the same, or is not for this cluster alone.
    fn set<E: Sited>(&self, entries: &mut Vec<E>, known: Option<E>, new: E) {
        let live = self.subject.live;
        let mut site = Site::of(live);
        if let Some(known) = known {
            let says_the_same = new.clone().at(known.site()) == known;
            if says_the_same && known.site().serves_every_user(live) {
                return;
            }
            if known.site().is_scoped() {
                site = known.site().with(site);
                entries.retain(|entry| *entry != known);
            }
        }
        entries.push(new.at(site));
    }

    fn save_chart(&self, config: &mut RepositoryConfig) {
        let Subject { workload, live, .. } = self.subject;
        let own = config.chart_entry(workload, live).cloned();
        let release = self.release(config);

        if let Some(release) = &release {
            let is_outdated =
                |entry: &ChartEntry| entry.site().is_scoped() && !release.values_files.contains(&entry.values_file);
            config.charts.retain(|entry| Some(entry) != own.as_ref() || !is_outdated(entry));
            self.save_release(config, release.clone());
        }

        let needs_own_entry = release.is_none() || !self.named.values_paths.is_empty();
        if let Some(values_file) = self.named.values_file.clone().filter(|_| needs_own_entry) {
            // An entry without a cluster says too little.
            let (own, unscoped) = own
                .map_or((None, None), |own| if own.site().is_scoped() { (Some(own), None) } else { (None, Some(own)) });
            config.charts.retain(|entry| Some(entry) != unscoped.as_ref() || entry.values_file != values_file);

            let entry = ChartEntry {
                namespace: workload.namespace.clone(),
                workload: workload.to_string(),
                owner: live.owner().map(|owner| owner.to_string()),
                values_file,
                values_paths: self.named.values_paths.clone(),
                ..ChartEntry::default()
            };
            self.set(&mut config.charts, own, entry);
        }
    }

    fn save_release(&self, config: &mut RepositoryConfig, literal: ReleaseEntry) {
        let subject = self.subject;
        let known = release_entry(subject, config).cloned();
        let has_same_files = |entry: &ReleaseEntry| {
            entry
                .expanded_for(subject)
                .is_some_and(|own| own.chart == literal.chart && own.values_files == literal.values_files)
        };
        if let Some(known) = known.clone().filter(has_same_files) {
            return self.set(&mut config.releases, Some(known.clone()), known);
        }
        if !self.flags.has_pattern() || subject.live.release_key().is_none() {
            return self.set(&mut config.releases, known.filter(|known| !known.is_pattern()), literal);
        }

        let declared = self.flags.declared_release();
        let pattern = ReleaseEntry {
            name: NAME.to_owned(),
            namespace: Some(subject.release_namespace().to_owned()),
            chart: declared.and_then(|declared| declared.chart.clone()),
            values_files: declared
                .map_or_else(|| Vec::from_iter(self.flags.values_file.clone()), |one| one.values_files.clone()),
            ..literal
        };
        self.set(&mut config.releases, known, pattern);
    }

    /// `None` if the flags only say where the values of this one workload are.
    fn release(&self, config: &RepositoryConfig) -> Option<ReleaseEntry> {
        let Self { subject, snapshot, named, source, .. } = *self;
        let entry = release_identity(subject, Some(&source.pipeline));
        if let Some(declared) = named.declared_release() {
            return Some(ReleaseEntry {
                chart: declared.chart.clone(),
                values_files: declared.values_files.clone(),
                ..entry
            });
        }

        // A release may have one values file for each workload.
        let file = named.values_file.clone()?;
        let is_last_file = self.is_for_several || is_only_values_file(subject, snapshot, &file);
        let values_files = vec![file];
        let known = release_entry(subject, config).and_then(|known| known.expanded_for(subject));
        let has_more = known.is_some_and(|known| known.chart.is_some() || known.values_files.len() > 1);

        let is_plain_helm =
            matches!(source.pipeline.root, Build::Helm(HelmBuild { uses_release_values: true, helmfile: None, .. }));
        let is_whole_source = is_plain_helm && is_last_file && !has_more && named.values_paths.is_empty();
        (is_whole_source && subject.live.release_key().is_some()).then_some(ReleaseEntry { values_files, ..entry })
    }

    fn save_environment(&self, config: &mut RepositoryConfig) {
        let Self { subject, snapshot, named, source, .. } = *self;
        let Some(environment) = named.declared_environment().filter(|_| source.pipeline.root.helmfile().is_some())
        else {
            return;
        };

        // If `helmfile --namespace` chooses the namespace, one cluster may have several environments.
        let namespace = subject.release_namespace();
        let is_fixed = subject.helmfile_releases().iter().all(|release| release.namespace() == Some(namespace));
        let new = HelmfileEntry {
            environment: environment.to_owned(),
            namespace: (!is_fixed).then(|| namespace.to_owned()),
            ..HelmfileEntry::default()
        };

        let known = helmfile_entry(subject, snapshot, config).ok().flatten().cloned();
        let same = known.clone().filter(|known| known.environment == environment);
        let entry = same.unwrap_or(new);
        self.set(
            &mut config.helmfiles,
            known,
            HelmfileEntry { exclusive: entry.exclusive || self.is_exclusive, ..entry },
        );
    }

    fn save_overlay(&self, sought: Sought<'_>, config: &mut RepositoryConfig) {
        let Self { subject, flags, named, source, .. } = *self;
        let Some(file) = flags.file.as_ref().filter(|_| !source.is_named_by_owner || self.needs_file(sought)) else {
            return;
        };

        let known = overlay_entry(subject, config).cloned();
        if let Some(known) = known.clone().filter(|known| known.file_for(subject) == named.file) {
            let exclusive = known.exclusive || self.is_exclusive;
            return self.set(&mut config.overlays, Some(known.clone()), OverlayEntry { exclusive, ..known });
        }

        let entry = OverlayEntry {
            namespace: subject.workload.namespace.clone(),
            workload: (!flags.has_pattern()).then(|| subject.workload.to_string()),
            path: or_root(file),
            exclusive: self.is_exclusive,
            ..OverlayEntry::default()
        };
        self.set(&mut config.overlays, known.filter(|known| known.workload.is_some() || flags.has_pattern()), entry);
    }

    /// False if the owner alone leads to the source, so that an entry could only go out of date.
    fn needs_file(&self, sought: Sought<'_>) -> bool {
        let unnamed =
            Naming { named_by: Some(NamedBy::Nothing), saved_overlays: [].into(), ..self.named.without_source() };
        !identify(sought, self.snapshot, &unnamed).is_ok_and(|found| found.pipeline == self.source.pipeline)
    }
}

impl RepositoryConfig {
    /// Removes the entries that one of those added since `earlier` repeats for another cluster, and names their sources.
    pub(crate) fn take_repeated(&mut self, earlier: &Self) -> Vec<String> {
        let mut sources = take_repeated(&mut self.overlays, &earlier.overlays, |entry| {
            (Some(entry.namespace.clone()), entry.path.clone())
        });
        sources.extend(take_repeated(&mut self.releases, &earlier.releases, |entry| {
            let source = entry.values_files.last().or(entry.chart.as_ref());
            (Some(entry.qualified_name()), source.cloned().unwrap_or_default())
        }));
        sources.extend(take_repeated(&mut self.helmfiles, &earlier.helmfiles, |entry| {
            (entry.namespace.clone(), format!("environment {}", entry.environment))
        }));
        sources.dedup();
        sources
    }
}

/// `meaning` gives the namespace and the source of an entry.
fn take_repeated<E: Sited>(
    entries: &mut Vec<E>,
    earlier: &[E],
    meaning: impl Fn(&E) -> (Option<String>, String),
) -> Vec<String> {
    let added = entries.iter().filter(|entry| !earlier.contains(entry)).cloned().collect::<Vec<_>>();
    let is_repeated = |entry: &mut E| {
        let mut same = added.iter().filter(|new| meaning(new) == meaning(entry));
        earlier.contains(entry) && same.any(|new| entry.site().differs_from(&new.site()))
    };
    entries.extract_if(.., is_repeated).map(|entry| meaning(&entry).1).collect()
}
