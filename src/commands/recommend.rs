//! `kubectl kapr recommend`: requests and limits from usage history.

use std::time::Duration;

use clap::Args;
use futures::stream::{StreamExt as _, TryStreamExt as _, iter};

use super::args::analysis::PrometheusFlags;
use super::args::formats;
use super::args::global::{KubeFlags, OutputFlags, OutputFormat};
use super::args::workload::parse_all;
use super::session::{CONCURRENT_READS, Session, inform, print, stderr_columns, write_stderr_verbatim};
use super::ui::printer::show;
use super::ui::progress;
use crate::clock::Clock as _;
use crate::core::exit::Exit;
use crate::core::model::workload::WorkloadRef;
use crate::core::recommend::{Candidate, MIN_HISTORY, Margins, SkipReason, WorkloadRecommendation};
use crate::core::run::policy::parse_duration;
use crate::engine::preflight::PreflightFailure;
use crate::error::{CommandError, CommandResult};
use crate::manifest::export::{Export, yaml};
use crate::render::recommend::{self, RecommendView};

/// Recommend requests and limits from usage history
///
/// Reads CPU and memory usage from Prometheus. Requests follow the 95th percentile of the busiest pod, and memory limits
/// follow the highest sample. The values keep the quality of service class and pass the preflight of `rollout`. Changes nothing. -o yaml
/// prints a file for `rollout -f`.
#[derive(Args, Clone, Debug, Default)]
#[command(after_help = super::help::examples::RECOMMEND)]
pub struct RecommendArgs {
    /// The workloads; defaults to all in the namespace
    #[arg(value_name = "TYPE/NAME", conflicts_with_all = ["selector", "all_namespaces"], add = clap_complete::ArgValueCompleter::new(super::completion::candidates::workloads))]
    pub workloads: Vec<String>,
    /// Label selector of the workloads
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    pub selector: Option<String>,
    /// Include all namespaces
    #[arg(short = 'A', long)]
    pub all_namespaces: bool,
    /// The period to read, at least 1d
    #[arg(long, value_name = "DURATION", default_value = "14d", value_parser = parse_history)]
    pub history: Duration,
    /// Headroom above steady usage
    #[arg(long, value_name = "PERCENT", default_value_t = Margins::default().request, value_parser = parse_percent)]
    pub request_margin: u32,
    /// Headroom above peak usage
    #[arg(long, value_name = "PERCENT", default_value_t = Margins::default().limit, value_parser = parse_percent)]
    pub limit_margin: u32,
    #[command(flatten)]
    pub prometheus: PrometheusFlags,
}

fn parse_history(text: &str) -> Result<Duration, String> {
    let span = parse_duration(text)?;
    if span < MIN_HISTORY { Err("must be at least 1d, to include a daily peak".to_owned()) } else { Ok(span) }
}

fn parse_percent(text: &str) -> Result<u32, &'static str> {
    let percent = text.strip_suffix('%').unwrap_or(text).parse().ok();
    percent.filter(|percent| *percent <= 1000).ok_or("expected a whole percentage from 0 to 1000, such as 15%")
}

pub(crate) async fn run(args: &RecommendArgs, kube: &KubeFlags, output: &OutputFlags) -> CommandResult {
    formats::validate(&output.output, "recommend")?;
    let session = Session::open(kube, output, "recommend").await?;
    session.require_resize_support()?;
    print_view(&session, &compute(args, &session).await?)
}

pub(crate) fn print_view(session: &Session, view: &RecommendView) -> CommandResult {
    if session.output.output == OutputFormat::Yaml {
        // The YAML has only the recommendations, so the other findings go to stderr.
        write_stderr_verbatim(&recommend::findings(view, stderr_columns()));
        print(&documents(view))?;
        return Ok(Exit::Done);
    }
    let text = |wide, columns| {
        if !session.output.no_headers {
            return recommend::text(view, wide, columns);
        }
        // Scripts read stdout, so it has only the rows.
        write_stderr_verbatim(&recommend::findings(view, stderr_columns()));
        session.output.apply_no_headers(recommend::table(view, wide, columns).to_string())
    };
    show(session, || recommend::json(view), text)
}

pub(crate) async fn compute(args: &RecommendArgs, session: &Session) -> CommandResult<RecommendView> {
    let (preflight, mode) = (session.preflight(), session.mode());
    let candidates = progress::during(mode, "reading workloads", None, read_candidates(args, session)).await?;
    let has_charts = candidates.len() == 1;
    let targets = candidates.iter().map(|candidate| candidate.usage_target(has_charts)).collect::<Vec<_>>();
    let (source, mut notices) = (args.prometheus.source().unwrap_or_default(), Vec::new());
    let query = preflight.usage(&source, &targets, args.history, &mut notices, &progress::update);
    let usage = progress::during(mode, "querying usage history", Some(0), query).await?;
    inform(&notices);

    let (preflight, margins) = (&preflight, Margins { request: args.request_margin, limit: args.limit_margin });
    let recommendations = iter(candidates.into_iter().zip(&usage)).map(|(candidate, usage)| async move {
        let reference = candidate.workload.reference.clone();
        match preflight.recommend(candidate, usage, margins).await {
            // The workload was deleted in the meantime, so it is skipped and has no pods.
            Err(PreflightFailure::NotFound(reason)) => {
                Ok(WorkloadRecommendation::new(reference, 0, Some(SkipReason::Preflight(reason))))
            }
            result => result,
        }
    });
    let recommendations =
        recommendations.buffered(CONCURRENT_READS).inspect(|_| progress::advance()).try_collect::<Vec<_>>();
    let mut workloads = progress::during(mode, "checking recommendations", Some(usage.len()), recommendations).await?;
    let usage_histories = if has_charts { workloads[0].histories(&usage[0]) } else { Vec::new() };
    // Largest saving first.
    workloads.sort_by_key(WorkloadRecommendation::cost_delta);
    let until = usage.first().map_or_else(|| session.clock.now(), |usage| usage.period.end);
    let (span, all_namespaces, has_prometheus_flags) = (args.history, args.all_namespaces, source.is_configured());
    Ok(RecommendView { span, until, workloads, usage_histories, all_namespaces, has_prometheus_flags })
}

async fn read_candidates(args: &RecommendArgs, session: &Session) -> CommandResult<Vec<Candidate>> {
    let (is_named, namespace) = (!args.workloads.is_empty(), &session.connection.namespace);
    let references =
        if is_named { parse_all(&args.workloads, namespace)? } else { list_workloads(args, session).await? };
    session.start_informers(references.iter());
    let preflight = &session.preflight();
    let candidates = iter(&references).map(|reference| async move {
        match preflight.candidate(reference).await {
            // The workload was deleted after it was listed.
            Err(PreflightFailure::NotFound(_)) if !is_named => Ok(None),
            result => result.map(Some),
        }
    });
    Ok(candidates.buffered(CONCURRENT_READS).try_collect::<Vec<_>>().await?.into_iter().flatten().collect())
}

async fn list_workloads(args: &RecommendArgs, session: &Session) -> CommandResult<Vec<WorkloadRef>> {
    let namespace = (!args.all_namespaces).then_some(session.connection.namespace.as_str());
    let selector = args.selector.as_deref().unwrap_or_default();
    let (built_in, argo_rollouts) = tokio::join!(
        session.cluster.list_workloads(namespace, selector),
        session.cluster.list_rollouts(namespace, selector)
    );
    let mut workloads = [built_in?, argo_rollouts].concat();
    if workloads.is_empty() {
        let scope = namespace.map_or_else(|| "any namespace".to_owned(), |name| format!("namespace {name:?}"));
        let labels = if selector.is_empty() { String::new() } else { format!(" with the labels {selector}") };
        let error = CommandError::refused(format!("no workloads{labels} were found in {scope}"));
        return Err(if args.all_namespaces {
            error
        } else {
            error.hint("name another namespace with -n, or use -A for all")
        });
    }
    workloads.sort_by(|a, b| (&a.namespace, a).cmp(&(&b.namespace, b)));
    Ok(workloads)
}

/// A Recommendation document for each workload that is to change, with its reasons as comments.
pub(crate) fn documents(view: &RecommendView) -> String {
    let documents = view.workloads.iter().filter_map(|workload| {
        let header_lines = recommend::comments(view, workload);
        let export =
            Export { recommendation: &workload.recommendation()?, template: None, header_lines: &header_lines };
        Some(export.header("") + &yaml(&export.recommendation_file()))
    });
    documents.collect::<Vec<_>>().join("---\n")
}
