//! The first team's loop, and the judgment of its exit codes. kapr's text only supplies the commands to follow.

use serde_json::json;
use tempfile::NamedTempFile;

use super::runner::{Meanwhile, Teams};
use super::scenario::{Moment, Recovery, Scenario, Selection};
use super::site::{DISTANT, FOREIGN_IN_REPOSITORY, INITIAL_CPU, WEB, Workload};
use crate::months::Ran;
use crate::months::undo::snapshot::Key;

pub const CUT_CPU: u32 = 200;

/// Why the loop ends early.
#[derive(Debug)]
pub enum Stop {
    /// The second team's account justifies a refusal or a failure.
    Justified,
    Violation(String),
}

pub struct FirstTeam<'a> {
    pub teams: Teams,
    scenario: &'a Scenario,
    recommendations: NamedTempFile,
    /// The branch changes a manifest of the second team, and is not merged yet.
    has_foreign_change: bool,
    /// The situations that the loop has come through.
    pub coverage: Vec<&'static str>,
}

/// The arguments that select the first team's workloads.
struct Arguments {
    /// For `plan` and `rollout`.
    with_values: String,
    /// For `commit` and `adopt`.
    workloads: String,
}

impl Arguments {
    fn same(arguments: &str) -> Self {
        Self { with_values: arguments.to_owned(), workloads: arguments.to_owned() }
    }
}

fn recommendation(workload: Workload) -> String {
    let container = json!({"name": "app", "requests": {"cpu": Key::CpuRequest.quantity(CUT_CPU)}});
    let document = json!({
        "apiVersion": "kapr.dev/v1alpha1",
        "kind": "Recommendation",
        "metadata": {"namespace": workload.namespace},
        "spec": {"workload": {"kind": "Deployment", "name": workload.name}, "containers": [container]},
    });
    format!("---\n{document}\n")
}

/// The printed commands with this verb, without their deploy commands.
fn hints(ran: &Ran, verb: &str) -> Vec<String> {
    let mut commands = Vec::new();
    for line in ran.output.stderr.lines().chain(ran.output.stdout.lines()) {
        let Some((_, command)) = line.split_once("kubectl kapr ") else { continue };
        let words = command.split_whitespace().take_while(|word| !matches!(*word, "--" | "--hold" | "#"));
        let command = words.collect::<Vec<_>>().join(" ");
        if command.starts_with(verb) && !commands.contains(&command) {
            commands.push(command);
        }
    }
    commands
}

impl<'a> FirstTeam<'a> {
    pub async fn start(scenario: &'a Scenario) -> Self {
        let recommendations = NamedTempFile::with_suffix(".yaml").unwrap();
        std::fs::write(&recommendations, scenario.own.iter().copied().map(recommendation).collect::<String>()).unwrap();
        let teams = Teams::start(scenario.seed, scenario.setup).await;
        Self { teams, scenario, recommendations, has_foreign_change: false, coverage: Vec::new() }
    }

    pub async fn work(&mut self) -> Result<(), Stop> {
        let scenario = self.scenario;
        self.teams.second.act(scenario.at(Moment::BeforeBranch)).await;
        self.teams.propose(if scenario.reads_branch() { scenario.own } else { &[] }, Key::CpuRequest, CUT_CPU);
        if scenario.changes_foreign_manifest {
            self.teams.propose_image(DISTANT);
            self.has_foreign_change = true;
        }

        self.teams.second.act(scenario.at(Moment::BeforePlan)).await;
        let Arguments { with_values, workloads } = self.select().await?;
        self.require(&format!("plan {with_values}"), Meanwhile::Nothing).await?;
        self.require(&format!("rollout {with_values}"), Meanwhile::Alongside(scenario.at(Moment::DuringRollout)))
            .await?;
        if !scenario.reads_branch() {
            self.commit(&format!("commit {workloads}")).await?;
            self.teams.site.forge.push().unwrap();
        }

        self.teams.second.act(scenario.at(Moment::BeforeAdopt)).await;
        self.adopt(&format!("adopt {workloads}")).await?;
        self.has_foreign_change = false;
        self.check_goal(CUT_CPU).await?;
        self.coverage.push("merged");

        if scenario.is_undone {
            self.teams.second.act(scenario.at(Moment::BeforeUndo)).await;
            self.undo().await?;
            self.check_goal(INITIAL_CPU).await?;
            self.coverage.push("undone");
        }
        Ok(())
    }

    fn file_arguments(&self) -> String {
        format!("-f {}", self.recommendations.path().display())
    }

    async fn select(&mut self) -> Result<Arguments, Stop> {
        Ok(match self.scenario.selection {
            Selection::Namespace => Arguments::same("-n shop --from git"),
            Selection::AllNamespaces if self.scenario.is_ambiguous() => self.choose_among_namesakes().await?,
            Selection::AllNamespaces => Arguments::same("-A --from git"),
            Selection::File => Arguments::same(&self.file_arguments()),
            Selection::Name => Arguments {
                with_values: format!("{} --set app={}", WEB.arguments(), Key::CpuRequest.assignment(CUT_CPU)),
                workloads: WEB.arguments(),
            },
        })
    }

    async fn choose_among_namesakes(&mut self) -> Result<Arguments, Stop> {
        let ran = self.attempt("rollout -A --from git", Meanwhile::Nothing).await?;
        if self.teams.has_written(WEB) || ran.exit_code == Some(0) {
            return Err(Stop::Violation("`rollout -A` does not leave the choice of a namesake to the user".to_owned()));
        }
        self.coverage.push("chose among namesakes");

        if self.scenario.own == [WEB] {
            return Ok(Arguments::same("-n shop --from git"));
        }
        let names = self.scenario.own.iter().map(|workload| workload.qualified()).collect::<Vec<_>>().join(" ");
        Ok(Arguments { with_values: format!("{names} --from git"), workloads: names })
    }

    async fn commit(&mut self, command: &str) -> Result<Ran, Stop> {
        let head = self.teams.site.forge.head();
        let ran = self.require(command, Meanwhile::Nothing).await?;
        self.teams.site.forge.redate_since(&head);
        Ok(ran)
    }

    async fn adopt(&mut self, command: &str) -> Result<(), Stop> {
        let events = self.scenario.at(Moment::DuringDeploy);
        let Some(recovery) = self.scenario.recovery else {
            return self.require(command, Meanwhile::InDeploy(events)).await.map(drop);
        };
        self.require(command, Meanwhile::KilledInDeploy(events)).await?;

        // The second `adopt` is rightly refused for the holds of the first.
        self.resume_as_hinted_by(if recovery == Recovery::AdoptAgain { command } else { "status -A" }).await?;
        // A refusal may name only the first workload that is held.
        if recovery == Recovery::AdoptAgain && self.scenario.own.iter().any(|own| self.teams.site.is_held(*own)) {
            self.resume_as_hinted_by("status -A").await?;
        }
        Ok(())
    }

    async fn resume_as_hinted_by(&mut self, command: &str) -> Result<(), Stop> {
        let ran = self.attempt(command, Meanwhile::Nothing).await?;
        super::let_leases_expire().await;

        // Several hints are alternatives, of which the last is the widest.
        for resume in hints(&ran, "resume").iter().rev() {
            if self.scenario.own.iter().any(|own| self.teams.site.is_held(*own)) {
                self.require(resume, Meanwhile::Nothing).await?;
                self.coverage.push("resumed");
            }
        }
        Ok(())
    }

    async fn undo(&mut self) -> Result<(), Stop> {
        self.teams.site.forge.fetch();
        self.teams.site.forge.switch_to_deployed();
        let is_by_name = self.scenario.own == [WEB] && self.scenario.selection != Selection::File;
        let workloads = if is_by_name { WEB.arguments() } else { self.file_arguments() };
        let rollback = self.require(&format!("rollback {workloads}"), Meanwhile::Nothing).await?;

        let mut events = self.scenario.at(Moment::DuringUndoDeploy);
        for commit in hints(&rollback, "commit") {
            let adopts = hints(&self.commit(&commit).await?, "adopt");
            // `rollback` has restored the templates itself, so only a push remains.
            if adopts.is_empty() {
                self.teams.site.deploy().await;
            }
            for adopt in adopts {
                self.require(&adopt, Meanwhile::InDeploy(std::mem::take(&mut events))).await?;
            }
        }
        Ok(())
    }

    /// Runs a command that may have any exit code.
    async fn attempt(&mut self, command: &str, meanwhile: Meanwhile<'_>) -> Result<Ran, Stop> {
        self.teams.kapr(command, meanwhile).await.map_err(Stop::Violation)
    }

    /// Runs a command that must succeed, unless the deploy concerns the second team.
    async fn require(&mut self, command: &str, meanwhile: Meanwhile<'_>) -> Result<Ran, Stop> {
        let was_endangered = self.teams.second.is_endangered_by_main();
        let exposed = self.values_above_main();
        let ran = self.attempt(command, meanwhile).await?;
        let Some(exit_code) = ran.exit_code.filter(|code| *code != 0) else { return Ok(ran) };

        let is_racing = matches!(meanwhile, Meanwhile::Alongside(_));
        let is_endangered = was_endangered || (is_racing && self.teams.second.is_endangered_by_main());
        // A `rollout undo` to the amount of main looks exactly like a deploy of main.
        let looks_deployed = ran.has_deployed && exposed.iter().any(|value| self.is_back_at_main(value));
        let judges_merge = command.starts_with("adopt") || command.contains("--from git");
        if judges_merge && matches!(exit_code, 7 | 8) && (is_endangered || looks_deployed || self.has_foreign_change) {
            return Err(Stop::Justified);
        }
        Err(Stop::Violation(format!("`{command}` exits with {exit_code}")))
    }

    fn values_above_main(&self) -> Vec<ValueAboveMain> {
        let mut values = Vec::new();
        for workload in FOREIGN_IN_REPOSITORY {
            let template = self.teams.site.template(workload);
            let lower = self.teams.site.on_main(workload).into_iter().filter(|(key, on_main)| *on_main < template[key]);
            values.extend(lower.map(|(key, on_main)| ValueAboveMain { workload, key, on_main }));
        }
        values
    }

    fn is_back_at_main(&self, value: &ValueAboveMain) -> bool {
        self.teams.site.template(value.workload)[&value.key] == value.on_main
    }

    async fn check_goal(&self, cpu: u32) -> Result<(), Stop> {
        let site = &self.teams.site;
        site.world.settle().await;

        for &workload in self.scenario.own {
            let places = [site.on_main(workload), site.template(workload)].into_iter().chain(site.pods(workload));
            let amounts = places.map(|amounts| amounts[&Key::CpuRequest]).collect::<Vec<_>>();
            if amounts.iter().any(|amount| *amount != cpu) {
                return Err(Stop::Violation(format!(
                    "main, template and pods of {workload:?}: {amounts:?}, not {cpu}"
                )));
            }
            if site.is_held(workload) {
                return Err(Stop::Violation(format!("{workload:?} stays held")));
            }
        }
        Ok(())
    }
}

/// A value that is higher in a template of the second team than on main.
struct ValueAboveMain {
    workload: Workload,
    key: Key,
    on_main: u32,
}
