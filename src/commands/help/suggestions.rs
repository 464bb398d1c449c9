//! Accepts familiar kubectl syntax, and suggests commands for the verbs of other tools. Edit distance alone would
//! suggest `sandbox` for `undo`.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};

use crate::commands::{Cli, Command};

const CORDON: &str = "use `kubectl cordon` and `kubectl uncordon`; `kubectl kapr evict node/NAME` empties the node";
const UNDO: &str = "`kubectl kapr rollback` reverts the last run";
const PAUSE: &str = "Ctrl-C pauses a run, and `kubectl kapr resume` continues it";
const ROLLOUT: &str = "`kubectl kapr rollout` resizes the pods of a workload";

/// Verbs of kubectl and other tools, with their kapr equivalents.
const VERBS: &[(&str, &str)] = &[
    ("undo", UNDO),
    ("revert", UNDO),
    ("restore", UNDO),
    ("pause", PAUSE),
    ("stop", PAUSE),
    ("continue", "`kubectl kapr resume` continues a run"),
    ("cancel", "`kubectl kapr abort` ends a run, and `kubectl kapr rollback` reverts it"),
    ("apply", ROLLOUT),
    ("resize", ROLLOUT),
    ("set", ROLLOUT),
    ("diff", "`kubectl kapr plan` shows what a rollout would do"),
    ("get", "`kubectl kapr status` shows the status of all workloads"),
    ("describe", "`kubectl kapr status` shows the status of a workload"),
    ("top", "`kubectl kapr status --sort-by=cpu` shows what each workload uses"),
    ("auth", "`kubectl kapr check` lists the permissions that you lack"),
    ("scale", "kapr changes no replicas; `kubectl scale` does"),
    ("cordon", CORDON),
    ("uncordon", CORDON),
    ("edit", ROLLOUT),
    ("patch", ROLLOUT),
    ("logs", "`kubectl kapr history` lists past runs"),
    ("drain", "`kubectl kapr evict` evicts pods"),
    ("delete", "`kubectl kapr evict` evicts pods"),
];

/// The command of kapr for a subcommand of `kubectl rollout`.
fn rollout_alias(verb: &str) -> Option<&str> {
    match verb {
        "status" | "history" => Some(verb),
        "undo" => Some("rollback"),
        _ => None,
    }
}

/// Rewrites `rollout status …` to `status …`, and likewise for the other aliases. `None` if that does not apply.
/// `parsed` is the result of parsing `words` unchanged, in which the alias is read as a workload.
pub(crate) fn resolve_rollout_alias(words: &[OsString], parsed: Result<&Cli, &clap::Error>) -> Option<Vec<OsString>> {
    let may_be_alias = match parsed.map(|cli| &cli.command) {
        Ok(Command::Rollout(args)) => {
            args.recommendation.source.selection.workload.first().is_some_and(|word| rollout_alias(word).is_some())
        }
        Ok(_) => false,
        // `rollout` rejects flags of the aliases, such as `-w`.
        Err(_) => true,
    };
    let mut pairs = words.windows(2).enumerate().filter(|(_, pair)| may_be_alias && pair[0] == "rollout");
    let (at, command) = pairs.find_map(|(at, pair)| Some((at, rollout_alias(pair[1].to_str()?)?)))?;
    Some([&words[..at], &[command.into()], &words[at + 2..]].concat())
}

/// Rewrites `--dry-run MODE`, `--verify-startup MODE`, `--surge WHEN`, `-v N` and `-vN` to `FLAG=VALUE`. These values
/// are optional, so without the `=` clap would read them as a workload.
pub(crate) fn with_joined_values(words: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let mut joined = Vec::<OsString>::new();
    for word in words {
        // Everything after `--` belongs to another command. An empty `text` matches nothing below.
        let is_after_separator = joined.iter().any(|earlier| earlier == "--");
        let text = word.to_str().filter(|_| !is_after_separator).unwrap_or_default();
        let is_value = match joined.last().and_then(|flag| flag.to_str()) {
            Some("--verify-startup") => text == "pod" || text == "replace",
            // That of `commit` has never taken the next word.
            Some("--dry-run") => {
                matches!(text, "none" | "client" | "server") && joined.iter().take(2).all(|verb| verb != "commit")
            }
            Some("--surge") => text == "required" || text == "preferred",
            Some("-v" | "--v") => is_number(text),
            _ => false,
        };
        if let Some(level) = text.strip_prefix("-v").filter(|level| is_number(level)) {
            joined.push(format!("-v={level}").into());
        } else if let Some(flag) = joined.last_mut().filter(|_| is_value) {
            flag.extend(["=".into(), word]);
        } else {
            joined.push(word);
        }
    }
    joined
}

/// Replaces clap's suggestion if the unknown subcommand is another tool's verb.
pub(crate) fn with_tip(mut error: clap::Error, words: &[OsString]) -> clap::Error {
    if error.kind() == ErrorKind::UnknownArgument {
        return super::flag_tips::with_tip(error, words);
    }
    if error.kind() != ErrorKind::InvalidSubcommand {
        return error;
    }
    let Some(ContextValue::String(word)) = error.get(ContextKind::InvalidSubcommand) else { return error };
    if let Some((_, tip)) = VERBS.iter().find(|(verb, _)| verb == word) {
        error.remove(ContextKind::SuggestedSubcommand);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![(*tip).into()]));
    }
    error
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case("undo", "tip: `kubectl kapr rollback` reverts the last run", "sandbox")]
    #[case("pause", "tip: Ctrl-C pauses a run, and `kubectl kapr resume` continues it", "status")]
    #[case("rolout", "'rollout'", "rollback")]
    fn foreign_verbs_suggest_the_kapr_equivalent(#[case] word: &str, #[case] want: &str, #[case] unwanted: &str) {
        let error = crate::commands::command().try_get_matches_from(["kubectl-kapr", word]).unwrap_err();
        let shown = with_tip(error, &[]).to_string();
        assert!(shown.contains(want) && !shown.contains(unwanted), "{shown}");
    }

    #[rstest]
    #[case("kapr rollout status deployment/web", Some("status"))]
    #[case("kapr rollout status deployment web -w", Some("status"))]
    #[case("kapr -n shop rollout history deploy/web -o yaml", Some("history"))]
    #[case("kapr rollout status", Some("status"))]
    #[case::a_namespace_of_that_name("kapr -n rollout status deploy/web", Some("status"))]
    #[case("kapr rollout deploy/web --set requests.cpu=1", Some("rollout"))]
    #[case("kapr rollout status deploy/web --nonsense", None)]
    fn rollout_status_and_history_are_aliases(#[case] line: &str, #[case] want: Option<&str>) {
        let parsed = crate::commands::parse(line.split(' ')).ok().map(|cli| match cli.command {
            Command::Status(args) => ("status", args.selection.workload),
            Command::History(args) => ("history", args.selection.workload),
            Command::Rollout(args) => ("rollout", args.recommendation.source.selection.workload),
            other => panic!("{other:?}"),
        });
        assert_eq!(parsed.as_ref().map(|(verb, _)| *verb), want);
        assert!(parsed.is_none_or(|(_, words)| words.is_empty() || words.concat().ends_with("web")));
    }

    #[rstest]
    #[case("adopt --verify-startup replace deploy/web", "adopt --verify-startup=replace deploy/web")]
    #[case("adopt --verify-startup deploy/web", "adopt --verify-startup deploy/web")]
    #[case("adopt -- sync --verify-startup pod", "adopt -- sync --verify-startup pod")]
    #[case("-v 6 status --v 2 -v9", "-v=6 status --v=2 -v=9")]
    #[case("status -v deploy/web", "status -v deploy/web")]
    #[case("adopt -- sync -v 6 -v6", "adopt -- sync -v 6 -v6")]
    fn an_optional_value_may_follow_a_space(#[case] line: &str, #[case] want: &str) {
        assert_eq!(with_joined_values(line.split(' ').map(OsString::from)), want.split(' ').collect::<Vec<_>>());
    }

    #[test]
    fn foreign_verbs_are_not_subcommands() {
        let command = crate::commands::command();
        assert!(VERBS.iter().all(|(verb, _)| command.find_subcommand(verb).is_none()));
    }
}
