//! The renders of the weekly loop do not grow with the workloads of a kustomization, and git runs only for their commits.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt as _;

use super::repository::{GIT_ENV, PACE, Team, team_with};

/// The most that one more commit may add. One reads the earlier revision of a file that awaits its deploy.
const GIT_RUNS_FOR_A_COMMIT: usize = 15;

#[derive(Clone, Copy, Debug)]
struct Runs {
    kubectl: usize,
    git: usize,
}

/// Runs a command with a `git` and a `kubectl` that count their runs.
fn count_runs(team: &Team, line: &str) -> Runs {
    let path = std::env::var("PATH").unwrap();
    let wrappers = tempfile::tempdir().unwrap();
    let log = wrappers.path().join("log");
    for program in ["git", "kubectl"] {
        let script = format!("#!/bin/sh\necho {program} >>'{}'\nPATH='{path}' exec {program} \"$@\"\n", log.display());
        let wrapper = wrappers.path().join(program);
        std::fs::write(&wrapper, script).unwrap();
        std::fs::set_permissions(&wrapper, std::fs::Permissions::from_mode(0o755)).unwrap();
    }

    let mut command = team.home.command(&line.split(' ').collect::<Vec<_>>());
    command.current_dir(&team.tree.root).envs(GIT_ENV).env("PATH", format!("{}:{path}", wrappers.path().display()));
    let output = command.output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");

    let log = std::fs::read_to_string(log).unwrap();
    Runs { kubectl: log.matches("kubectl").count(), git: log.matches("git").count() }
}

async fn runs_of_each_step(workloads: usize) -> BTreeMap<&'static str, Runs> {
    let (team, names) = team_with(workloads).await;
    let listed = names.iter().map(|name| format!("{name}.yaml")).collect::<Vec<_>>().join(", ");
    team.tree.put("kustomization.yaml", &format!("resources: [{listed}]\n"));
    team.tree.git(&["add", "."]);
    team.tree.git(&["commit", "--quiet", "--message=List"]);
    team.tree.git(&["push", "--quiet", "origin", "HEAD:main"]);
    team.tree.git(&["tag", "start"]);
    team.recommend(&names.iter().map(|name| (name.as_str(), "25m")).collect::<Vec<_>>());

    let mut runs = BTreeMap::new();
    runs.insert("commit -f", count_runs(&team, "commit -f ../shop.yaml --yes"));
    team.tree.git(&["tag", "proposed"]);
    runs.insert("plan", count_runs(&team, "plan -n shop --from git"));
    runs.insert("rollout", count_runs(&team, &format!("rollout -n shop --from git --yes {PACE} --parallel=30")));
    runs.insert("rollback", count_runs(&team, "rollback -n shop --from git --dry-run"));
    team.kapr("rollback -f ../shop.yaml --yes --parallel=30", 0);
    runs.insert("commit --from git", count_runs(&team, "commit -n shop --from git --yes"));
    team.tree.git(&["diff", "--quiet", "start"]);

    team.tree.git(&["push", "--quiet", "origin", "proposed^{}:main"]);
    team.tree.git(&["switch", "--quiet", "--create", "undo", "proposed"]);
    runs.insert("commit --revert", count_runs(&team, "commit -n shop --revert start..proposed --yes"));
    team.tree.git(&["diff", "--quiet", "start"]);
    runs
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs kubectl"]
async fn more_workloads_take_no_more_renders() {
    let few = runs_of_each_step(3).await;
    let many = runs_of_each_step(9).await;

    for (step, runs) in &many {
        let further_commits = if step.starts_with("commit") { 9 - 3 } else { 0 };
        assert_eq!(runs.kubectl, few[step].kubectl, "{step}: {few:#?} and {many:#?}");
        assert!(runs.git <= few[step].git + further_commits * GIT_RUNS_FOR_A_COMMIT, "{step}: {few:#?} and {many:#?}");
    }
}
