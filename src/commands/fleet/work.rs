//! The work itself: who has a turn begins, one signal stops all, and one screen tells of everybody.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt as _};
use jiff::Timestamp;
use tokio::sync::watch;
use tokio::time::Instant;

use super::{Deed, FleetArgs, One, Turn, failed, on_run, rollout};
use crate::clock::Clock as _;
use crate::commands::conduct::{Stage, conduct_on, exit_of};
use crate::commands::screen::Screen;
use crate::commands::signals;
use crate::core::exit::Exit;
use crate::core::fleet::{Asks, Begun, Event, Fleet, Item, Member, Outcome, Place, Total, Waves, promotion};
use crate::core::rollout::event::Event as RunEvent;
use crate::engine::Door;
use crate::error::{CommandError, CommandResult};
use crate::render::text::plural;
use crate::render::{Reporter, fleet};

/// The signal that stops everybody.
pub(super) type Stop = watch::Receiver<Option<i32>>;

/// One of the runs speaks on the screen of all.
struct Part {
    member: usize,
    screen: Screen<Event>,
}

impl Reporter for Part {
    fn event(&mut self, at: Timestamp, event: &RunEvent) {
        self.screen.event(at, &Event::Of { member: self.member, event: event.clone() });
    }

    fn finish(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// What a fleet is, besides its members.
pub(super) struct Order<'a> {
    pub args: &'a FleetArgs,
    pub begun: Begun,
    /// Only tells what would be done.
    pub is_dry: bool,
    /// A cluster that was asked for does not answer.
    pub silent: bool,
}

pub(super) async fn work(all: Vec<One<'_>>, order: Order<'_>) -> CommandResult {
    let Order { args, begun, is_dry, silent } = order;
    let Some(first) = all.first().map(|one| one.session) else {
        return Err(CommandError::refused("none of these clusters has one of the workloads"));
    };
    let (began, screen) = (first.clock.now(), first.screen(fleet::reporter));
    let contexts = all.iter().map(|one| one.member.context.as_deref()).collect::<Vec<_>>();
    let waves = args.waves.as_ref().map_or_else(|| vec![0; all.len()], |waves| waves.of(&contexts));
    let clusters = contexts.iter().collect::<BTreeSet<_>>().into_iter().collect::<Vec<_>>();
    let cluster = |context| clusters.iter().position(|known| **known == context).unwrap_or_default();
    let places = waves.iter().zip(&contexts).map(|(wave, context)| Place { wave: *wave, cluster: cluster(*context) });
    let mut fleet = Fleet::new(places, begun.parallel, begun.max_failed.of(all.len()));
    screen.tell(&Event::Begun(begun));
    let mut outcomes = all.iter().map(|one| one.over.clone()).collect::<Vec<_>>();
    for member in 0..all.len() {
        if outcomes[member].is_none() {
            outcomes[member] = promotion_blocker(member, &all, &waves, &outcomes);
        }
    }
    for (member, over) in outcomes.iter().enumerate() {
        if let Some(over) = over {
            fleet.ended(member, exit_of(over.exit_code));
            screen.tell(&Event::Ended { member, outcome: over.clone() });
        }
    }
    if !is_dry {
        screen.during(work_on(&all, &waves, &mut fleet, &screen, &mut outcomes)).await;
    }
    let left = |member: &Member| {
        let (exit, word) = if is_dry { (Exit::ChangesPending, "planned") } else { (Exit::RefusedBefore, "not tried") };
        Outcome::new(exit, word, member.doubt().filter(|_| is_dry).unwrap_or_default())
    };
    let items = all.into_iter().zip(outcomes);
    let items = items.map(|(one, outcome)| {
        let outcome = outcome.unwrap_or_else(|| left(&one.member));
        let counts = is_dry || outcome.exit_code == 0;
        let asks = if counts { one.member.asks } else { Asks::default() };
        Item { member: Member { asks, ..one.member }, outcome }
    });
    let items = items.collect::<Vec<_>>();
    let asks = items.iter().fold(Asks::default(), |sum, item| sum.and(item.member.asks));
    let exit = match fleet.exit() {
        _ if is_dry => Exit::Done,
        Exit::Done if silent => Exit::DoneExcept,
        exit => exit,
    };
    screen.tell(&Event::Total(Total { exit_code: exit.code(), began, items, asks }));
    screen.finish()?;
    Ok(exit)
}

/// Until nobody is at work and nothing new begins.
async fn work_on(
    all: &[One<'_>],
    waves: &[usize],
    fleet: &mut Fleet,
    screen: &Screen<Event>,
    outcomes: &mut [Option<Outcome>],
) {
    let (stop, stopped) = watch::channel(None);
    let notice = "stopping: nothing new begins, requests in flight are let in; a second signal stops at once";
    let last_words = "stopped at once; the same command again goes on".to_owned();
    let send = move |signal| {
        let _ = stop.send(Some(signal));
    };
    let signals = tokio::spawn(signals::forward(screen.clone(), Event::Notice(notice.to_owned()), send, last_words));
    let (mut at_work, mut is_told, mut told_wave) = (FuturesUnordered::new(), false, None);
    let last_wave = waves.iter().max().copied().unwrap_or_default();
    loop {
        if let Some(signal) = *stopped.borrow() {
            fleet.stop(if signal == 2 { Exit::Interrupted } else { Exit::Terminated });
        }
        while let Some(member) = fleet.begin() {
            let wave = waves[member];
            if last_wave > 0 && told_wave.replace(wave) != Some(wave) {
                let size = waves.iter().filter(|other| **other == wave).count();
                let size = plural(size, "workload");
                screen.tell(&Event::Notice(format!("wave {} of {} begins: {size}", wave + 1, last_wave + 1)));
            }
            let (part, stopped) = (Part { member, screen: screen.clone() }, stopped.clone());
            let blocker = promotion_blocker(member, all, waves, outcomes);
            at_work.push(async move {
                let outcome = match blocker {
                    Some(outcome) => Ok(outcome),
                    None => run_one(&all[member], part, stopped).await,
                };
                (member, outcome.unwrap_or_else(|error| failed(&error)))
            });
        }
        let Some((member, outcome)) = at_work.next().await else { break };
        fleet.ended(member, exit_of(outcome.exit_code));
        screen.tell(&Event::Ended { member, outcome: outcome.clone() });
        outcomes[member] = Some(outcome);
        if fleet.is_spent() && !std::mem::replace(&mut is_told, true) {
            screen.tell(&Event::Spent);
        }
    }
    signals.abort();
}

fn promotion_blocker(member: usize, all: &[One<'_>], waves: &[usize], outcomes: &[Option<Outcome>]) -> Option<Outcome> {
    let Deed::Rollout(args, later) = &all[member].deed else { return None };
    let Some(Waves::Contexts(_)) = args.fleet.waves else { return None };
    (0..all.len()).filter(|other| waves[*other] < waves[member]).find_map(|other| {
        let Deed::Rollout(_, earlier) = &all[other].deed else { return None };
        let exit = exit_of(outcomes[other].as_ref()?.exit_code);
        promotion::blocker(&later.recommendation, &earlier.recommendation, &all[other].member, exit)
    })
}

/// An API server that falls silent is waited for so long before a workload is left for the next time.
const SILENCE: Duration = Duration::from_mins(2);

/// Asks again what was asked before the question: that may be an hour ago.
async fn run_one(one: &One<'_>, part: Part, stop: Stop) -> CommandResult<Outcome> {
    let (session, until) = (one.session, Instant::now() + SILENCE);
    let screen = Screen::new(Box::new(part), session.clock);
    let task = loop {
        let turn = match &one.deed {
            Deed::Rollout(args, decided) => rollout::turn(session, args, decided, &screen).await,
            Deed::OnRun(request) => on_run::turn(session, *request, &one.member.workload, &screen).await,
        };
        match turn {
            Ok(Turn::Work(task)) => break task,
            Ok(Turn::Over(outcome)) => return Ok(outcome),
            Err(CommandError { exit: Exit::Unexpected, .. }) if Instant::now() < until && stop.borrow().is_none() => {
                tokio::time::sleep(Duration::from_secs(2)).await;
            }
            Err(CommandError { exit: Exit::Unexpected, .. }) => {
                return Ok(Outcome::new(Exit::RefusedBefore, "not tried", "the cluster does not answer"));
            }
            Err(error) => return Err(error),
        }
    };
    let door = Door::default();
    let stage = Stage { screen, door: &door, traffic: Some(&session.traffic), stop: Some(stop) };
    let ended = Box::pin(conduct_on(session, *task, stage)).await;
    session.traffic.note(&one.member.workload, BTreeMap::new());
    Ok(Outcome::of(&ended?))
}
