//! The laws, each once in words, and those that are held against the end of a run. The others stand where they are seen
//! to be broken: `witness.rs` for every change, `play.rs` for waits.

use std::time::Duration;

use kapr::core::rollout::event::PodState;
use kapr::core::rollout::outcome::{Conclusion, Ending, PodResult, RunResult};
use kapr::core::share::Share;
use serde_json::Value;

use crate::checker::{Pod, Run, Witness, difference};
use crate::scenario::{Nature, Weather, What, World};

/// What somebody else did so shortly before the end cannot be known at the end.
const NEWS_TAKE: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Law {
    Share,
    Unavailable,
    Budget,
    OthersStay,
    Intent,
    Restored,
    NothingAskedStays,
    Ends,
    WaitsEnd,
    Validated,
    Denial,
    SameEnd,
    NoPanic,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Broken {
    pub law: Law,
    pub words: String,
}

impl Law {
    pub const fn words(self) -> &'static str {
        match self {
            Self::Share => "no more pods are touched than the step allows",
            Self::Unavailable => "no more pods are away because of us than --max-unavailable",
            Self::Budget => "no pod restarts because of us that a PodDisruptionBudget keeps",
            Self::OthersStay => "nobody else's pod leaves because of us",
            Self::Intent => "a pod is patched only after the record names it",
            Self::Restored => "after a rollback each pod has exactly what it had, or is named with a reason",
            Self::NothingAskedStays => "no pod asks for a value that it was not given when a run has ended",
            Self::Ends => "a run ends, or waits for something that it names and that can still happen",
            Self::WaitsEnd => "no wait lasts longer than it says",
            Self::Validated => "validated means that every pod has the values, and exit code 8 names the others",
            Self::Denial => "a revision is denied only for what the change explains",
            Self::SameEnd => "a run that was interrupted ends like one that was not",
            Self::NoPanic => "nothing panics",
        }
    }
}

/// Whether the change can be at fault for this in such a world. `killed_after`: a pod ran out of memory with the new values.
pub fn explains(world: &World, cause: &str, killed_after: bool) -> bool {
    let nature = |is: fn(&Nature) -> bool| world.has(|what| matches!(what, What::Behaves(nature) if is(nature)));
    let silent = world.has(|what| matches!(what, What::NodeSilent { .. }));
    let restarts = world.has(|what| matches!(what, What::Restarts(_)));
    match cause {
        "Infeasible" | "DeferredTooLong" => true,
        "Refused" => world.has(|what| matches!(what, What::CpuFloor)),
        "NotReplaced" => world.policy.evicts(),
        "ResizeFailed" => world.has(|what| matches!(what, What::Uses(_))),
        "ResizeTimeout" => {
            silent
                || nature(|n| matches!(n, Nature::SlowKubelet(_) | Nature::Deaf | Nature::Stubborn | Nature::Diverges))
                || world.has(|what| matches!(what, What::Uses(_)))
        }
        "Diverged" => nature(|n| matches!(n, Nature::Diverges)),
        "NotReady" => {
            silent || restarts || nature(|n| matches!(n, Nature::UnreadyAfterResize | Nature::CrashesAfterResize))
        }
        // A kill that came before the change had reached the pod says nothing about it.
        "Unhealthy" => killed_after || nature(|n| matches!(n, Nature::CrashesAfterResize)),
        _ => false,
    }
}

/// Holds what is there against what the result says, in the moment in which a run has ended.
pub fn judge_end(witness: &mut Witness, world: &World, result: &RunResult) {
    let Conclusion::Ended(ending) = &result.conclusion else { return };
    let Some(run) = witness.run.clone() else { return };
    let calm = |pod: &Pod| pod.edited.is_none_or(|at| at.elapsed() > NEWS_TAKE + world.darkness());
    let pods = witness.ours().into_iter().map(|(uid, pod)| (uid.clone(), pod.clone())).collect::<Vec<_>>();
    let named = |uid: &str| result.pods.iter().find(|pod| &*pod.uid == uid).filter(|pod| is_a_reason(pod));
    let calm = pods.iter().filter(|(_, pod)| calm(pod)).collect::<Vec<_>>();
    let mut broken = Vec::new();
    for (uid, pod) in &calm {
        let touched = run.before.contains_key(uid);
        // Where status never shows what was given, only a value that nobody wanted tells something.
        let is_wanted = || run.before.get(uid).is_some_and(|before| is_of(&pod.asks, before, &run.target));
        let tells = !world.has(|what| matches!(what, What::Behaves(Nature::Diverges))) || !is_wanted();
        if touched && pod.by_us && pod.withheld && pod.asks != pod.has && tells {
            let words = format!("{}: has and asks for {}", pod.name, difference(&pod.has, &pod.asks));
            broken.push((Law::NothingAskedStays, words));
        }
    }
    match ending {
        Ending::RolledBack { .. } | Ending::RollbackIncomplete { .. } => {
            for (uid, pod) in &calm {
                let Some(before) = run.before.get(uid) else { continue };
                if (*before != pod.asks || *before != pod.has) && named(uid).is_none() {
                    let other = if *before == pod.asks { &pod.has } else { &pod.asks };
                    let words = format!("{}: before and now {}", pod.name, difference(before, other));
                    broken.push((Law::Restored, words));
                }
            }
        }
        Ending::ValidatedWithoutPersistence | Ending::ValidatedAwaitingPersistence | Ending::Persisted => {
            let gone = |pod: &&Pod| pod.ours && !pod.there && pod.changed.elapsed() <= NEWS_TAKE + world.darkness();
            let gone = witness.pods.values().filter(gone).count();
            let ready = pods.iter().filter(|(_, pod)| pod.ready).count();
            broken.extend(judge_validated(&run, &calm, (ready, gone), result).map(|words| (Law::Validated, words)));
        }
        Ending::Aborted { .. } | Ending::Superseded { .. } => {}
    }
    for (law, words) in broken {
        witness.breaks(law, words);
    }
}

/// Every ready pod has the values, as many as the last step wants, or is named. Of all pods so many are `ready`, and so many
/// went just now.
fn judge_validated(
    run: &Run,
    pods: &[&(String, Pod)],
    (ready, gone): (usize, usize),
    result: &RunResult,
) -> Option<String> {
    let known = pods
        .iter()
        .filter(|(_, pod)| pod.ready && pod.ready_since.is_some_and(|since| since.elapsed() > 2 * NEWS_TAKE));
    let lacks = known.filter(|(_, pod)| !holds(&pod.has, &run.target)).collect::<Vec<_>>();
    let share = run.steps.last().copied().unwrap_or(Share::Percent(100));
    let left_out = ready - share.of(ready) + gone;
    let named = |uid: &str| result.exit_code == 8 && result.pods.iter().any(|pod| &*pod.uid == uid && is_a_reason(pod));
    let silent = lacks.iter().filter(|(uid, _)| !named(uid)).map(|(_, pod)| pod.name.clone()).collect::<Vec<_>>();
    (silent.len() > left_out).then(|| {
        let exit = result.exit_code;
        format!("exit {exit}, and of {ready} ready pods these do not have the values: {}", silent.join(", "))
    })
}

/// Each value is one of the first block or of the second.
fn is_of(asks: &Value, one: &Value, other: &Value) -> bool {
    let keys = ["requests", "limits"].into_iter().flat_map(|part| ["cpu", "memory"].map(|resource| (part, resource)));
    keys.into_iter().all(|(part, resource)| {
        let value = &asks[part][resource];
        *value == one[part][resource] || *value == other[part][resource]
    })
}

pub fn holds(has: &Value, target: &Value) -> bool {
    ["requests", "limits"].into_iter().all(|section| {
        let wanted = target[section].as_object().into_iter().flatten();
        wanted.into_iter().all(|(resource, value)| has[section][resource] == *value)
    })
}

/// The result says of this pod that it is not as it should be.
fn is_a_reason(pod: &PodResult) -> bool {
    !matches!(pod.state, PodState::Ready | PodState::Restored | PodState::Chosen)
}

/// How much longer than promised a wait may last in such a world.
pub fn patience(world: &World) -> Duration {
    let silent = world.has(|what| matches!(what, What::Weather(Weather::Silent | Weather::Errors, _)));
    Duration::from_secs(if silent { 40 } else { 10 }) + world.darkness()
}
