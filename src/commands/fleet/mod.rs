//! Many workloads at once: one question, one failure budget, one table.

mod on_run;
mod rollout;
mod work;

use std::collections::BTreeSet;
use std::fmt::Write as _;

use clap::Args;
use futures::future::join_all;
use futures::stream::{StreamExt as _, iter};

pub use self::on_run::run as run_on_run;
pub use self::rollout::{plan, run, run_in, wanted_by};
use super::conduct::Task;
use super::confirm::confirm;
use super::flags::{KubeFlags, OutputFlags};
use super::progress;
use super::resume::Request;
use super::rollout::RolloutArgs;
use super::session::{Session, warn};
use crate::core::before::Decided;
use crate::core::exit::Exit;
use crate::core::fleet::{Asks, Begun, MaxFailed, Member, Outcome, Parallel, Waves};
use crate::error::{CommandError, CommandResult};
use crate::render::evidence::fleet_warnings;
use crate::render::fleet;
use crate::render::text::plural;

/// Flags for many workloads at once.
#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "Many workloads at once")]
pub struct FleetArgs {
    /// Work on so many workloads at once; auto takes a tenth of them
    #[arg(long, value_name = "N|auto")]
    pub parallel: Option<Parallel>,
    /// Begin nothing new once more workloads than this have failed
    #[arg(long, value_name = "N|P%")]
    pub max_failed: Option<MaxFailed>,
    #[command(flatten)]
    pub clusters: ContextsArg,
    /// Finish one part before the next: contexts such as staging,eu, or shares of the workloads such as 10%,100%
    #[arg(long, value_name = "WAVES")]
    pub waves: Option<Waves>,
}

/// Several clusters.
#[derive(Args, Clone, Debug, Default)]
pub struct ContextsArg {
    /// The clusters to work in, as contexts of the kubeconfig
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', conflicts_with = "context")]
    pub contexts: Vec<String>,
}

impl ContextsArg {
    pub const fn is_asked(&self) -> bool {
        !self.contexts.is_empty()
    }
}

impl FleetArgs {
    pub const fn is_asked(&self) -> bool {
        self.parallel.is_some() || self.max_failed.is_some() || self.waves.is_some() || self.clusters.is_asked()
    }

    async fn connect(&self, kube: &KubeFlags, output: &OutputFlags, verb: &str) -> CommandResult<(Vec<Session>, bool)> {
        let connected = connect(&self.contexts(), kube, output, verb).await;
        let (mut sessions, mut silent) = connected.map_err(|error| match self.waves {
            Some(Waves::Contexts(_)) => {
                error.hint("--waves takes contexts such as staging,eu, or shares of the workloads such as 10%,100%")
            }
            _ => error,
        })?;
        if let [one] = &sessions[..] {
            one.expect_resize()?;
        }
        sessions.retain(|session| match session.expect_resize() {
            Ok(()) => true,
            Err(error) => {
                left_out(session.connection.context.as_deref(), &error);
                silent = true;
                false
            }
        });
        if sessions.is_empty() {
            return Err(CommandError::refused("none of these clusters can resize pods in place"));
        }
        Ok((sessions, silent))
    }

    fn begun(&self, all: &[One<'_>], parallel: Parallel, max_failed: MaxFailed) -> Begun {
        let ready = all.iter().filter(|one| one.over.is_none()).count();
        Begun {
            members: all.iter().map(|one| one.member.clone()).collect(),
            parallel: self.parallel.unwrap_or(parallel).of(ready),
            max_failed: self.max_failed.unwrap_or(max_failed),
        }
    }

    /// The contexts to connect to; `None` is the one that `--context` or the kubeconfig names.
    fn contexts(&self) -> Vec<Option<String>> {
        match (&self.clusters.contexts[..], &self.waves) {
            ([], Some(Waves::Contexts(names))) => names.iter().cloned().map(Some).collect(),
            ([], _) => vec![None],
            (names, _) => names.iter().cloned().map(Some).collect(),
        }
    }
}

/// So many workloads are looked at together before the question.
const LOOKS: usize = 16;
/// So many are named in it.
const NAMED: usize = 3;

/// A workload, before and while it is worked on.
struct One<'a> {
    session: &'a Session,
    deed: Deed<'a>,
    member: Member,
    /// Nothing has to be done, or it cannot be begun.
    over: Option<Outcome>,
}

/// What is done to a workload.
enum Deed<'a> {
    Rollout(&'a RolloutArgs, Box<Decided>),
    OnRun(Request<'a>),
}

/// What a look at a workload, just before its turn, led to.
enum Turn<'a> {
    Work(Box<Task<'a>>),
    Over(Outcome),
}

/// How the question speaks of what is done.
struct Words {
    deed: &'static str,
    idle: &'static str,
}

/// Connects to all clusters at once. Whether one does not answer: that holds up nobody else.
pub async fn connect(
    contexts: &[Option<String>],
    kube: &KubeFlags,
    output: &OutputFlags,
    verb: &str,
) -> CommandResult<(Vec<Session>, bool)> {
    let open = |context: &Option<String>| {
        let context = context.clone().or_else(|| kube.context.clone());
        let kube = KubeFlags { context, ..kube.clone() };
        async move { Session::open(&kube, output, verb).await }
    };
    let (mut sessions, mut failed) = (Vec::new(), Vec::new());
    let opened =
        progress::during(Session::mode_of(output), "connecting", None, join_all(contexts.iter().map(open))).await;
    for (context, opened) in contexts.iter().zip(opened) {
        match opened {
            Ok(session) => {
                session.connection.share_answers();
                sessions.push(session);
            }
            Err(error) => failed.push((context, error)),
        }
    }
    if sessions.is_empty() {
        return Err(failed.swap_remove(0).1);
    }
    for (context, error) in &failed {
        left_out(context.as_deref(), error);
    }
    Ok((sessions, !failed.is_empty()))
}

/// Looks at each workload, some at a time, in the order that they came in. `None`: it does not belong to the fleet.
async fn looked<'a, T, F: Future<Output = Option<One<'a>>>>(
    all: Vec<(&'a Session, T)>,
    look: impl FnMut((&'a Session, T)) -> F,
) -> Vec<One<'a>> {
    let Some(mode) = all.first().map(|(session, _)| session.mode()) else { return Vec::new() };
    let total = all.len();
    let planned = iter(all).map(look).buffered(LOOKS).inspect(|_| progress::advance());
    progress::during(mode, "planning", Some(total), planned.filter_map(std::future::ready).collect()).await
}

/// One cluster of several that the command does without.
fn left_out(context: Option<&str>, error: &CommandError) {
    let context = context.unwrap_or("none");
    warn(&[format!("context {context} is left out: {:#}", error.error)]);
}

/// Why a workload cannot begin. Whoever could not be looked at has not failed.
fn barred(error: &CommandError) -> Outcome {
    match error.exit {
        Exit::Unexpected => Outcome::new(Exit::RefusedBefore, "not tried", format!("{:#}", error.error)),
        _ => failed(error),
    }
}

fn failed(error: &CommandError) -> Outcome {
    let word = match error.exit {
        Exit::RefusedBefore => "refused",
        Exit::HeldByAnother => "busy",
        Exit::Interrupted | Exit::Terminated => "interrupted",
        Exit::TimedOut => "out of time",
        _ => "failed",
    };
    Outcome::new(error.exit, word, format!("{:#}", error.error))
}

fn in_order(all: &mut [One<'_>]) {
    all.sort_by(|a, b| (a.over.is_some(), a.member.order()).cmp(&(b.over.is_some(), b.member.order())));
}

/// Puts them in order and asks once. `None`: the person said no.
fn agreed(
    all: &mut [One<'_>],
    words: &Words,
    begun: impl FnOnce(&[One<'_>]) -> Begun,
    yes: bool,
) -> CommandResult<Option<Begun>> {
    in_order(all);
    let begun = begun(all);
    let is_idle = all.iter().all(|one| one.over.is_some());
    Ok((is_idle || confirm(&question(all, words, &begun), yes)?).then_some(begun))
}

fn question(all: &[One<'_>], words: &Words, begun: &Begun) -> String {
    let ready = all.iter().filter(|one| one.over.is_none()).collect::<Vec<_>>();
    let distinct = |of: fn(&Member) -> Option<&str>| {
        let names = ready.iter().filter_map(|one| of(&one.member)).collect::<BTreeSet<_>>();
        names.into_iter().collect::<Vec<_>>().join(", ")
    };
    let pods = ready.iter().map(|one| one.member.pods).sum();
    let asks = ready.iter().fold(Asks::default(), |sum, one| sum.and(one.member.asks));
    let refused = all.iter().filter_map(|one| Some((one, one.over.as_ref().filter(|over| over.exit_code != 0)?)));
    let refused = refused.map(|(one, over)| format!("{}: {}", one.member.workload, over.reason)).collect::<Vec<_>>();
    let unchanged = all.len() - ready.len() - refused.len();
    let budget = match begun.max_failed {
        MaxFailed::Percent(100) => String::new(),
        most => format!("; nothing new begins once more than {most} have failed"),
    };
    let mut text = format!(
        "{} {} of {} in {} of context {}{}. {} at a time{budget}.",
        words.deed,
        plural(pods, "pod"),
        plural(ready.len(), "workload"),
        distinct(|member| Some(&member.workload.namespace)),
        distinct(|member| member.context.as_deref()),
        fleet::more_or_less(asks),
        begun.parallel,
    );
    for warning in fleet_warnings(ready.iter().map(|one| &one.member)) {
        let _ = write!(text, " {warning}");
    }
    if unchanged > 0 {
        let _ = write!(text, " {}: {unchanged}.", words.idle);
    }
    if !refused.is_empty() {
        let more = if refused.len() > NAMED { format!("; and {} more", refused.len() - NAMED) } else { String::new() };
        let named = refused.iter().take(NAMED).cloned().collect::<Vec<_>>().join("; ");
        let _ = write!(text, " {} cannot begin: {named}{more}.", refused.len());
    }
    text
}
