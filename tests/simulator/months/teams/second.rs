//! What the second team does, and its account of that. Every amount is new, so it names its origin.

use std::collections::{BTreeMap, BTreeSet};

use super::site::{FOREIGN_IN_REPOSITORY, INITIAL_CPU, INITIAL_LIMIT, Site, Workload};
use crate::months::PACE;
use crate::months::undo::snapshot::{Amounts, Key};
use crate::world::process::{Launch, WallClock};

/// Above the numbers of the first team's processes.
const FIRST_PROCESS: usize = 1000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    /// A higher limit is merged to main, and deployed.
    Merge,
    /// The same, and not deployed yet.
    Push,
    /// A cut is validated, merged to main, and rolled back before its deploy.
    PushRejected,
    /// The template's limit is raised with kubectl.
    Hotfix,
    /// `kubectl rollout undo`.
    RolloutUndo,
    Scale(u32),
    /// A cut is validated, and stays on the pods.
    Trial,
    /// A higher limit is validated, and stays on the pods.
    Rescue,
    /// The paused run is approved and adopted, or else a new cut.
    AdoptedRun,
    /// A cut awaits approval after its first pod.
    PausedRun,
    /// The paused run is rolled back, or else a new one.
    RolledBackRun,
}

#[derive(Clone, Copy, Debug)]
pub struct Event {
    pub action: Action,
    pub workload: Workload,
}

#[derive(Default)]
struct Account {
    previous_template: Option<Amounts>,
    /// The CPU requests that were pushed and then rolled back.
    rejected: BTreeSet<u32>,
    has_paused_run: bool,
}

pub struct SecondTeam {
    site: Site,
    clock: WallClock,
    accounts: BTreeMap<Workload, Account>,
    events: u32,
    processes: usize,
    /// What it has done since this was last emptied.
    pub trace: Vec<String>,
    /// Its own events can get in each other's way, as when a hotfix replaces the pods of a paused run.
    pub has_failed_command: bool,
}

impl Action {
    pub const fn on(self, workload: Workload) -> Event {
        Event { action: self, workload }
    }
}

impl SecondTeam {
    pub const fn new(site: Site, clock: WallClock) -> Self {
        Self {
            site,
            clock,
            accounts: BTreeMap::new(),
            events: 0,
            processes: FIRST_PROCESS,
            trace: Vec::new(),
            has_failed_command: false,
        }
    }

    fn account(&mut self, workload: Workload) -> &mut Account {
        self.accounts.entry(workload).or_default()
    }

    pub async fn act(&mut self, events: &[Event]) {
        for &Event { action, workload } in events {
            let before = self.site.template(workload);
            Box::pin(self.take(action, workload)).await;
            self.site.world.settle().await;

            let after = self.site.template(workload);
            self.trace.push(format!("second team: {action:?} of {workload:?}, whose template then has {after:?}"));
            // An adoption adds no revision.
            if after != before && action != Action::AdoptedRun {
                self.account(workload).previous_template = Some(before);
            }
        }
    }

    async fn take(&mut self, action: Action, workload: Workload) {
        self.events += 1;
        let lower_cpu = INITIAL_CPU - 3 * self.events;
        let higher_limit = INITIAL_LIMIT + 10 * self.events;
        let cut = Key::CpuRequest.assignment(lower_cpu);

        match action {
            Action::Merge => {
                self.push(workload, Key::MemoryLimit, higher_limit);
                self.site.apply(workload, workload.read(self.site.main())).await;
            }
            Action::Push => self.push(workload, Key::MemoryLimit, higher_limit),
            Action::PushRejected => {
                self.rollout(workload, &format!("{cut} {PACE}"), 0).await;
                self.push(workload, Key::CpuRequest, lower_cpu);
                self.rollback(workload).await;
                self.account(workload).rejected.insert(lower_cpu);
            }
            Action::Hotfix => self.site.set_resources(workload, &[(Key::MemoryLimit, higher_limit)].into()).await,
            Action::RolloutUndo => {
                if let Some(previous) = self.account(workload).previous_template.take() {
                    self.site.set_resources(workload, &previous).await;
                }
            }
            Action::Scale(replicas) => self.site.scale(workload, replicas).await,
            Action::Trial => self.rollout(workload, &format!("{cut} {PACE}"), 0).await,
            Action::Rescue => {
                self.rollout(workload, &format!("{} {PACE}", Key::MemoryLimit.assignment(higher_limit)), 0).await;
            }
            Action::AdoptedRun if self.account(workload).has_paused_run => {
                self.kapr(&format!("resume {} --yes", workload.arguments()), 0).await;
                self.kapr(&format!("adopt {} --yes", workload.arguments()), 0).await;
                self.account(workload).has_paused_run = false;
            }
            Action::AdoptedRun => self.rollout(workload, &format!("{cut} {PACE} --persist=adopt"), 0).await,
            Action::PausedRun => {
                self.site.scale(workload, 2).await;
                self.site.world.settle().await;
                self.rollout(workload, &format!("{cut} --steps 1,100% --pause manual --min-ready 0s"), 9).await;
                self.account(workload).has_paused_run = true;
            }
            Action::RolledBackRun => {
                if !self.account(workload).has_paused_run {
                    self.rollout(workload, &format!("{cut} {PACE}"), 0).await;
                }
                self.rollback(workload).await;
            }
        }
    }

    fn push(&self, workload: Workload, key: Key, amount: u32) {
        self.site.commit_amount(self.site.main(), workload, key, amount);
        self.site.forge.push_deployed();
    }

    async fn rollout(&mut self, workload: Workload, values_and_flags: &str, expected: u8) {
        if self.account(workload).has_paused_run {
            self.rollback(workload).await;
        }
        self.kapr(&format!("rollout {} --set app={values_and_flags} --yes", workload.arguments()), expected).await;
    }

    async fn rollback(&mut self, workload: Workload) {
        self.kapr(&format!("rollback {} --yes", workload.arguments()), 0).await;
        self.account(workload).has_paused_run = false;
    }

    /// Lifts the rejection of the run that was last rolled back.
    pub async fn allow(&mut self, workload: Workload) {
        let denied = self.kapr(&format!("denied {} -o json", workload.arguments()), 0).await;
        let revision = denied["withdrawn"][0]["revision"].as_str().unwrap();
        self.kapr(&format!("allow {} {revision}", workload.arguments()), 0).await;
        self.account(workload).rejected.pop_first();
    }

    /// Returns the JSON document, if the command prints one.
    async fn kapr(&mut self, line: &str, expected: u8) -> serde_json::Value {
        self.processes += 1;
        let launch = Launch::new(self.processes, &self.clock, std::slice::from_ref(&self.site.world.sandbox));
        let (exit_code, output) = launch.start(line).finish().await;
        if exit_code != expected {
            self.trace.push(format!("second team: {line}: exit code {exit_code}\n{}", output.stderr));
            self.has_failed_command = true;
        }
        output.document()
    }

    /// Whether a deploy of main would bring a rejected value, or take away an increase that only the pods have.
    pub fn is_endangered_by_main(&self) -> bool {
        FOREIGN_IN_REPOSITORY.into_iter().any(|workload| {
            let rendered = self.site.on_main(workload);
            let template = self.site.template(workload);
            let account = self.accounts.get(&workload);
            let is_rejected = account.is_some_and(|account| account.rejected.contains(&rendered[&Key::CpuRequest]));

            let mut on_pods = self.site.pods(workload).into_iter().flatten();
            let loses_increase = on_pods.any(|(key, amount)| amount > template[&key] && amount > rendered[&key]);
            rendered != template && (is_rejected || loses_increase)
        })
    }
}
