//! The stages that `rollout`, `resume`, `rollback` and `abort` share: connect, preflight, confirm, execute.
//!
//! A command resolves its arguments to targets. One target has its own prompt, and `fleet` schedules several. Either
//! way, each passes through [`Target::preflight`] just before it starts.

mod confirm;
pub(crate) mod control;
pub(crate) mod dry_run;
pub(crate) mod execute;
pub(crate) mod recheck;
pub(crate) mod rollout;
mod takeover;

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;

use self::control::{ControlRequest, ControlTarget};
use crate::cli::args::fleet::FleetArgs;
use crate::cli::args::global::{KubeFlags, OutputFlags};
use crate::cli::args::rollout::RolloutArgs;
use crate::cli::session::Session;
use crate::cli::ui::progress;
use crate::cli::ui::streams::warn;
use crate::core::model::suggestion::{Hint, hint};
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::RunSpec;
use crate::core::preflight::consent::ConsentFlags;
use crate::core::preflight::hazards::Excuse;
use crate::core::record::evidence::problem::Problem;
use crate::core::record::journal::Confirmed;
use crate::core::record::run::outcome::StopReason;
use crate::core::rollout::fleet::{FleetMember, Waves};
use crate::core::rollout::intent::RunIntent;
use crate::engine::{RunRequest, Shutdown};
use crate::error::{CommandError, CommandResult, ErrorKind};
use crate::metrics::Metrics;
use crate::render::prompt::Prompt;
use crate::render::review::BranchReview;
use crate::render::rollout::view_model::Position;
use crate::workflows::credentials::Warn;

/// How much longer than `--timeout` a preflight may take, so that a short timeout still lets the run start.
const PREFLIGHT_GRACE: Duration = Duration::from_secs(30);

const WAVES_HINT: &str = "--waves takes contexts such as staging,eu, or shares of the workloads such as 10%,100%";

/// Drops repeated contexts. Refuses an empty name in a list, as in `staging,$UNSET`, which would add the current context.
fn distinct_contexts(contexts: &[Option<String>]) -> CommandResult<Vec<Option<String>>> {
    if contexts.len() > 1 && contexts.iter().flatten().any(String::is_empty) {
        return Err(CommandError::usage("--contexts has an empty name").hint("remove the extra comma"));
    }
    let mut seen = BTreeSet::new();
    Ok(contexts.iter().filter(|context| seen.insert(*context)).cloned().collect())
}

/// The clusters that a command works on.
pub(crate) struct Clusters {
    pub sessions: Vec<Session>,
    /// Whether a requested cluster was skipped.
    pub is_partial: bool,
}

/// The part of the requested clusters that a command has targets for.
pub(crate) struct Coverage {
    /// The contexts whose workloads are known.
    pub reached: Vec<String>,
    /// For a plan of a branch, its decisions in each of them.
    pub reviews: Vec<BranchReview>,
    /// Whether a requested cluster, namespace or workload was skipped.
    pub is_partial: bool,
    /// The source may have values for which there is no target, which even a plan reports.
    pub has_unread_values: bool,
}

impl Clusters {
    pub(crate) fn coverage(&self) -> Coverage {
        let reached = self.sessions.iter().filter_map(|session| session.connection.context.clone());
        Coverage {
            reached: reached.collect(),
            reviews: Vec::new(),
            is_partial: self.is_partial,
            has_unread_values: false,
        }
    }

    /// Connects to the contexts of a fleet, or else to the current context. Skips clusters without in-place resize.
    pub(crate) async fn connect(
        fleet: Option<&FleetArgs>,
        kube: &KubeFlags,
        output: &OutputFlags,
        verb: &str,
    ) -> CommandResult<Self> {
        let mut clusters = match fleet {
            None => Self::single(Session::open(kube, output, verb).await?),
            Some(fleet) => match Self::connect_contexts(&fleet.contexts(), kube, output, verb).await {
                Err(error) if matches!(fleet.waves, Some(Waves::Contexts(_))) => return Err(error.hint(WAVES_HINT)),
                opened => opened?,
            },
        };
        // A single cluster fails with its own error instead of being skipped.
        if let [only] = &clusters.sessions[..] {
            only.require_resize_support()?;
        }
        let connected = clusters.sessions.len();
        clusters.sessions.retain(|session| {
            let context = session.connection.context.as_deref();
            session.require_resize_support().inspect_err(|error| warn_skipped(context, error)).is_ok()
        });
        if clusters.sessions.is_empty() {
            return Err(CommandError::refused("none of these clusters can resize pods in place"));
        }
        clusters.is_partial |= clusters.sessions.len() < connected;
        Ok(clusters)
    }

    pub(crate) fn start_informers(&self, targets: &[Target<'_>]) {
        for session in &self.sessions {
            let in_cluster = targets.iter().filter(|target| std::ptr::eq(target.session, session));
            session.start_informers(in_cluster.map(Target::workload));
        }
    }

    pub(crate) fn single(session: Session) -> Self {
        Self { sessions: vec![session], is_partial: false }
    }

    /// Connects to all contexts concurrently and skips the unreachable ones. `None` is the current context. Unlike
    /// [`Self::connect`], does not require in-place resize.
    pub(crate) async fn connect_contexts(
        contexts: &[Option<String>],
        kube: &KubeFlags,
        output: &OutputFlags,
        verb: &str,
    ) -> CommandResult<Self> {
        let contexts = distinct_contexts(contexts)?;
        let open = |context: &Option<String>| {
            let kube = KubeFlags { context: context.clone().or_else(|| kube.context.clone()), ..kube.clone() };
            async move { Session::open(&kube, output, verb).await }
        };
        let (mut sessions, mut failed) = (Vec::new(), Vec::new());
        let open_all = join_all(contexts.iter().map(open));
        let results = progress::during(Session::mode_of(output), "connecting", None, open_all).await;
        for (context, result) in contexts.iter().zip(results) {
            match result {
                Ok(session) => {
                    session.connection.enable_response_cache();
                    sessions.push(session);
                }
                Err(error) => failed.push((context, error)),
            }
        }
        if sessions.is_empty() {
            let (_, first_error) = failed.swap_remove(0);
            return Err(first_error);
        }
        for (context, error) in &failed {
            warn_skipped(context.as_deref(), error);
        }
        Ok(Self { sessions, is_partial: !failed.is_empty() })
    }
}

pub(crate) fn warn_skipped(context: Option<&str>, error: &CommandError) {
    let message = hint![format!("skipped context {}: ", context.unwrap_or("none")), error.message()];
    warn(&[message]);
}

/// One operation on one workload in one cluster.
pub(crate) struct Target<'a> {
    pub session: &'a Session,
    pub operation: Operation<'a>,
    /// How long the survey of a fleet has taken for it, which counts toward the time limit of its preflight.
    pub survey_time: Duration,
    pub setting: Setting,
}

/// Where a target's run is shown.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Setting {
    Alone,
    InSequence(Position),
    /// The fleet's view owns the terminal, and its plan and result have the notices and caveats.
    OnBoard,
}

pub(crate) enum Operation<'a> {
    Rollout(&'a RolloutArgs, Box<RunSpec>),
    Control(ControlRequest<'a>, ControlTarget),
}

/// The result of preflight checks that did not refuse the operation.
pub(crate) enum Preflight {
    Ready(Box<Prepared>),
    /// Every eligible pod already has the values.
    Unchanged,
    /// Like `Unchanged`, but pods are not ready with them.
    Unhealthy(Problem),
    /// A file has selected a workload that has nothing to resize, for this reason.
    LeftOut(&'static str),
    /// There is no run to act on: an error for a single workload, a success in a fleet.
    NothingToDo(CommandError),
}

/// An operation that awaits confirmation.
pub(crate) struct Prepared {
    pub request: RunRequest,
    pub metrics: Option<Box<dyn Metrics>>,
    pub prompt: Prompt,
    /// Appended to the prompt, or printed if `--yes` skips it.
    pub warnings: Vec<Hint>,
    /// It only ends the run in the record, which needs no confirmation.
    pub changes_nothing: bool,
}

impl Prepared {
    /// The user has agreed to an earlier preflight, so a raise since then must not count as confirmed.
    fn confirm_as_of(&mut self, earlier: Option<&Confirmed>) {
        if let (RunIntent::Start(started), Some(earlier)) = (&mut self.request.intent, earlier)
            && let Some(own) = &mut started.confirmed
        {
            *own = Confirmed { heaps: std::mem::take(&mut own.heaps), ..earlier.clone() };
        }
    }

    /// Refuses a run that lacks a check of the plan that the user agreed to, or that has a hazard which the plan lacked.
    pub(crate) fn into_planned(mut self, member: Option<&FleetMember>) -> CommandResult<Self> {
        let Some(member) = member else { return Ok(self) };
        self.confirm_as_of(member.confirmed.as_ref());

        let RunIntent::Start(started) = &mut self.request.intent else { return Ok(self) };
        started.contested_nodes.clone_from(&member.contested_nodes);
        let workload = &self.request.workload.reference;
        let mut forced = self.request.hazards.iter().filter(|hazard| hazard.excuse == Some(Excuse::Forced));
        let unplanned = forced.find(|hazard| !hazard.is_covered_by(&member.overrides));

        let message = match (unplanned, member.checks.lost_by(started)) {
            (Some(hazard), _) => {
                format!("--force does not cover a hazard of {workload} that the plan lacked: {hazard}")
            }
            (None, Some(gap)) => format!("a planned check of {workload} is no longer possible: {gap}"),
            (None, None) => return Ok(self),
        };
        Err(CommandError::refused(message).hint("run the command again for a new plan"))
    }
}

impl<'a> Target<'a> {
    pub(crate) const fn new(session: &'a Session, operation: Operation<'a>) -> Self {
        Self { session, operation, survey_time: Duration::ZERO, setting: Setting::Alone }
    }

    pub(crate) fn rollout(session: &'a Session, args: &'a RolloutArgs, spec: RunSpec) -> Self {
        Self::new(session, Operation::Rollout(args, Box::new(spec)))
    }

    pub(crate) fn spec(&self) -> Option<&RunSpec> {
        match &self.operation {
            Operation::Rollout(_, spec) => Some(spec),
            Operation::Control(..) => None,
        }
    }

    pub(crate) fn workload(&self) -> &WorkloadRef {
        match &self.operation {
            Operation::Rollout(_, spec) => &spec.recommendation.workload,
            Operation::Control(_, target) => &target.workload,
        }
    }

    pub(crate) const fn consent(&self) -> ConsentFlags {
        match &self.operation {
            Operation::Rollout(args, _) => ConsentFlags { yes: args.yes, supersede: args.supersede },
            Operation::Control(request, _) => request.consent(),
        }
    }

    /// `--timeout`, which each run has in full.
    pub(crate) const fn timeout(&self) -> Option<Duration> {
        match &self.operation {
            Operation::Rollout(args, _) => args.timeout,
            Operation::Control(request, _) => request.args.timeout,
        }
    }

    /// Stops a preflight that begins now.
    pub(crate) fn preflight_shutdown(&self, command: &Shutdown) -> Shutdown {
        command
            .child(self.timeout().map(|limit| limit.saturating_add(PREFLIGHT_GRACE).saturating_sub(self.survey_time)))
    }

    pub(crate) fn stopped_in_preflight(&self, reason: StopReason) -> CommandError {
        let cause = if reason == StopReason::TimedOut { "--timeout expired" } else { "interrupted" };
        let message = format!("{cause} before {} was changed", self.workload());
        CommandError::from_message(ErrorKind::Stopped(reason), message)
    }

    pub(crate) async fn preflight(&self, warn: Warn<'_>) -> CommandResult<Preflight> {
        match &self.operation {
            Operation::Rollout(args, spec) => rollout::preflight(self.session, args, spec, self.setting, warn).await,
            Operation::Control(request, target) => Box::pin(request.preflight(self.session, target, warn)).await,
        }
    }
}
