//! The user's command line without its secrets, to print it again.

use std::ffi::OsString;
use std::fmt;

use clap::{Arg, Command};

use crate::commands::help::suggestions::with_joined_values;
use crate::core::analysis::source::secrets::REDACTED;
use crate::core::base::url::without_credentials;
use crate::render::term::text::shell_quote;

#[derive(Default)]
pub(crate) struct CommandLine {
    subcommands: Vec<String>,
    pub operands: Vec<String>,
    flags: Vec<String>,
}

impl CommandLine {
    /// `words` start with the program name, and clap has accepted them.
    pub(crate) fn parse(words: &[OsString]) -> Self {
        let mut root = crate::commands::command();
        // Gives each subcommand the global flags.
        root.build();
        let mut command = &root;

        let joined = with_joined_values(words.iter().skip(1).cloned());
        let mut words = joined.iter().map(|word| word.to_string_lossy().into_owned());
        let mut line = Self::default();
        while let Some(word) = words.next() {
            if word == "--" {
                if command.get_arguments().any(Arg::is_last_set) {
                    line.flags.push(word);
                    line.flags.extend(printable_deploy_command(words.collect()));
                    break;
                }
            } else if word.starts_with('-') {
                line.push_flag(command, &word, &mut words);
            } else if let Some(subcommand) = command.find_subcommand(&word) {
                command = subcommand;
                line.subcommands.push(word);
            } else {
                line.operands.push(word);
            }
        }
        line
    }

    fn push_flag(&mut self, command: &Command, word: &str, following: &mut impl Iterator<Item = String>) {
        let Some(ValueFlag { argument, name_end }) = ValueFlag::find(command, word) else {
            self.flags.push(word.to_owned());
            return;
        };

        let (name, attached) = word.split_at(name_end);
        if !attached.is_empty() {
            let value = attached.strip_prefix('=').unwrap_or(attached);
            self.flags.push(format!("{name}={}", printable(argument, value)));
            return;
        }

        self.flags.push(name.to_owned());
        if !argument.is_require_equals_set() {
            self.flags.extend(following.next().map(|value| printable(argument, &value)));
        }
    }
}

/// The flag that takes a value in a word such as `--token=x`, `-n` or `-ynshop`.
struct ValueFlag<'a> {
    argument: &'a Arg,
    /// A position in the word.
    name_end: usize,
}

impl<'a> ValueFlag<'a> {
    fn find(command: &'a Command, word: &str) -> Option<Self> {
        let arguments = || command.get_arguments().filter(|argument| argument.get_action().takes_values());
        let name = word.split('=').next()?;
        if let Some(long) = name.strip_prefix("--") {
            let has_alias = |argument: &Arg| argument.get_all_aliases().unwrap_or_default().contains(&long);
            let argument = arguments().find(|argument| argument.get_long() == Some(long) || has_alias(argument))?;
            return Some(Self { argument, name_end: name.len() });
        }

        name.char_indices().find_map(|(at, short)| {
            let argument = arguments().find(|argument| argument.get_short() == Some(short))?;
            Some(Self { argument, name_end: at + short.len_utf8() })
        })
    }
}

/// Other programs and other flags may take a secret, so they become a placeholder.
fn printable_deploy_command(words: Vec<String>) -> Vec<String> {
    const PROGRAMS: [&str; 7] = ["git", "gh", "glab", "kubectl", "helm", "argocd", "flux"];
    const FLAGS: [&str; 16] = [
        "-C",
        "-f",
        "-k",
        "-n",
        "-R",
        "-u",
        "--context",
        "--kube-context",
        "--match-head-commit",
        "--merge",
        "--rebase",
        "--reset-then-reuse-values",
        "--reuse-values",
        "--server-side",
        "--squash",
        "--with-source",
    ];
    let is_plain = |word: &String| {
        if word.starts_with('-') {
            FLAGS.contains(&word.as_str())
        } else {
            !word.contains(['=', '@', ' ']) && !word.contains("://")
        }
    };

    let is_known = words.len() == 1 || words.first().is_some_and(|program| PROGRAMS.contains(&program.as_str()));
    if is_known && words.iter().all(is_plain) { words } else { vec!["COMMAND".to_owned()] }
}

pub(super) fn printable(argument: &Arg, value: &str) -> String {
    let has_credentials = without_credentials(value) != value;
    let is_secret = match argument.get_long() {
        Some("token" | "prometheus-header" | "prometheus-token-command") => true,
        Some("server" | "prometheus-url" | "prometheus-path") => has_credentials,
        _ => value.contains("://") && has_credentials,
    };
    if is_secret { REDACTED } else { value }.to_owned()
}

impl fmt::Display for CommandLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("kubectl kapr")?;
        let mut words = self.subcommands.iter().chain(&self.operands).chain(&self.flags);
        words.try_for_each(|word| write!(f, " {}", shell_quote(word)))
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case("-n pod rollout pod -y a --verify-startup pod", "rollout pod a -n pod -y --verify-startup=pod")]
    #[case("persist --context a@b policy po/a", "persist policy po/a --context a@b")]
    #[case("--token s abort po/a --token=s", "abort po/a --token REDACTED --token=REDACTED")]
    #[case("rollout po/a -ysann:s@host", "rollout po/a -ys=REDACTED")]
    #[case("rollout po/a -f https://host/a?token=s", "rollout po/a -f REDACTED")]
    #[case("resume po/a --prometheus-header Key=s", "resume po/a --prometheus-header REDACTED")]
    #[case("resume po/a --prometheus-url http://ann:s@host", "resume po/a --prometheus-url REDACTED")]
    #[case("resume po/a --prometheus-url http://host", "resume po/a --prometheus-url http://host")]
    #[case("adopt po/a -- argocd --auth-token s", "adopt po/a -- COMMAND")]
    fn a_command_line_is_repeated_without_secrets(#[case] typed: &str, #[case] want: &str) {
        let words = ["kapr"].into_iter().chain(typed.split(' ')).map(OsString::from).collect::<Vec<_>>();
        let unquoted = CommandLine::parse(&words).to_string().replace('\'', "");
        assert_eq!(unquoted, format!("kubectl kapr {want}"));
    }
}
