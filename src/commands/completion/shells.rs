//! Completion adapters for shells and kubectl. As in kubectl, flags are offered only if there are no other candidates.

use std::ffi::OsString;
use std::io::{self, Write};
use std::path::Path;

use clap::Command;
use clap_complete::env::{Bash, EnvCompleter, Fish, Powershell, Shells, Zsh};

/// The supported completion clients.
pub(crate) const SHELLS: Shells<'static> =
    Shells(&[&PreferNames(Bash), &PreferNames(Zsh), &PreferNames(Fish), &PreferNames(Powershell), &Kubectl]);

/// Wraps a clap completer so that it offers flags only if there are no other candidates.
struct PreferNames<S>(S);

impl<S: EnvCompleter> EnvCompleter for PreferNames<S> {
    fn name(&self) -> &'static str {
        self.0.name()
    }

    fn is(&self, name: &str) -> bool {
        self.0.is(name)
    }

    fn write_registration(
        &self,
        variable: &str,
        name: &str,
        binary: &str,
        completer: &str,
        out: &mut dyn Write,
    ) -> io::Result<()> {
        self.0.write_registration(variable, name, binary, completer, out)
    }

    fn write_complete(
        &self,
        command: &mut Command,
        args: Vec<OsString>,
        current_dir: Option<&Path>,
        out: &mut dyn Write,
    ) -> io::Result<()> {
        let mut output = Vec::new();
        self.0.write_complete(command, args, current_dir, &mut output)?;
        out.write_all(prefer_names(&String::from_utf8_lossy(&output)).as_bytes())
    }
}

/// Drops flags if there are other candidates. bash separates candidates with a vertical tab, other shells with
/// newlines.
fn prefer_names(output: &str) -> String {
    let candidates = output.split_inclusive(['\n', '\u{b}']);
    let names = candidates.filter(|candidate| !candidate.starts_with('-')).collect::<String>();
    if names.trim().is_empty() { output.to_owned() } else { names }
}

/// kubectl's protocol: lines of `value<TAB>description`, then a directive for the shell.
struct Kubectl;

/// cobra's `ShellCompDirective` bits.
const NO_SPACE: u8 = 2;
const NO_FILES: u8 = 4;
const KEEP_ORDER: u8 = 32;

impl EnvCompleter for Kubectl {
    fn name(&self) -> &'static str {
        "kubectl"
    }

    fn is(&self, name: &str) -> bool {
        name == self.name()
    }

    fn write_registration(&self, _: &str, _: &str, _: &str, _: &str, _: &mut dyn Write) -> io::Result<()> {
        Err(io::Error::other("kubectl needs no script: run kubectl kapr completion install"))
    }

    fn write_complete(
        &self,
        command: &mut Command,
        args: Vec<OsString>,
        current_dir: Option<&Path>,
        out: &mut dyn Write,
    ) -> io::Result<()> {
        let mut output = Vec::new();
        let last = args.last().and_then(|word| word.to_str()).filter(|word| word.starts_with('-'));
        let flag = last.and_then(|word| word.split_once('=')).map_or_default(|(flag, _)| format!("{flag}="));

        // fish uses the same line format.
        PreferNames(Fish).write_complete(command, args, current_dir, &mut output)?;
        let output = String::from_utf8_lossy(&output);
        // After `--flag=`, kubectl's scripts expect the value alone.
        let output =
            output.split_inclusive('\n').map(|line| line.strip_prefix(&flag).unwrap_or(line)).collect::<String>();
        writeln!(out, "{output}:{}", directive(&output))
    }
}

fn directive(candidates: &str) -> u8 {
    let mut values = candidates.lines().filter_map(|line| line.split('\t').next());
    // No space after `app=` or `folder/`, which the user continues.
    let is_partial = values.any(|value| value.ends_with(['=', '/']));
    NO_FILES | KEEP_ORDER | if is_partial { NO_SPACE } else { 0 }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case::names_alone("deployment/web\n--set\tNew values\n-f\n", "deployment/web\n")]
    #[case::bash("web\u{b}api\u{b}--set", "web\u{b}api\u{b}")]
    #[case::a_flag_is_typed("--set\n--steps\n", "--set\n--steps\n")]
    #[case::nothing("", "")]
    fn flags_are_offered_only_without_other_candidates(#[case] output: &str, #[case] want: &str) {
        assert_eq!(prefer_names(output), want);
    }

    #[rstest]
    #[case("deployment/web\tready\n", NO_FILES | KEEP_ORDER)]
    #[case("app=\nlog=\n", NO_FILES | KEEP_ORDER | NO_SPACE)]
    fn only_a_complete_candidate_is_followed_by_a_space(#[case] candidates: &str, #[case] want: u8) {
        assert_eq!(directive(candidates), want);
    }

    #[test]
    fn kubectl_gets_subcommands_without_flags() {
        let mut out = Vec::new();
        let args = ["kubectl-kapr", "ro"].map(OsString::from).to_vec();
        Kubectl.write_complete(&mut crate::commands::command(), args, None, &mut out).unwrap();
        let out = String::from_utf8(out).unwrap();
        assert!(out.starts_with("rollout\tRoll out") && out.ends_with("\n:36\n") && !out.contains("--"), "{out}");
    }
}
