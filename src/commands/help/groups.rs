//! The top-level help, with the commands in groups as kubectl shows them.

use std::fmt::Write as _;

use clap::Command;

use crate::render::term::text::wrap;

/// Every visible command. The first group is the path of the tutorial.
const GROUPS: &[(&str, &[&str])] = &[
    ("Basic Commands, in the order of use", &["recommend", "commit", "plan", "rollout", "adopt", "status"]),
    ("Run Control Commands", &["resume", "rollback", "abort", "denied", "allow"]),
    ("Eviction Commands", &["evict", "respond"]),
    ("Other Ways to Keep Values", &["persist", "export", "inject"]),
    ("Reporting Commands", &["history", "report"]),
    ("Other Commands", &["check", "job", "revision", "demo", "sandbox", "completion", "options"]),
];

const LINE_WIDTH: usize = 80;
/// The column at which descriptions start.
const INDENT: usize = 14;

const FOOTER: &str = "\
Use \"kubectl kapr COMMAND --help\" for examples and flags.
Use \"kubectl kapr options\" for the connection, output and Prometheus flags.
Use \"kubectl kapr --version\" to print the version.
";

/// The help template of the root command. clap has no headings for subcommands.
pub(crate) fn template(root: &Command) -> String {
    // A style prints its escape code with `{style}`, and the reset code with `{style:#}`.
    let (heading, literal) = (root.get_styles().get_header(), root.get_styles().get_literal());
    let mut text = String::from("{about-with-newline}\n");
    for (title, names) in GROUPS {
        let _ = writeln!(text, "{heading}{title}:{heading:#}");
        for command in names.iter().filter_map(|name| root.find_subcommand(name)) {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            let about = wrap(&about, LINE_WIDTH - INDENT, usize::MAX).join(&format!("\n{:INDENT$}", ""));
            let _ = writeln!(text, "  {literal}{:width$}{literal:#}{about}", command.get_name(), width = INDENT - 2);
        }
        text.push('\n');
    }
    text + "{usage-heading} {usage}\n\n" + FOOTER
}

#[cfg(test)]
mod tests {
    use crate::commands::command;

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
