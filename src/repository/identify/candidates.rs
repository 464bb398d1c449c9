//! Renders the pipelines that may deploy a workload, and keeps those that no hard fact excludes.
//!
//! The hard facts are the kind, the name, an explicit namespace, the selector, the chart, the release and the owner. A
//! pipeline that cannot be rendered remains a candidate.

use serde_json::Value;

use super::answer::{Answer, or_root};
use super::helmfile::distinguishing_file;
use super::release::installed_values;
use super::unknown::{Candidate, SourceQuestion};
use super::{Sought, Source};
use crate::manifest::tree;
use crate::repository::discovery::pipeline::{Pipeline, ResolvedPipeline, narrow};
use crate::repository::discovery::subject::Subject;
use crate::repository::error::{Absence, PlacementError};
use crate::repository::files::{Snapshot, is_kustomization, is_yaml};
use crate::repository::prefer::prefer;
use crate::repository::render::build::{Build, ChartSource, HelmBuild};
use crate::repository::render::helm::is_name_with_version;
use crate::repository::{Naming, json};

/// The pipelines that may produce the workload.
pub(super) struct Found {
    /// Never empty.
    pub sources: Vec<Source>,
    /// Those that cannot be rendered.
    pub unrendered: Vec<Pipeline>,
}

/// A candidate with an incomplete render, which cannot be compared with the cluster reliably.
struct RenderFailure {
    pipeline: Pipeline,
    /// The builds of the pipeline, as far as they are known.
    builds: Vec<Build>,
    reason: String,
    /// The incomplete output still has the owner or the workload, so the candidate could be compared anyway.
    is_approximated: bool,
}

impl RenderFailure {
    fn new(pipeline: &Pipeline, resolved: Option<&ResolvedPipeline>, reason: &str, is_approximated: bool) -> Self {
        let builds =
            resolved.map_or_else(|| vec![pipeline.root.clone()], |resolved| resolved.builds().cloned().collect());
        Self { pipeline: pipeline.clone(), builds, reason: reason.to_owned(), is_approximated }
    }
}

/// The name of a chart that is pulled from a repository or a registry.
fn pulled_name(build: &Build) -> Option<&str> {
    match build {
        Build::Helm(HelmBuild { chart: ChartSource::Remote { name, .. }, .. }) => Some(name),
        _ => None,
    }
}

/// The one pipeline that produces the workload.
pub(crate) fn select_among(
    sought: Sought<'_>,
    snapshot: Snapshot<'_>,
    naming: &Naming,
    pipelines: Vec<Pipeline>,
) -> Result<Source, PlacementError> {
    let mut found = find(sought, snapshot, naming, pipelines)?;

    // If the user has named a file that all candidates read, the edit is the same for each of them.
    let is_one_edit = naming.named_file().is_some_and(|path| snapshot.has(path) && !is_kustomization(path));
    if is_one_edit && sought.accepts_twins || found.sources.len() == 1 && found.unrendered.is_empty() {
        return Ok(found.sources.swap_remove(0));
    }
    Err(SourceQuestion::new(sought.subject, found.candidates(sought.subject, snapshot)).into())
}

pub(super) fn find(
    sought: Sought<'_>,
    snapshot: Snapshot<'_>,
    naming: &Naming,
    pipelines: Vec<Pipeline>,
) -> Result<Found, PlacementError> {
    let first_origin = pipelines.first().map(Pipeline::label);
    let (mut sources, mut failures) = render_candidates(sought.subject, snapshot, naming, pipelines);
    let workload = sought.subject.workload.clone();
    let unrenderable = |failures: &[RenderFailure]| {
        Some(PlacementError::Unrenderable { workload: workload.clone(), reason: failures.first()?.reason.clone() })
    };
    let Some(origin) = sources.first().map(|source| source.pipeline.label()) else {
        failures.retain(|failure| !failure.is_approximated);
        let cause = first_origin
            .map_or_else(|| why_no_candidate(sought.subject, snapshot), |origin| Absence::NotRendered { origin });
        return Err(unrenderable(&failures).unwrap_or(PlacementError::Absent { workload, cause }));
    };
    if let Some(path) = naming.named_file() {
        // A directory stands for its kustomization or, without one, for all files below it.
        let named = snapshot.files.kustomization(path).unwrap_or_else(|| path.to_owned());
        let named_files = snapshot.files.under(path).filter(|_| named == path).chain([named.as_str()]);
        let named_files = named_files.collect::<Vec<_>>();
        let reads_named = |build: &Build| {
            let inputs = sought.subject.catalog.inputs(build);
            named_files.iter().any(|file| inputs.files.contains(*file))
        };
        sources.retain(|source| source.resolved.builds().any(reads_named));
        failures.retain(|failure| failure.builds.iter().any(reads_named));
        if sources.is_empty() {
            let file = path.to_owned();
            return Err(unrenderable(&failures).unwrap_or(PlacementError::NotRead { workload, file, origin }));
        }
        // A build of the named file itself wins over the builds that only read it.
        if prefer(&mut sources, |source| source.resolved.builds().any(|build| build.label() == named)) {
            failures.retain(|failure| failure.builds.iter().any(|build| build.label() == named));
        }
    }

    prefer(&mut sources, |source| source.rendered.is_some());
    let sources = without_parked_copies(sought.subject, snapshot, sources);
    let unrendered = unresolved_alternatives(sought.subject, snapshot, &sources, &failures);
    Ok(Found { sources, unrendered })
}

impl Found {
    pub(super) fn candidates(&self, subject: Subject<'_>, snapshot: Snapshot<'_>) -> Vec<Candidate> {
        let rendered = self.sources.iter().map(|source| Candidate {
            names_namespace: names_namespace(source),
            ..Candidate::compared(subject, snapshot, source.pipeline.clone(), self.answer_for(subject, source))
        });
        let unrendered = self
            .unrendered
            .iter()
            .map(|pipeline| Candidate::uncompared(pipeline.clone(), Some(answer_for_root(subject, &pipeline.root))));
        rendered.chain(unrendered).collect()
    }

    /// What selects only this source.
    fn answer_for(&self, subject: Subject<'_>, source: &Source) -> Option<Answer> {
        let files = &subject.catalog.files;
        if let Some(id) = source.resolved.leaf.helmfile() {
            let release = subject.catalog.helmfiles.releases.iter().find(|release| release.is(id))?;
            return distinguishing_file(subject, release).map(Answer::File);
        }
        if source.pipeline.hops.is_empty() {
            return Some(answer_for_root(subject, &source.pipeline.root));
        }

        let labels = |source: &Source| source.resolved.builds().map(Build::label).collect::<Vec<_>>();
        let is_own = |label: &String| self.sources.iter().filter(|other| labels(other).contains(label)).count() == 1;
        labels(source).into_iter().rfind(is_own).map(|label| Answer::of_path(files, &label))
    }
}

pub(super) fn answer_for_root(subject: Subject<'_>, root: &Build) -> Answer {
    match root {
        Build::Helm(helm) if subject.live.owners.is_empty() => {
            let chart = if let ChartSource::Local(chart) = &helm.chart { Some(or_root(chart)) } else { None };
            Answer::Release { chart, values_files: helm.files.clone() }
        }
        _ => Answer::of_path(&subject.catalog.files, &root.label()),
    }
}

pub(crate) fn names_namespace(source: &Source) -> bool {
    match &source.resolved.leaf {
        // kapr renders any other chart in the namespace of the workload that it looks for.
        Build::Helm(helm) => helm.helmfile.is_some() || !source.pipeline.hops.is_empty(),
        _ => source.rendered.as_ref().and_then(json::namespace).is_some(),
    }
}

/// The first file that names the workload, and that does not parse. A template need not.
fn unreadable_manifest(subject: Subject<'_>) -> Option<Absence> {
    let words = [subject.workload.kind.name(), &subject.workload.name];
    let mut texts = subject.catalog.files.texts().filter(|(file, text)| is_yaml(file) && !text.contains("{{"));
    texts.find_map(|(file, text)| {
        let error = tree::parse(Some(text).filter(|text| words.iter().all(|word| text.contains(word)))?).err()?;
        Some(Absence::UnreadableManifest { file: file.to_owned(), reason: error.text })
    })
}

fn missing_manifest(subject: Subject<'_>) -> Absence {
    let mut texts = subject.catalog.files.texts();
    let inflates_charts = texts.any(|(file, text)| is_kustomization(file) && text.contains("helmCharts"));
    if inflates_charts { Absence::MayBeInflated } else { Absence::NoManifest }
}

pub(super) fn why_no_candidate(subject: Subject<'_>, snapshot: Snapshot<'_>) -> Absence {
    if let Some(owner) = subject.live.owner() {
        return Absence::OtherRepository { owner: owner.to_string() };
    }
    let Some(release) = subject.live.release_name().map(str::to_owned) else {
        return unreadable_manifest(subject).unwrap_or_else(|| missing_manifest(subject));
    };
    match installed_values(subject, snapshot) {
        None => Absence::UnreadableRelease { release },
        Some(installed) if installed.is_empty() => Absence::NoValues { release },
        Some(_) => Absence::OtherValues { release },
    }
}

/// The candidates that produce the workload or whose chart is unavailable, and those with an incomplete render.
fn render_candidates(
    subject: Subject<'_>,
    snapshot: Snapshot<'_>,
    naming: &Naming,
    pipelines: Vec<Pipeline>,
) -> (Vec<Source>, Vec<RenderFailure>) {
    let (mut candidates, mut sources, mut failures) = (Vec::new(), Vec::new(), Vec::new());
    for pipeline in pipelines {
        match pipeline.resolve(subject.catalog, snapshot) {
            Ok(resolved) => {
                // Every parent stage rendered its owner, even if its output is incomplete.
                let is_approximated = true;
                let failure = |reason| RenderFailure::new(&pipeline, Some(&resolved), reason, is_approximated);
                failures.extend(resolved.incomplete_reason().map(failure));
                candidates.push((resolved, pipeline));
            }
            Err(reason) => {
                let is_approximated = false;
                failures.extend(reason.map(|reason| RenderFailure::new(&pipeline, None, &reason, is_approximated)));
            }
        }
    }
    let are_alternatives = candidates.windows(2).all(|pair| pair[0].1.source_index() == pair[1].1.source_index());
    if are_alternatives && naming.named_file().is_none() {
        prefer(&mut candidates, |(resolved, _)| has_live_destinations(subject, resolved));
    }
    drop_other_charts(subject, snapshot, &mut candidates);
    // A chart that cannot be rendered remains a candidate only if an owner, a release or the user points to it.
    let is_identified = subject.live.owner().is_some() || subject.live.release.is_some() || naming.names_chart();
    let definitions = subject.definitions();
    for (resolved, pipeline) in candidates {
        let leaf = narrow(subject.catalog, &resolved.leaf, &definitions);
        let output = subject.render(snapshot, &leaf);
        let rendered = subject.workload_index(&output.objects).map(|index| output.objects[index].clone());
        let is_in_other_namespace = rendered.is_none() && output.objects.iter().any(|object| subject.is_named(object));
        let reason = output.incomplete_reason.as_ref().filter(|_| !is_in_other_namespace);
        failures
            .extend(reason.map(|reason| RenderFailure::new(&pipeline, Some(&resolved), reason, rendered.is_some())));
        let is_chart_unavailable = reason.is_some() && matches!(leaf, Build::Helm(_));
        if rendered.is_some() || is_identified && is_chart_unavailable {
            sources.push(Source::candidate(pipeline, resolved, rendered, naming));
        }
    }
    (sources, failures)
}

/// Of the charts of one Application, keeps those that the workload's label names. The label may be that of a
/// subchart, so the others stay if the named ones render without the workload.
fn drop_other_charts(subject: Subject<'_>, snapshot: Snapshot<'_>, candidates: &mut Vec<(ResolvedPipeline, Pipeline)>) {
    let Some(label) = subject.live.chart_label() else { return };
    let is_named = |build: &Build| pulled_name(build).is_some_and(|name| is_name_with_version(label, name));
    let is_other = |build: &Build| pulled_name(build).is_some() && !is_named(build);
    let may_have_workload = |build: &Build| {
        let output = subject.render(snapshot, build);
        output.incomplete_reason.is_some() || subject.workload_index(&output.objects).is_some()
    };

    let mut leaves = candidates.iter().map(|(resolved, _)| &resolved.leaf);
    if leaves.clone().any(is_other) && leaves.any(|leaf| is_named(leaf) && may_have_workload(leaf)) {
        candidates.retain(|(resolved, _)| !is_other(&resolved.leaf));
    }
}

/// Whether each Application of a pipeline deploys to the cluster and namespace of its live namesake.
fn has_live_destinations(subject: Subject<'_>, resolved: &ResolvedPipeline) -> bool {
    let is_same = |declared: &Value, live: &Value| {
        json::name(declared) != json::name(live) || declared["spec"]["destination"] == live["spec"]["destination"]
    };
    resolved.parents.iter().all(|stage| subject.live.chain().all(|live| is_same(&stage.owner, live)))
}

fn without_parked_copies(subject: Subject<'_>, snapshot: Snapshot<'_>, mut sources: Vec<Source>) -> Vec<Source> {
    sources.sort_by_cached_key(|source| subject.catalog.is_parked(&source.pipeline));
    let copies = sources.split_off(1).into_iter();
    let (copies, others) = copies.partition::<Vec<_>, _>(|other| {
        subject.catalog.is_parked_copy(&other.pipeline, &sources[0].pipeline, snapshot)
    });

    // If all are parked, any of them may be the one in use.
    if subject.catalog.is_parked(&sources[0].pipeline) {
        sources[0].twins.extend(copies.into_iter().map(|copy| copy.pipeline));
    }
    sources.extend(others);
    sources
}

/// The pipelines that may lack the workload only because their render has failed. If both such a pipeline and the first
/// source are approximations, they were compared fairly.
fn unresolved_alternatives(
    subject: Subject<'_>,
    snapshot: Snapshot<'_>,
    sources: &[Source],
    failures: &[RenderFailure],
) -> Vec<Pipeline> {
    let first = &sources[0].pipeline;
    // The repository does not declare the owner, so the builds come from its live spec and have no alternative.
    if first.hops.is_empty() && !subject.live.owners.is_empty() {
        return Vec::new();
    }

    let is_first_complete = failures.iter().all(|failure| failure.pipeline != *first);
    let alternatives = failures.iter().filter(|RenderFailure { pipeline, is_approximated, .. }| {
        pipeline.source_index() == first.source_index()
            && sources.iter().all(|source| source.pipeline != *pipeline)
            && (is_first_complete || !is_approximated)
            && !subject.catalog.is_parked_copy(pipeline, first, snapshot)
    });
    let mut pipelines = alternatives.map(|failure| failure.pipeline.clone()).collect::<Vec<_>>();
    pipelines.dedup();
    pipelines
}
