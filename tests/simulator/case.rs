//! What a seed stands for: one run with events aimed at its internals, a sequence of commands, or a team's months.

use std::fmt;

use kapr::sandbox::SeededRng;
use serde::Serialize;

use crate::months::Months;
use crate::scenario::Scenario;
use crate::sequence::Sequence;

#[derive(Clone, Debug, Serialize)]
#[serde(untagged)]
pub enum Case {
    Run(Box<Scenario>),
    Sequence(Sequence),
    Months(Months),
}

impl Case {
    pub fn of(seed: u64) -> Self {
        // Not the seed's parity, on which scenarios depend.
        let is_run = SeededRng(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15)).below(2) == 0;
        if is_run { Self::Run(Box::new(Scenario::of(seed))) } else { Self::Sequence(Sequence::of(seed)) }
    }

    /// A scenario borrows its strings.
    pub fn parse(json: &'static str) -> serde_json::Result<Self> {
        if json.contains("\"months\"") {
            serde_json::from_str(json).map(Self::Months)
        } else if json.contains("\"workloads\"") {
            serde_json::from_str(json).map(Self::Sequence)
        } else {
            serde_json::from_str(json).map(Self::Run)
        }
    }

    pub fn seed(&self) -> u64 {
        match self {
            Self::Run(scenario) => scenario.seed,
            Self::Sequence(sequence) => sequence.seed,
            Self::Months(months) => months.seed,
        }
    }

    /// The cases with one action or step less, from the last.
    pub fn smaller(&self) -> Vec<Self> {
        fn each_removed<T: Clone>(list: &[T]) -> impl Iterator<Item = Vec<T>> {
            (0..list.len()).rev().map(|index| [&list[..index], &list[index + 1..]].concat())
        }
        match self {
            Self::Run(scenario) => each_removed(&scenario.actions)
                .map(|actions| Self::Run(Box::new(Scenario { actions, ..(**scenario).clone() })))
                .collect(),
            Self::Sequence(sequence) => each_removed(&sequence.steps)
                .map(|steps| Self::Sequence(Sequence { steps, ..sequence.clone() }))
                .collect(),
            Self::Months(all) => {
                each_removed(&all.steps).map(|steps| Self::Months(Months { steps, ..all.clone() })).collect()
            }
        }
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Run(scenario) => scenario.fmt(f),
            Self::Sequence(sequence) => sequence.fmt(f),
            Self::Months(months) => months.fmt(f),
        }
    }
}
