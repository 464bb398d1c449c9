//! The connection, clients, identity and output settings of a command.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::stream::{StreamExt as _, TryStreamExt as _, iter};
use jiff::{SignedDuration, Timestamp};
use tokio::sync::Semaphore;

use crate::cli::args::global::{KubeFlags, OutputFlags, OutputFormat};
use crate::cli::environment::{self, Scope, Stream, is_env_set};
use crate::cli::ui::printer::document;
use crate::cli::ui::progress;
use crate::cli::ui::screen::Screen;
use crate::cli::ui::streams::{
    notice, print, print_wrapped, say, stderr_columns, stderr_size, stdout_columns, warn, write_stderr_verbatim,
};
use crate::cli::ui::terminal::Terminal;
use crate::clock::{Clock, CorrectedClock};
use crate::cluster::KubeCluster;
use crate::cluster::client::connection::{Connection, Invocation};
use crate::cluster::client::middleware::{Hook, Hooks, RequestTrace};
use crate::cluster::discovery::{ServerVersion, server_version};
use crate::cluster::failure_log::FailureLog;
use crate::cluster::resources::workloads;
use crate::core::base::exit::Exit;
use crate::core::model::recommendation::Recommendation;
use crate::core::model::resources::ResourceKey;
use crate::core::model::suggestion::{Hint, Suggestion, hint};
use crate::core::model::workload::{WorkloadKind, WorkloadRef, WorkloadView};
use crate::core::preflight::PreflightReport;
use crate::core::record::journal::{Entry, Record};
use crate::core::record::stored_text::policy_warnings;
use crate::engine::hazards::SharedHistory;
use crate::engine::preflight::PreflightRunner;
use crate::engine::{AppendResult, InFlightByNode, Journal, ProcessIdentity, StatusReader};
use crate::error::{CommandError, CommandResult, ErrorKind};
use crate::metrics::PrometheusClients;
use crate::render::connection_flags::ConnectionFlags;
use crate::render::format::document::Document;
use crate::render::format::json::FailureSource;
use crate::render::prompt::Prompt;
use crate::render::rollout::caveats::Detail;
use crate::render::rollout::checks;
use crate::render::term::diagnostic::{Diagnostic, Said};
use crate::render::term::mode::{Mode, OutputFlag, Progress, TerminalEnv, resolve};
use crate::render::term::text::sanitize;
use crate::render::{Reporter, Streams};
use crate::source::SourceScope;
use crate::store::{KubeStore, RecordOwner, StoreError};

#[derive(Clone)]
pub struct Session {
    pub connection: Connection,
    pub cluster: KubeCluster,
    pub store: KubeStore,
    pub clock: CorrectedClock,
    /// The identity under which this process holds leases and writes records.
    pub process: ProcessIdentity,
    pub version: ServerVersion,
    pub output: OutputFlags,
    /// The flags, such as `--context`, to add to suggested commands so that they reach this cluster.
    pub connection_flags: ConnectionFlags,
    /// The namespace was named with `-n`.
    is_namespace_given: bool,
    /// The command must write nothing, not even to a record.
    pub is_read_only: bool,
    /// `--field-manager`.
    pub field_manager: String,
    /// Resizes in flight across all runs in this cluster.
    pub in_flight: Arc<InFlightByNode>,
    /// The cluster runs inside this process, as in `demo`, so an interrupted run cannot be resumed.
    pub is_embedded: bool,
    query_permits: Arc<Semaphore>,
    prometheus: Arc<PrometheusClients>,
    history: Arc<SharedHistory>,
    pub(crate) terminal: Terminal,
}

/// The minimum verbosity at which every request is logged, as in kubectl.
const TRACE_VERBOSITY: u8 = 6;

/// The number of workloads that a command reads concurrently.
pub(crate) const CONCURRENT_READS: usize = 16;

/// With at least this many workloads, shared informers are cheaper than a watch for each.
const INFORMER_THRESHOLD: usize = 20;

/// Without informers, each held workload is read every second, for minutes.
const HOLD_INFORMER_THRESHOLD: usize = 3;

/// Bounds the retries on write conflicts.
const MAX_WRITE_ATTEMPTS: usize = 10;

impl Session {
    pub(crate) fn status_reader(&self) -> StatusReader<'_, KubeStore> {
        StatusReader {
            cluster: &self.cluster,
            store: &self.store,
            clock: &self.clock,
            server_minor: self.version.minor,
        }
    }

    /// Connects and reads the server version.
    pub async fn open(kube: &KubeFlags, output: &OutputFlags, verb: &str) -> CommandResult<Self> {
        progress::during(Self::mode_of(output), "connecting", None, Self::connect(kube, output, verb)).await
    }

    async fn connect(kube: &KubeFlags, output: &OutputFlags, verb: &str) -> CommandResult<Self> {
        let environment = environment::current();
        let process = environment.identity();
        let terminal = Terminal::default();
        let invocation = Invocation {
            command: format!("kubectl kapr {verb}"),
            // The random suffix of the identity, which is unique to this process.
            session: process.identity.rsplit(':').next().unwrap_or_default().to_owned(),
            hooks: client_hooks(output.verbosity_level(), terminal.clone()),
        };
        let connection = Connection::open(kube.connect_options(), environment::for_connections(), invocation).await?;
        let version = server_version(&connection.read).await.map_err(|failure| {
            CommandError::from(failure).hint(hint![
                "run `",
                Suggestion::kubectl("cluster-info"),
                "` to check whether kubectl can reach this server"
            ])
        })?;
        let clock =
            CorrectedClock { local: environment.clone(), correction: connection.clock_skew().unwrap_or_default() };
        Ok(Self {
            cluster: KubeCluster::new(&connection, &kube.field_manager),
            store: KubeStore::new(&connection, &kube.field_manager).with_clock(move || environment.now()),
            clock,
            process,
            version,
            output: output.clone(),
            connection_flags: kube.connection_flags(),
            is_namespace_given: kube.namespace.is_some(),
            is_read_only: kube.is_read_only,
            field_manager: kube.field_manager.clone(),
            connection,
            in_flight: Arc::default(),
            is_embedded: false,
            query_permits: Arc::clone(&Scope::current().query_permits),
            prometheus: Arc::clone(&Scope::current().prometheus),
            history: Arc::default(),
            terminal,
        })
    }

    /// A session that reads each namespace once, to decide about many workloads. No run may use it.
    pub(crate) fn snapshot(&self) -> Self {
        if self.connection.is_snapshot {
            return self.clone();
        }
        let connection = self.connection.snapshot();
        let cluster = KubeCluster::new(&connection, &self.field_manager);
        Self { connection, cluster, store: self.store.without_informers(), ..self.clone() }
    }

    /// Like [`Self::snapshot`], for workloads that the command only looks at.
    pub(crate) fn read_only_snapshot(&self) -> Self {
        Self { is_read_only: true, ..self.snapshot() }
    }

    pub(crate) fn server_clock(&self) -> ServerClock {
        ServerClock { local: Arc::clone(&self.clock.local), connection: self.connection.clone() }
    }

    /// The default namespace and context for loading recommendations.
    pub(crate) fn source_scope(&self) -> SourceScope {
        let Connection { namespace, context, .. } = &self.connection;
        SourceScope {
            namespace: namespace.clone(),
            is_namespace_given: self.is_namespace_given,
            context: context.clone(),
        }
    }

    pub fn preflight(&self) -> PreflightRunner<'_> {
        PreflightRunner {
            connection: &self.connection,
            cluster: &self.cluster,
            store: &self.store,
            clock: &self.clock,
            version: &self.version,
            operator: &self.process.operator,
            field_manager: &self.field_manager,
            is_read_only: self.is_read_only,
            query_permits: &self.query_permits,
            prometheus: &self.prometheus,
            history: &self.history,
        }
    }

    /// Lets the workloads of a command share the queries for their hazards.
    pub(crate) fn expect_histories<'a>(&self, workloads: impl IntoIterator<Item = &'a WorkloadRef>) {
        for workload in workloads {
            self.history.expect(workload, ResourceKey::ALL.into());
        }
    }

    /// Like [`Self::expect_histories`], for values that are known.
    pub(crate) fn expect_history_of(&self, recommendation: &Recommendation) {
        let keys = recommendation.containers().settings().map(|value| value.slot.key);
        self.history.expect(&recommendation.workload, keys.collect());
    }

    /// Starts the node informer if there are many workloads, and shared informers in each namespace that has many.
    pub(crate) fn start_informers<'a>(&self, workloads: impl Iterator<Item = &'a WorkloadRef>) {
        let workloads = workloads.collect::<Vec<_>>();
        if workloads.len() >= INFORMER_THRESHOLD {
            self.cluster.enable_node_informer(workloads.len());
        }
        self.start_namespace_informers(workloads.into_iter());
    }

    /// Like [`Self::start_informers`], for a command that reads no nodes.
    pub(crate) fn start_namespace_informers<'a>(&self, workloads: impl Iterator<Item = &'a WorkloadRef>) {
        self.start_informers_in(namespaces_with(INFORMER_THRESHOLD, workloads));
    }

    /// Like [`Self::start_informers`], already for a few workloads in a namespace: for holds, and for `--keep-going`.
    pub(crate) fn start_hold_informers<'a>(&self, workloads: impl Iterator<Item = &'a WorkloadRef>) {
        self.start_informers_in(namespaces_with(HOLD_INFORMER_THRESHOLD, workloads));
    }

    fn start_informers_in(&self, namespaces: Vec<&str>) {
        for namespace in namespaces {
            self.store.start_informer(namespace);
            self.cluster.start_informers(namespace);
        }
    }

    /// Like [`Self::start_informers`], for a command that reads only the workloads and their pods.
    pub(crate) fn start_pod_informers<'a>(&self, workloads: impl Iterator<Item = &'a WorkloadRef>) {
        for namespace in namespaces_with(INFORMER_THRESHOLD, workloads) {
            self.cluster.start_informers(namespace);
        }
    }

    /// The workload, if it exists. Unless the session is read-only, this may also mark its last run as persisted.
    pub(crate) async fn find_workload(&self, reference: &WorkloadRef) -> CommandResult<Option<WorkloadView>> {
        Ok(self.preflight().find_and_mark_persisted(reference).await?)
    }

    /// The workloads that roll out a pod template and match a label selector, in one namespace or in all.
    pub(crate) async fn list_workloads(
        &self,
        namespace: Option<&str>,
        selector: &str,
    ) -> CommandResult<Vec<WorkloadRef>> {
        let (built_in, rollouts) = tokio::join!(
            self.cluster.list_workloads(namespace, selector),
            workloads::list(&self.connection.read, WorkloadKind::Rollout, namespace, selector)
        );
        let mut all = built_in?;
        all.extend(rollouts.unwrap_or_default());
        all.sort_by(|a, b| (&a.namespace, a).cmp(&(&b.namespace, b)));
        Ok(all)
    }

    /// Fails if the workload does not exist.
    pub async fn workload(&self, reference: &WorkloadRef) -> CommandResult<WorkloadView> {
        Ok(self.preflight().workload(reference).await?)
    }

    /// The workload's record, from the informer if there is one.
    pub async fn record(&self, workload: &WorkloadView) -> Result<Record, StoreError> {
        Ok(self.store.get_cached(&RecordOwner::of(workload)).await?.record)
    }

    pub async fn journal(&self, workload: &WorkloadView) -> Result<Journal, StoreError> {
        Journal::open(&self.store, RecordOwner::of(workload), &self.process.operator).await
    }

    /// Appends an entry that needs no lease. `build_entry` is called again after each conflict, and returns `None` to
    /// write nothing. The result is what was written.
    pub(crate) async fn append_entry<T: Clone + Into<Entry>>(
        &self,
        workload: &WorkloadView,
        mut build_entry: impl FnMut(&Record) -> CommandResult<Option<T>>,
    ) -> CommandResult<Option<T>> {
        for _ in 0..MAX_WRITE_ATTEMPTS {
            let mut journal = self.journal(workload).await?;
            let Some(entry) = build_entry(&journal.record)? else { return Ok(None) };
            if journal.append(&self.store, vec![entry.clone().into()], self.clock.now(), |_| {}).await?
                == AppendResult::Done
            {
                warn(journal.take_redaction_warning().as_slice());
                return Ok(Some(entry));
            }
        }
        let message = format!("the record of {} keeps changing; try again", workload.reference);
        Err(CommandError::from_message(ErrorKind::Unexpected, message))
    }

    /// Refuses a server that has no in-place resize.
    pub(crate) fn require_resize_support(&self) -> CommandResult<()> {
        if self.version.supports_resize() {
            return Ok(());
        }
        let message =
            format!("the API server is {}: in-place resize needs Kubernetes 1.33 or newer", self.version.git_version);
        Err(CommandError::refused(message))
    }

    /// Prints warnings about this cluster. Commands that they suggest get its context, even with `--contexts`.
    pub(crate) fn warn(&self, warnings: &[impl Into<Hint> + Clone]) {
        say(warnings.iter().map(|warning| self.warning(warning.clone())));
    }

    pub(crate) fn warning(&self, message: impl Into<Hint>) -> Diagnostic {
        Diagnostic::warning(self.connection_flags.line(message))
    }

    /// Prints the result for a workload that needs no run: a line, or a `Notice` with `-o json`.
    pub(crate) fn print_notice(&self, message: &str) -> CommandResult<()> {
        match self.mode().output {
            OutputFlag::Text => print_wrapped(&format!("{}\n", sanitize(message))),
            OutputFlag::Json => print(&format!("{}\n", notice(message))),
        }
    }

    /// Prints a prompt as the result of a dry run.
    pub(crate) fn print_preview(&self, prompt: &Prompt) -> CommandResult<()> {
        match self.mode().output {
            OutputFlag::Text => print(&prompt.render(stdout_columns()))?,
            OutputFlag::Json => self.print_notice(&prompt.to_string())?,
        }
        self.print_notice("dry run: nothing was changed")
    }

    /// Prints a line that suggests a command for this cluster.
    pub(crate) fn suggest(&self, hint: Hint) {
        say([Diagnostic::info(self.connection_flags.hint_line(hint))]);
    }

    /// The output mode, from the flags and the environment.
    pub fn mode(&self) -> Mode {
        Self::mode_of(&self.output)
    }

    pub(crate) fn mode_of(output: &OutputFlags) -> Mode {
        let term = environment::current().variable("TERM").and_then(|term| term.into_string().ok());
        let environment = TerminalEnv {
            stdout_is_tty: environment::is_terminal(Stream::Stdout),
            stderr_is_tty: environment::is_terminal(Stream::Stderr),
            is_ci: is_env_set("CI"),
            term: term.as_deref(),
            no_color: environment::current().variable("NO_COLOR").is_some(),
            logs_to_stderr: output.verbosity_level() > 0,
            has_ansi_console: anstyle_query::windows::enable_ansi_colors() == Some(true),
        };
        let format = if output.output == OutputFormat::Json { OutputFlag::Json } else { OutputFlag::Text };
        resolve(environment, output.progress, format, output.color)
    }

    pub fn screen<E: 'static>(&self, reporter: impl FnOnce(Mode, Streams) -> Box<dyn Reporter<E>>) -> Screen<E> {
        Screen::new(reporter(self.mode(), self.streams()), self.clock.clone()).embedded(self.is_embedded)
    }

    pub(crate) fn is_wide(&self) -> bool {
        self.output.output.name() == "wide"
    }

    /// What the run of a plan would not check. A program that reads JSON gets all of it.
    pub(crate) fn caveats(&self, report: &PreflightReport) -> Vec<Diagnostic> {
        let is_full = self.is_wide() || self.mode().output == OutputFlag::Json;
        checks::notes_of_plan(report, Detail::new(is_full, stderr_columns()))
    }

    pub(crate) fn streams(&self) -> Streams {
        Streams {
            stdout: environment::current().stdout(),
            stdout_columns: stdout_columns(),
            said: if environment::is_terminal(Stream::Stdout) {
                Scope::current().said.clone()
            } else {
                Said::default()
            },
            stderr: match self.mode().progress {
                Progress::Live => Box::new(self.terminal.clone()),
                _ => environment::current().stderr(),
            },
            size: Box::new(stderr_size),
            watching: false,
            is_wide: self.is_wide(),
            flags: self.connection_flags.clone(),
            failures: failure_source(self.connection.failures().clone()),
        }
    }
}

/// Awaits a bounded number of reads at a time, and returns their results in order.
pub(crate) async fn read_concurrently<T>(
    reads: impl IntoIterator<Item = impl Future<Output = CommandResult<T>>>,
) -> CommandResult<Vec<T>> {
    iter(reads).map(Box::pin).buffered(CONCURRENT_READS).try_collect().await
}

/// The namespaces that have at least this many of the workloads.
fn namespaces_with<'a>(at_least: usize, workloads: impl Iterator<Item = &'a WorkloadRef>) -> Vec<&'a str> {
    let mut counts = BTreeMap::<_, usize>::new();
    for workload in workloads {
        *counts.entry(workload.namespace.as_str()).or_default() += 1;
    }
    counts.retain(|_, count| *count >= at_least);
    counts.into_keys().collect()
}

fn client_hooks(verbosity: u8, terminal: Terminal) -> Hooks {
    let scope = Scope::current();
    let warning: Hook<str> = Arc::new(move |text| scope.enter(|| warn(&[policy_warnings::parse(text)])));
    let scope = Scope::current();
    let request: Hook<RequestTrace> =
        Arc::new(move |trace| scope.enter(|| write_stderr_verbatim(&format!("{trace}\n"))));
    let plugin: Hook<bool> = Arc::new(move |is_running| {
        progress::clear();
        terminal.set_suspended(*is_running);
    });
    let request = (verbosity >= TRACE_VERBOSITY).then_some(request);
    Hooks { warning: Some(warning), request, plugin: Some(plugin), failures: Scope::current().failures.clone() }
}

/// The precision of a clock skew estimate from a single response.
const SKEW_PRECISION: SignedDuration = SignedDuration::from_secs(3);

/// The API server's time, for timestamps that it validates. Unlike `Session::clock`, it uses the latest skew estimate,
/// so it follows clock changes in a long-running process.
#[derive(Clone)]
pub(crate) struct ServerClock {
    local: Arc<dyn Clock>,
    connection: Connection,
}

impl Clock for ServerClock {
    fn now(&self) -> Timestamp {
        // Ignore a small skew: it may only be latency, and the server rejects a timestamp corrected into the future.
        let skew = self.connection.clock_skew().filter(|skew| skew.abs() >= SKEW_PRECISION);
        CorrectedClock { local: Arc::clone(&self.local), correction: skew.unwrap_or_default() }.now()
    }
}

fn failure_source(log: FailureLog) -> FailureSource {
    FailureSource::new(move || log.failures())
}

/// The flags for a suggestion that concerns any of these clusters. With several, the context is a placeholder.
pub(crate) fn shared_flags(sessions: &[Session]) -> ConnectionFlags {
    match sessions {
        [] => ConnectionFlags::default(),
        [only] => only.connection_flags.clone(),
        [first, ..] => first.connection_flags.for_any_context(),
    }
}

/// Prints `value` in the selected format, or `text` for table formats. `text` receives whether `-o wide` is set and the
/// terminal width. If there is nothing to show, `text` must say so on stderr and return an empty string.
pub(crate) fn show<'a, D: Into<Document<'a>>>(
    session: &Session,
    value: impl FnOnce() -> D,
    text: impl FnOnce(bool, usize) -> String,
) -> CommandResult {
    let format = &session.output.output;
    let output = document(format, value)?.unwrap_or_else(|| text(format.name() == "wide", stdout_columns()));
    print(&output)?;
    Ok(Exit::Done)
}
