//! The recommendation flags `-f`, `--set` and `--from`, the loading of what they name, and the fitting of a
//! recommender's output to the live workload.

use std::io::{self, Read};
use std::path::Path;
use std::sync::PoisonError;

use clap::{Args, ValueHint};

use super::policy::PolicyFlags;
use super::resources::ResourceFlags;
use super::workload::{parse_all, parse_in_file};
use crate::clock::Clock as _;
use crate::cluster::ClusterError;
use crate::cluster::resources::{keda, names, namespaces};
use crate::commands::branch::FROM_GIT;
use crate::commands::environment::{Scope, Stream};
use crate::commands::session::Session;
use crate::commands::ui::progress;
use crate::commands::ui::streams::write_stderr;
use crate::core::base::digest::MAX_NAME_LEN;
use crate::core::base::quote::quote;
use crate::core::model::pod::PodView;
use crate::core::model::recommendation::{Recommendation, is_valid_name};
use crate::core::model::resources::ContainerResources;
use crate::core::model::suggestion::{Suggestion, hint};
use crate::core::model::workload::{WorkloadRef, WorkloadView};
use crate::core::preflight::RunSpec;
use crate::core::preflight::limit_range::LimitRange;
use crate::core::preflight::recommender::{self, Delivery, FitError, FitInputs, with_injected};
use crate::core::record::journal::{Record, Run};
use crate::core::record::run::policy::{Policy, PolicyPatch};
use crate::core::record::standing::Standing;
use crate::error::{CommandError, CommandResult, ErrorKind};
use crate::render::term::text::{sanitize, shell_quote};
use crate::source::set::{example_for, names_no_container};
use crate::source::{LoadedRecommendation, SourceScope, Sources, document, from_set, load};

/// The source of the recommendations.
#[derive(Args, Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags and loader options")]
pub struct SourceArgs {
    /// The workload, such as deployment/web
    ///
    /// As TYPE/NAME or TYPE NAME. With -f, it is optional, and several select from the file.
    #[arg(value_name = "TYPE/NAME", num_args = 0.., add = clap_complete::ArgValueCompleter::new(crate::commands::completion::candidates::workloads))]
    pub workload: Vec<String>,
    /// File, directory, URL or - with recommendations
    ///
    /// May be repeated.
    #[arg(short, long, value_name = "FILE", value_hint = ValueHint::AnyPath)]
    pub filename: Vec<String>,
    /// Process the directory used in -f, --filename recursively
    #[arg(short = 'R', long)]
    pub recursive: bool,
    /// Read the values from git, or from a VPA as vpa/NAME
    ///
    /// With git, takes the requests and limits that the checked-out branch changes in the namespace, compared with the
    /// deployed branch. With vpa/NAME, uses the recommendation of a VerticalPodAutoscaler in the cluster.
    #[arg(long, value_name = "SOURCE")]
    pub from: Option<String>,
    /// New values: requests.cpu=250m,limits.memory=256Mi
    ///
    /// If the workload has several containers, prefix the container name: app=requests.cpu=250m. Repeat the flag for
    /// each container.
    #[arg(long, value_name = "VALUES", add = clap_complete::ArgValueCompleter::new(crate::commands::completion::candidates::set_values))]
    pub set: Vec<String>,
    #[command(flatten)]
    pub resources: ResourceFlags,
    /// Fail instead of skipping unusable entries of a report or list
    #[arg(long)]
    pub strict: bool,
    /// Whether the caller validates container names against the workload.
    #[arg(skip)]
    pub validates_containers: bool,
    /// Suppresses notices about skipped entries, which were already printed.
    #[arg(skip)]
    pub quiet: bool,
    /// What a recommender's values are fitted to.
    #[arg(skip)]
    pub delivery: Delivery,
}

#[derive(Args, Clone, Debug, Default)]
pub struct RecommendationArgs {
    #[command(flatten)]
    pub source: SourceArgs,
    #[command(flatten)]
    pub policy: PolicyFlags,
}

impl SourceArgs {
    /// Whether no source was given.
    pub fn is_empty(&self) -> bool {
        self.filename.is_empty() && self.set.is_empty() && self.from.is_none() && !self.resources.is_set()
    }

    pub(crate) fn is_git(&self) -> bool {
        self.from.as_deref() == Some(FROM_GIT)
    }

    /// The flags with which another command reads the same files; `None` for standard input, pipes, URLs and other sources.
    pub(crate) fn reusable_flags(&self) -> Option<String> {
        let stays = |path: &Path| (path.is_file() || path.is_dir()) && !path.starts_with("/dev/stdin");
        let is_reusable = !self.filename.is_empty() && self.filename.iter().map(Path::new).all(stays);
        is_reusable.then(|| file_flags(&self.filename, self.recursive, &self.workload))
    }

    /// Loads at least one recommendation. With a session, a recommender's output is fitted to the workload.
    pub async fn read(
        &self,
        scope: &SourceScope,
        session: Option<&Session>,
    ) -> CommandResult<Vec<LoadedRecommendation>> {
        let namespace = &scope.namespace;
        let parse = if self.filename.is_empty() { parse_all } else { parse_in_file };
        let mut named = parse(&self.workload, namespace)?;
        let mut recommendations = self.load_from_source(scope, &named, session).await?;
        for named in named.iter_mut().filter(|_| !scope.is_namespace_given && !self.filename.is_empty()) {
            // Without -n, a name that the file has in only one namespace needs none.
            let listed = recommendations.iter().map(|loaded| &loaded.recommendation.workload);
            let same_name = listed.filter(|other| (other.kind, &other.name) == (named.kind, &named.name));
            if let [only] = same_name.collect::<Vec<_>>()[..] {
                named.clone_from(only);
            }
        }
        recommendations.retain(|loaded| named.is_empty() || named.contains(&loaded.recommendation.workload));
        let is_missing =
            |named: &&WorkloadRef| recommendations.iter().all(|loaded| loaded.recommendation.workload != **named);
        let missing = named.iter().find(is_missing);
        if missing.is_some() || recommendations.is_empty() {
            let named = missing.map(ToString::to_string).unwrap_or_default();
            return Err(CommandError::usage(format!(
                "no recommendation was found for {named} in namespace {namespace:?}"
            )));
        }
        let Some(session) = session else { return Ok(recommendations) };
        let (mut fitted, mut first_refusal) = (Vec::with_capacity(recommendations.len()), None);
        let notify = self.notifier();
        let fitting = Fitting { delivery: self.delivery, strict: self.strict, notify, is_for_recorded_run: false };
        let has_several = named.is_empty() && recommendations.len() > 1;
        for mut loaded in recommendations {
            let is_skippable = loaded.recommender_options.is_some() && has_several && !self.strict;
            let refusal = match fit_to_workload(&mut loaded, session, fitting).await {
                Ok(Fit::Done) => {
                    fitted.push(loaded);
                    continue;
                }
                Ok(Fit::Ignored(error)) if has_several => error,
                Err(error) if is_skippable && error.kind == ErrorKind::Refused => error,
                Ok(Fit::Ignored(error)) | Err(error) => return Err(error),
            };
            notify(&format!("skipped from {}: {}", loaded.origin, refusal.error));
            first_refusal.get_or_insert(refusal);
        }
        match first_refusal {
            Some(error) if fitted.is_empty() => Err(error),
            _ => Ok(fitted),
        }
    }

    /// Whether the cluster is known to have none of the selected workloads.
    pub(crate) async fn selects_only_missing_workloads(&self, session: &Session) -> bool {
        let scope = session.source_scope();
        let workloads = if self.workload.is_empty() {
            let loaded = Self { quiet: true, ..self.clone() }.read(&scope, None).await.unwrap_or_default();
            loaded.into_iter().map(|loaded| loaded.recommendation.workload).collect()
        } else {
            parse_all(&self.workload, &scope.namespace).unwrap_or_default()
        };
        for workload in &workloads {
            if !matches!(session.cluster.workload(workload).await, Ok(None)) {
                return false;
            }
        }
        !workloads.is_empty()
    }

    fn notifier(&self) -> fn(&str) {
        if self.quiet { |_| {} } else { |text| write_stderr(&format!("{}\n", sanitize(text))) }
    }

    async fn load_from_source(
        &self,
        scope: &SourceScope,
        all_named: &[WorkloadRef],
        session: Option<&Session>,
    ) -> CommandResult<Vec<LoadedRecommendation>> {
        if all_named.len() > 1 && self.filename.is_empty() {
            return Err(CommandError::usage("only one workload may be named, unless they are selected from -f FILE"));
        }
        let named = all_named.first();
        let namespace = &scope.namespace;
        let require_workload = |flag: &str| {
            let message = format!("{flag} requires a workload: specify TYPE/NAME, such as deployment/web");
            named.cloned().ok_or_else(|| CommandError::usage(message))
        };
        match (self.filename.as_slice(), self.set.as_slice(), &self.from) {
            ([], [], None) if self.resources.is_set() => {
                let workload = require_workload("--requests or --limits")?;
                Ok(vec![from_set(&self.resources.to_set_values(&workload, session).await?, workload)?])
            }
            _ if self.resources.is_set() => Err(CommandError::usage(
                "--requests, --limits and --containers cannot be used with -f, --set or --from",
            )),
            ([], [], None) => {
                let message = "no recommendation was given: pass a file with -f, or values with --set";
                let example = named.map_or_else(|| "deployment/web".to_owned(), ToString::to_string);
                let plan = Suggestion::kapr("plan").operand(example).in_namespace(namespace);
                let plan = plan.with_flags(" --set app=requests.cpu=250m,limits.memory=256Mi");
                let recommend = named.into_iter().fold(Suggestion::kapr("recommend"), Suggestion::operand);
                Err(CommandError::usage(message)
                    .hint(hint!["for example: ", plan])
                    .hint(hint!["to compute values from usage history: ", recommend.in_namespace(namespace)]))
            }
            ([], set, None) => {
                let workload = require_workload("--set")?;
                Ok(vec![from_set(&with_container_names(set, &workload, session).await?, workload)?])
            }
            ([], [], Some(from)) => from_cluster(from, namespace, session).await,
            (files, [], None) => {
                let sources = Sources {
                    files,
                    recursive: self.recursive,
                    notice: self.notifier(),
                    scope,
                    validates_containers: self.validates_containers || session.is_some(),
                    strict: self.strict,
                    named: all_named,
                };
                Ok(load(&sources, &mut ReplayedStdin::default()).await?)
            }
            _ => Err(CommandError::usage("-f, --set and --from are mutually exclusive")),
        }
    }
}

/// The operands and flags that select the same recommendations in another command, each with a leading space.
pub(crate) fn file_flags(files: &[String], recursive: bool, workloads: &[String]) -> String {
    // A URL may contain credentials.
    let file =
        |file: &String| format!(" -f {}", if file.contains("://") { "URL".to_owned() } else { shell_quote(file) });
    let words = workloads.iter().map(|word| format!(" {}", shell_quote(word))).chain(files.iter().map(file));
    words.chain(recursive.then(|| " -R".to_owned())).collect()
}

/// Adds the container name to `--set` values that omit it, if the workload has only one container.
async fn with_container_names(
    set: &[String],
    workload: &WorkloadRef,
    session: Option<&Session>,
) -> CommandResult<Vec<String>> {
    let Some(unnamed) = set.iter().find(|text| names_no_container(text)) else { return Ok(set.to_vec()) };
    let Some(session) = session else {
        let message = format!(
            "--set {} requires a container name, because this command does not read the cluster",
            quote(unnamed)
        );
        return Err(CommandError::usage(message).hint(example_for("app", unnamed)));
    };
    // Fails with a helpful error if the workload does not exist.
    session.workload(workload).await?;
    let containers = names::containers(&session.connection, workload).await?;
    let [only] = containers.as_slice() else {
        let message = format!(
            "--set {} names no container, and {workload} has these containers: {}",
            quote(unnamed),
            containers.join(", ")
        );
        let first = containers.first().map_or("app", String::as_str);
        return Err(CommandError::usage(message).hint(example_for(first, unnamed)));
    };
    let with_name = |text: &String| if names_no_container(text) { format!("{only}={text}") } else { text.clone() };
    Ok(set.iter().map(with_name).collect())
}

/// Replays standard input from the start, so that each cluster reads the same recommendations.
#[derive(Default)]
struct ReplayedStdin {
    position: usize,
}

impl Read for ReplayedStdin {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let scope = Scope::current();
        let mut buffered = scope.stdin.lock().unwrap_or_else(PoisonError::into_inner);
        let count = if self.position < buffered.len() {
            (&buffered[self.position..]).read(into)?
        } else {
            // The progress bar would overwrite what the user types.
            if scope.environment.is_terminal(Stream::Stdin) {
                progress::clear();
            }
            let count = scope.environment.stdin().read(into)?;
            buffered.extend_from_slice(&into[..count]);
            count
        };
        self.position += count;
        Ok(count)
    }
}

/// Loads `--from`, with the same parser as for files.
async fn from_cluster(
    from: &str,
    namespace: &str,
    session: Option<&Session>,
) -> CommandResult<Vec<LoadedRecommendation>> {
    const TYPES: [&str; 3] = ["vpa", "verticalpodautoscaler", "verticalpodautoscalers"];
    if from == FROM_GIT {
        return Err(CommandError::usage("only plan, rollout, job and adopt take --from git"));
    }
    let vpa = from.split_once('/').filter(|(kind, name)| TYPES.contains(kind) && is_valid_name(name, MAX_NAME_LEN));
    let Some((_, name)) = vpa else {
        return Err(CommandError::usage(format!("invalid --from {from:?}: expected vpa/NAME or git")));
    };
    let Some(session) = session else {
        let get = Suggestion::list("vpa", namespace).operand(name).with_flags(" -o yaml");
        return Err(CommandError::usage("--from cannot be used, because this command does not read the cluster")
            .hint(hint!["save `", get, "` to a file and pass it with -f"]));
    };
    let text = session.cluster.vpa(namespace, name).await.map_err(|error| {
        CommandError::from(error)
            .hint("if there is no VerticalPodAutoscaler, pass a file with -f, or values with --set")
    })?;
    let text = text.ok_or_else(|| {
        CommandError::refused(format!("VerticalPodAutoscaler {name:?} not found in namespace {namespace:?}"))
            .hint(Suggestion::list("vpa", namespace))
    })?;
    // The user never sees the VPA's JSON, so errors omit the line and column.
    let refused = |reason: &str| CommandError::refused(format!("vpa/{name}: {reason}"));
    let parsed = document::read(&format!("vpa/{name}"), &text, namespace);
    let parsed = parsed.map_err(|diagnostic| refused(diagnostic.message()))?;
    match parsed.unusable.first() {
        Some(unusable) => Err(refused(&unusable.error.text)),
        None => Ok(parsed.recommendations),
    }
}

pub(crate) enum Fit {
    Done,
    /// The team excludes the workload. That is an error only if it was named, or if no other remains.
    Ignored(CommandError),
}

/// The settings of [`fit_to_workload`].
#[derive(Clone, Copy)]
pub(crate) struct Fitting {
    delivery: Delivery,
    strict: bool,
    notify: fn(&str),
    /// A run that has started can be resumed or rolled back although its workload was excluded since.
    is_for_recorded_run: bool,
}

impl Fitting {
    /// Repeats the fitting of a recorded run, without notices.
    pub(crate) fn as_for(run: Option<&Run>) -> Self {
        let allow_one_way = run.is_some_and(|run| run.started.policy.allow_one_way);
        Self { delivery: Delivery::resize(allow_one_way), strict: false, notify: |_| {}, is_for_recorded_run: true }
    }
}

/// Fits a recommender's output to the workload's containers, pods, HPAs and annotations, and to the namespace's `LimitRange`s.
pub(crate) async fn fit_to_workload(
    loaded: &mut LoadedRecommendation,
    session: &Session,
    Fitting { delivery, strict, notify, is_for_recorded_run }: Fitting,
) -> CommandResult<Fit> {
    let Some(options) = loaded.recommender_options.take() else { return Ok(Fit::Done) };
    let workload = session.workload(&loaded.recommendation.workload).await?;
    let (origin, reference) = (loaded.origin.to_string(), &workload.reference);
    let recommended = loaded.recommendation.containers();
    let all_in_template = recommended.keys().all(|name| workload.template.contains_key(name));
    let pods = match current_pods(session, &workload).await {
        // `commit -f` and `export` work without this permission, and a run's preflight names it.
        Err(ClusterError::Forbidden { .. }) if all_in_template => Vec::new(),
        pods => pods?,
    };
    let limit_range = capping_range(session, &reference.namespace, options.caps_to_limit_range).await;
    let hpas = keda::autoscalers(&session.connection.read, reference).await.map_err(|error| error.to_string());
    let namespace = namespaces::annotations(&session.connection.read, &reference.namespace).await;
    let mut notices = Vec::from_iter(namespace.as_ref().err().map(|error| format!("not checked: {error}")));
    let settings = workload
        .annotations
        .clone()
        .or(&namespace.unwrap_or_default())
        .parse(&with_injected(&workload.template, pods.iter()));
    let settings = match settings {
        Err(invalid) if !is_for_recorded_run => return Err(CommandError::refused(format!("{reference}: {invalid}"))),
        settings => settings.unwrap_or_default(),
    };
    if !is_for_recorded_run && let Some(annotation) = settings.ignored_by {
        let refusal = CommandError::refused(format!("{reference}: {annotation} excludes it"));
        return Ok(Fit::Ignored(refusal.hint("to change it anyway, pass the values with --set")));
    }
    let record = session.record(&workload).await.unwrap_or_else(|error| {
        notices.push(format!("not checked for denied cuts: {error}"));
        Record::default()
    });
    let mut denied_cuts =
        Standing::of(&record, Some(&workload), pods.iter()).timelines.denied_cuts(session.clock.now());
    // A run that is repeated or resumed was fitted before its own denial.
    let own = if is_for_recorded_run { record.run.as_ref() } else { record.active() };
    denied_cuts.retain(|(_, hold)| own.is_none_or(|run| run.started.run != hold.run.number));
    let inputs = FitInputs {
        origin: &origin,
        workload: &workload,
        pods: &pods,
        delivery,
        strict,
        limit_range,
        hpas,
        min: settings.min,
        max: settings.max,
        denied_cuts,
        now: session.clock.now(),
        own_run: own,
    };
    let fitted = inputs.fit(recommended, &options, &mut notices);
    for notice in &notices {
        notify(&session.connection_flags.add_to(notice));
    }
    loaded.recommendation = fitted.map_err(|FitError { message, hint }| CommandError {
        hints: Vec::from_iter(hint),
        ..CommandError::refused(message)
    })?;
    Ok(Fit::Done)
}

/// If the range is unreadable, the server dry run reports violations instead.
async fn capping_range(session: &Session, namespace: &str, caps: bool) -> LimitRange {
    if caps {
        session.cluster.limit_ranges(namespace).await.unwrap_or_default().container
    } else {
        LimitRange::default()
    }
}

/// The workload's pods, without those that are ending or have ended.
async fn current_pods(session: &Session, workload: &WorkloadView) -> Result<Vec<PodView>, ClusterError> {
    let mut pods = session.cluster.cached_pods(workload).await?;
    pods.retain(|pod| workload.has_replica(pod));
    Ok(pods)
}

/// The resources of injected containers, which are in the pods but not in the template.
pub(crate) async fn injected(session: &Session, workload: &WorkloadView) -> CommandResult<ContainerResources> {
    let pods = session.cluster.pods(workload).await?.pods;
    Ok(recommender::injected(&workload.template, pods.iter().filter(|pod| workload.owns(pod))))
}

impl RecommendationArgs {
    /// Loads at least one recommendation and resolves its policy from flags, file and defaults.
    pub async fn read(&self, scope: &SourceScope, session: Option<&Session>) -> CommandResult<Vec<RunSpec>> {
        let flags = self.policy.patch();
        let delivery = Delivery::resize(flags.allow_one_way == Some(true));
        let recommendations = SourceArgs { delivery, ..self.source.clone() }.read(scope, session).await?;
        let spec =
            |loaded: LoadedRecommendation| self.spec(loaded.recommendation, &loaded.policy, loaded.origin.to_string());
        self.with_analysis_resolved(recommendations.into_iter().map(spec).collect(), session)
    }

    /// The flags override the source's `policy`.
    pub(crate) fn spec(&self, recommendation: Recommendation, policy: &PolicyPatch, origin: String) -> RunSpec {
        let flags = self.policy.patch();
        let sets_steps = [&flags, policy].iter().any(|patch| patch.steps.is_some() || patch.pause.is_some());
        let policy = flags.apply_to(policy.apply_to(Policy::default()));
        let has_explicit_pace = sets_steps || policy.analysis.is_enabled();
        RunSpec { recommendation, policy, has_explicit_pace, origin, branch: None }
    }

    /// Adds the Prometheus of the environment variables, and validates the analysis.
    pub(crate) fn with_analysis_resolved(
        &self,
        mut specs: Vec<RunSpec>,
        session: Option<&Session>,
    ) -> CommandResult<Vec<RunSpec>> {
        // The variables name the user's own Prometheus, which knows nothing of a demo.
        let uses_variables = session.is_none_or(|session| !session.is_embedded);
        for analysis in specs.iter_mut().filter(|_| uses_variables).map(|spec| &mut spec.policy.analysis) {
            analysis.prometheus =
                self.policy.analysis.prometheus.or_variables(std::mem::take(&mut analysis.prometheus))?;
        }
        match specs.iter().find_map(|spec| spec.policy.analysis.validation_error()) {
            Some(diagnostic) => Err(CommandError::usage(format!("analysis: {diagnostic}"))),
            None => Ok(specs),
        }
    }
}
