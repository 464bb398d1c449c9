//! Rendering of the candidate pipelines of a workload, and the choice among those that produce it.
//!
//! If several sources match, the facts of the live owners, the installed release and the workload must rule out all but
//! one. If they do not, values that equal the installed ones decide.
//!
//! The command refuses if several sources remain, or if another candidate fails to render. It also refuses if the workload has
//! no owner and is closer to an overlay's base than to the overlay.

use serde_json::{Value, json};

use super::applied_base::BaseFit;
use super::deployed::{files_of, lasting_mismatch, workload_mismatch};
use super::facts::{Mismatch, Remaining, rule_out};
use super::helmfile::distinguishing_file;
use super::release::{installed_values, prefer_identical};
use super::unowned::bases_of;
use super::workload_rivals::doubt_about_rivals;
use crate::manifest::tree;
use crate::repository::committed::settings::mentions_resources;
use crate::repository::discovery::pipeline::{Pipeline, ResolvedPipeline, narrow};
use crate::repository::discovery::subject::Subject;
use crate::repository::files::{Snapshot, is_kustomization, is_yaml};
use crate::repository::identify::{Sought, Source};
use crate::repository::{Naming, json};

use crate::repository::error::{Absence, PlacementError};
use crate::repository::live::GitOpsOwner;
use crate::repository::prefer::prefer;
use crate::repository::render::build::{Build, ChartSource, HelmBuild};
use crate::repository::render::helm::{is_name_with_version, user_values};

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

fn values_files(source: &Source) -> Vec<String> {
    if let Build::Helm(helm) = &source.resolved.leaf { helm.files.clone() } else { Vec::new() }
}

/// The one pipeline that produces the workload.
pub(crate) fn select_among(
    sought: Sought<'_>,
    snapshot: Snapshot<'_>,
    naming: &Naming,
    pipelines: Vec<Pipeline>,
) -> Result<Source, PlacementError> {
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
    select_by_facts(sought, snapshot, naming, sources, &failures)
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

fn why_no_candidate(subject: Subject<'_>, snapshot: Snapshot<'_>) -> Absence {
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
        rule_out(&mut candidates, |(resolved, pipeline)| lasting_owner_mismatch(subject, snapshot, pipeline, resolved));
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

fn select_by_facts(
    sought: Sought<'_>,
    snapshot: Snapshot<'_>,
    naming: &Naming,
    mut sources: Vec<Source>,
    failures: &[RenderFailure],
) -> Result<Source, PlacementError> {
    let subject = sought.subject;
    prefer(&mut sources, |source| source.rendered.is_some());

    // For a Helm release, `confirm.rs` and `helmfile.rs` weigh the rivals.
    let is_named = naming.names_source() && sources.len() == 1;
    let guessed_among = (subject.live.is_unmanaged() && !is_named).then(|| sources.clone());

    prefer(&mut sources, |source| source.rendered.as_ref().and_then(json::namespace).is_some());
    // `--file` leaves several if it names their directory, or a file that they share.
    let is_chosen_by_facts = sources.len() > 1 && !naming.names_source();

    rule_out(&mut sources, |source| lasting_owner_mismatch(subject, snapshot, &source.pipeline, &source.resolved));
    let remaining = rule_out(&mut sources, |Source { pipeline, resolved, .. }| {
        lasting_mismatch(subject, snapshot, &files_of(subject, resolved), |then| {
            workload_mismatch(subject, then, pipeline)
        })
        .unwrap_or_default()
    });
    prefer_identical(sought, snapshot, &mut sources, values_files, |source, snapshot| match &source.resolved.leaf {
        Build::Helm(helm) => user_values(snapshot, helm),
        // No values equal this.
        _ => Value::Bool(false),
    });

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
    // If the user named a file that all candidates read, the edit is the same for each of them.
    let is_one_edit = naming.named_file().is_some_and(|path| snapshot.has(path) && !is_kustomization(path));
    if is_one_edit && sought.accepts_twins {
        return Ok(sources.swap_remove(0));
    }
    let workload = subject.workload.clone();
    if sources.len() > 1 {
        let origins = sources.iter().map(|source| source.pipeline.label()).collect();
        let possible = sources.iter().filter(|_| remaining == Remaining::Possible);
        let files = possible.filter_map(|source| selecting_file(subject, source, &sources)).collect();
        return Err(PlacementError::Ambiguous { workload, origins, files });
    }

    let mut selected = sources.swap_remove(0);
    if let Some(all) = guessed_among {
        selected = check_guess(subject, snapshot, selected, &all);
        if is_chosen_by_facts {
            selected = selected.check_history(subject);
        }
    }
    let Some(failure) = unresolved_alternative(subject, snapshot, &selected.pipeline, failures) else {
        return Ok(selected);
    };
    let reason =
        format!("{} may be its source too, but cannot be rendered: {}", failure.pipeline.label(), failure.reason);
    Err(PlacementError::Unconfirmed { workload, origin: selected.pipeline.label(), reason })
}

/// A base is no candidate, and yet it may have been applied in place of its overlay. An owner would name it.
pub(super) fn weigh_bases(subject: Subject<'_>, snapshot: Snapshot<'_>, mut overlay: Source) -> Source {
    let live = subject.live;
    if !live.is_unmanaged() || live.owner().is_some() || !live.workload["spec"].is_object() {
        return overlay;
    }

    let bases = bases_of(subject, &overlay).into_iter().map(|base| Pipeline::of(Build::of_file(base)));
    let (bases, _) = render_candidates(subject, snapshot, &overlay.naming, bases.collect());

    let mut rivals = Vec::new();
    for base in bases {
        match BaseFit::of(subject, snapshot, &base, &overlay) {
            BaseFit::RuledOut => {}
            BaseFit::Possible => overlay = overlay.best_of_several(),
            BaseFit::Rival => rivals.push(base),
        }
    }
    if rivals.is_empty() {
        return overlay;
    }

    let all = [rivals, vec![overlay.clone()]].concat();
    check_guess(subject, snapshot, overlay, &all)
}

fn check_guess(subject: Subject<'_>, snapshot: Snapshot<'_>, selected: Source, all: &[Source]) -> Source {
    let doubt = doubt_about_rivals(subject, snapshot, &selected, all);
    let selected = selected.doubted(doubt);
    if all.len() > 1 { selected.best_of_several() } else { selected }
}

/// A file that selects `source` among `all` when it is named with a flag.
fn selecting_file(subject: Subject<'_>, source: &Source, all: &[Source]) -> Option<String> {
    if let Some(id) = source.resolved.leaf.helmfile() {
        return distinguishing_file(subject, subject.catalog.helmfiles.releases.iter().find(|release| release.is(id))?);
    }
    let labels = |source: &Source| source.resolved.builds().map(Build::label).collect::<Vec<_>>();
    let is_own = |label: &String| all.iter().filter(|other| labels(other).contains(label)).count() == 1;
    labels(source).into_iter().rfind(is_own).map(|label| label.trim_end_matches('/').to_owned())
}

/// A candidate that may have been ruled out only because its render failed. If both it and the selected one are
/// approximations, they were compared fairly.
fn unresolved_alternative<'f>(
    subject: Subject<'_>,
    snapshot: Snapshot<'_>,
    selected: &Pipeline,
    failures: &'f [RenderFailure],
) -> Option<&'f RenderFailure> {
    // The repository does not declare the owner, so the builds come from its live spec and have no alternative.
    if selected.hops.is_empty() && !subject.live.owners.is_empty() {
        return None;
    }
    let is_selected_complete = failures.iter().all(|failure| failure.pipeline != *selected);
    let mut others = failures.iter().filter(|failure| failure.pipeline != *selected);
    others.find(|failure| {
        let is_alternative = failure.pipeline.source_index() == selected.source_index();
        is_alternative
            && (is_selected_complete || !failure.is_approximated)
            && !subject.catalog.is_parked_copy(&failure.pipeline, selected, snapshot)
    })
}

fn lasting_owner_mismatch(
    subject: Subject<'_>,
    snapshot: Snapshot<'_>,
    pipeline: &Pipeline,
    resolved: &ResolvedPipeline,
) -> Mismatch {
    let mismatch = lasting_mismatch(subject, snapshot, &files_of(subject, resolved), |then| {
        Some(owner_mismatch(subject, then, &pipeline.resolve(subject.catalog, then).ok()?))
    });
    mismatch.unwrap_or_default()
}

/// Compares a pipeline with the live owners and the installed release.
fn owner_mismatch(subject: Subject<'_>, snapshot: Snapshot<'_>, resolved: &ResolvedPipeline) -> Mismatch {
    let mut mismatch = Mismatch::default();
    for (index, live) in subject.live.chain().enumerate() {
        let identity = GitOpsOwner::from_object(live);
        let stage = resolved.parents.iter().find(|stage| identity.as_ref().is_some_and(|own| own.is(&stage.owner)));
        let declared = stage.map_or_default(|stage| settings_of(subject, &stage.owner));
        mismatch.add(&index.to_string(), Mismatch::between(&declared, &settings_of(subject, live)));
    }

    if let Some(installed) = installed_values(subject, snapshot) {
        let values = if let Build::Helm(helm) = &resolved.leaf { user_values(snapshot, helm) } else { Value::Null };
        mismatch.add("values", Mismatch::between(&values, installed.config));
    }
    mismatch
}

/// What an owner renders, and where to.
fn settings_of(subject: Subject<'_>, owner: &Value) -> Value {
    let builds = subject.catalog.source_resolver.builds(&subject.catalog.files, owner, &[]);
    json!([owner["spec"]["destination"], builds.iter().flatten().map(build_settings).collect::<Value>()])
}

/// Leaves out the patches of resources, which a branch may just have changed.
fn build_settings(build: &Build) -> Value {
    match build {
        Build::Manifests(build) => {
            let mut overlay = build.overlay.clone();
            if let Some(Value::Array(patches)) = overlay.get_mut("patches") {
                patches.retain(|entry| !mentions_resources(json::string(&entry["patch"])));
            }
            json!([build.path, overlay, build.components, build.namespace, build.variables])
        }
        Build::Helm(helm) => json!([helm.release_name, helm.namespace, helm.files, helm.values, helm.parameters]),
        Build::Unsupported(reason) => json!([reason]),
    }
}
