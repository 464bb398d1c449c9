//! The top-level help, with the commands in groups as kubectl shows them.

use std::fmt::Write as _;

use clap::Command;

use crate::render::term::text::wrap;

/// Every visible command. The first group is the order in which a cluster is worked on.
const GROUPS: &[(&str, &[&str])] = &[
    ("Basic Commands, in the order of use", &["status", "recommend", "commit", "plan", "rollout", "adopt"]),
    ("Run Control Commands", &["resume", "rollback", "abort", "denied", "allow"]),
    ("Eviction Commands", &["evict", "respond"]),
    ("Other Ways to Keep Values", &["persist", "export", "inject"]),
    ("Reporting Commands", &["history", "report"]),
    ("Other Commands", &["check", "job", "revision", "demo", "sandbox", "completion", "options"]),
];

/// The commands of `kubectl kapr` and `-h`, which fit one screen.
const FIRST_SCREEN: &[&str] = &["status", "recommend", "rollout", "adopt", "commit", "rollback", "evict"];

const EXAMPLES: &str = "  kubectl kapr status -A
  kubectl kapr recommend deployment/web -o yaml > web.yaml
  kubectl kapr rollout -f web.yaml
";

const SHORT_FOOTER: &str = "\
Use \"kubectl kapr --help\" for all commands.
Use \"kubectl kapr COMMAND --help\" for examples and flags.
";

const LINE_WIDTH: usize = 80;
/// The column at which descriptions start.
const INDENT: usize = 14;

const FOOTER: &str = "\
Use \"kubectl kapr COMMAND --help\" for examples and flags.
Use \"kubectl kapr options\" for the connection, output and Prometheus flags.
Use \"kubectl kapr --version\" to print the version.
";

/// Sets the short and the long help of the root command. clap has no headings for subcommands.
pub(super) fn with_root_help(root: Command) -> Command {
    let (short, long) = (short_help(&root), long_help(&root));
    root.help_template("{about}{after-help}").after_help(short).after_long_help(long)
}

fn short_help(root: &Command) -> String {
    let commands = group(root, "Commands", FIRST_SCREEN);
    format!("{commands}{}\n{EXAMPLES}\n{}{SHORT_FOOTER}", heading(root, "Examples"), usage(root))
}

fn long_help(root: &Command) -> String {
    let groups = GROUPS.iter().map(|(title, names)| group(root, title, names)).collect::<String>();
    format!("{groups}{}{FOOTER}", usage(root))
}

fn usage(root: &Command) -> String {
    format!("{} kubectl kapr [OPTIONS] <COMMAND>\n\n", heading(root, "Usage"))
}

fn heading(root: &Command, title: &str) -> String {
    // A style prints its escape code with `{style}`, and the reset code with `{style:#}`.
    let style = root.get_styles().get_header();
    format!("{style}{title}:{style:#}")
}

/// A heading, a row for each command, and a blank line.
fn group(root: &Command, title: &str, names: &[&str]) -> String {
    let literal = root.get_styles().get_literal();
    let mut text = heading(root, title) + "\n";
    for command in names.iter().filter_map(|name| root.find_subcommand(name)) {
        let about = command.get_about().map_or_default(ToString::to_string);
        let about = wrap(&about, LINE_WIDTH - INDENT, usize::MAX).join(&format!("\n{:INDENT$}", ""));
        let _ = writeln!(text, "  {literal}{:width$}{literal:#}{about}", command.get_name(), width = INDENT - 2);
    }
    text + "\n"
}

#[cfg(test)]
mod tests {
    use crate::commands::command;

    #[test]
    fn the_short_help_fits_one_screen() {
        let help = command().term_width(80).render_help().to_string();

        // The shell's prompt takes the last of the 24 lines.
        assert!(help.lines().count() < 24, "{help}");
        assert!(super::FIRST_SCREEN.iter().all(|name| help.contains(&format!("\n  {name} "))), "{help}");
    }

    #[test]
    fn every_command_is_in_one_group() {
        let help = command().term_width(80).render_long_help().to_string();
        for subcommand in command().get_subcommands().filter(|subcommand| !subcommand.is_hide_set()) {
            let name = subcommand.get_name();
            assert_eq!(help.matches(&format!("\n  {name} ")).count(), 1, "add {name} to GROUPS:\n{help}");
        }
        assert!(help.lines().all(|line| line.chars().count() <= super::LINE_WIDTH), "{help}");
    }
}
