//! What `-h` shows, so that it fits on one screen.

use clap::{Arg, Command};

use super::OUTPUT;

/// For each command whose flags do not fit on one screen, the clap IDs of those that `-h` shows. `--help` shows all.
const SHORT_HELP_FLAGS: &[(&str, &[&str])] = &[
    ("rollout", &["workload", "filename", "requests", "limits", "from", "verify", "steps", "yes", "dry_run", OUTPUT]),
    ("plan", &["workload", "filename", "all_namespaces", "set", "from", "verify", "steps", "exit_code", OUTPUT]),
    ("recommend", &["workload", "selector", "all_namespaces", "history", "lower_limits", OUTPUT]),
    ("job", &["workload", "filename", "set", "image", "parallel", "max_failed", "steps", "verify", "timeout", OUTPUT]),
    ("status", &["workload", "selector", "all_namespaces", "watch", "verify", "exit_code", OUTPUT]),
    ("adopt", &["workload", "command", "all", "filename", "from", "hold", "dry_run", "yes", OUTPUT]),
    ("commit", &["workload", "all_namespaces", "filename", "repo", "file", "dry_run", "yes", OUTPUT]),
    ("rollback", &["workload", "selector", "filename", "from", "to_run", "dry_run", "yes", OUTPUT]),
    (
        "report",
        &[
            "workload",
            "run",
            "verify",
            "all_namespaces",
            "cpu_price",
            "memory_price",
            "currency",
            "prometheus_url",
            OUTPUT,
        ],
    ),
    ("resume", &["workload", "filename", "skip_analysis", "timeout", "yes", OUTPUT]),
    ("revision", &["workload", "filename", "set", "canonical"]),
];

/// For the arguments whose first sentence takes more than a line.
fn summary(path: &str, id: &str) -> Option<&'static str> {
    Some(match (path, id) {
        ("status" | "recommend", "workload") => "The workloads; by default, all in the namespace",
        ("status", "verify") => "Also check the pods in Prometheus",
        ("status", "exit_code") => "Exit with 10 if a run needs attention; with =all, also for any trouble",
        ("recommend", "lower_limits") => "Also lower the limits to peak usage",
        ("commit", "workload") => "The workloads; by default, all with a validated run",
        ("commit", "all_namespaces") => "Select workloads in all namespaces",
        ("commit", "filename") => "Commit these recommendations for a review",
        ("commit", "file") => "The manifest to edit, if several match",
        ("commit", "dry_run") => "Only print the changes as a diff",
        ("adopt", "command") => "The command that applies the manifests",
        ("adopt", "filename") => "Select the workloads of these recommendations",
        ("adopt", "hold") => "Wait until another tool applies the manifests",
        ("adopt" | "rollback", "from") => "With git: select what the branch changes",
        ("rollback", "to_run") => "Restore the values from after this run",
        _ => return None,
    })
}

pub(super) fn shortened(command: Command, path: &str) -> Command {
    let Some((_, shown)) = SHORT_HELP_FLAGS.iter().find(|(name, _)| *name == path) else { return command };
    command.mut_args(|arg| {
        let is_hidden = !shown.contains(&arg.get_id().as_str());
        summarized(arg, path).hide_short_help(is_hidden)
    })
}

fn summarized(arg: Arg, path: &str) -> Arg {
    let Some(summary) = summary(path, arg.get_id().as_str()) else { return arg };
    let whole = arg.get_long_help().or(arg.get_help()).cloned().unwrap_or_default();
    let takes_values = arg.get_action().takes_values();
    arg.long_help(whole).help(summary).hide_possible_values(takes_values)
}

#[cfg(test)]
mod tests {
    #[rstest::rstest]
    fn the_short_help_fits_one_screen(
        #[values("status", "recommend", "rollout", "adopt", "commit", "rollback", "evict")] verb: &str,
    ) {
        let command = crate::commands::command().term_width(80);
        let help = command.try_get_matches_from(["kubectl-kapr", verb, "-h"]).unwrap_err().to_string();
        assert!(help.lines().count() <= 24, "{help}");
    }
}
