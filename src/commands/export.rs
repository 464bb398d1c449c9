//! `kubectl kapr export`: prints a recommendation as a patch or as Helm values.

use std::collections::BTreeMap;

use clap::{Args, ValueEnum};

use super::args::global::{KubeFlags, OutputFlags};
use super::args::recommendation::SourceArgs;
use super::args::workload::parse;
use super::manifest_input::{diagnostic, read_input};
use super::offline_source_scope;
use super::session::{Session, print, write_stderr};
use super::status::history::read_workload_record;
use super::ui::progress;
use super::validated_values::{drop_injected_sidecars, validated_values, warn_if_unhealthy};
use crate::core::exit::Exit;
use crate::core::model::recommendation::Recommendation;
use crate::core::model::revision::Revision;
use crate::core::preflight::recommender::RecommenderOptions;
use crate::error::{CommandError, CommandResult};
use crate::manifest::export::{Export, TemplateLayout, UnchangedContainers, component, yaml};
use crate::manifest::inject::{Injection, fit_to_manifest};
use crate::render::term::mode::Mode;
use crate::source::SourceScope;

/// Print a recommendation as a patch or as values for your manifests
///
/// Without -f or --set, prints the values of the workload's last validated run. Changes nothing. With -f or --set it
/// needs no cluster access, except that `json6902` reads the container order from the workload unless --manifest is
/// given.
#[derive(Args, Clone, Debug, Default)]
#[command(after_help = super::help::examples::EXPORT)]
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
    let values_are_in_cluster = args.source.is_empty() || args.source.from.is_some();
    let needs_live_container_order = args.format == Format::Json6902 && args.manifest.is_none();
    let needs_cluster = values_are_in_cluster || needs_live_container_order;
    let session = if needs_cluster { Some(Session::open(kube, output, "export").await?) } else { None };
    let mode = Session::mode_of(output);
    let mut items = match &session {
        Some(session) if args.source.is_empty() => vec![from_validated_run(args, session).await?],
        Some(session) => from_sources(args, &session.source_scope(), Some(session), mode).await?,
        None => from_sources(args, &offline_source_scope(kube)?, None, mode).await?,
    };
    if items.len() > 1 && !matches!(args.format, Format::Kustomize | Format::Ssa | Format::Recommendation) {
        let message = format!("this format supports one recommendation, but {} were given", items.len());
        return Err(CommandError::usage(message).hint("name the workload as TYPE/NAME"));
    }
    let is_merge_patch = matches!(args.format, Format::Kustomize | Format::Strategic | Format::Ssa);
    let mut workloads = items.iter().map(|item| &item.recommendation.workload);
    if let Some(workload) = workloads.find(|workload| is_merge_patch && !workload.kind.merges_containers()) {
        let message = format!("in this format the patch would replace all containers of {workload}");
        return Err(CommandError::usage(message).hint("--format=json6902 changes only the values"));
    }
    for item in &mut items {
        if let Some(session) = session.as_ref().filter(|_| args.format != Format::Recommendation) {
            drop_injected_sidecars(session, &mut item.recommendation).await?;
        }
        item.template = match (&args.manifest, &session) {
            // This format does not depend on the template.
            _ if args.format == Format::Recommendation => None,
            (Some(file), _) => Some(layout_from_file(file, item, kube.namespace.is_none())?),
            (None, Some(session)) => Some(layout_from_cluster(session, &item.recommendation).await?),
            (None, None) => None,
        };
    }
    if args.format == Format::Kustomize && items.iter().any(|item| item.template.is_none()) {
        write_stderr("Note: kustomize moves patched containers to the front; pass --manifest FILE to keep the order\n");
    }
    print(&render(args.format, &items, &values_paths))?;
    Ok(Exit::Done)
}

async fn from_sources(
    args: &ExportArgs,
    scope: &SourceScope,
    session: Option<&Session>,
    mode: Mode,
) -> CommandResult<Vec<ExportItem>> {
    let recommendations =
        progress::during(mode, "reading recommendations", None, args.source.read(scope, session)).await?;
    let selected = recommendations.into_iter().map(|item| {
        let revision = Revision::of(&item.recommendation);
        let header_lines = vec![format!("{}: revision {revision} from {}", item.recommendation.workload, item.origin)];
        ExportItem {
            recommendation: item.recommendation,
            recommender_options: item.recommender_options,
            header_lines,
            template: None,
        }
    });
    Ok(selected.collect())
}

async fn from_validated_run(args: &ExportArgs, session: &Session) -> CommandResult<ExportItem> {
    if args.source.workload.is_empty() {
        return Err(CommandError::usage("name a workload, or a recommendation with -f or --set"));
    }
    let workload = parse(&args.source.workload, &session.connection.namespace)?;
    let record = read_workload_record(session, &workload).await?.record;
    let (recommendation, run) = validated_values(session, &workload, &record).await?;
    warn_if_unhealthy(session, &workload, &record).await;
    let started_at = run.at.strftime("%Y-%m-%d %H:%M:%SZ");
    let (number, revision) = (run.started.run, &run.started.revision);
    let header_lines = vec![format!(
        "{workload}: revision {revision}, validated in run {number}, started by {} at {started_at}",
        run.by
    )];
    Ok(ExportItem { recommendation, recommender_options: None, header_lines, template: None })
}

/// Reads the template layout from `--manifest`. Also reduces a recommender's output in `item` to the values that apply
/// to that manifest.
fn layout_from_file(file: &str, item: &mut ExportItem, any_namespace: bool) -> CommandResult<TemplateLayout> {
    let text = read_input(file)?;
    let injection = Injection {
        recommendation: &item.recommendation,
        any_namespace,
        recommender_options: item.recommender_options.as_ref(),
    };
    if let Some(fitted) = fit_to_manifest(&text, &injection).map_err(|error| diagnostic(error, file, &text))? {
        item.recommendation = fitted;
    }
    let recommendation = &item.recommendation;
    let layout =
        TemplateLayout::find(&text, recommendation, any_namespace).map_err(|error| diagnostic(error, file, &text))?;
    layout.ok_or_else(|| CommandError::usage(format!("{file} has no manifest of {}", recommendation.workload)))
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
        CommandError::from_message(Exit::Unexpected, format!("the API server did not return {workload}"))
    })
}

/// Parses `--values-path` into a map from container name to the path of its resources in the Helm values.
pub(crate) fn parse_values_paths(args: &[String]) -> CommandResult<BTreeMap<String, String>> {
    let parse_one = |text: &String| match text.split_once('=') {
        Some((name, path)) if !name.is_empty() && path.split('.').all(|key| !key.is_empty()) => {
            Ok((name.to_owned(), path.to_owned()))
        }
        _ => {
            Err(CommandError::usage(format!("--values-path {text:?}: write CONTAINER=PATH, such as app=web.resources")))
        }
    };
    args.iter().map(parse_one).collect()
}

fn render(format: Format, items: &[ExportItem], values_paths: &BTreeMap<String, String>) -> String {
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
        return comment.unwrap_or_default() + &yaml(&component(&exports));
    }
    let texts = exports.iter().map(|export| {
        let workload = &export.recommendation.workload;
        let patch_command = format!("kubectl patch {workload} -n {}", workload.namespace);
        let (usage, value) = match (format, export.template) {
            (Format::Json6902, Some(template)) => {
                (format!("{patch_command} --type json --patch-file FILE"), export.json_patch(template))
            }
            (Format::HelmValues, _) => ("helm upgrade … --values FILE".to_owned(), export.helm_values(values_paths)),
            (Format::Ssa, _) => (
                "kubectl apply --server-side --force-conflicts -f FILE".to_owned(),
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
        export.header(&usage) + &yaml(&value)
    });
    texts.collect::<Vec<_>>().join("---\n")
}
