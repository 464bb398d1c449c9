//! Months that end in an undo. `past.rs` plays what `events.rs` has drawn, `user.rs` follows kapr's suggestions, and
//! `account.rs` says which amounts must be back. The oracle reads only exit codes, output, git and cluster objects.

mod account;
pub mod events;
mod past;
pub mod snapshot;
mod user;

use std::collections::BTreeSet;
use std::sync::Arc;

use self::account::{Account, Duty};
use self::past::OpenCut;
use self::snapshot::Snapshot;
use super::review::forge::Forge;
use super::steps::{Months, Step};
use super::world::reference;
use super::{Ran, Simulation};
use crate::invariants::Invariant;
use crate::verdict::Verdict;
use crate::world::process::Program;

/// What the default seeds must reach.
pub const UNDO_COVERAGE: &[&str] = &[
    "undo: the last change: Direct",
    "undo: the last change: Branch",
    "undo: the last change: Release",
    "undo: a branch has two canaries",
    "undo: a branch is abandoned",
    "undo: a rollout is repeated",
    "undo: a hotfix raises a part of a cut",
    "undo: git has the cut of a workload that cannot be held",
    "undo: an edit is reverted",
    "undo: only git has the cut",
    "undo: the last change cannot be undone",
    "undo: rollback exits with 4",
    "undo: commit exits with 0",
    "undo: adopt exits with 0",
    "undo: evict exits with 0",
];

/// The owners of one workload, who run kapr in a clone.
struct Team {
    simulation: Simulation,
    forge: Forge,
    workload: usize,
    is_gitops: bool,
    open: Option<OpenCut>,
    account: Account,
    /// The undo has replaced pods that were to get back an earlier cut, which the template never had.
    has_evicted_unkept_values: bool,
}

pub(super) async fn simulate(simulation: Simulation, months: &Months, workload: usize) -> Verdict {
    let forge = Forge::start(&simulation.world);
    let account = Account::default();
    let mut team = Team {
        simulation,
        forge,
        workload,
        is_gitops: months.is_gitops,
        open: None,
        account,
        has_evicted_unkept_values: false,
    };

    for step in &months.steps {
        let Step::Past(event) = step else { panic!("{step:?} cannot come before an undo") };
        Box::pin(team.play(event)).await;
        if team.has_violations() {
            return team.simulation.verdict;
        }
    }

    match (team.account.duty, team.account.origin) {
        (Duty::Refuse, _) => Box::pin(team.check_refusal()).await,
        (Duty::Undo, Some(origin)) => {
            team.cover(&format!("the last change: {origin:?}"));
            Box::pin(team.undo_and_judge()).await;
        }
        (Duty::Undo, None) | (Duty::Lower | Duty::UndoEarlier, _) => {}
    }
    team.simulation.verdict
}

impl Team {
    async fn undo_and_judge(&mut self) {
        let before = self.snapshot();
        self.simulation.log(format!("THE UNDO must restore {:?}", self.account.earlier));
        if self.simulation.world.layout.is_first_unheld && !self.account.is_restored(&before.git) {
            self.cover("git has the cut of a workload that cannot be held");
        }

        self.undo().await;
        self.check_workload(&before);

        // These would only repeat that the undo is unfinished.
        if !self.has_violations() {
            self.check_status(Invariant::UndoSettlesStatus).await;
            self.check_sync().await;
            self.check_second_rollback().await;
        }
        if !self.has_violations() {
            self.check_status(Invariant::UndoRepeats).await;
        }
    }

    async fn check_refusal(&mut self) {
        self.cover("the last change cannot be undone");
        let before = self.snapshot();
        let ran = self.kapr(&format!("rollback {}", reference(self.workload))).await;
        self.settle("the rollback").await;

        if self.snapshot() != before || ran.exit_code != Some(7) {
            let message = format!("it passes over the last change, and exits with {:?}", ran.exit_code);
            self.violate(Invariant::UndoCarriesNothing, &message);
        }
    }

    fn check_workload(&mut self, before: &Snapshot) {
        let after = self.snapshot();
        for violation in self.account.judge(before, &after) {
            self.violate(violation.invariant, &violation.message);
        }

        if after.pods.len() != before.pods.len() {
            self.violate(Invariant::UndoRestores, &format!("{} pods become {}", before.pods.len(), after.pods.len()));
        }
        if let Some(pod) = after.pods.values().find(|pod| pod.spec != pod.actual) {
            self.violate(Invariant::NoPendingResize, &format!("{} does not run with its spec", pod.name));
        }
        if after.is_held {
            self.violate(Invariant::NotLeftHeld, "the undo leaves it held");
        }
    }

    async fn check_status(&mut self, invariant: Invariant) {
        // An earlier cut that was never kept is rightly reported once pods have lost it.
        let pods = self.snapshot().pods;
        if pods.values().map(|pod| &pod.actual).collect::<BTreeSet<_>>().len() > 1 || self.has_evicted_unkept_values {
            return;
        }

        for line in ["status --exit-code".to_owned(), format!("status {} --exit-code", reference(self.workload))] {
            let ran = Box::pin(self.simulation.run(&line, None)).await;
            if ran.exit_code != Some(0) {
                self.simulation.log(ran.output.stdout);
                return self.violate(invariant, &format!("{line} exits with {:?}", ran.exit_code));
            }
        }
    }

    async fn check_sync(&mut self) {
        let before = self.snapshot();
        self.simulation.world.sync().await;
        self.settle("another sync").await;

        if self.snapshot() != before {
            self.violate(Invariant::UndoSurvivesSync, "the sync changes the template or the pods");
        }
    }

    async fn check_second_rollback(&mut self) {
        let before = self.snapshot();
        let ran = self.kapr(&format!("rollback {}", reference(self.workload))).await;
        self.settle("another rollback").await;

        if self.snapshot() != before {
            self.violate(Invariant::UndoRepeats, "it changes the template or the pods");
        } else if !matches!(ran.exit_code, Some(0 | 7)) {
            self.violate(Invariant::UndoRepeats, &format!("it exits with {:?}", ran.exit_code));
        }
    }

    /// Runs a command with `--yes -o json`. `--repo` stands for the current directory, which all seeds share.
    async fn kapr(&mut self, command: &str) -> Ran {
        let (verb, arguments) = command.split_once(' ').unwrap_or((command, ""));
        let reads_git = verb == "commit" || arguments.contains("--from git");
        let needs_repo = reads_git && !arguments.contains("--repo");
        let repo = if needs_repo { format!(" --repo {}", self.forge.clone_path().display()) } else { String::new() };
        let line = format!("{verb} --yes -o json{repo} {arguments}");

        let head = (verb == "commit").then(|| self.forge.head());
        let deploy = self.deploy();
        let ran = Box::pin(self.simulation.run_with(&line, None, deploy)).await;
        if let Some(head) = head {
            self.forge.redate_since(&head);
        }
        ran
    }

    /// Pushes the clone's deployed branch, and syncs it.
    fn deploy(&self) -> Program {
        let forge = self.forge.clone();
        let world = self.simulation.world.clone();
        Arc::new(move || {
            forge.push_deployed_from_clone();
            let world = world.clone();
            Box::pin(async move {
                world.sync().await;
                true
            })
        })
    }

    fn pull(&self) {
        self.forge.fetch();
        self.forge.switch_to_deployed();
    }

    /// Waits twice, because a rolling update may have three pods.
    async fn settle(&mut self, cause: &str) {
        self.simulation.world.settle().await;
        self.simulation.world.settle().await;
        self.simulation.log(format!("after {cause}:\n{:13}{}", "", self.snapshot()));
    }

    fn snapshot(&self) -> Snapshot {
        Snapshot::of(&self.simulation.world, self.workload)
    }

    fn cover(&mut self, situation: &str) {
        self.simulation.verdict.coverage.insert(format!("undo: {situation}"));
    }

    fn violate(&mut self, invariant: Invariant, message: &str) {
        self.simulation.violate(invariant, self.workload, message);
    }

    fn has_violations(&self) -> bool {
        !self.simulation.verdict.violations.is_empty()
    }
}
