//! One world, played, and where nothing but interruptions happened held against the same world without them.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use crate::invariants::{Broken, Law};
use crate::simulation::{Outcome, play};
use crate::scenario::World;

#[derive(Clone, PartialEq, Debug)]
pub struct Trial {
    pub broken: Vec<Broken>,
    pub story: Vec<(Duration, String)>,
}

pub fn trial(world: &World) -> Trial {
    let outcome = match catch_unwind(AssertUnwindSafe(|| play(world))) {
        Ok(outcome) => outcome,
        Err(panic) => return panicked(&*panic),
    };
    let Outcome { mut broken, mut story, end } = outcome;
    if broken.is_empty() && world.is_only_interrupted() && !world.is_on_the_edge() {
        let mut calm = world.clone();
        calm.parts.retain(|part| part.at.is_none());
        let other = play(&calm).end;
        if other != end {
            let words = format!("{} with {:?}; without interruptions {} with {:?}", end.0, end.1, other.0, other.1);
            story.push((Duration::ZERO, format!("BROKEN: {}: {words}", Law::SameEnd.words())));
            broken.push(Broken { law: Law::SameEnd, words });
        }
    }
    Trial { broken, story }
}

fn panicked(panic: &(dyn Any + Send)) -> Trial {
    let words = panic.downcast_ref::<String>().cloned();
    let words = words.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned())).unwrap_or_default();
    Trial { broken: vec![Broken { law: Law::NoPanic, words }], story: Vec::new() }
}
