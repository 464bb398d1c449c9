//! The layout of `-h` and `--help`: description, examples, then flags. `-h` fits on one screen.

pub(super) mod command_line;
mod flag_tips;
mod groups;
pub(crate) mod options;
mod pod_hints;
pub mod reference;
pub(crate) mod repetition;
mod short;
pub(crate) mod suggestions;

use clap::builder::Resettable;
use clap::{Arg, Args as _, Command};

use crate::cli::args::formats;
use crate::cli::args::policy::PolicyFlags;
use crate::cli::args::selection::Forms;
use crate::render::term::shell::Shell;
use clap_complete::{ArgValueCandidates, CompletionCandidate};

/// The help template, with examples before usage and flags.
const HELP_TEMPLATE: &str = "{about-with-newline}\n{before-help}{usage-heading} {usage}\n\n{all-args}{after-help}";

/// The clap ID of `-o`.
const OUTPUT: &str = "output";

/// Applies the help layout to the root command and every subcommand.
pub(crate) fn with_help_layout(command: Command) -> Command {
    let output = command.get_arguments().find(|arg| arg.get_id() == OUTPUT).cloned();
    groups::with_root_help(without_shared_flags(command)).mut_subcommands(|subcommand| {
        let path = subcommand.get_name().to_owned();
        apply_layout(subcommand, &path, output.as_ref())
    })
}

/// `path` is the name of the command with its parents, such as `persist status`.
fn apply_layout(command: Command, path: &str, output: Option<&Arg>) -> Command {
    let mut command =
        examples_first(command).help_template(HELP_TEMPLATE).args(output.map(|arg| output_flag(arg, path)));
    command = short::shortened(command, path);
    if let Some(forms) = Forms::of(path) {
        command = command.mut_args(|arg| if forms.lacks(arg.get_id().as_str()) { arg.hide(true) } else { arg });
    }
    if matches!(path, "plan" | "rollout" | "job") {
        let sources = ArgValueCandidates::new(|| Vec::from(["git", "vpa"].map(CompletionCandidate::new)));
        command = command.mut_args(|arg| if arg.get_id() == "from" { arg.add(sources.clone()) } else { arg });
    }
    if path == "revision" {
        command = without_policy_flags(command);
    }
    without_shared_flags(command).after_long_help(options::FOOTER).mut_subcommands(|subcommand| {
        let path = format!("{path} {}", subcommand.get_name());
        apply_layout(subcommand, &path, output)
    })
}

fn without_shared_flags(command: Command) -> Command {
    command.mut_args(|arg| if options::is_shared(&arg) { options::without_help(arg) } else { arg })
}

/// `revision` accepts the flags of a rollout, but they cannot change its hash.
fn without_policy_flags(command: Command) -> Command {
    let policy = PolicyFlags::augment_args(Command::new("policy"));
    command.mut_args(|arg| {
        let is_policy = policy.get_arguments().any(|flag| flag.get_id() == arg.get_id());
        if is_policy { options::without_help(arg) } else { arg }
    })
}

/// A copy of `-o` that lists this command's formats. It overrides the global flag.
fn output_flag(output: &Arg, path: &str) -> Arg {
    let formats = formats::of(path);
    output.clone().hide(formats.is_empty()).help(format!("Format: {}", formats.join(", ")))
}

/// Moves the examples before the flags. `-h` shows only the first example.
fn examples_first(command: Command) -> Command {
    let Some(examples) = command.get_after_help().map(ToString::to_string) else { return command };
    let examples = Shell::NATIVE.continue_lines(&examples);
    let first = examples.split("\n\n").next().unwrap_or_default().to_owned();
    command.after_help(Resettable::Reset).before_help(first).before_long_help(examples)
}

#[cfg(test)]
mod tests {
    use clap::builder::StyledStr;
    use insta::assert_snapshot;
    use rstest::rstest;

    use crate::commands::command;

    fn help(name: &str, render: impl Fn(&mut clap::Command) -> StyledStr) -> String {
        let mut tree = command().term_width(80);
        tree.build();
        render(tree.find_subcommand_mut(name).unwrap()).to_string()
    }

    #[rstest]
    #[case("rollout", 24)]
    #[case("plan", 24)]
    #[case("evict", 24)]
    #[case("revision", 24)]
    #[case("resume", 30)]
    #[case("job", 40)]
    #[case("status", 40)]
    fn the_short_help_fits_on_a_screen(#[case] name: &str, #[case] lines: usize) {
        let help = help(name, clap::Command::render_help);
        assert!(help.lines().count() < lines, "{} lines:\n{help}", help.lines().count());
        assert!(help.lines().all(|line| line.chars().count() <= 80), "{help}");
    }

    #[test]
    fn an_example_comes_first_and_then_ten_flags() {
        assert_snapshot!(help("rollout", clap::Command::render_help));
    }

    #[test]
    fn the_long_help_has_headings_and_the_flags_that_the_short_help_hides() {
        let help = help("rollout", clap::Command::render_long_help);
        for heading in ["Examples:", "Options:", "Run options:", "Analysis options:"] {
            assert!(help.contains(&format!("\n{heading}\n")), "{heading} is not in {help}");
        }
        for flag in ["--max-in-flight", "--supersede", "--prometheus-url", "--waves"] {
            assert!(help.contains(flag), "{flag} is not in {help}");
        }
    }

    #[rstest]
    #[case("rollout", 320)]
    #[case("revision", 80)]
    fn shared_flags_are_listed_only_by_options(#[case] name: &str, #[case] lines: usize) {
        let mut tree = command();
        tree.build();
        let help = tree.find_subcommand_mut(name).unwrap().render_long_help().to_string();
        assert!(help.lines().count() < lines, "{} lines:\n{help}", help.lines().count());
        for flag in ["--kubeconfig <", "--color <", "--prometheus-token-file <"] {
            assert!(!help.contains(flag) && super::options::text().contains(flag), "{flag}");
        }
    }

    #[rstest]
    #[case("rollout", "Format: table, wide, json\n")]
    #[case("plan", "Format: table, wide, json, yaml, markdown,")]
    #[case("allow", "Format: table, name\n")]
    fn the_help_of_a_command_has_its_own_formats(#[case] name: &str, #[case] want: &str) {
        let help = help(name, clap::Command::render_help);
        assert!(help.contains(want) && !help.contains("One of"), "{help}");
    }
}
