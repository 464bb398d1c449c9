//! The renders of the weekly loop do not grow with the workloads of a kustomization, and git runs only for their commits.
//! Those of a merge do not grow with the other Helm releases.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::os::unix::fs::PermissionsExt as _;

use serde_json::json;

use super::repository::{GIT_ENV, PACE, Team, team_with};

/// The most that one more commit may add. That includes reading the earlier revisions of its file.
const GIT_RUNS_FOR_A_COMMIT: usize = 16;

#[derive(Clone, Copy, Debug)]
struct Runs {
    kubectl: usize,
    git: usize,
    helm: usize,
}

/// Runs a command with a `git`, a `kubectl` and a `helm` that count their runs.
fn count_runs(team: &Team, line: &str) -> Runs {
    let path = std::env::var("PATH").unwrap();
    let wrappers = tempfile::tempdir().unwrap();
    let log = wrappers.path().join("log");
    for program in ["git", "kubectl", "helm"] {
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
    Runs { kubectl: log.matches("kubectl").count(), git: log.matches("git").count(), helm: log.matches("helm").count() }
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

/// Each workload is a release of one chart, and has passed a canary. The branch is that of the first.
async fn renders_of_a_merge(releases: usize) -> usize {
    let (team, names) = team_with(releases).await;
    let template =
        team.tree.text("app00.yaml").replace("app00", "{{ .Release.Name }}").replace("30m", "{{ .Values.cpu }} ");
    team.tree.put("chart/Chart.yaml", "apiVersion: v2\nname: app\nversion: 1.0.0\n");
    team.tree.put("chart/values.yaml", "cpu: 10m\n");
    team.tree.put("chart/templates/app.yaml", &template);

    let mut declarations = "releases:\n".to_owned();
    for name in &names {
        team.tree.git(&["rm", "--quiet", &format!("{name}.yaml")]);
        team.tree.put(&format!("values/{name}.yaml"), "cpu: 30m\n");
        writeln!(declarations, "- {{name: {name}, namespace: shop, chart: chart, valuesFiles: [values/{name}.yaml]}}")
            .unwrap();

        let annotations = json!({"meta.helm.sh/release-name": name, "meta.helm.sh/release-namespace": "shop"});
        let patch = json!({"metadata": {"annotations": annotations}}).to_string();
        let path = format!("/apis/apps/v1/namespaces/shop/deployments/{name}");
        team.cluster.sandbox.request("PATCH", &path, "application/merge-patch+json", patch.into()).await.unwrap();
    }
    team.tree.put(".kapr.yaml", &declarations);
    team.tree.git(&["add", "."]);
    team.tree.git(&["commit", "--quiet", "--message=Use a chart"]);
    team.tree.git(&["push", "--quiet", "origin", "HEAD:main"]);

    team.kapr(&format!("rollout -f ../shop.yaml --yes {PACE} --parallel=30"), 0);
    team.tree.put("values/app00.yaml", "cpu: 40m\n");
    team.tree.git(&["commit", "--quiet", "--all", "--message=Resize"]);
    team.tree.git(&["push", "--quiet", "origin", "HEAD"]);
    count_runs(&team, "adopt -n shop --from git --dry-run -- true").helm
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs helm"]
async fn more_releases_take_no_more_renders() {
    let few = renders_of_a_merge(2).await;

    assert!(few > 0);
    assert_eq!(renders_of_a_merge(20).await, few);
}
