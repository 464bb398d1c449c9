//! `kubectl kapr export`: prints a recommendation as a patch or as Helm values.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::{Args, ValueEnum};
use tokio::time::timeout;

use crate::cli::args::global::{KubeFlags, OutputFlags};
use crate::cli::args::recommendation::SourceArgs;
use crate::cli::args::values_path::parse_values_paths;
use crate::cli::args::workload::parse_all;
use crate::cli::session::Session;
use crate::cli::ui::progress;
use crate::cli::ui::streams::{note, print};
use crate::core::base::exit::Exit;
use crate::core::model::recommendation::Recommendation;
use crate::core::model::recommendation::revision::Revision;
use crate::core::model::resources::ContainerResources;
use crate::core::model::suggestion::keeping::owner_advice;
use crate::core::model::workload::{WorkloadKind, WorkloadRef, WorkloadView};
use crate::core::preflight::recommender::{Delivery, RecommenderOptions};
use crate::error::{CommandError, CommandResult, ErrorKind};
use crate::manifest::export::{
    Export, TemplateLayout, UnchangedContainers, accepts_partial_apply, component, field_manager, yaml,
};
use crate::manifest::inject::{Injection, fit_to_manifest};
use crate::manifest::tree;
use crate::manifest::workloads::WorkloadIndex;
use crate::render::term::mode::Mode;
use crate::source::SourceScope;
use crate::workflows::manifest_input::{diagnostic, read_input, require_template};
use crate::workflows::recommendations::offline_source_scope;
use crate::workflows::records::read_workload_record;
use crate::workflows::validated_values::{WorkloadState, drop_injected_sidecars};

/// Print a recommendation as a patch or as values for your manifests
///
/// Without -f or --set, prints the workload's validated values. Changes nothing. With -f or --set it
/// needs no cluster access, except that `json6902` reads the container order from the workload unless --manifest is
/// given. `ssa` reads the workload if it can, to choose a command that removes no field.
#[derive(Args, Clone, Debug, Default)]
#[command(after_help = crate::cli::args::examples::EXPORT)]
pub struct ExportArgs {
    #[command(flatten)]
    pub source: SourceArgs,
    /// The output format
    #[arg(long, value_name = "FORMAT", value_enum, default_value_t)]
    pub format: Format,
    /// The manifest to patch, which identifies sidecars and the container order
    #[arg(long, value_name = "FILE")]
    pub manifest: Option<String>,
    /// The path of a container's resources in the Helm values, as CONTAINER=PATH; may be repeated
    #[arg(long, value_name = "CONTAINER=PATH")]
    pub values_path: Vec<String>,
}

#[derive(ValueEnum, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Format {
    /// A component to list under `components` in your kustomization
    #[default]
    Kustomize,
    /// For `kubectl patch --patch-file`
    Strategic,
    /// For `kubectl patch --type json --patch-file`
    Json6902,
    /// Values for a Helm chart
    HelmValues,
    /// For `kubectl apply --server-side`
    Ssa,
    /// A recommendation file for `inject`, `plan` and `rollout`
    Recommendation,
}

/// How long `ssa` waits for an answer from a cluster that it can do without.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// A recommendation to print.
struct ExportItem {
    recommendation: Recommendation,
    /// Set for a recommender's output, which must be fitted to the manifest.
    recommender_options: Option<RecommenderOptions>,
    /// The comment above the output, which says where the values come from.
    header_lines: Vec<String>,
    /// The containers of the pod template, if the format needs them and a manifest or a cluster is available.
    template: Option<TemplateLayout>,
}

pub(crate) async fn run(args: &ExportArgs, kube: &KubeFlags, output: &OutputFlags) -> CommandResult {
    let values_paths = parse_values_paths(&args.values_path)?;
    let values_are_in_cluster = args.source.is_empty() || args.source.selection.from.is_some();
    let needs_live_container_order = args.format == Format::Json6902 && args.manifest.is_none();
    let needs_cluster = values_are_in_cluster || needs_live_container_order;
    let session = if needs_cluster { Some(Session::open(kube, output, "export").await?) } else { None };
    let mode = Session::mode_of(output);
    let mut items = match &session {
        Some(session) if args.source.is_empty() => from_validated_runs(args, session).await?,
        Some(session) => from_sources(args, &session.source_scope(), Some(session), mode).await?,
        None => from_sources(args, &offline_source_scope(kube)?, None, mode).await?,
    };
    if items.len() > 1 && !matches!(args.format, Format::Kustomize | Format::Ssa | Format::Recommendation) {
        let message = format!("this format supports one recommendation, but {} were given", items.len());
        return Err(CommandError::usage(message).hint("name the workload as TYPE/NAME"));
    }
    if args.format != Format::Recommendation {
        require_template(items.iter().map(|item| &item.recommendation.workload))?;
    }
    let is_merge_patch = matches!(args.format, Format::Kustomize | Format::Strategic | Format::Ssa);
    let mut workloads = items.iter().map(|item| &item.recommendation.workload);
    if let Some(workload) = workloads.find(|workload| is_merge_patch && !workload.kind.merges_containers()) {
        let message = format!("in this format the patch would replace all containers of {workload}");
        return Err(CommandError::usage(message).hint("--format=json6902 changes only the values"));
    }
    check_values_paths(&values_paths, &items)?;
    let mut namesakes = namesakes(&items);
    // A recommendation file does not depend on the template.
    if args.format != Format::Recommendation {
        if let Some(session) = &session {
            for item in &mut items {
                drop_injected_sidecars(session, &mut item.recommendation).await?;
                if args.manifest.is_none() {
                    item.template = Some(layout_from_cluster(session, &item.recommendation).await?);
                }
            }
        }
        if let Some(file) = &args.manifest {
            read_layouts(file, args.format, &mut items, &mut namesakes, kube.namespace.is_none())?;
        }
    }
    if args.format == Format::Kustomize && items.iter().any(|item| item.template.is_none()) {
        note("kustomize moves patched containers to the front; pass --manifest FILE to keep the order");
    }
    let may_have_sidecar = |item: &ExportItem| item.template.is_none() && item.recommendation.containers().len() > 1;
    if is_merge_patch && items.iter().any(may_have_sidecar) {
        note("without --manifest FILE, native sidecars are patched as regular containers");
    }
    let applicable =
        if args.format == Format::Ssa { applicable(session, kube, output, &items).await } else { BTreeSet::new() };
    print(&render(args.format, &items, &values_paths, &namesakes, &applicable))?;
    Ok(Exit::Done)
}

/// The workloads from which a server-side apply removes nothing. Only the live object tells, and not its manifest.
async fn applicable(
    session: Option<Session>,
    kube: &KubeFlags,
    output: &OutputFlags,
    items: &[ExportItem],
) -> BTreeSet<WorkloadRef> {
    let session = match session {
        Some(session) => Some(session),
        None => timeout(LOOKUP_TIMEOUT, Session::open(kube, output, "export")).await.ok().and_then(Result::ok),
    };
    let mut workloads = BTreeSet::new();
    let Some(session) = session else { return workloads };
    for workload in items.iter().map(|item| &item.recommendation.workload) {
        let Ok(live) = timeout(LOOKUP_TIMEOUT, session.cluster.manifest(workload)).await else { break };
        if live.ok().flatten().is_some_and(|live| accepts_partial_apply(&live)) {
            workloads.insert(workload.clone());
        }
    }
    workloads
}

async fn from_sources(
    args: &ExportArgs,
    scope: &SourceScope,
    session: Option<&Session>,
    mode: Mode,
) -> CommandResult<Vec<ExportItem>> {
    let source = SourceArgs { delivery: Delivery::Manifest, ..args.source.clone() };
    let recommendations = progress::during(mode, "reading recommendations", None, source.read(scope, session)).await?;
    let is_unfitted = recommendations.iter().any(|item| item.recommender_options.is_some());
    if is_unfitted && args.manifest.is_none() {
        note("kapr.dev annotations are not checked without --manifest");
    }
    let selected = recommendations.into_iter().map(|item| {
        let revision = Revision::of(&item.recommendation);
        let name = item.recommendation.workload.label(args.source.selection.shows_namespaces());
        let header_lines = vec![format!("{name}: revision {revision} from {}", item.origin)];
        ExportItem {
            recommendation: item.recommendation,
            recommender_options: item.recommender_options,
            header_lines,
            template: None,
        }
    });
    Ok(selected.collect())
}

async fn from_validated_runs(args: &ExportArgs, session: &Session) -> CommandResult<Vec<ExportItem>> {
    if args.source.selection.workload.is_empty() {
        return Err(CommandError::usage("name a workload, or a recommendation with -f or --set"));
    }

    let mut items = Vec::new();
    for workload in parse_all(&args.source.selection.workload, &session.connection.namespace)? {
        items.push(from_validated_run(args, workload, session).await?);
    }
    Ok(items)
}

async fn from_validated_run(args: &ExportArgs, workload: WorkloadRef, session: &Session) -> CommandResult<ExportItem> {
    let record = read_workload_record(session, &workload).await?.record;
    let present = WorkloadState::read(session, &workload, record, true).await?;
    let (recommendation, run) = present.recommendation()?;
    Box::pin(present.warn_before_output(session, recommendation.containers(), &ContainerResources::new())).await;
    present.warn(present.workload.as_ref().and_then(WorkloadView::owner).as_deref().map(owner_advice));
    let (number, revision) = (run.started.run, &run.started.revision);
    let at = run.validated_at().unwrap_or(run.ended).strftime("%Y-%m-%d %H:%M:%SZ");
    let name = workload.label(args.source.selection.shows_namespaces());
    let header_lines = vec![if present.standing.validated.is_empty() {
        format!("{name}: restored by the rollback of run {number}")
    } else {
        format!("{name}: revision {revision}, validated at {at} in run {number}, started by {}", run.by)
    }];
    Ok(ExportItem { recommendation, recommender_options: None, header_lines, template: None })
}

/// Rejects a `--values-path` that would be ignored, which would put the values under another container's key.
fn check_values_paths(values_paths: &BTreeMap<String, String>, items: &[ExportItem]) -> CommandResult<()> {
    let present =
        items.iter().flat_map(|item| item.recommendation.containers().keys().cloned()).collect::<BTreeSet<_>>();
    let Some(unknown) = values_paths.keys().find(|name| !present.contains(*name)) else { return Ok(()) };
    let names = present.into_iter().collect::<Vec<_>>().join(", ");
    Err(CommandError::usage(format!("--values-path: no recommendation has a container {unknown:?}"))
        .hint(format!("the containers are {names}")))
}

/// The workloads that share their kind and name with one in another namespace.
fn namesakes(items: &[ExportItem]) -> BTreeSet<WorkloadRef> {
    let mut by_name = BTreeMap::<_, Vec<_>>::new();
    for workload in items.iter().map(|item| &item.recommendation.workload) {
        by_name.entry((workload.kind, &workload.name)).or_default().push(workload.clone());
    }
    by_name.into_values().filter(|workloads| workloads.len() > 1).flatten().collect()
}

/// Reads each item's template layout from `--manifest`, and reduces a recommender's output to the values that apply to
/// that manifest. Adds the workloads whose name the file also has in another namespace to `namesakes`.
fn read_layouts(
    file: &str,
    format: Format,
    items: &mut [ExportItem],
    namesakes: &mut BTreeSet<WorkloadRef>,
    any_namespace: bool,
) -> CommandResult<()> {
    let text = read_input(file)?;
    let located = |error| diagnostic(error, file, &text);
    let documents = tree::parse(&text).map_err(located)?;
    let index = WorkloadIndex::new(&documents);
    for item in items {
        let workload = item.recommendation.workload.clone();
        let node = index.find(&workload, any_namespace);
        let node = node.ok_or_else(|| CommandError::usage(format!("{file} has no manifest of {workload}")))?;
        let has_namespace = node.namespace == Some(&workload.namespace);
        if has_namespace && index.named(&workload).len() > 1 {
            namesakes.insert(workload);
        } else if !has_namespace && format == Format::Kustomize && namesakes.contains(&workload) {
            let message = format!("{file} has no manifest of {workload} with the namespace {}", workload.namespace);
            return Err(CommandError::usage(message).hint("export one namespace at a time, with -n"));
        }
        let recommender_options = item.recommender_options.as_ref();
        let injection = Injection { recommendation: &item.recommendation, any_namespace, recommender_options };
        item.recommendation = fit_to_manifest(node, &injection).map_err(located)?;
        item.template = Some(TemplateLayout::of(node, &item.recommendation).map_err(located)?);
    }
    Ok(())
}

async fn layout_from_cluster(session: &Session, recommendation: &Recommendation) -> CommandResult<TemplateLayout> {
    let workload = &recommendation.workload;
    let text = session.cluster.manifest(workload).await?;
    let text = text.ok_or_else(|| {
        CommandError::refused(format!("{workload} not found in namespace {:?}", workload.namespace))
            .hint("pass --manifest FILE to read a file instead")
    })?;
    let any_namespace = false;
    // Errors omit the line and column, which are meaningless in a single line of JSON.
    let layout = TemplateLayout::find(&text, recommendation, any_namespace)
        .map_err(|error| CommandError::refused(error.text))?;
    layout.ok_or_else(|| {
        CommandError::from_message(ErrorKind::Unexpected, format!("the API server did not return {workload}"))
    })
}

const JOB_USAGE: &str =
    "The template of a started Job cannot change. Put these values into the manifest of the next one.";

/// `is_applicable`: a server-side apply is safe for every workload of the output, all of which it would apply.
fn ssa_usage(is_applicable: bool, patch_command: &str, manager: &str) -> String {
    if is_applicable {
        return format!("kubectl apply --server-side --force-conflicts --field-manager={manager} -f FILE");
    }
    format!(
        "{patch_command} --field-manager={manager} --patch-file FILE\n\
         Save this document alone as FILE. A server-side apply could remove fields:\n\
         kapr could not rule out that client-side apply manages a workload."
    )
}

fn render(
    format: Format,
    items: &[ExportItem],
    values_paths: &BTreeMap<String, String>,
    namesakes: &BTreeSet<WorkloadRef>,
    applicable: &BTreeSet<WorkloadRef>,
) -> String {
    let exports = items.iter().map(|item| Export {
        recommendation: &item.recommendation,
        template: item.template.as_ref(),
        header_lines: &item.header_lines,
    });
    let exports = exports.collect::<Vec<_>>();
    if format == Format::Kustomize {
        let usage = "Save this as kustomization.yaml in a directory, and list that directory under components:.";
        let header = exports.iter().flat_map(|export| export.header_lines.to_vec()).collect::<Vec<_>>();
        let comment = exports.first().map(|first| Export { header_lines: &header, ..*first }.header(usage));
        return comment.unwrap_or_default() + &yaml(&component(&exports, namesakes));
    }
    let manager = if format == Format::Ssa { field_manager(&exports) } else { String::new() };
    let is_applicable = items.iter().all(|item| applicable.contains(&item.recommendation.workload));
    let texts = exports.iter().map(|export| {
        let workload = &export.recommendation.workload;
        let patch_command = format!("kubectl patch {workload} -n {}", workload.namespace);
        let (usage, value) = match (format, export.template) {
            (Format::Json6902, Some(template)) => {
                (format!("{patch_command} --type json --patch-file FILE"), export.json_patch(template))
            }
            (Format::HelmValues, _) => ("helm upgrade … --values FILE".to_owned(), export.helm_values(values_paths)),
            (Format::Ssa, _) => (
                ssa_usage(is_applicable, &patch_command, &manager),
                export.strategic_merge_patch(UnchangedContainers::Omitted),
            ),
            (Format::Recommendation, _) => {
                ("kubectl kapr inject -f MANIFEST --recommendation FILE".to_owned(), export.recommendation_file())
            }
            (Format::Strategic | Format::Kustomize | Format::Json6902, _) => (
                format!("{patch_command} --patch-file FILE"),
                export.strategic_merge_patch(UnchangedContainers::Omitted),
            ),
        };
        let patches_job =
            workload.kind == WorkloadKind::Job && !matches!(format, Format::HelmValues | Format::Recommendation);
        export.header(if patches_job { JOB_USAGE } else { &usage }) + &yaml(&value)
    });
    texts.collect::<Vec<_>>().join("---\n")
}
