//! Draws how the first team works, and what the second team does at each moment.

use std::collections::BTreeMap;

use kapr::sandbox::SeededRng;

use super::second::{Action, Event};
use super::site::{CART, DISTANT, Deployer, FOREIGN_IN_REPOSITORY, NAMESAKE, NEIGHBOR, STRANGER, Setup, WEB, Workload};
use crate::generator::between;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Selection {
    /// `-n shop --from git`.
    Namespace,
    /// `-A --from git`.
    AllNamespaces,
    Name,
    File,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Moment {
    BeforeBranch,
    BeforePlan,
    DuringRollout,
    BeforeAdopt,
    DuringDeploy,
    BeforeUndo,
    DuringUndoDeploy,
}

/// The command whose hints the user follows after a killed `adopt`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Recovery {
    Status,
    AdoptAgain,
}

#[derive(Clone, Debug)]
pub struct Scenario {
    pub seed: u64,
    pub setup: Setup,
    pub selection: Selection,
    /// The workloads whose CPU request the first team lowers.
    pub own: &'static [Workload],
    /// The branch also has a new image for [`DISTANT`].
    pub changes_foreign_manifest: bool,
    /// `None` unless `adopt` is killed.
    pub recovery: Option<Recovery>,
    pub is_undone: bool,
    events: BTreeMap<Moment, Vec<Event>>,
}

impl Scenario {
    pub fn draw(seed: u64) -> Self {
        use Selection::{AllNamespaces, File, Name, Namespace};
        let mut rng = SeededRng(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x0007_ea35);
        // A discarded draw mixes the seed.
        rng.below(2);

        let deployer = rng.pick(&[Deployer::ServerSideApply, Deployer::ClientSideApply, Deployer::ArgoCd]);
        // The sandbox has no Applications, which would supply the namespace.
        let omits_namespace = deployer != Deployer::ArgoCd && rng.below(2) == 0;
        let selection =
            rng.pick(&[Namespace, Namespace, AllNamespaces, AllNamespaces, AllNamespaces, Name, File, File]);
        let has_two_namespaces = matches!(selection, AllNamespaces | File) && rng.below(3) > 0;
        let mut scenario = Self {
            seed,
            setup: Setup { deployer, omits_namespace, has_namesake: rng.below(4) > 0 },
            selection,
            own: if has_two_namespaces { &[WEB, CART] } else { &[WEB] },
            // `-A` would select that workload.
            changes_foreign_manifest: selection != AllNamespaces && rng.below(10) == 0,
            recovery: rng.pick(&[None, None, None, Some(Recovery::Status), Some(Recovery::AdoptAgain)]),
            is_undone: rng.below(2) == 0,
            events: BTreeMap::new(),
        };

        for _ in 0..between(&mut rng, 3, 7) {
            scenario.draw_event(&mut rng);
        }
        // Only an unfinished run shows that a `resume` selects too much.
        if scenario.recovery.is_some() {
            scenario.add(Moment::BeforeAdopt, Action::PausedRun.on(rng.pick(&[NEIGHBOR, DISTANT, STRANGER])));
        }
        scenario
    }

    fn draw_event(&mut self, rng: &mut SeededRng) {
        use Action::{
            AdoptedRun, Hotfix, Merge, PausedRun, Push, PushRejected, Rescue, RolledBackRun, RolloutUndo, Scale, Trial,
        };
        let mut workloads = vec![NEIGHBOR, NEIGHBOR, DISTANT, DISTANT, STRANGER];
        workloads.extend(self.setup.has_namesake.then_some(NAMESAKE));
        let workload = rng.pick(&workloads);

        let scale = Scale(rng.pick(&[1, 3]));
        let mut actions = vec![Hotfix, Hotfix, RolloutUndo, scale, Trial, Trial, Rescue, PausedRun, RolledBackRun];
        if FOREIGN_IN_REPOSITORY.contains(&workload) {
            actions.extend([Merge, Merge, Merge, Push, PushRejected, RolledBackRun]);
        } else {
            actions.extend([AdoptedRun, RolloutUndo]);
        }
        let action = rng.pick(&actions);

        let mut moments = vec![Moment::BeforeBranch, Moment::BeforePlan, Moment::DuringRollout, Moment::BeforeAdopt];
        moments.extend([Moment::DuringDeploy; 2]);
        if self.is_undone {
            moments.extend([Moment::BeforeUndo, Moment::DuringUndoDeploy]);
        }
        if action == RolloutUndo {
            self.add(Moment::BeforeBranch, Hotfix.on(workload));
            // Only then can it be taken for the work of the deploy.
            moments.extend([Moment::DuringDeploy; 8]);
        }
        self.add(rng.pick(&moments), action.on(workload));
    }

    fn add(&mut self, moment: Moment, event: Event) {
        self.events.entry(moment).or_default().push(event);
    }

    pub fn at(&self, moment: Moment) -> &[Event] {
        self.events.get(&moment).map_or(&[], Vec::as_slice)
    }

    /// The second team does nothing, and has no namesake.
    pub fn idle(self) -> Self {
        let setup = Setup { has_namesake: false, ..self.setup };
        Self { setup, changes_foreign_manifest: false, events: BTreeMap::new(), ..self }
    }

    pub const fn reads_branch(&self) -> bool {
        matches!(self.selection, Selection::Namespace | Selection::AllNamespaces)
    }

    pub fn is_ambiguous(&self) -> bool {
        self.selection == Selection::AllNamespaces && self.setup.omits_namespace && self.setup.has_namesake
    }
}
