//! The command that declares a source for which kapr has no candidate. What it does not know is a placeholder in capitals.

use super::choice::Chooser;

use crate::core::base::name_list::name_list;
use crate::core::model::suggestion::{Hint, Suggestion, hint};
use crate::core::model::workload::{WorkloadRef, spans_namespaces};
use crate::render::term::text::shell_quote;
use crate::repository::Question;
use crate::workflows::source_answers::AnswerCommands;

/// The most choices that are offered.
const MAX_CHOICES: usize = 16;

/// The flags that answer a question, and what their placeholders stand for.
#[derive(Default)]
struct Answer {
    flags: String,
    notes: Vec<String>,
}

impl Answer {
    fn add(&mut self, flag: &str, value: &str) {
        self.flags.extend([" ", flag, " ", value]);
    }

    fn ask(&mut self, flag: &str, placeholder: &str, meaning: &str, choices: &[String]) {
        self.add(flag, placeholder);
        let choices =
            if choices.is_empty() { String::new() } else { format!(" ({})", name_list(choices, MAX_CHOICES)) };
        self.notes.push(format!("{placeholder} is {meaning}{choices}"));
    }
}

impl Chooser<'_> {
    /// `is_whole_selection`: the command has selected no other workloads.
    pub(super) fn declaring_hint(
        &self,
        question: &Question,
        workloads: &[&WorkloadRef],
        is_whole_selection: bool,
    ) -> Hint {
        let Answer { flags, mut notes } = self.answer(question);
        let selection = &self.args.selection;

        let mut command = workloads.iter().copied().fold(Suggestion::kapr("commit"), Suggestion::on);
        if !selection.filename.is_empty() {
            if is_whole_selection && selection.workload.is_empty() && selection.selector.is_none() {
                let is_one_namespace = !spans_namespaces(workloads.iter().copied());
                command = Suggestion::kapr("commit");
                command = if is_one_namespace { command.in_namespace(&workloads[0].namespace) } else { command };
            }
            let files = selection.reusable_flags();
            notes.extend(files.is_none().then(|| "stdin has the same recommendations".to_owned()));
            command = command.with_flags(files.as_deref().unwrap_or(" -f -"));
        }

        let notes = if notes.is_empty() { String::new() } else { format!(", where {}", notes.join(", and ")) };
        let action = match question {
            Question::Release { release, .. } => format!("declare the source of release {release} for this cluster"),
            Question::Environment { .. } => "declare the source".to_owned(),
            Question::File { .. } => "name the source".to_owned(),
            Question::BehindPlugin { .. } => "if the plugin leaves the resources alone, name the source".to_owned(),
        };
        hint![format!("{action}{notes}: "), command.with_flags(&self.repeated_flags()).with_flags(&flags)]
    }

    fn answer(&self, question: &Question) -> Answer {
        let commands = self.answer_commands();
        let mut answer = Answer::default();
        match question {
            Question::Environment { choices } => match &choices[..] {
                [only] => answer.add("--environment", &shell_quote(only)),
                _ => answer.ask("--environment", "NAME", "this cluster's helmfile environment", choices),
            },
            Question::File { path } | Question::BehindPlugin { path } => answer.add("--file", &commands.path(path)),
            Question::Release { charts, .. } => {
                match &charts[..] {
                    [] => {}
                    [only] => answer.add("--chart", &commands.path(only)),
                    _ => answer.ask("--chart", "DIR", "its chart", &[]),
                }
                answer.ask("--values-file", "FILE", "a values file (repeat the flag for each, in Helm's order)", &[]);
            }
        }
        answer
    }

    pub(super) fn answer_commands(&self) -> AnswerCommands {
        AnswerCommands::new(self.git, self.flags_for_any_commit())
    }

    /// The user's flags that decide what is committed, and how.
    fn repeated_flags(&self) -> String {
        let args = self.args;
        let switches = [
            args.selection.is_git().then_some(" --from git"),
            args.drop_blocked.then_some(" --drop-blocked"),
            args.all_values.then_some(" --all-values"),
            args.require_canary.then_some(" --require-canary"),
            args.strict.then_some(" --strict"),
            args.dry_run.then_some(" --dry-run"),
            args.no_commit.then_some(" --no-commit"),
            args.yes.then_some(" --yes"),
        ];

        switches.into_iter().flatten().collect::<String>() + &self.flags_for_any_commit()
    }

    /// Those that name the checkout, or that its hooks need.
    fn flags_for_any_commit(&self) -> String {
        let args = self.args;
        let mut flags = args.git_args().branch_args().checkout;
        flags.extend(args.signoff.then_some(" --signoff"));
        if !args.subject_prefix.is_empty() {
            flags.extend([" --subject-prefix ", &shell_quote(&args.subject_prefix)]);
        }
        flags
    }
}
