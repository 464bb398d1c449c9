//! `rollout` and `plan` of many workloads.

use std::cmp::Reverse;
use std::time::Duration;

use tokio::time::Instant;

use super::work::{Order, work};
use super::{Deed, One, Turn, Words, agreed, barred, failed, in_order, left_out, looked};
use crate::commands::conduct::Task;
use crate::commands::flags::{KubeFlags, OutputFlags};
use crate::commands::formats;
use crate::commands::plan::PlanArgs;
use crate::commands::rollout::{DryRun, RolloutArgs, metrics, task};
use crate::commands::screen::Screen;
use crate::commands::session::{Session, warn};
use crate::core::before::{Decided, Facts};
use crate::core::consent::Consent;
use crate::core::exit::Exit;
use crate::core::fleet::{MaxFailed, Member, Outcome, Parallel};
use crate::core::rollout::event::{Event, Level};
use crate::engine::before::{Depth, NoFacts};
use crate::error::{CommandError, CommandResult};
use crate::render::plan_view;
use crate::render::text::clean;

pub async fn run(args: &RolloutArgs, kube: &KubeFlags, output: &OutputFlags) -> CommandResult {
    formats::expect(&output.output, "rollout")?;
    if args.follow {
        return Err(CommandError::usage("--follow is for one workload at a time"));
    }
    let (sessions, silent) = args.fleet.connect(kube, output, "rollout").await?;
    run_in(args, &sessions, silent).await
}

/// The same in clusters that are connected. `silent`: others are not.
pub async fn run_in(args: &RolloutArgs, sessions: &[Session], silent: bool) -> CommandResult {
    let (mut all, missing) = planned(args, sessions, None).await?;
    let words = Words { deed: "Resize", idle: "Already at the values" };
    let is_dry = args.dry_run != DryRun::None;
    let begun = |all: &[One<'_>]| args.fleet.begun(all, Parallel::Count(1), MaxFailed::default());
    let Some(begun) = agreed(&mut all, &words, begun, args.yes || is_dry)? else { return Ok(Exit::Done) };
    work(all, Order { args: &args.fleet, begun, is_dry, silent: silent || missing }).await
}

/// What `rollout` with the same flags would do, in one table.
pub async fn plan(args: &PlanArgs, kube: &KubeFlags, output: &OutputFlags) -> CommandResult {
    formats::expect(&output.output, "rollout")?;
    let (sessions, silent) = args.fleet.connect(kube, output, "plan").await?;
    let (wanted, fleet) = (args.wanted.clone(), args.fleet.clone());
    let rollout = RolloutArgs { wanted, fleet, dry_run: DryRun::Server, ..RolloutArgs::default() };
    let (mut all, missing) = planned(&rollout, &sessions, args.history).await?;
    all.sort_by_key(|one| Reverse(one.member.risk()));
    let silent = silent || missing;
    let refused = silent || all.iter().any(|one| one.over.as_ref().is_some_and(|over| over.exit_code != 0));
    let changes = all.iter().any(|one| one.over.is_none());
    let begun = args.fleet.begun(&all, Parallel::Count(1), MaxFailed::default());
    work(all, Order { args: &args.fleet, begun, is_dry: true, silent }).await?;
    Ok(args.exit(refused, changes))
}

/// The recommendations with something to change, in the order in which a fleet takes them, and why others are left out.
pub async fn wanted_by(args: &RolloutArgs, session: &Session) -> CommandResult<(Vec<Decided>, Vec<String>)> {
    let (mut all, _) = planned(args, std::slice::from_ref(session), None).await?;
    in_order(&mut all);
    let (mut wanted, mut left_out) = (Vec::new(), Vec::new());
    for One { deed, member, over, .. } in all {
        match (deed, over) {
            (Deed::Rollout(_, decided), None) => wanted.push(*decided),
            (_, Some(over)) if over.exit_code != 0 => {
                let Member { workload, .. } = member;
                left_out.push(format!("left out: {workload} in {}: {}", workload.namespace, over.reason));
            }
            _ => {}
        }
    }
    Ok((wanted, left_out))
}

/// Plans each workload, and returns whether a cluster was left out. A real run does its server dry run when it starts.
async fn planned<'a>(
    args: &'a RolloutArgs,
    sessions: &'a [Session],
    history: Option<Duration>,
) -> CommandResult<(Vec<One<'a>>, bool)> {
    let is_spread = sessions.len() > 1;
    let (mut all, mut missing) = (Vec::new(), false);
    for session in sessions {
        match args.wanted.read(&session.here(), Some(session)).await {
            Ok(wanted) => {
                session.gather(wanted.iter().map(|decided| &decided.recommendation.workload));
                all.extend(wanted.into_iter().map(|decided| (session, decided)));
            }
            Err(error) if is_spread && matches!(error.exit, Exit::RefusedBefore | Exit::Unexpected) => {
                left_out(session.connection.context.as_deref(), &error);
                missing = true;
            }
            Err(error) => return Err(error),
        }
    }
    let look = |(session, decided): (&'a Session, Decided)| async move {
        let workload = decided.recommendation.workload.clone();
        let context = session.connection.context.clone();
        let mut member = Member::new(workload, context);
        let before = session.before();
        let asked = async {
            let depth = if args.dry_run == DryRun::Server { Depth::Plan } else { Depth::Client };
            let mut facts = before.ask(&decided, depth).await?;
            // A run asks when its turn comes.
            if args.dry_run != DryRun::None {
                before.add_past(&mut facts, &decided, history).await?;
                warn(&facts.warnings);
            }
            Ok(facts)
        };
        let over = match asked.await {
            Ok(facts) => {
                member = Member::planned(
                    &facts,
                    &decided,
                    plan_view::changes(decided.recommendation.containers(), &facts.plan),
                    member.context,
                );
                settled(&facts, &decided)
            }
            // One report is for several clusters, and not every workload is in each.
            Err(NoFacts::Absent(_)) if is_spread => return None,
            Err(error) => Some(barred(&error.into())),
        };
        Some(One { session, deed: Deed::Rollout(args, Box::new(decided)), member, over })
    };
    Ok((looked(all, look).await, missing))
}

/// Why there is nothing to begin, if there is not.
fn settled(facts: &Facts, decided: &Decided) -> Option<Outcome> {
    if let Some(first) = facts.objections(decided).into_iter().next() {
        return Some(failed(&first.into()));
    }
    (!facts.has_work(decided)).then(|| Outcome::new(Exit::Done, "unchanged", ""))
}

pub(super) async fn turn<'a>(
    session: &Session,
    args: &RolloutArgs,
    decided: &'a Decided,
    screen: &Screen,
) -> CommandResult<Turn<'a>> {
    let read_at = Some(Instant::now());
    let (facts, version) = session.before().ask_to_write(decided, Depth::Run).await?;
    for message in facts.warnings.iter().chain(&facts.doubts(decided)) {
        screen.tell(&Event::Notice { level: Level::Warning, message: clean(message).into_owned() });
    }
    if let Some(over) = settled(&facts, decided) {
        return Ok(Turn::Over(over));
    }
    let metrics = metrics(session, decided, &facts)?;
    let agreed = Consent { yes: true, supersede: args.supersede }.given(true, None);
    Ok(Turn::Work(Box::new(Task { read_at, metrics, ..task(args, decided, (facts, version), agreed) })))
}
