//! `kubectl kapr recommend`: requests and limits from usage history.

mod nodes;
mod selection;

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use futures::stream::{StreamExt as _, TryStreamExt as _, iter};

use self::nodes::Nodes;
use self::selection::Selection;
use crate::cli::args::formats;
use crate::cli::args::global::{KubeFlags, OutputFlags, OutputFormat};
use crate::cli::args::prices::PriceFlags;
use crate::cli::args::prometheus::PrometheusFlags;
use crate::cli::args::selection::SelectionArgs;
use crate::cli::args::workload::namespace_of;
use crate::cli::session::{CONCURRENT_READS, Session, show};
use crate::cli::ui::progress;
use crate::cli::ui::streams::{inform, not_read_note, print, stderr_columns, write_stderr_verbatim};
use crate::clock::Clock as _;
use crate::core::analysis::source::PrometheusSource;
use crate::core::analysis::usage::{UsageTarget, WorkloadUsage};
use crate::core::base::exit::Exit;
use crate::core::model::suggestion::{Suggestion, hint};
use crate::core::model::team_settings::parse_percent;
use crate::core::model::team_settings::percentiles::{DEFAULT_PERCENTILE, Percentiles, parse_percentile};
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::error::PreflightError;
use crate::core::recommend::{
    Candidate, MIN_HISTORY, Margins, NoteKind, Options, SkipReason, Totals, WorkloadRecommendation,
};
use crate::core::record::run::policy::parse_duration;
use crate::core::status::followup::{CheckedCut, FollowUp, Purpose};
use crate::engine::followup::FollowUpCheck;
use crate::engine::preflight::PreflightFailure;
use crate::error::{CommandError, CommandResult};
use crate::manifest::export::{Export, yaml};
use crate::render::recommend::{self, RecommendView};
use crate::render::term::text::shell_quote;

const DEFAULT_HISTORY: &str = "14d";

/// Recommend requests and limits from usage history
///
/// Reads CPU and memory usage from Prometheus. Requests follow a percentile of the pods' usage. Limits are raised where needed,
/// and lowered only with --lower-limits. The values obey the kapr.dev annotations and past runs, keep the quality of
/// service class and pass the preflight of `rollout`. Changes nothing. -o yaml and -o csv print a file for `rollout -f`.
#[derive(Args, Clone, Debug, Default)]
#[command(
    after_help = crate::cli::args::examples::RECOMMEND,
    mut_arg("workload", |arg| arg.help("The workloads, or only types such as deployments,cronjobs; defaults to all in the namespace")),
    // It changes nothing, so an empty selector may match everything.
    mut_arg("selector", |arg| arg.value_parser(clap::value_parser!(String))),
)]
pub struct RecommendArgs {
    #[command(flatten)]
    pub selection: SelectionArgs,
    /// The period to read, at least 1d
    #[arg(long, value_name = "DURATION", default_value = DEFAULT_HISTORY, value_parser = parse_history)]
    pub history: Duration,
    /// Headroom above steady usage
    #[arg(long, value_name = "PERCENT", default_value_t = Margins::default().request, value_parser = parse_percent)]
    pub request_margin: u32,
    /// Headroom above peak usage, and above a throttled CPU limit. Without this flag, the headroom is 25, and a limit
    /// that is still throttled is doubled
    #[arg(long, value_name = "PERCENT", value_parser = parse_percent)]
    pub limit_margin: Option<u32>,
    /// The percentile of CPU usage that a request covers, from 50 to 100
    #[arg(long, value_name = "N", default_value_t = DEFAULT_PERCENTILE, value_parser = parse_percentile)]
    pub cpu_percentile: u8,
    /// The percentile of memory usage that a request covers, from 50 to 100
    #[arg(long, value_name = "N", default_value_t = DEFAULT_PERCENTILE, value_parser = parse_percentile)]
    pub memory_percentile: u8,
    /// Also lower limits to peak usage, which risks OOM kills and throttling, and frees capacity where a request equals its limit
    #[arg(long)]
    pub lower_limits: bool,
    /// In Burstable pods, also lower a memory request that equals its limit, and keep the limit; a pod above its request can be evicted from a full node
    #[arg(long)]
    pub overcommit_memory: bool,
    /// With -o yaml, csv or markdown, also print the values that only new pods can get, for `commit -f`; they get no canary
    #[arg(long)]
    pub all_values: bool,
    #[command(flatten)]
    pub prices: PriceFlags,
    #[command(flatten)]
    pub prometheus: PrometheusFlags,
}

impl RecommendArgs {
    fn options(&self) -> Options {
        let limit = self.limit_margin.unwrap_or(Margins::default().limit);
        Options {
            margins: Margins { request: self.request_margin, limit },
            keeps_limit_margin: self.limit_margin.is_some(),
            percentiles: Percentiles { cpu: self.cpu_percentile, memory: self.memory_percentile },
            lower_limits: self.lower_limits,
            overcommit_memory: self.overcommit_memory,
        }
    }

    /// The arguments that decide the values, where they differ from the defaults.
    fn repeated(&self, namespace: &str) -> String {
        let selection = [
            self.selection.selector.as_ref().map(|selector| format!("--selector={selector}")),
            self.selection.all_namespaces.then(|| "-A".to_owned()),
        ];
        let mut names = self.selection.workload.clone();
        if self.selection.has_qualified_names() {
            for name in names.iter_mut().filter(|name| namespace_of(name).is_none()) {
                *name = format!("{namespace}/{name}");
            }
        }
        shell_words(names.iter().chain(selection.iter().flatten())) + &self.sizing_flags()
    }

    /// Those of the repeated arguments that select no workloads.
    fn sizing_flags(&self) -> String {
        let request = Margins::default().request;
        let flags = [
            (parse_history(DEFAULT_HISTORY) != Ok(self.history))
                .then(|| format!("--history={}h", self.history.as_secs() / 3600)),
            (self.request_margin != request).then(|| format!("--request-margin={}", self.request_margin)),
            self.limit_margin.map(|percent| format!("--limit-margin={percent}")),
            (self.cpu_percentile != DEFAULT_PERCENTILE).then(|| format!("--cpu-percentile={}", self.cpu_percentile)),
            (self.memory_percentile != DEFAULT_PERCENTILE)
                .then(|| format!("--memory-percentile={}", self.memory_percentile)),
            self.lower_limits.then(|| "--lower-limits".to_owned()),
            self.overcommit_memory.then(|| "--overcommit-memory".to_owned()),
        ];
        shell_words(flags.iter().flatten())
    }
}

/// Each with a leading space.
fn shell_words<'a>(words: impl Iterator<Item = &'a String>) -> String {
    words.flat_map(|word| [" ".to_owned(), shell_quote(word)]).collect()
}

fn parse_history(text: &str) -> Result<Duration, String> {
    let span = parse_duration(text)?;
    if span < MIN_HISTORY { Err("must be at least 1d".to_owned()) } else { Ok(span) }
}

pub(crate) async fn run(args: &RecommendArgs, kube: &KubeFlags, output: &OutputFlags) -> CommandResult {
    formats::validate(&output.output, "recommend")?;
    let session = Session::open(kube, output, "recommend").await?;
    session.require_resize_support()?;
    session.connection.enable_response_cache();
    let view = compute(args, &session).await?;
    Ok(print_view(&session, &view)?.max(if view.is_partial { Exit::PartiallyDone } else { Exit::Done }))
}

pub(crate) fn print_view(session: &Session, view: &RecommendView) -> CommandResult {
    let write_findings = || write_stderr_verbatim(&recommend::findings(view, stderr_columns()));
    if session.output.output == OutputFormat::Yaml {
        // The YAML has only the recommendations, so the other findings go to stderr.
        write_findings();
        print(&documents(view))?;
        return Ok(Exit::Done);
    }
    if session.output.output == OutputFormat::Csv {
        write_findings();
        print(&recommend::csv(view, !session.output.no_headers))?;
        return Ok(Exit::Done);
    }
    if session.output.output == OutputFormat::Markdown {
        print(&recommend::markdown(view, not_read_note()))?;
        return Ok(Exit::Done);
    }
    let text = |wide, columns| {
        if !session.output.no_headers {
            return recommend::text(view, wide, columns);
        }
        // Scripts read stdout, so it has only the rows.
        write_findings();
        session.output.apply_no_headers(recommend::table(view, wide, columns))
    };
    show(session, || recommend::json(view), text)
}

pub(crate) async fn compute(args: &RecommendArgs, session: &Session) -> CommandResult<RecommendView> {
    let (preflight, mode) = (session.preflight(), session.mode());
    let selection = progress::during(mode, "reading workloads", None, Selection::read(args, session)).await?;
    let options = args.options();
    let candidates = &selection.candidates;
    let has_charts = candidates.len() == 1;
    let targets = candidates.iter().map(|candidate| candidate.usage_target(options, args.history, has_charts));
    // The variables name the user's own Prometheus, which knows nothing of a demo.
    let source =
        if session.is_embedded { args.prometheus.source().unwrap_or_default() } else { args.prometheus.resolve()? };
    let Histories { usage, regressed } = read_histories(session, &source, candidates, targets.collect()).await?;

    let preflight = &preflight;
    let recommendations =
        iter(candidates.iter().zip(&usage).zip(&regressed)).map(|((candidate, usage), regressed)| async move {
            match preflight.recommend(candidate, usage, regressed, options).await {
                // The workload was deleted in the meantime.
                Err(PreflightFailure::NotFound(reason)) => {
                    Ok(WorkloadRecommendation::new(candidate, Some(SkipReason::Preflight(reason))))
                }
                result => result,
            }
        });
    let recommendations =
        recommendations.buffered(CONCURRENT_READS).inspect(|_| progress::advance()).try_collect::<Vec<_>>();
    let mut workloads = progress::during(mode, "checking recommendations", Some(usage.len()), recommendations).await?;
    for (workload, note) in workloads.iter_mut().zip(selection.workload_notes) {
        workload.notes.extend(NoteKind::Warning.notes(note));
    }
    if args.all_values {
        preflight.include_all_values(candidates, &mut workloads).await;
    }
    let nodes = Box::pin(Nodes::read(args, session, candidates, &workloads));
    let Nodes { fill: nodes, pools } = progress::during(mode, "reading nodes", None, nodes).await;
    let usage_histories = if has_charts { workloads[0].histories(&usage[0]) } else { Vec::new() };
    // Largest saving first.
    workloads.sort_by_key(WorkloadRecommendation::cost_delta);
    let flags = session.connection_flags.clone();
    // With `-n`, the suggested commands would skip the values for other namespaces.
    let flags = if args.selection.has_qualified_names() { flags.in_namespace(None) } else { flags };
    Ok(RecommendView {
        span: args.history,
        until: usage.first().map_or_else(|| session.clock.now(), |usage| usage.period.end),
        totals: Totals::of(&workloads, &selection.other_pods),
        workloads,
        nodes,
        pools,
        notes: selection.notes,
        is_partial: selection.is_partial,
        prices: args.prices.prices(),
        usage_histories,
        has_names: selection::has_names(args),
        all_namespaces: args.selection.all_namespaces,
        flags,
        arguments: args.repeated(&session.connection.namespace),
        sizing_flags: args.sizing_flags(),
        prometheus_flags: args.prometheus.repeated().unwrap_or_default(),
        has_prometheus_flags: source.is_configured() && !source.is_from_environment,
    })
}

/// Without a Prometheus, names the recommenders whose values kapr reads. `only` is the workload, if there is just one.
fn with_other_sources(error: PreflightError, only: Option<&WorkloadRef>, namespace: &str) -> CommandError {
    if !matches!(error, PreflightError::PrometheusNotConfigured { .. }) {
        return error.into();
    }

    let plan = match only {
        Some(workload) => Suggestion::kapr("plan").on(workload),
        None => Suggestion::kapr("plan").in_namespace(namespace),
    };
    let from_vpa = plan.clone().with_flags(" --from vpa/NAME");
    let from_krr = plan.with_flags(" -f krr.json");
    CommandError::from(error)
        .hint(hint![
            "to see what is used now, without Prometheus: ",
            Suggestion::kapr("status").in_namespace(namespace)
        ])
        .hint(hint!["or take the values of a VPA, which needs no Prometheus: ", from_vpa])
        .hint(hint!["or those of a KRR report (`krr simple -f json > krr.json`): ", from_krr])
}

/// Both are in the order of the candidates.
struct Histories {
    usage: Vec<WorkloadUsage>,
    /// The lowered values whose symptoms need attention.
    regressed: Vec<Vec<CheckedCut>>,
}

/// Reads the candidates' `targets` together with those of the follow-up check, which needs many of the same points.
async fn read_histories(
    session: &Session,
    source: &PrometheusSource,
    candidates: &[Candidate],
    mut targets: Vec<UsageTarget>,
) -> CommandResult<Histories> {
    let preflight = session.preflight();
    let changed = iter(candidates).map(|candidate| preflight.changed_candidate(candidate));
    let changed = changed.buffered(CONCURRENT_READS).collect::<Vec<_>>();
    let changed = progress::during(session.mode(), "reading past runs", None, changed).await;
    let mut check = FollowUpCheck::new(&changed, Purpose::Regressions, session.clock.now());
    targets.extend(check.targets());

    let only = if let [only] = candidates { only.workload().map(|workload| &workload.reference) } else { None };
    let mut notices = Vec::new();
    let mut usage = BTreeMap::new();
    let query = Box::pin(async {
        preflight
            .usage(source, &targets, only, &mut notices, &progress::update, &mut |index, measured| {
                if let Some(target) = index.checked_sub(candidates.len()) {
                    check.judge(target, measured);
                } else {
                    usage.insert(index, measured);
                }
            })
            .await
    });
    let result = progress::during(session.mode(), "querying usage history", Some(0), query).await;
    result.map_err(|error| with_other_sources(error, only, &session.connection.namespace))?;
    inform(&notices);

    let regressed =
        check.results.iter().map(|one| one.follow_up.iter().flat_map(FollowUp::troubled).cloned().collect());
    Ok(Histories { usage: usage.into_values().collect(), regressed: regressed.collect() })
}

/// A Recommendation document for each workload that is to change, with its reasons as comments.
pub(crate) fn documents(view: &RecommendView) -> String {
    let documents = view.workloads.iter().filter_map(|workload| {
        let header_lines = recommend::comments(view, workload);
        let export = Export { recommendation: &workload.for_file()?, template: None, header_lines: &header_lines };
        Some(export.header("") + &yaml(&export.recommendation_file()))
    });
    documents.collect::<Vec<_>>().join("---\n")
}
