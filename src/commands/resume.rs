//! `kubectl kapr resume`, `rollback` and `abort`: go on with, undo, or leave a run that is in the record.

use std::time::Duration;

use clap::Args;

use super::analysis_flags::PrometheusFlags;
use super::conduct::{Task, conduct};
use super::confirm::agree;
use super::flags::{KubeFlags, OutputFlags};
use super::fleet::{FleetArgs, run_on_run};
use super::formats;
use super::session::{Session, warn};
use super::workload_arg::parse;
use crate::core::admission::can_roll_back;
use crate::core::before::LackOf;
use crate::core::consent::{Agreed, Consent};
use crate::core::exit::Exit;
use crate::core::journal::{Entry, Fate, Record, Run, Stage};
use crate::core::preemption::WayBack;
use crate::core::rollout::cause::Cause;
use crate::core::rollout::observation::Command;
use crate::core::rollout::outcome::Ending;
use crate::core::status::command;
use crate::core::workload::{WorkloadRef, WorkloadView};
use crate::engine::before::rights_to_run;
use crate::error::{CommandError, CommandResult};
use crate::metrics::Metrics;
use crate::render::text::plural;
use crate::render::wording::{changes, changes_back};
use crate::store::Subject;

/// Go on with an interrupted run, from where the record says it stands
///
/// Works from any machine that reaches the cluster. Steps that were passed are not repeated.
#[derive(Args, Clone, Debug)]
pub struct ResumeArgs {
    #[command(flatten)]
    pub on: OnRun,
    /// Take the step that is analysed as passed and go on with the next one
    #[arg(long)]
    pub skip_analysis: bool,
    #[command(flatten)]
    pub prometheus: PrometheusFlags,
}

/// Put every pod that the last run touched back to what it had before
///
/// Also after a run that was validated. Done when every pod was seen back at its old values.
#[derive(Args, Clone, Debug)]
#[command(after_help = super::examples::ROLLBACK)]
pub struct RollbackArgs {
    #[command(flatten)]
    pub on: OnRun,
    /// Take the room back also where the scheduler ends pods of lower priority for it (Kubernetes 1.38)
    #[arg(long)]
    pub allow_preemption: bool,
}

/// Stop a run for good and leave its pods as they are
///
/// Pods that have the new values keep them until they are replaced. What a pod asks for and was not given is taken back.
#[derive(Args, Clone, Debug)]
pub struct AbortArgs {
    #[command(flatten)]
    pub on: OnRun,
}

#[derive(Args, Clone, Debug)]
pub struct OnRun {
    /// The workload, as TYPE/NAME or TYPE NAME, or several; types are deployment, statefulset, daemonset, replicaset, job and rollout
    #[arg(value_name = "TYPE/NAME", required_unless_present = "filename", add = clap_complete::ArgValueCompleter::new(super::candidates::workloads))]
    pub workload: Vec<String>,
    /// All workloads that this file, directory, URL or - has recommendations for; may be repeated
    #[arg(short, long, value_name = "FILE")]
    pub filename: Vec<String>,
    /// Look into the folders of a directory given with -f too
    #[arg(short = 'R', long, requires = "filename")]
    pub recursive: bool,
    /// Take over from an operator who is working on the workload
    #[arg(long)]
    pub supersede: bool,
    /// Stop after this long; the run can be resumed
    #[arg(long, value_name = "DURATION", value_parser = crate::core::policy::parse_timeout)]
    pub timeout: Option<Duration>,
    /// Do not ask
    #[arg(short, long)]
    pub yes: bool,
    #[command(flatten)]
    pub fleet: FleetArgs,
}

impl OnRun {
    /// Whether several workloads are meant, or may be.
    pub fn is_fleet(&self) -> bool {
        let is_one = matches!(&self.workload[..], [_] | [_, _]) && parse(&self.workload, "default").is_ok();
        self.fleet.is_asked() || !self.filename.is_empty() || !is_one && self.workload.len() > 1
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verb {
    Resume,
    RollBack,
    Abort,
}

impl Verb {
    /// As a sentence begins with it.
    const fn title(self) -> &'static str {
        match self {
            Self::Resume => "Resume",
            Self::RollBack => "Roll back",
            Self::Abort => "Abort",
        }
    }

    /// As it is typed.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Resume => "resume",
            Self::RollBack => "rollback",
            Self::Abort => "abort",
        }
    }

    /// What is done to so many pods of so many workloads.
    pub const fn deed_of_many(self) -> &'static str {
        match self {
            Self::Resume => "Go on with",
            Self::RollBack => "Roll back",
            Self::Abort => "End the runs on",
        }
    }

    /// To how many pods of the run it does what.
    pub fn does(self, run: &Run) -> (usize, Vec<String>) {
        let before = run.baseline_blocks();
        match self {
            Self::Abort => (touched(run), Vec::new()),
            Self::Resume if !undoes(run) => (run.started.eligible, changes(&run.started.target, &before, "→")),
            Self::RollBack | Self::Resume => (touched(run), changes_back(&run.started.target, &before, "→")),
        }
    }
}

/// Pods that the run has changed and that are still its own.
fn touched(run: &Run) -> usize {
    run.intents.values().filter(|intent| intent.fate != Fate::Foreign).count()
}

const fn undoes(run: &Run) -> bool {
    matches!(run.stage, Stage::RollingBack { keeps: false, .. })
}

/// What not all of the verbs take.
#[derive(Clone, Copy, Debug, Default)]
pub struct Going<'a> {
    pub allow_preemption: bool,
    pub prometheus: Option<&'a PrometheusFlags>,
    pub skip_analysis: bool,
}

/// What was asked for on the command line.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    pub verb: Verb,
    pub on: &'a OnRun,
    pub going: Going<'a>,
}

/// A run that can be acted on, and what has to be known before.
pub struct Found {
    workload: WorkloadView,
    pub run: Run,
    asked: Asked,
    metrics: Option<Box<dyn Metrics>>,
    /// What a person should know.
    pub notes: Vec<String>,
}

pub enum Looked {
    Found(Box<Found>),
    /// There is nothing to do, and why.
    Idle(CommandError),
}

pub async fn run(request: Request<'_>, kube: &KubeFlags, output: &OutputFlags) -> CommandResult {
    formats::expect(&output.output, request.verb.word())?;
    if request.on.is_fleet() {
        return run_on_run(request, kube, output).await;
    }
    let session = &Session::open(kube, output, request.verb.word()).await?;
    session.expect_resize()?;
    let reference = parse(&request.on.workload, &session.connection.namespace)?;
    expect_rights(session, &reference.namespace).await?;
    let found = match look(session, request, session.workload(&reference).await?).await? {
        Looked::Found(found) => found,
        Looked::Idle(why) => return Err(why),
    };
    if request.on.yes {
        warn(&found.notes);
    }
    let question = format!(
        "{} run {} (revision {}) of {reference} in namespace {} of context {}: {}.{}",
        request.verb.title(),
        found.run.started.run,
        found.run.started.revision,
        reference.namespace,
        session.connection.context.as_deref().unwrap_or("none"),
        deed(request.verb, &found.run),
        found.notes.iter().map(|note| format!(" Note: {note}.")).collect::<Vec<_>>().concat()
    );
    let consent = Consent { yes: request.on.yes, supersede: request.on.supersede };
    let agreed = agree(session, &found.workload, &question, consent).await?;
    if agreed == Agreed::No {
        return Ok(Exit::Done);
    }
    conduct(session, found.task(session, request, agreed)).await
}

/// Who lacks a right is told of all that are missing, and not of the first one that is needed.
pub async fn expect_rights(session: &Session, namespace: &str) -> CommandResult<()> {
    Ok(session.before().expect(namespace, &rights_to_run(), LackOf::Work).await?)
}

/// Finds the run that the verb is about.
pub async fn look(session: &Session, request: Request<'_>, workload: WorkloadView) -> CommandResult<Looked> {
    let Request { verb, going, .. } = request;
    let reference = &workload.reference;
    let record = session.store.glance(&Subject::of(&workload)).await?.record;
    let run = match fit(verb, &record, reference) {
        Err(why) if is_idle(verb, &record) => return Ok(Looked::Idle(why)),
        run => run?.clone(),
    };
    let skips = if going.skip_analysis { Some(analysed_step(&run, reference)?) } else { None };
    let metrics = if verb == Verb::Resume { metrics(session, &run, reference, going)? } else { None };
    let notes = if verb == Verb::RollBack { way_back(session, &workload, &run, going).await? } else { Vec::new() };
    let asked = Asked { run: run.started.run, skips };
    Ok(Looked::Found(Box::new(Found { workload, run, asked, metrics, notes })))
}

impl Found {
    pub fn task<'a>(self, session: &Session, request: Request<'_>, agreed: Agreed) -> Task<'a> {
        let Self { workload, run, asked, metrics, .. } = self;
        let (verb, by, reference) = (request.verb, session.holder.operator.clone(), workload.reference.clone());
        let command = match verb {
            Verb::Resume => None,
            Verb::RollBack => Some(Command::RollBack { by: by.clone() }),
            Verb::Abort => Some(Command::Abort { by: by.clone() }),
        };
        Task {
            workload,
            read_at: None,
            known: None,
            agreed,
            revision: run.started.revision,
            decide: Box::new(move |record| first_entries(verb, asked, record, &reference, &by)),
            command,
            timeout: request.on.timeout,
            metrics,
            beside: None,
        }
    }
}

/// The way to Prometheus, for a run that has steps to judge.
fn metrics(
    session: &Session,
    run: &Run,
    workload: &WorkloadRef,
    going: Going<'_>,
) -> CommandResult<Option<Box<dyn Metrics>>> {
    if matches!(run.stage, Stage::RollingBack { .. } | Stage::Persisting { .. }) {
        return Ok(None);
    }
    let mut analysis = run.started.policy.analysis.clone();
    // Files of another machine, an address that is reached from there only, or what was not stored.
    if let Some(given) = going.prometheus.and_then(PrometheusFlags::source) {
        analysis.prometheus = analysis.prometheus.resumed(&given);
    }
    let metrics = session.before().metrics(&analysis, &workload.namespace);
    warn(analysis.prometheus.warning().as_slice());
    metrics.map_err(|error| CommandError::refused(error.to_string()))
}

/// What a person should know of the nodes before pods grow again. Others are not ended for it unasked.
async fn way_back(
    session: &Session,
    workload: &WorkloadView,
    run: &Run,
    going: Going<'_>,
) -> CommandResult<Vec<String>> {
    let WayBack { leave, too_full } = session.before().ask_back(workload, run).await?;
    if let Some(sentence) = leave.as_ref().filter(|_| !going.allow_preemption && !run.started.policy.allow_preemption) {
        return Err(CommandError::refused(sentence)
            .hint("--allow-preemption takes it; with room on the node, nobody has to leave"));
    }
    let template = run.adoption.as_ref().map(|_| match workload.delivery {
        Some(delivery) => format!(
            "its template stays as {} has it; revert the change there, and `kubectl kapr adopt` keeps the pods while it comes",
            delivery.source()
        ),
        None => "its template goes back, too; a manifest that has the new values would bring them again, and replace the pods"
            .to_owned(),
    });
    Ok(leave.into_iter().chain(too_full).chain(template).collect())
}

/// What the question was about. Somebody else may begin, or go on, while it is answered.
#[derive(Clone, Copy, Debug)]
struct Asked {
    run: u32,
    /// The step whose analysis is left out.
    skips: Option<usize>,
}

/// What to write first, decided when the record may have changed since the question.
fn first_entries(
    verb: Verb,
    asked: Asked,
    record: &Record,
    workload: &WorkloadRef,
    by: &str,
) -> CommandResult<Vec<Entry>> {
    let changed = |sentence: String| {
        CommandError::refused(sentence)
            .hint(command("status", workload))
            .hint("if it is meant all the same: the same command again")
    };
    if let Some(run) = record.run.as_ref().filter(|run| run.started.run != asked.run) {
        let (now, by) = (run.started.run, &run.by);
        return Err(changed(format!(
            "run {now} of {workload} was begun by {by} since run {} was looked at",
            asked.run
        )));
    }
    let run = fit(verb, record, workload)?;
    if let Some(step) = asked.skips {
        let now = analysed_step(run, workload)?;
        return if now == step {
            Ok(vec![Entry::Passed { step }])
        } else {
            let (now, step) = (now + 1, step + 1);
            Err(changed(format!("run {} of {workload} is at the analysis of step {now} by now, not {step}", asked.run)))
        };
    }
    // Undoing a finished run takes it up again; the machine only takes up unfinished ones.
    Ok(if verb == Verb::RollBack && run.is_ended() {
        vec![Entry::RollbackStarted { cause: Cause::Asked { by: by.to_owned() }, keeps: false }]
    } else {
        Vec::new()
    })
}

/// What a yes does to the pods.
fn deed(verb: Verb, run: &Run) -> String {
    let (pods, changes) = verb.does(run);
    let (all, changes) = (run.started.eligible, changes.join("; "));
    match verb {
        Verb::Abort => format!("{pods} of {} keep what they have by now, and no other is changed", plural(all, "pod")),
        Verb::Resume if !undoes(run) => {
            format!("{changes} on {}, of which {} begun", plural(all, "pod"), are(touched(run)))
        }
        Verb::RollBack | Verb::Resume => format!("{changes} on {}, all at once", plural(pods, "pod")),
    }
}

fn are(count: usize) -> String {
    if count == 1 { "1 is".to_owned() } else { format!("{count} are") }
}

/// The step whose analysis is left out.
fn analysed_step(run: &Run, workload: &WorkloadRef) -> CommandResult<usize> {
    let Stage::Analyzing { step, .. } = run.stage else {
        let sentence = format!("run {} of {workload} is not at an analysis that could be skipped", run.started.run);
        return Err(CommandError::refused(sentence));
    };
    Ok(step)
}

/// Whether the verb is without an object, as for a run that has ended. A command for many workloads takes that for done.
fn is_idle(verb: Verb, record: &Record) -> bool {
    let is_kept = |run: &Run| matches!(run.stage, Stage::Ended { ending: Ending::Persisted, .. });
    record.run.as_ref().is_none_or(|run| verb != Verb::RollBack || !is_kept(run))
}

/// The run that the verb acts on, or a refusal that says what the record holds instead.
fn fit<'a>(verb: Verb, record: &'a Record, workload: &WorkloadRef) -> CommandResult<&'a Run> {
    let Some(run) = &record.run else {
        return Err(CommandError::refused(format!("{workload} has no run to {}", verb.title().to_lowercase())));
    };
    let fits = if verb == Verb::RollBack { can_roll_back(run) } else { !run.is_ended() };
    if fits {
        return Ok(run);
    }
    let place = format!("{workload} -n {}", workload.namespace);
    if let (Verb::RollBack, Stage::Ended { ending: Ending::Persisted, .. }) = (verb, &run.stage) {
        let sentence = format!("the template of {workload} has the values of run {} by now", run.started.run);
        return Err(CommandError::refused(sentence)
            .hint(format!("kubectl kapr persist clear {place}, then apply a manifest with other values")));
    }
    let (number, verb) = (run.started.run, verb.title().to_lowercase());
    let sentence = match &run.stage {
        Stage::Ended { ending: Ending::RolledBack { .. }, .. } => {
            format!("run {number} of {workload} is rolled back already: there is nothing to {verb}")
        }
        _ => format!("run {number} of {workload} has ended: there is nothing to {verb}"),
    };
    Err(CommandError::refused(sentence).hint(format!("kubectl kapr history {workload} -n {}", workload.namespace)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use jiff::Timestamp;
    use rstest::rstest;

    use super::*;
    use crate::core::journal::{Append, Folded, Generations, RunStarted, SCHEMA, TakenPod};
    use crate::core::pod::PodUid;
    use crate::core::policy::Policy;
    use crate::core::revision::Revision;
    use crate::core::testing::containers;

    /// Two of five pods are taken.
    fn run(more: Vec<Entry>) -> Run {
        let started = RunStarted {
            run: 1,
            revision: Revision::try_from("a".repeat(64)).unwrap(),
            workload_uid: "w".into(),
            target: containers(&[("app", "requests.cpu=250m")]),
            policy: Policy::default(),
            eligible: 5,
            reason: None,
            origin: "--set".into(),
            supersedes: None,
            metrics: None,
            history: Vec::new(),
            whole_pods: false,
            program: "0".into(),
        };
        let pod = |n: usize| TakenPod {
            uid: PodUid::new(&format!("uid-{n}")),
            name: format!("web-{n}").into(),
            baseline: 0,
            restarts: BTreeMap::new(),
        };
        let blocks = vec![containers(&[("app", "requests.cpu=10m")])];
        let taken = Entry::Taken { step: 0, wanted: 2, blocks, pods: vec![pod(0), pod(1)] };
        let entries = [vec![Entry::RunStarted(Box::new(started)), taken], more].concat();
        let append = Append { schema: SCHEMA, at: Timestamp::UNIX_EPOCH, by: "ann@desk".into(), entries };
        Record::fold(Folded::default(), [append]).unwrap().run.unwrap()
    }

    #[rstest]
    #[case(Verb::Resume, "app: requests.cpu 10m → 250m on 5 pods, of which 2 are begun")]
    #[case(Verb::RollBack, "app: requests.cpu 250m → 10m on 2 pods, all at once")]
    #[case(Verb::Abort, "2 of 5 pods keep what they have by now, and no other is changed")]
    fn a_question_says_what_happens(#[case] verb: Verb, #[case] want: &str) {
        assert_eq!(deed(verb, &run(Vec::new())), want);
    }

    #[rstest]
    #[case::the_same_run(1, None, None)]
    #[case::another_run(2, None, Some("run 1 of deployment/api was begun by ann@desk since run 2 was looked at"))]
    #[case::another_step(1, Some(1), Some("run 1 of deployment/api is at the analysis of step 1 by now, not 2"))]
    #[case::the_same_step(1, Some(0), None)]
    fn only_what_was_asked_about_is_done(
        #[case] asked: u32,
        #[case] skips: Option<usize>,
        #[case] refused: Option<&str>,
    ) {
        let at_target = Entry::AtTarget { step: 0, pods: 2, generations: Generations::default() };
        let run = run(vec![at_target, Entry::Analyzing { step: 0 }]);
        let record = Record { run: Some(run), ..Record::default() };
        let workload = crate::core::testing::workload("").reference;
        for verb in [Verb::Resume, Verb::RollBack, Verb::Abort] {
            let said = first_entries(verb, Asked { run: asked, skips }, &record, &workload, "bob@desk");
            assert_eq!(said.map_err(|error| error.error.to_string()).err().as_deref(), refused);
        }
    }

    #[test]
    fn a_rollback_that_is_taken_up_again_is_one() {
        let undone = run(vec![Entry::RollbackStarted { cause: Cause::Asked { by: "ann@desk".into() }, keeps: false }]);
        assert_eq!(deed(Verb::Resume, &undone), deed(Verb::RollBack, &undone));
    }
}
