//! From a world in which a law is broken to the smallest one in which it still is, and its story.

use std::fmt::Write as _;

use crate::invariants::Law;
use crate::verdict::{Trial, trial};
use crate::scenario::World;

/// Leaves out one part after the other while the same law is still broken.
pub fn shrink(world: &World, law: Law) -> World {
    let mut small = world.clone();
    let breaks = |world: &World| trial(world).broken.iter().any(|broken| broken.law == law);
    loop {
        let fewer = (0..small.parts.len()).rev().find_map(|index| {
            let mut fewer = small.clone();
            fewer.parts.remove(index);
            breaks(&fewer).then_some(fewer)
        });
        match fewer {
            Some(fewer) => small = fewer,
            None => return small,
        }
    }
}

/// What the cluster does not show anyway.
fn is_news(line: &str) -> bool {
    let usual = ["Chosen", "Pending", "InProgress", "Applied", "Ready", "Restored"];
    !line.contains(" says: ")
        || !(line.contains("waits for") || usual.iter().any(|state| line.contains(&format!(" is {state} "))))
}

/// A broken law as a person reads it.
pub fn tell(world: &World, trial: &Trial, law: Law) -> String {
    let mut text = String::new();
    let broken = trial.broken.iter().find(|broken| broken.law == law);
    let words = broken.map_or("", |broken| &broken.words);
    let _ = writeln!(text, "seed {}: broken: {}\n  {words}\n{world}", world.seed, law.words());
    let end = trial.story.iter().position(|(_, line)| line.starts_with("BROKEN") && line.contains(law.words()));
    let until = end.map_or(trial.story.len(), |end| end + 1);
    for (at, line) in trial.story[..until].iter().filter(|(_, line)| is_news(line)) {
        let _ = writeln!(text, "  {:7.2} s  {line}", at.as_secs_f64());
    }
    text
}
