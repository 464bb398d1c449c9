//! What can happen to a workload before an undo, and the generator. Each cut is below all earlier amounts, so it stays
//! a cut whichever events shrinking removes.

use kapr::sandbox::SeededRng;
use serde::{Deserialize, Serialize};

use super::snapshot::{Amounts, Key};
use crate::months::steps::{Layout, Months, Step};

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum Event {
    /// `rollout --set`.
    Rollout(Amounts),
    /// A new branch passes `rollout --from git`. Unless it is kept next, it is abandoned.
    Canary(Amounts),
    /// The open branch gets another commit and another canary.
    Amend(Amounts),
    /// A pod is replaced, and the last rollout is repeated.
    Retry,
    /// The values of the last rollout reach git and the template.
    Keep(Delivery),
    /// A cut is merged and deployed without kapr.
    PlainMerge(Amounts),
    /// A release raises one value: to this amount, or else back to where it was before the last change.
    Hotfix {
        key: Key,
        amount: Option<u32>,
    },
    /// A release of a new image.
    Release,
    ReplacePod,
    /// Someone raises one value with kubectl, and a sync takes that back.
    RevertedEdit {
        key: Key,
        amount: u32,
    },
    /// The template returns to the amounts from before the last run, and git keeps the cut.
    HelmRollback,
    /// `rollout --set` doubles the memory limit.
    Raise,
    /// A release adds a CPU limit.
    AddLimit,
    /// Another team's pod takes all that is free on the workload's node.
    FillNode,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Delivery {
    /// The merge or the deploy is the command of `adopt`.
    Held,
    /// `adopt` writes the template before the commit. With GitOps or a branch, this is `Held`.
    AdoptFirst,
    /// The merge or the deploy replaces the pods.
    WithoutAdopt,
}

struct Generator {
    rng: SeededRng,
    cuts: u32,
    events: Vec<Event>,
}

impl Months {
    pub fn before_undo(seed: u64) -> Self {
        let mut rng = SeededRng(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x0bac_0ff5);
        // A discarded draw mixes the seed.
        rng.below(2);

        let workload = rng.pick(&[0, 0, 1]);
        let mut replicas = vec![1, 1];
        replicas[workload] = rng.pick(&[1, 2, 2, 3]);
        let is_gitops = rng.below(2) == 0;
        let layout = Layout { is_first_unheld: workload == 0 && rng.below(3) == 0, ..Layout::default() };

        let generator = Generator { rng, cuts: 0, events: Vec::new() };
        let steps = generator.past().into_iter().map(Step::Past).collect();
        Self { seed, is_gitops, replicas, layout, undone: Some(workload), steps }
    }
}

impl Generator {
    fn one_in(&mut self, count: u64) -> bool {
        self.rng.below(count) == 0
    }

    fn past(mut self) -> Vec<Event> {
        // Few of the changes below leave an abandoned branch behind.
        if self.one_in(4) {
            let cut = self.cut();
            self.events.push(Event::Canary(cut));
            if self.one_in(2) {
                self.events.push(Event::Release);
            }
        }

        for _ in 0..self.rng.pick(&[1, 1, 2, 2, 3]) {
            let cut = self.cut();
            self.change(cut.clone());
            self.life(&cut);
        }

        let fills_node = self.one_in(3);
        self.incident();
        self.events.extend(fills_node.then_some(Event::FillNode));
        self.events
    }

    /// What the team has tried before it runs `rollback`.
    fn incident(&mut self) {
        let key = self.rng.pick(&Key::OF_APP);
        let amount = key.initial() + self.rng.pick(&[0, 10]);
        let hotfix = Event::Hotfix { key: Key::CpuRequest, amount: Some(Key::CpuRequest.initial() + 10) };

        let events = match self.rng.below(12) {
            0..=2 => vec![Event::RevertedEdit { key, amount }],
            3 | 4 => vec![Event::HelmRollback],
            5 => vec![Event::AddLimit],
            6 if self.one_in(2) => vec![Event::Raise, Event::Keep(Delivery::Held), Event::AddLimit],
            6 => vec![Event::Raise, Event::Keep(Delivery::Held), hotfix],
            _ => Vec::new(),
        };
        self.events.extend(events);
    }

    fn cut(&mut self) -> Amounts {
        let keys = self.rng.pick::<&[Key]>(&[
            &[Key::CpuRequest],
            &[Key::MemoryRequest],
            &[Key::MemoryLimit],
            &[Key::CpuRequest, Key::MemoryLimit],
            &[Key::CpuRequest, Key::MemoryRequest],
            &Key::OF_APP,
        ]);

        self.cuts += 1;
        keys.iter().map(|key| (*key, key.initial() - 5 * self.cuts)).collect()
    }

    fn change(&mut self, cut: Amounts) {
        match self.rng.below(5) {
            0 => return self.events.push(Event::PlainMerge(cut)),
            1 | 2 => self.events.push(Event::Rollout(cut)),
            _ => {
                self.events.push(Event::Canary(cut));
                if self.one_in(4) {
                    let further = self.cut();
                    self.events.push(Event::Amend(further));
                }
            }
        }

        if self.one_in(4) {
            self.events.push(Event::Retry);
        }
        if !self.one_in(3) {
            let deliveries = [Delivery::Held, Delivery::Held, Delivery::AdoptFirst, Delivery::WithoutAdopt];
            self.events.push(Event::Keep(self.rng.pick(&deliveries)));
        }
    }

    fn life(&mut self, cut: &Amounts) {
        let event = match self.rng.below(8) {
            0 | 1 => Event::Release,
            2 => Event::ReplacePod,
            3 | 4 => self.hotfix(cut),
            _ => return,
        };
        self.events.push(event);
    }

    /// Mostly of a value that was just cut.
    fn hotfix(&mut self, cut: &Amounts) -> Event {
        let keys = if self.one_in(4) { Key::OF_APP.to_vec() } else { cut.keys().copied().collect() };
        let key = self.rng.pick(&keys);

        let above_all = key.initial() + self.cuts;
        let just_above_cut = cut.get(&key).map(|amount| amount + 2);
        Event::Hotfix { key, amount: self.rng.pick(&[None, None, Some(above_all), just_above_cut]) }
    }
}
