//! The order of the modules in `cli` and `workflows`, and the rules for `commands`.

use super::{Source, assert_no_violations, imported_paths, sources};

/// From the bottom up. Each may import those before it.
const CLI: &[&str] = &["environment", "args", "ui", "session"];
const WORKFLOWS: &[&str] = &[
    "manifest_input",
    "named_pods",
    "bare_names",
    "selection",
    "records",
    "fitting",
    "vpas",
    "recommendations",
    "validated_values",
    "deny_list",
    "followup",
    "credentials",
    "adoption",
    "renderers",
    "local_clone",
    "live_source",
    "operated",
    "proposal",
    "source_answers",
    "planner",
    "pipeline",
    "contexts",
    "fleet",
    "branch",
    "targets",
    "plans",
    "control",
];

/// These may use the whole command line.
const ABOVE_COMMANDS: &[&str] = &["demo", "sandbox", "help", "completion"];

/// What may name the exit code of a success, because it changes no workload and no repository.
const READ_ONLY: &[&str] = &[
    "session",
    "contexts",
    "check",
    "denied",
    "export",
    "history",
    "inject",
    "job",
    "plan",
    "recommend",
    "report",
    "revision",
    "status",
];

/// The file or folder in one of the three layers that `source` belongs to.
fn module_of(source: &Source) -> Option<&str> {
    let name = source.path.iter().nth(2)?.to_str()?.trim_end_matches(".rs");
    (matches!(source.layer()?, "cli" | "workflows" | "commands") && name != "mod").then_some(name)
}

fn import_violations(source: &Source) -> Vec<String> {
    let Some(own) = module_of(source).filter(|own| !ABOVE_COMMANDS.contains(own)) else { return Vec::new() };
    let order = match source.layer() {
        Some("cli") => CLI,
        Some("workflows") => WORKFLOWS,
        _ => &[own][..],
    };
    let Some(rank) = order.iter().position(|module| *module == own) else {
        return vec![source.violation(1, "give it a place in the order, here and in docs/architecture.md")];
    };

    let mut violations = Vec::new();
    for (line, path) in imported_paths(source) {
        let other = path.split(':').next().unwrap();
        if other.is_empty() {
            violations.push(source.violation(line, "name one module in each import"));
        } else if !order[..=rank].contains(&other) {
            violations.push(source.violation(line, format!("{own} may not import {other}: move what they share down")));
        }
    }
    violations
}

#[test]
fn imports_run_downward_and_no_command_imports_another() {
    assert_no_violations(&sources().iter().flat_map(import_violations).collect::<Vec<_>>());
}

#[rstest::rstest]
#[case("src/commands/allow.rs", "use super::status::run;", 1)]
#[case("src/commands/allow.rs", "use super::{plan, status};", 1)]
#[case("src/commands/adopt/guard.rs", "use crate::commands::commit::run;", 1)]
#[case("src/commands/adopt/guard.rs", "use super::AdoptArgs;", 0)]
#[case("src/commands/demo/mod.rs", "use super::rollout;", 0)]
#[case("src/cli/ui/mod.rs", "use super::session::Session;", 1)]
#[case("src/workflows/fleet/mod.rs", "use super::pipeline::Target;", 0)]
#[case("src/workflows/unknown.rs", "", 1)]
fn a_forbidden_import_is_found(#[case] path: &str, #[case] text: &str, #[case] count: usize) {
    assert_eq!(import_violations(&Source { path: path.into(), text: text.into() }).len(), count);
}

#[test]
fn each_module_of_commands_is_named_like_a_command() {
    let root = kapr::commands::command();
    for source in sources().iter().filter(|source| source.layer() == Some("commands")) {
        let Some(name) = module_of(source) else { continue };
        assert!(name == "help" || root.find_subcommand(name).is_some(), "{name} is no command");
    }
}

#[test]
fn a_command_that_writes_returns_an_outcome() {
    let mut violations = Vec::new();
    for source in sources().iter().filter(|source| !source.path.ends_with("pipeline/dry_run.rs")) {
        if module_of(source).is_some_and(|own| !READ_ONLY.contains(&own) && !ABOVE_COMMANDS.contains(&own)) {
            let successes = source.code().filter(|(_, code)| code.contains("Exit::Done"));
            violations.extend(successes.map(|(line, _)| source.violation(line, "return a `CommandOutcome`")));
        }
    }
    assert_no_violations(&violations);
}
