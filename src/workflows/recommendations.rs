//! Loads the recommendations that `-f`, `--set` or `--from` name.

use std::collections::BTreeSet;
use std::io::{self, Read};
use std::sync::PoisonError;

use super::fitting::{Fit, Fitting, fit_to_workload};
use super::selection::{self, Listed};
use super::vpas::{self, OwnVpas};
use crate::cli::args::global::KubeFlags;
use crate::cli::args::recommendation::{RecommendationArgs, SourceArgs};
use crate::cli::args::resources::ResourceFlags;
use crate::cli::args::selection::SelectionArgs;
use crate::cli::args::workload::{namespace_of, parse_all, parse_in_file};
use crate::cli::environment::{self, Scope, Stream, working_directory};
use crate::cli::session::{Session, read_concurrently};
use crate::cli::ui::progress;
use crate::cli::ui::streams::{inform, say, warn};
use crate::cluster::resources::names;
use crate::core::base::quote::quote;
use crate::core::model::recommendation::Recommendation;
use crate::core::model::suggestion::files::Files;
use crate::core::model::suggestion::{Suggestion, hint};
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::RunSpec;
use crate::core::preflight::recommender::Delivery;
use crate::core::preflight::request::Request;
use crate::core::record::journal::FLAGS_ORIGIN;
use crate::core::record::run::policy::{Policy, PolicyPatch};
use crate::error::{CommandError, CommandResult, ErrorKind};
use crate::render::term::diagnostic::Diagnostic;
use crate::render::term::style::Line;
use crate::source::set::{example_for, names_no_container};
use crate::source::{LoadedRecommendation, SourceScope, Sources, from_set, load};

/// The recommendations of a selection.
pub(crate) struct Loaded<T> {
    pub items: Vec<T>,
    /// A namespace or a workload was left out, and named.
    pub is_partial: bool,
}

impl<T> Loaded<T> {
    const fn whole(items: Vec<T>) -> Self {
        Self { items, is_partial: false }
    }
}

impl SourceArgs {
    /// Like [`Self::load`], for a command that takes neither `-l` nor `-A`.
    pub async fn read(
        &self,
        scope: &SourceScope,
        session: Option<&Session>,
    ) -> CommandResult<Vec<LoadedRecommendation>> {
        Ok(Box::pin(self.load(scope, session)).await?.items)
    }

    /// Loads at least one recommendation. With a session, a recommender's output is fitted to the workload.
    async fn load(
        &self,
        scope: &SourceScope,
        session: Option<&Session>,
    ) -> CommandResult<Loaded<LoadedRecommendation>> {
        let parse = if self.selection.filename.is_empty() { parse_all } else { parse_in_file };
        let named = parse(self.selection.names(), &scope.namespace)?;
        let has_files = !self.selection.filename.is_empty();
        let mut matched = match session.filter(|_| self.selection.selector.is_some() && !has_files) {
            Some(session) => selection::workloads(&self.selection, session).await?,
            None => Listed::whole(Vec::new()),
        };

        let chosen = if named.is_empty() { &matched.items } else { &named };
        let mut loaded = self.load_from_source(scope, chosen, session).await?;
        let has_names = !named.is_empty();
        self.retain_named(&mut loaded.items, named, scope)?;
        loaded.items = self.restrict(loaded.items)?;
        let Some(session) = session else { return Ok(loaded) };

        loaded.is_partial |= !matched.unread.is_empty();
        if let Some(selector) = &self.selection.selector {
            // A file names its own namespaces.
            let in_files = loaded.items.iter().filter(|_| has_files).map(|one| &one.recommendation.workload.namespace);
            for namespace in in_files.collect::<BTreeSet<_>>() {
                matched.items.extend(selection::matching(&self.selection, session, Some(namespace)).await?);
            }
            loaded.items.retain(|one| matched.items.contains(&one.recommendation.workload));
            if loaded.items.is_empty() {
                return Err(CommandError::refused(format!("no workload that matches {selector} has a recommendation")));
            }
        }
        Ok(Loaded { items: self.fit_all(loaded.items, has_names, session).await?, ..loaded })
    }

    /// Applies `--requests-only`.
    fn restrict(&self, all: Vec<LoadedRecommendation>) -> CommandResult<Vec<LoadedRecommendation>> {
        let mut restricted = Vec::new();
        for loaded in all {
            let notice = format!("skipped: the recommendation for {} has only limits", loaded.recommendation.workload);
            match loaded.restricted(self.requests_only) {
                Some(loaded) => restricted.push(loaded),
                None => self.notifier()(notice.into()),
            }
        }

        if restricted.is_empty() {
            return Err(CommandError::usage("no recommendation has a request")
                .hint("omit --requests-only (requestsOnly in a file)"));
        }
        Ok(restricted)
    }

    /// Fails if a name has no recommendation.
    fn retain_named(
        &self,
        recommendations: &mut Vec<LoadedRecommendation>,
        mut named: Vec<WorkloadRef>,
        scope: &SourceScope,
    ) -> CommandResult<()> {
        let qualified = self.selection.names().iter().filter(|word| namespace_of(word).is_some());
        let qualified = parse_in_file(&qualified.cloned().collect::<Vec<_>>(), &scope.namespace)?;
        let may_infer = !scope.is_namespace_given && !self.selection.filename.is_empty();
        for named in named.iter_mut().filter(|named| may_infer && !qualified.contains(named)) {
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
            let named = missing.map_or_default(ToString::to_string);
            let namespace = missing.map_or(&scope.namespace, |missing| &missing.namespace);
            return Err(CommandError::usage(format!(
                "no recommendation was found for {named} in namespace {namespace:?}"
            )));
        }
        Ok(())
    }

    async fn fit_all(
        &self,
        recommendations: Vec<LoadedRecommendation>,
        has_names: bool,
        session: &Session,
    ) -> CommandResult<Vec<LoadedRecommendation>> {
        let (mut fitted, mut first_refusal) = (Vec::with_capacity(recommendations.len()), None);
        let notify = self.notifier();
        let fitting = Fitting { delivery: self.delivery, strict: self.strict, notify, is_for_recorded_run: false };
        let has_several = !has_names && recommendations.len() > 1;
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
            let namespace = &loaded.recommendation.workload.namespace;
            let place = if self.selection.all_namespaces { format!(" in {namespace}") } else { String::new() };
            notify(format!("skipped from {}{place}: {}", loaded.origin.in_words(), refusal.error).into());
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
        let workloads = if self.selection.names().is_empty() {
            let loaded = Self { quiet: true, ..self.clone() }.read(&scope, None).await.unwrap_or_default();
            loaded.into_iter().map(|loaded| loaded.recommendation.workload).collect()
        } else {
            parse_all(self.selection.names(), &scope.namespace).unwrap_or_default()
        };
        for workload in &workloads {
            if !matches!(session.cluster.workload(workload).await, Ok(None)) {
                return false;
            }
        }
        !workloads.is_empty()
    }

    fn notifier(&self) -> fn(Line) {
        if self.quiet { |_| {} } else { |line| say([Diagnostic::info(line)]) }
    }

    /// `chosen`: the workloads that names or labels select, if any do.
    async fn load_from_source(
        &self,
        scope: &SourceScope,
        chosen: &[WorkloadRef],
        session: Option<&Session>,
    ) -> CommandResult<Loaded<LoadedRecommendation>> {
        let SelectionArgs { filename, from, recursive, .. } = &self.selection;
        let namespace = &scope.namespace;
        match (filename.as_slice(), self.set.as_slice(), from) {
            ([], [], None) if self.resources.is_set() => {
                self.load_values("--requests or --limits", chosen, session).await
            }
            _ if self.resources.is_set() => Err(CommandError::usage(
                "--requests, --limits and --containers cannot be used with -f, --set or --from",
            )),
            ([], [], None) => Err(no_source(chosen.first(), namespace)),
            ([], _, None) => self.load_values(FLAGS_ORIGIN, chosen, session).await,
            ([], [], Some(_)) if self.selection.is_git() => {
                Err(CommandError::usage("only plan, rollout, job and adopt take --from git"))
            }
            ([], [], Some(_)) if self.selection.is_own_vpas() => {
                let session = session.ok_or_else(|| vpas::no_cluster(Suggestion::list("vpa", namespace)))?;
                self.load_own_vpas(chosen, session).await
            }
            ([], [], Some(from)) => {
                let namespace = chosen.first().map_or(namespace, |workload| &workload.namespace);
                vpas::load_named(from, namespace, session).await.map(Loaded::whole)
            }
            (files, [], None) => {
                let sources = Sources {
                    directory: &working_directory(),
                    files,
                    recursive: *recursive,
                    notice: if self.quiet { |_| {} } else { |text| inform(&[text]) },
                    scope,
                    validates_containers: self.validates_containers || session.is_some(),
                    strict: self.strict,
                    takes_all_values: self.delivery == Delivery::ResizeOrNewPods,
                    named: chosen,
                };
                Ok(Loaded::whole(load(&sources, &mut ReplayedStdin::default()).await?))
            }
            _ => Err(CommandError::usage("-f, --set and --from are mutually exclusive")),
        }
    }

    /// The values of the command line, for each workload. A list leaves out one whose containers they do not fit.
    async fn load_values(
        &self,
        flag: &str,
        workloads: &[WorkloadRef],
        session: Option<&Session>,
    ) -> CommandResult<Loaded<LoadedRecommendation>> {
        if workloads.is_empty() {
            let message = format!("{flag} requires a workload: specify TYPE/NAME, such as deployment/web");
            return Err(CommandError::usage(message));
        }

        // A snapshot answers many reads from one list.
        let snapshot = session.filter(|_| workloads.len() > 1).map(Session::snapshot);
        let session = snapshot.as_ref().or(session);
        let reads = workloads.iter().map(async |workload| {
            Ok(if self.resources.is_set() {
                self.resources.to_set_values(workload, session).await
            } else {
                with_container_names(&self.set, workload, session).await
            })
        });

        let mut items = Vec::new();
        let mut errors = Vec::new();
        for (workload, values) in workloads.iter().zip(read_concurrently(reads).await?) {
            match values {
                Err(error) if self.selection.is_listed() && !error.is_failure() => errors.push((workload, error)),
                values => items.push(from_set(&values?, workload.clone())?),
            }
        }
        if items.is_empty() {
            return Err(errors.swap_remove(0).1);
        }
        for (workload, error) in &errors {
            warn(&[format!("{workload} in {} is left out: {:#}", workload.namespace, error.error)]);
        }
        Ok(Loaded { items, is_partial: !errors.is_empty() })
    }

    /// Skips an unusable VPA like an unusable entry of a list in a file, unless its workload is named.
    async fn load_own_vpas(
        &self,
        chosen: &[WorkloadRef],
        session: &Session,
    ) -> CommandResult<Loaded<LoadedRecommendation>> {
        let OwnVpas { listed, mut unusable } = vpas::load_own(&self.selection, chosen, session).await?;
        let is_partial = !listed.unread.is_empty();

        let needs_all = self.strict || !self.selection.names().is_empty();
        let fatal = if unusable.is_empty() || !(needs_all || listed.items.is_empty()) {
            None
        } else {
            Some(unusable.remove(0))
        };
        for error in &unusable {
            self.notifier()(format!("skipped: {:#}", error.error).into());
        }
        fatal.map_or(Ok(Loaded { items: listed.items, is_partial }), Err)
    }
}

/// What the user's `-f` would select in a suggested command. `None` if that could not read the files again.
pub(crate) async fn reusable_files(selection: &SelectionArgs, session: &Session) -> Option<Files> {
    let flags = selection.reusable_flags()?;
    let source = SourceArgs { quiet: true, validates_containers: true, ..SourceArgs::of(&selection.only_files()) };
    let loaded = source.read(&session.source_scope(), None).await.ok()?;
    Some(Files { flags, workloads: loaded.into_iter().map(|loaded| loaded.recommendation.workload).collect() })
}

fn no_source(workload: Option<&WorkloadRef>, namespace: &str) -> CommandError {
    let namespace = workload.map_or(namespace, |workload| &workload.namespace);
    let example = workload.map_or_else(|| "deployment/web".to_owned(), ToString::to_string);
    let plan = Suggestion::kapr("plan").operand(example).in_namespace(namespace);
    let plan = plan.with_flags(" --set app=requests.cpu=250m,limits.memory=256Mi");
    let recommend = workload.into_iter().fold(Suggestion::kapr("recommend"), Suggestion::operand);

    CommandError::usage("no recommendation was given: pass a file with -f, or values with --set")
        .hint(hint!["for example: ", plan])
        .hint(hint!["to compute values from usage history: ", recommend.in_namespace(namespace)])
}

impl RecommendationArgs {
    /// Loads at least one recommendation and resolves its policy from flags, file and defaults.
    pub(crate) async fn read(&self, scope: &SourceScope, session: Option<&Session>) -> CommandResult<Loaded<RunSpec>> {
        let flags = self.policy.patch();
        let delivery = Delivery::resize(flags.allow_one_way == Some(true));
        let source = SourceArgs { delivery, ..self.source.clone() };
        let Loaded { items, is_partial } = Box::pin(source.load(scope, session)).await?;
        let spec =
            |loaded: LoadedRecommendation| self.spec(loaded.recommendation, &loaded.policy, loaded.origin.to_string());
        Ok(Loaded { items: self.with_analysis_resolved(items.into_iter().map(spec).collect(), session)?, is_partial })
    }

    /// The flags override the source's `policy`.
    pub(crate) fn spec(&self, recommendation: Recommendation, policy: &PolicyPatch, origin: String) -> RunSpec {
        let flags = self.policy.patch();
        let request = Request { has_file_policy: *policy != PolicyPatch::default(), ..Request::default() };
        let sets_steps = [&flags, policy].iter().any(|patch| patch.steps.is_some() || patch.pause.is_some());
        let wants_default_checks = flags.verify.or(policy.verify).is_none();
        let policy = flags.apply_to(policy.apply_to(Policy::default()));
        let has_explicit_pace = sets_steps || policy.analysis.is_enabled();
        RunSpec { recommendation, policy, has_explicit_pace, wants_default_checks, origin, branch: None, request }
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

impl ResourceFlags {
    /// Converts the flags to `--set` values, one per container. Wildcards are matched against the pod template.
    pub(crate) async fn to_set_values(
        &self,
        workload: &WorkloadRef,
        session: Option<&Session>,
    ) -> CommandResult<Vec<String>> {
        let resources = self.resources().map_err(CommandError::usage)?;
        let has_wildcard = self.containers.is_empty() || self.containers.iter().any(|name| name.contains('*'));
        let containers = match session {
            _ if !has_wildcard => self.containers.clone(),
            Some(session) => {
                // Called only for its error, which reports a missing workload.
                session.workload(workload).await?;
                self.select(&names::containers(&session.connection, workload).await?).map_err(CommandError::usage)?
            }
            None => {
                return Err(CommandError::usage("this command cannot look up containers in a cluster")
                    .hint("name the container, for example: -c app"));
            }
        };
        Ok(containers.iter().map(|name| format!("{name}={resources}")).collect())
    }
}

/// The default namespace and context without connecting: `-n`, then the kubeconfig, then `default`. Without `-n`, an
/// unreadable kubeconfig is an error, because the namespace is part of the revision.
pub(crate) fn offline_source_scope(kube: &KubeFlags) -> CommandResult<SourceScope> {
    use crate::cluster::client::kubeconfig::{choose, context_namespace, load};
    let options = kube.connect_options();
    let selects_entry = options.context.is_some() || options.cluster.is_some() || options.user.is_some();
    let needs_kubeconfig = options.namespace.is_none();
    let loaded = load(&options, &environment::for_connections());
    let context_namespace = loaded.as_ref().ok().and_then(|loaded| context_namespace(loaded, &options));
    let selected = match loaded.map(|loaded| choose(&loaded, &options)) {
        // The kubeconfig cannot be loaded.
        Err(error) if needs_kubeconfig => return Err(error.into()),
        // It was loaded, but the selection by --context, --cluster or --user failed.
        Ok(Err(error)) if needs_kubeconfig && selects_entry => return Err(error.into()),
        // Ignore any other error: the namespace is then `-n` or `default`.
        result => result.ok().and_then(Result::ok),
    };
    let namespace = options
        .namespace
        .clone()
        .or(context_namespace)
        .or_else(|| environment::for_connections().pod_namespace())
        .unwrap_or_else(|| "default".to_owned());
    let context = options.context.clone().or_else(|| selected.and_then(|selected| selected.context));
    Ok(SourceScope { namespace, is_namespace_given: options.namespace.is_some(), context })
}
