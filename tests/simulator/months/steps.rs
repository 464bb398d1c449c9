//! The steps of a team over some months, and their generator. Every drawn amount is new, so it names its origin.

use std::fmt;

use kapr::sandbox::SeededRng;
use serde::{Deserialize, Serialize};

use super::review::actions::{self, Action};
use super::review::detours;
use super::undo::events::Event;
use crate::generator::between;

pub const NAMES: [&str; 3] = ["ash", "birch", "cedar"];
/// The values that files and releases change: container, section and resource.
pub const SLOTS: [[&str; 3]; 3] =
    [["app", "requests", "cpu"], ["app", "limits", "memory"], ["proxy", "requests", "cpu"]];

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Months {
    pub seed: u64,
    /// Argo CD manages the workloads. Otherwise the team runs `kubectl apply`.
    pub is_gitops: bool,
    /// The second workload is a StatefulSet, and the others are Deployments.
    pub replicas: Vec<usize>,
    #[serde(default)]
    pub layout: Layout,
    /// The workload whose last change is undone after the steps. If there is one, pods can move to a spare node.
    #[serde(default)]
    pub undone: Option<usize>,
    /// Any subset is valid, which shrinking relies on.
    #[serde(rename = "months")]
    pub steps: Vec<Step>,
}

/// How the manifests are written.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Layout {
    /// `app` has a memory limit, and no memory request.
    pub has_lone_limits: bool,
    /// Each file also has its workload's twin, with the same name in another namespace.
    pub has_twins: bool,
    /// The first workload's manifest has `paused: false`, so it can never be held.
    #[serde(default)]
    pub is_first_unheld: bool,
}

/// An index of [`SLOTS`], and millicores or mebibytes.
pub type Value = (usize, u32);

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum Step {
    /// The recommendation file gets these values for these workloads.
    Recommend(Vec<(usize, Vec<Value>)>),
    /// A command, which is killed at its write of this number, if any.
    Kapr(Verb, Option<usize>),
    /// Git is deployed without `adopt`.
    Sync,
    /// A new image is committed and deployed, perhaps with another value, or with pods that stay Pending.
    Release {
        workload: usize,
        value: Option<Value>,
        is_broken: bool,
    },
    /// The last commit that kapr made for the workload is reverted, and perhaps deployed.
    Revert {
        workload: usize,
        is_deployed: bool,
    },
    Scale {
        workload: usize,
        replicas: usize,
    },
    /// A step of the review path. A scenario has only these, or none of them.
    Review(Action),
    /// What happens to the workload before its undo. A scenario has only these, or none of them.
    Past(Event),
}

/// All but `RollbackOne`, `Commit` and `DeployByLabel` select by the file.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Verb {
    Rollout,
    Resume,
    Rollback,
    RollbackOne(usize),
    Abort,
    Commit,
    /// `adopt` without a command.
    Adopt,
    Deploy,
    DeployByLabel,
}

pub fn quantity((slot, amount): Value) -> String {
    format!("{amount}{}", if SLOTS[slot][2] == "cpu" { "m" } else { "Mi" })
}

struct Generator {
    rng: SeededRng,
    workloads: usize,
    last_amount: u32,
    steps: Vec<Step>,
}

impl Months {
    /// Even seeds take the review path.
    pub fn of(seed: u64) -> Self {
        let mut rng = SeededRng(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x0030_0d15);
        // A discarded draw mixes the seed.
        rng.below(2);
        let replicas = (0..rng.pick(&[2, 2, 3])).map(|_| rng.pick(&[1, 1, 2])).collect::<Vec<_>>();
        let is_gitops = rng.below(3) > 0;
        if seed.is_multiple_of(2) {
            let layout = Layout {
                has_lone_limits: seed.is_multiple_of(4),
                has_twins: seed.is_multiple_of(3),
                is_first_unheld: seed.is_multiple_of(5),
            };
            let lived_in = SeededRng(rng.0.rotate_left(17));
            let actions = detours::insert(SeededRng(!rng.0), layout, &actions::draw(rng, replicas.len()));
            let actions = detours::add_ended_pods(lived_in, actions);
            let steps = actions.into_iter().map(Step::Review).collect();
            return Self { seed, is_gitops, replicas, layout, undone: None, steps };
        }
        let mut generator = Generator { rng, workloads: replicas.len(), last_amount: 200, steps: Vec::new() };
        (0..generator.rng.pick(&[2, 2, 3])).for_each(|_| generator.month(is_gitops));
        generator.steps.push(Step::Kapr(Verb::Commit, None));
        Self { seed, is_gitops, replicas, layout: Layout::default(), undone: None, steps: generator.steps }
    }
}

impl Generator {
    fn one_in(&mut self, count: u64) -> bool {
        self.rng.below(count) == 0
    }

    fn workload(&mut self) -> usize {
        between(&mut self.rng, 0, self.workloads - 1)
    }

    fn value(&mut self, slot: usize) -> Value {
        self.last_amount += 1;
        (slot, self.last_amount)
    }

    fn recommend(&mut self) {
        let (first, mut file) = (self.workload(), Vec::new());
        for workload in 0..self.workloads {
            if workload == first || self.one_in(2) {
                let slots = self.rng.pick::<&[usize]>(&[&[0], &[0], &[1], &[2], &[0, 1], &[0, 2]]);
                let mut values = slots.iter().map(|slot| self.value(*slot)).collect::<Vec<_>>();
                // No node has this much CPU, so the run fails.
                if values[0].0 == 0 && self.one_in(8) {
                    values[0].1 += 100_000;
                }
                file.push((workload, values));
            }
        }
        self.steps.push(Step::Recommend(file));
    }

    fn kapr(&mut self, verb: Verb) {
        let kill = (verb != Verb::Commit && self.one_in(7)).then(|| between(&mut self.rng, 2, 9));
        self.steps.push(Step::Kapr(verb, kill));
        if kill.is_some() {
            self.steps.push(Step::Kapr(self.rng.pick(&[Verb::Resume, Verb::Rollback, Verb::Abort, verb]), None));
        }
        if self.one_in(5) {
            self.life();
        }
    }

    fn life(&mut self) {
        let (workload, slot) = (self.workload(), self.rng.pick(&[0, 0, 1, 2]));
        let step = match self.rng.below(8) {
            0 | 1 => Step::Release { workload, value: None, is_broken: self.one_in(3) },
            2 | 3 => Step::Release { workload, value: Some(self.value(slot)), is_broken: false },
            4 | 5 => Step::Revert { workload, is_deployed: !self.one_in(3) },
            _ => Step::Scale { workload, replicas: self.rng.pick(&[0, 0, 1, 2]) },
        };
        self.steps.push(step);
    }

    fn keep(&mut self, is_gitops: bool) {
        if !is_gitops && self.one_in(4) {
            self.kapr(Verb::Adopt);
        }
        self.kapr(Verb::Commit);
        match self.rng.pick(&[Some(Verb::Deploy), Some(Verb::Deploy), Some(Verb::DeployByLabel), None]) {
            Some(verb) => self.kapr(verb),
            None => self.steps.push(Step::Sync),
        }
    }

    fn month(&mut self, is_gitops: bool) {
        self.recommend();
        self.kapr(Verb::Rollout);
        if !self.one_in(4) {
            self.keep(is_gitops);
        }
        if self.one_in(3) {
            let one = Verb::RollbackOne(self.workload());
            let verb = self.rng.pick(&[Verb::Rollback, one]);
            self.kapr(verb);
            if self.one_in(2) {
                self.keep(is_gitops);
            }
        }
        while self.one_in(2) {
            self.life();
        }
    }
}

impl fmt::Display for Months {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "  replicas {:?}, GitOps: {}, {:?}", self.replicas, self.is_gitops, self.layout)?;
        self.steps.iter().try_for_each(|step| write!(f, "\n  then {step:?}"))
    }
}
