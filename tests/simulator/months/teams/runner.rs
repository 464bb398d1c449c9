//! Runs one command of the first team while the second team works, and checks what that command has written.

use std::path::Path;
use std::sync::Arc;

use futures::FutureExt as _;
use kapr::sandbox::LoggedRequest;
use tokio::sync::Notify;

use super::second::{Event, SecondTeam};
use super::site::{FOREIGN, FOREIGN_IN_REPOSITORY, Setup, Site, Workload};
use crate::months::steps::{Layout, Months};
use crate::months::undo::snapshot::Key;
use crate::months::{PACE, Ran, Simulation};
use crate::world::process::{ACTOR_PREFIX, Output, Program};

/// What happens while a command runs.
#[derive(Clone, Copy)]
pub enum Meanwhile<'a> {
    Nothing,
    /// These events begin together with the command.
    Alongside(&'a [Event]),
    /// These events happen in the deploy command, before its merge.
    InDeploy(&'a [Event]),
    /// kapr is killed when the deploy command starts, which goes on as with `InDeploy`.
    KilledInDeploy(&'a [Event]),
}

pub struct Teams {
    pub simulation: Simulation,
    pub site: Site,
    pub second: SecondTeam,
    /// Those of the first team's last command.
    pub requests: Vec<LoggedRequest>,
    trace: Vec<String>,
}

/// A deploy command whose work the test does itself, because a kapr process cannot run in a spawned task.
#[derive(Default)]
struct DeployCommand {
    started: Notify,
    finished: Notify,
}

impl DeployCommand {
    fn program(self: Arc<Self>) -> Program {
        Arc::new(move || {
            let command = self.clone();
            Box::pin(async move {
                command.started.notify_one();
                command.finished.notified().await;
                true
            })
        })
    }
}

/// Adds the flags of a user without a terminal, and the deploy command.
fn complete(command: &str, clone: &Path) -> String {
    match command.split(' ').next() {
        Some("rollout") => format!("{command} {PACE} --yes"),
        Some("adopt") => format!("{command} --yes -- deploy"),
        // `commit` would otherwise use the real working directory, which is kapr's own repository.
        Some("commit") if !command.contains("--repo") => format!("{command} --repo {} --yes", clone.display()),
        Some("commit" | "resume" | "rollback") => format!("{command} --yes"),
        _ => command.to_owned(),
    }
}

impl Teams {
    pub async fn start(seed: u64, setup: Setup) -> Self {
        let layout = Layout::default();
        let months = Months { seed, is_gitops: false, replicas: Vec::new(), layout, undone: None, steps: Vec::new() };
        let simulation = Simulation::start(&months).await;
        let site = Site::start(simulation.world.clone(), setup).await;

        let second = SecondTeam::new(site.clone(), simulation.clock.clone());
        Self { simulation, site, second, requests: Vec::new(), trace: Vec::new() }
    }

    pub fn trace(&self) -> String {
        self.trace.join("\n")
    }

    /// The first team pushes a new branch.
    pub fn propose(&mut self, workloads: &[Workload], key: Key, amount: u32) {
        self.site.forge.create_branch();
        for workload in workloads {
            self.site.commit_amount(&self.site.forge.clone_path(), *workload, key, amount);
        }
        self.site.forge.push().unwrap();
    }

    /// The first team adds a new image to its branch.
    pub fn propose_image(&self, workload: Workload) {
        self.site.commit(&self.site.forge.clone_path(), workload, |manifest| {
            manifest["spec"]["template"]["spec"]["containers"][0]["image"] = "app:1".into();
        });
        self.site.forge.push().unwrap();
    }

    /// Fetches and runs a command. The error says what it has written of the second team's.
    pub async fn kapr(&mut self, command: &str, meanwhile: Meanwhile<'_>) -> Result<Ran, String> {
        let clone = self.site.forge.clone_path();
        let files = FOREIGN_IN_REPOSITORY.map(|workload| workload.read(&clone));
        self.site.forge.fetch();
        self.site.world.sandbox.clear_requests();
        self.trace.append(&mut self.second.trace);
        self.trace.push(format!("$ {command}"));

        // In a checkout, the clock stands until the first write. `resume` first waits for the Lease, and reads no git.
        self.simulation.working_directory = (!command.starts_with("resume")).then(|| clone.clone());
        let ran = Box::pin(self.run(&complete(command, &clone), meanwhile)).await;
        self.trace.append(&mut self.second.trace);
        self.trace.push(format!("{}{}exit code: {:?}", ran.output.stderr, ran.output.stdout, ran.exit_code));

        let agent = format!("{ACTOR_PREFIX}{}", self.simulation.processes);
        self.requests = self.site.world.sandbox.requests();
        self.requests.retain(|request| request.user_agent == agent);
        if let Some(workload) = FOREIGN.into_iter().find(|workload| self.has_written(*workload)) {
            return Err(format!("`{command}` writes objects of {workload:?}"));
        }

        let edited = FOREIGN_IN_REPOSITORY.into_iter().zip(files).find(|(workload, old)| workload.read(&clone) != *old);
        edited.map_or(Ok(ran), |(workload, _)| Err(format!("`{command}` edits the manifest of {workload:?}")))
    }

    /// Whether the first team's last command has written any object of this workload.
    pub fn has_written(&self, workload: Workload) -> bool {
        self.requests.iter().any(|request| workload.is_written_by(request))
    }

    async fn run(&mut self, line: &str, meanwhile: Meanwhile<'_>) -> Ran {
        let command = Arc::new(DeployCommand::default());
        let mut running = self.simulation.run_with(line, None, command.clone().program()).boxed_local();
        let events: &[Event] = match meanwhile {
            Meanwhile::Nothing => &[],
            Meanwhile::Alongside(events) => return tokio::join!(running, self.second.act(events)).0,
            Meanwhile::InDeploy(events) | Meanwhile::KilledInDeploy(events) => events,
        };
        tokio::select! {
            biased;
            ran = &mut running => return ran,
            () = command.started.notified() => {}
        }

        // This restarts the clock even if `adopt` has had nothing to hold.
        self.site.world.sandbox.intercept(None);
        let deploying = async {
            self.second.act(events).await;
            self.site.deploy().await;
            command.finished.notify_one();
        };
        if !matches!(meanwhile, Meanwhile::KilledInDeploy(_)) {
            return tokio::join!(running, deploying).0;
        }

        drop(running);
        deploying.await;
        Ran { exit_code: None, output: Output::default(), has_deployed: true, stderr_before_deploy: String::new() }
    }
}
