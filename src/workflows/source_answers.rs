//! The commands that answer the question for a source. Each only saves its answer in `.kapr.yaml`.

use std::path::PathBuf;

use crate::core::base::name_list::name_list;
use crate::core::model::suggestion::{Hint, Suggestion, hint};
use crate::render::term::text::{plural, shell_quote};
use crate::repository::git::Git;
use crate::repository::{Answer, Offer, SourceQuestion, offers, take_asked};

/// The most questions whose answers are printed.
const MAX_QUESTIONS: usize = 3;

/// The most expansions of a pattern that are shown.
const MAX_EXPANSIONS: usize = 2;

/// How such a command is written.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct AnswerCommands {
    /// Set if the paths must be absolute, because the user is not at the root of the work tree.
    root: Option<PathBuf>,
    /// The user's flags that name the checkout, or decide how to commit.
    flags: String,
}

impl AnswerCommands {
    pub(crate) fn new(git: &Git, flags: String) -> Self {
        Self { root: (!git.is_opened_at_root).then(|| git.root.clone()), flags }
    }

    /// One for each answer, to as few questions as cover the workloads.
    pub(crate) fn hints(&self, questions: &[&SourceQuestion]) -> Vec<Hint> {
        let mut open = questions.to_vec();
        let mut hints = Vec::new();
        for _ in 0..MAX_QUESTIONS {
            let offers = offers(&open);
            hints.extend(offers.iter().map(|offer| self.hint(offer)));
            take_asked(&mut open, offers.first());
        }

        if !open.is_empty() {
            hints
                .push(format!("then repeat your command to answer for {} more", plural(open.len(), "workload")).into());
        }
        hints
    }

    fn hint(&self, offer: &Offer) -> Hint {
        let command =
            offer.covered.iter().fold(Suggestion::kapr("commit"), |command, (workload, _)| command.on(workload));
        let force = if offer.refuted_by.is_some() || offer.variable_field.is_some() { " --force" } else { "" };
        let flags = format!(" --from git{}{}{force} --yes", self.flags, self.flags_of(&offer.answer));
        let condition = match offer.variable_field {
            Some(_) => format!("if {} serves only this environment: ", offer.answer),
            None => format!("if this cluster deploys {} ({}): ", offer.answer, describe(offer)),
        };
        hint![condition, command.with_flags(&flags)]
    }

    fn flags_of(&self, answer: &Answer) -> String {
        let flag = |name: &str, path: &String| format!(" {name} {}", self.path(path));
        match answer {
            Answer::File(path) => flag("--file", path),
            Answer::Release { chart, values_files } => {
                let chart = chart.iter().map(|chart| flag("--chart", chart));
                chart.chain(values_files.iter().map(|file| flag("--values-file", file))).collect()
            }
            Answer::Environment(name) => format!(" --environment {}", shell_quote(name)),
        }
    }

    /// A path of the repository as a flag takes it.
    pub(crate) fn path(&self, path: &str) -> String {
        self.root.as_ref().map_or_else(|| shell_quote(path), |root| shell_quote(&root.join(path).to_string_lossy()))
    }
}

/// How an answer differs from the live workload, and what else it stands for.
pub(crate) fn describe(offer: &Offer) -> String {
    let fit = match offer.differences.as_deref() {
        Some("") => "no difference".to_owned(),
        Some(fields) => format!("differs in {fields}"),
        None => "not compared".to_owned(),
    };
    let role = if offer.is_base { "a base; " } else { "" };

    let workloads = plural(offer.covered.len(), "workload");
    let reach = if offer.is_pattern() {
        let mut expansions = offer.covered.iter().map(|(_, expansion)| expansion.to_string()).collect::<Vec<_>>();
        expansions.dedup();
        format!("; for {workloads}, as {}", name_list(expansions, MAX_EXPANSIONS))
    } else if offer.covered.len() > 1 {
        format!("; for {workloads}")
    } else {
        String::new()
    };
    let other = offer.refuted_by.as_ref().filter(|workload| **workload != offer.covered[0].0);
    let objection = other.map_or_default(|workload| format!("; {workload} fits another candidate better"));
    format!("{role}{fit}{reach}{objection}")
}
