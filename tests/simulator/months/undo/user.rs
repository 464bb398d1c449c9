//! A user who runs `rollback`, and after it only what the newest result suggests.

use std::collections::VecDeque;

use serde_json::Value;

use super::Team;
use super::snapshot::write_amounts;
use crate::command_line::{items, text};
use crate::invariants::Invariant;
use crate::months::Ran;
use crate::months::world::reference;

/// With the first `rollback`, and without git's.
const MAX_COMMANDS: usize = 5;
const READ_ONLY: [&str; 6] = ["history", "status", "report", "plan", "export", "denied"];

#[derive(PartialEq, Eq, Debug)]
enum Suggestion {
    /// Without `kubectl kapr`.
    Kapr(String),
    Push,
    /// A deploy outside `adopt`.
    Deploy,
    /// kapr has no command that takes only the undone values out of git.
    RevertByHand,
}

fn results(ran: &Ran) -> impl Iterator<Item = Value> {
    serde_json::Deserializer::from_str(&ran.output.stdout).into_iter::<Value>().map_while(Result::ok)
}

/// The `next` of the last JSON object that has one, or else the lines of the text form.
fn next_lines(ran: &Ran) -> Vec<String> {
    if let Some(result) = results(ran).filter(|object| object["next"].is_array()).last() {
        return items(&result["next"]).iter().map(|line| text(line).to_owned()).collect();
    }

    let block = ran.output.stderr.lines().skip_while(|line| !line.starts_with("next "));
    let lines = block.map_while(|line| line.strip_prefix("next ").or_else(|| line.strip_prefix(' ')));
    lines.map(|line| line.trim().to_owned()).collect()
}

impl Suggestion {
    /// `None` for prose, and for commands that change nothing.
    fn parse(line: &str) -> Option<Self> {
        if let Some(command) = line.strip_prefix("kubectl kapr ") {
            let is_read_only = READ_ONLY.iter().any(|verb| command.starts_with(verb));
            let command = command.replace("YOUR_DEPLOY_COMMAND", "sync");
            let command =
                command.strip_suffix(" --hold").map_or_else(|| command.clone(), |adopt| format!("{adopt} -- sync"));
            return (!is_read_only).then_some(Self::Kapr(command));
        }

        if line.starts_with("git ") && line.split(' ').any(|word| word == "push") {
            return Some(Self::Push);
        }
        let deploys = ["deploy the commit", "make the cluster sync"];
        deploys.iter().any(|start| line.starts_with(start)).then_some(Self::Deploy)
    }

    fn has_verb(&self, verb: &str) -> bool {
        matches!(self, Self::Kapr(command) if command.starts_with(verb))
    }
}

impl Team {
    pub(super) async fn undo(&mut self) {
        self.pull();
        let mut steps = VecDeque::from([Suggestion::Kapr(format!("rollback {}", reference(self.workload)))]);
        let mut commands = Vec::new();

        while let Some(step) = steps.pop_front() {
            if step != Suggestion::Push && commands.len() == MAX_COMMANDS {
                return self.violate(Invariant::UndoEnds, &format!("after {commands:?}, the next step is {step:?}"));
            }

            match &step {
                Suggestion::Kapr(command) => steps = self.follow(command).await,
                Suggestion::RevertByHand => self.revert_by_hand(),
                Suggestion::Push if !self.is_gitops => self.forge.push_deployed_from_clone(),
                Suggestion::Push | Suggestion::Deploy => {
                    self.deploy()().await;
                }
            }
            self.settle(&format!("{step:?}")).await;

            if step != Suggestion::Push {
                commands.push(step);
            }
        }
        self.cover(&format!("commands needed: {}", commands.len()));
    }

    /// Runs a command, and returns the steps that its result lists.
    async fn follow(&mut self, command: &str) -> VecDeque<Suggestion> {
        let verb = command.split(' ').next().unwrap();
        if verb == "evict" {
            let now = self.snapshot();
            let has_unkept_values = now.pods.values().any(|pod| pod.spec != now.template);
            self.has_evicted_unkept_values |= has_unkept_values && self.account.is_restored(&now.template);
        }

        let ran = self.kapr(command).await;
        let exit_code = ran.exit_code.unwrap();
        let lines = next_lines(&ran);
        self.simulation.log(format!("suggested: {lines:?}"));
        self.cover(&format!("{verb} exits with {exit_code}"));

        // A rollback with nothing to do has always exited with 7. The checks of the end state tell if it had.
        let finds_nothing = verb == "rollback" && exit_code == 7;
        if !matches!(exit_code, 0 | 4 | 8) && !finds_nothing {
            let error = ran.output.stderr.lines().find(|line| line.starts_with("error")).unwrap_or_default();
            self.violate(Invariant::SuggestionWorks, &format!("{verb} exits with {exit_code}: {error}"));
        }
        if verb == "rollback" && exit_code == 0 {
            self.check_pods_restored();
        }

        // A successful run offers `rollback` as the way back, and not as a step that remains.
        let offers_way_back = exit_code == 0 && matches!(verb, "adopt" | "rollout");
        let steps = lines.iter().filter_map(|line| Suggestion::parse(line));
        let mut steps = steps.filter(|step| !(offers_way_back && step.has_verb("rollback"))).collect::<VecDeque<_>>();

        let asks_for_edit = results(&ran).any(|result| result["remainingEdit"].is_string());
        if asks_for_edit && !steps.iter().any(|step| step.has_verb("commit")) {
            steps.push_front(Suggestion::RevertByHand);
        }
        steps
    }

    fn revert_by_hand(&mut self) {
        if self.account.is_restored(&self.snapshot().git) {
            return;
        }

        self.cover("git is reverted by hand");
        let earlier = self.account.highest_earlier();
        self.forge.edit_in_clone(self.workload, |manifest| write_amounts(manifest, &earlier));
        self.forge.push_deployed_from_clone();
    }

    fn check_pods_restored(&mut self) {
        let now = self.snapshot();
        if let Some(pod) = now.pods.values().find(|pod| !self.account.is_restored(&pod.actual)) {
            self.violate(Invariant::RollbackSucceeded, &format!("{} has {:?}", pod.name, pod.actual));
        }
    }
}
