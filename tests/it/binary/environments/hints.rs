//! Plays the user: turns the hints of a refusal into the next command lines.

use serde_json::Value;

use super::oracle::text;
use super::scenario::Scenario;

const COMMAND: &str = "kubectl kapr commit ";
const ANSWER: &str = "if this cluster deploys ";
const SOURCE_FLAGS: [&str; 4] = ["--values-file", "--chart", "--file", "--environment"];
const PLACEHOLDERS: [&str; 4] = ["FILE", "DIR", "PATH", "NAME"];

/// One run of `commit`.
pub struct Attempt {
    pub args: Vec<String>,
    /// The hint that suggested it. Empty for the first run.
    pub hint: String,
}

impl Attempt {
    /// Commits the proposals of one workload, or of `all`.
    pub fn propose(subject: &str, flags: &str, hint: &str) -> Self {
        Self::new(words(&format!("-n shop -f ../{subject}.yaml --offline {flags}")), hint)
    }

    fn new(mut args: Vec<String>, hint: &str) -> Self {
        if !args.iter().any(|arg| arg == "--yes" || arg == "-y") {
            args.push("--yes".to_owned());
        }
        if !args.iter().any(|arg| arg.starts_with("-o") || arg.starts_with("--output")) {
            args.push("--output=json".to_owned());
        }
        Self { args, hint: hint.to_owned() }
    }

    /// Whether the user has agreed to a change of this other environment.
    pub fn allows(&self, environment: &str) -> bool {
        self.args.iter().any(|arg| arg == "--allow-shared") && self.hint.contains(environment)
    }

    /// What this run's result suggests. To save time, flags without a command are tried for the first workload only.
    pub fn suggestions(&self, scenario: &Scenario, result: &Value) -> Vec<Self> {
        let mut attempts = Vec::new();
        for (index, refused) in result["refused"].as_array().into_iter().flatten().enumerate() {
            let hints = refused["hints"].as_array().unwrap().iter().map(text);
            let hints = hints.filter(|hint| !hint.starts_with(ANSWER));
            for hint in hints.filter(|hint| index == 0 || hint.contains(COMMAND)) {
                attempts.extend(self.follow(scenario, text(&refused["workload"]["name"]), hint));
            }
        }
        attempts
    }

    fn follow(&self, scenario: &Scenario, subject: &str, hint: &str) -> Vec<Self> {
        if let Some((_, command)) = hint.rsplit_once(COMMAND) {
            let mut args = words(command);
            if args.iter().any(|arg| PLACEHOLDERS.contains(&arg.as_str())) {
                take_source_flags(&mut args);
                args.extend(words(&format!("{} --force", scenario.declaration())));
            }
            vec![Self::new(args, hint)]
        } else if hint.contains("--allow-shared") {
            let source = take_source_flags(&mut self.args.clone()).join(" ");
            vec![Self::propose(subject, &format!("{source} --allow-shared"), hint)]
        } else {
            Vec::new()
        }
    }
}

/// The printed command with the true answer to the first question of a result. `None` if there is no question, and an
/// error if the true answer is not offered.
pub fn true_answer(scenario: &Scenario, result: &Value) -> Option<Result<Vec<String>, String>> {
    let hints = result["refused"].as_array()?.iter().map(|refused| refused["hints"].as_array().unwrap());
    let answers = hints.map(|hints| hints.iter().map(text).filter(|hint| hint.starts_with(ANSWER)).collect::<Vec<_>>());
    let answers = answers.into_iter().find(|answers| !answers.is_empty())?;

    // If all environments deploy one path, the answer is the file that declares this cluster's owner.
    let truth = words(&scenario.declaration()).pop().unwrap();
    let is_true = |source: String| source == truth || source.starts_with(&format!("clusters/{}/", scenario.live));
    let mut commands = answers.iter().map(|hint| words(hint.rsplit_once(COMMAND).unwrap().1));
    let command = commands.find(|args| take_source_flags(&mut args.clone()).pop().is_some_and(is_true));
    Some(command.ok_or_else(|| answers.join("\n")))
}

/// Removes the flags that name a source, and returns them with their values.
fn take_source_flags(args: &mut Vec<String>) -> Vec<String> {
    let mut taken = Vec::new();
    while let Some(index) = args.iter().position(|arg| SOURCE_FLAGS.contains(&arg.as_str())) {
        taken.extend(args.drain(index..index + 2));
    }
    taken
}

fn words(line: &str) -> Vec<String> {
    shlex::split(line).unwrap()
}
