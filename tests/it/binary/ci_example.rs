//! The script of `examples/ci` and those of earlier releases, with a stand-in for `gh`.

use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use super::process::CommandOutput;
use super::repository::{GIT_ENV, Team, crashing};
use crate::support::eventually::eventually;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/ci/right-size.sh");
/// Has the stand-in, whose header lists its switches.
const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/ci");
const BRANCH: &str = "right-size/shop";
/// Long enough for `api` to crash.
const APPLY: &str = "apply --steps=100% --pause=0s --min-ready=3s --max-failed=1";

/// The jobs of one script for a team.
struct Workflow {
    team: Team,
    script: String,
    prometheus: String,
    requires_canary: bool,
}

impl Workflow {
    /// Starts with an open pull request for the workloads that `propose` selects.
    async fn start(script: &str, propose: &str) -> Self {
        let team = Team::start().await;
        team.tree.git(&["-C", "../remote.git", "symbolic-ref", "HEAD", "refs/heads/main"]);
        team.cluster.sandbox.prometheus(|prometheus| prometheus.interval = Duration::from_secs(1));
        let prometheus = format!("http://{}/prometheus", team.cluster.served.address());
        let recommend = format!("recommend -n shop --prometheus-url={prometheus}");
        let is_scraped = async || (!team.kapr(&recommend, 0).contains("none of the running")).then_some(());
        eventually("the first scrape of the pods", is_scraped).await;
        let workflow = Self { team, script: script.to_owned(), prometheus, requires_canary: true };
        workflow.run(propose, 0);
        assert_eq!(workflow.file("state"), "OPEN");
        workflow
    }

    /// The job, in the checkout that the workflow gives it.
    fn job(&self, line: &str) -> Command {
        if line.starts_with("apply") {
            self.team.tree.git(&["switch", "--quiet", "--detach", &format!("origin/{BRANCH}")]);
        } else {
            self.team.tree.git(&["switch", "--quiet", "main"]);
        }
        let home = self.team.home.dir.path();
        let binaries = Path::new(env!("CARGO_BIN_EXE_kubectl-kapr")).parent().unwrap();
        let path = format!("{FIXTURES}:{}:{}", binaries.display(), std::env::var("PATH").unwrap());
        let mut command = Command::new(&self.script);
        command.args(line.split(' ')).current_dir(&self.team.tree.root).env_clear().envs(GIT_ENV).env("PATH", path);
        command.env("HOME", home).env("KUBECONFIG", home.join("config")).env("NAMESPACE", "shop");
        command.env("KAPR_PROMETHEUS_URL", &self.prometheus).stdin(Stdio::null());
        command.envs((!self.requires_canary).then_some(("REQUIRE_CANARY", "false")));
        command
    }

    #[track_caller]
    fn run(&self, line: &str, code: i32) -> String {
        finish(&mut self.job(line), code)
    }

    /// Starts `apply`, and returns once it has merged and waits for the sync.
    async fn apply_until_merged(&self) -> Child {
        let log = std::fs::File::create(self.team.home.dir.path().join("apply.log")).unwrap();
        let mut child = self.job(APPLY).process_group(0).stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap();
        let is_merged = async || {
            assert!(child.try_wait().unwrap().is_none(), "{}", self.file("apply.log"));
            (self.file("state") == "MERGED").then_some(())
        };
        eventually("the merge", is_merged).await;
        child
    }

    /// `web` is merged without replacing a pod, `api` fails and is taken out, and `other` is not in the repository.
    async fn complete_the_cycle(&self) {
        let pods = self.team.pod_uids();
        let mut apply = self.apply_until_merged().await;
        self.team.cluster.sandbox.apply_yaml(&self.remote(&["show", "main:web.yaml"])).await.unwrap();
        assert_eq!(apply.wait().unwrap().code(), Some(8), "{}", self.file("apply.log"));
        assert!(self.team.has("web", "25m"));
        assert_eq!(self.remote(&["show", "main:api.yaml"]), crashing("api"));
        assert_eq!(self.team.pod_uids(), pods);
        assert_eq!(self.state_of("web"), "Persisted");
    }

    fn file(&self, name: &str) -> String {
        std::fs::read_to_string(self.team.home.dir.path().join(name)).unwrap().trim().to_owned()
    }

    fn remote(&self, args: &[&str]) -> String {
        self.team.tree.git(&[&["-C", "../remote.git"], args].concat())
    }

    fn state_of(&self, name: &str) -> String {
        self.team.kapr(&format!("status deployment/{name} -n shop -o jsonpath={{.run.state}}"), 0)
    }

    fn move_main(&self) {
        let tree = &self.team.tree;
        tree.git(&["switch", "--quiet", "main"]);
        tree.git(&["commit", "--quiet", "--allow-empty", "--message=Other work"]);
        tree.git(&["push", "--quiet", "origin", "main"]);
    }

    fn roll_out_by_hand(&self, name: &str, cpu: &str) {
        let pace = "--steps=100% --pause=0s --min-ready=0s";
        self.team.kapr(&format!("rollout deployment/{name} -n shop --set=requests.cpu={cpu} --yes {pace}"), 0);
    }
}

#[track_caller]
fn finish(job: &mut Command, code: i32) -> String {
    let output = CommandOutput::from(job.output().unwrap());
    assert_eq!(output.code, Some(code), "{}\n{}", output.stdout, output.stderr);
    output.stderr
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs jq"]
async fn the_example_workflow_merges_the_values_that_pass() {
    let workflow = Workflow::start(SCRIPT, "propose").await;
    workflow.run("propose", 0);
    let log = workflow.file("gh.log");
    assert!(log.matches("pr create").count() == 1 && log.contains("/pulls/7"), "{log}");
    let body = workflow.file("body");
    assert!(["deployment/api", "deployment/web", "Merge button"].iter().all(|part| body.contains(part)), "{body}");
    workflow.team.cluster.assert_untouched();

    workflow.complete_the_cycle().await;
    assert_eq!(workflow.remote(&["ls-tree", "-r", "--name-only", "main"]), "api.yaml\nweb.yaml\n");
    assert!(!workflow.team.kapr("status -n shop -o name", 0).contains("other"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs jq"]
async fn a_week_merges_harmless_values_without_pods_and_drops_the_others() {
    let workflow = Workflow { requires_canary: false, ..Workflow::start(SCRIPT, "propose").await };
    let Team { tree, cluster, .. } = &workflow.team;
    let idle = |name: &str| {
        tree.text("api.yaml")
            .replace("name: api", &format!("name: {name}"))
            .replace("app: api", &format!("app: {name}"))
    };
    tree.git(&["switch", "--quiet", "main"]);
    let pinned =
        idle("pinned").replace("namespace: shop", "namespace: shop, annotations: {kapr.dev/min: requests.cpu=80m}");
    let pod = "{restartPolicy: Never, containers: [{name: app, image: app, resources: {requests: {cpu: 100m}}}]}";
    let backup = format!(
        "apiVersion: batch/v1\nkind: CronJob\nmetadata: {{name: backup, namespace: shop}}\n\
         spec: {{schedule: '@yearly', jobTemplate: {{spec: {{template: {{spec: {pod}}}}}}}}}\n"
    );
    let added = [("idle.yaml", idle("idle")), ("pinned.yaml", pinned), ("backup.yaml", backup)];
    for (file, manifest) in &added {
        tree.put(file, &manifest.replace("replicas: 1", "replicas: 0"));
        cluster.sandbox.apply_yaml(&tree.text(file)).await.unwrap();
    }
    tree.git(&["add", "."]);
    tree.git(&["commit", "--quiet", "--message=Add workloads without pods"]);
    tree.git(&["push", "--quiet", "origin", "main"]);

    tree.git(&["switch", "--quiet", BRANCH]);
    tree.git(&["merge", "--quiet", "--no-edit", "main"]);
    for (file, _) in &added {
        tree.put(file, &tree.text(file).replace("cpu: 100m", "cpu: 50m"));
    }
    tree.git(&["commit", "--quiet", "--all", "--message=Lower them too"]);
    tree.git(&["push", "--quiet", "origin", BRANCH]);

    let mut apply = workflow.apply_until_merged().await;
    let on_main = |file: &str| workflow.remote(&["show", &format!("main:{file}")]);
    for file in ["web.yaml", "idle.yaml", "backup.yaml"] {
        cluster.sandbox.apply_yaml(&on_main(file)).await.unwrap();
    }
    assert_eq!(apply.wait().unwrap().code(), Some(8), "{}", workflow.file("apply.log"));
    assert_eq!(added.map(|(file, _)| on_main(file).contains("cpu: 50m")), [true, false, true]);
    assert_eq!(workflow.state_of("web"), "Persisted");
}

#[rstest::rstest]
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs jq"]
async fn the_script_of_a_release_completes_a_cycle(
    #[values("0.4.0", "0.5.0", "0.7.0", "0.8.0", "0.9.0", "0.10.0", "0.11.0")] version: &str,
) {
    Workflow::start(&format!("{FIXTURES}/right-size-{version}.sh"), "propose").await.complete_the_cycle().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs jq"]
async fn values_that_have_passed_wait_for_an_approval_until_the_pull_request_is_closed() {
    let workflow = Workflow::start(SCRIPT, "propose deployment/web").await;
    workflow.team.home.put("strict", "");
    workflow.move_main();
    workflow.run(APPLY, 7);
    workflow.remote(&["merge-base", "--is-ancestor", "main", BRANCH]);
    assert_eq!(workflow.state_of("web"), "ValidatedWithoutPersistence");

    // The approval is still missing.
    workflow.run(APPLY, 7);
    workflow.run("undo", 0);
    assert_eq!(workflow.state_of("web"), "ValidatedWithoutPersistence");

    workflow.team.home.put("state", "CLOSED");
    assert!(workflow.run("propose deployment/web", 0).contains("kubectl kapr rollback deployment/web -n shop"));
    workflow.run("undo", 0);
    assert_eq!(workflow.state_of("web"), "RolledBack");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs jq"]
async fn an_update_by_the_forge_does_not_keep_a_proposal() {
    let workflow = Workflow::start(SCRIPT, "propose deployment/web").await;
    let tree = &workflow.team.tree;
    workflow.move_main();
    tree.git(&["switch", "--quiet", BRANCH]);
    tree.git(&["merge", "--quiet", "--no-edit", "main"]);
    tree.git(&["push", "--quiet", "origin", BRANCH]);

    let mut propose = workflow.job("propose");
    tree.git(&["switch", "--quiet", "--detach"]);
    finish(&mut propose, 0);
    assert_eq!(workflow.remote(&["diff", "--name-only", "main", BRANCH]), "api.yaml\nweb.yaml\n");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs jq"]
async fn a_blocked_merge_leaves_no_values_on_the_pods() {
    let workflow = Workflow::start(SCRIPT, "propose deployment/web").await;
    let home = workflow.team.home.dir.path();
    workflow.team.home.put("blocked", "");
    assert!(workflow.run(APPLY, 7).contains("BLOCKED"));
    workflow.team.cluster.assert_untouched();

    std::fs::rename(home.join("blocked"), home.join("rejects")).unwrap();
    workflow.roll_out_by_hand("other", "50m");
    workflow.run(APPLY, 1);
    assert_eq!(workflow.state_of("web"), "RolledBack");
    assert!(workflow.file("body").contains("Not merged:"));
    assert_eq!(workflow.state_of("other"), "ValidatedWithoutPersistence");

    // The values are not withdrawn, and stay on the pods while the pull request is queued.
    std::fs::rename(home.join("rejects"), home.join("queue")).unwrap();
    finish(workflow.job(APPLY).env("HOLD_TIMEOUT", "1s").env("MERGE_METHOD", "squash"), 5);
    assert!(workflow.file("gh.log").contains("pr merge 7 --squash"));
    assert_eq!(workflow.file("state"), "QUEUED");
    assert_eq!(workflow.state_of("web"), "ValidatedWithoutPersistence");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs jq"]
async fn a_cut_is_not_merged_without_prometheus() {
    let workflow = Workflow::start(SCRIPT, "propose deployment/web").await;
    let errors = finish(workflow.job(&format!("{APPLY} --verify")).env_remove("KAPR_PROMETHEUS_URL"), 7);
    assert!(errors.contains("requires Prometheus"), "{errors}");
    assert_eq!(workflow.file("state"), "OPEN");
    workflow.team.cluster.assert_untouched();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs jq"]
async fn a_signal_to_the_script_releases_the_workloads() {
    let workflow = Workflow::start(SCRIPT, "propose deployment/web").await;
    let is_paused = || {
        let view = workflow.team.cluster.sandbox.view();
        view.list("deployments", "shop").iter().any(|deployment| deployment["spec"]["paused"] == true)
    };
    let mut apply = workflow.apply_until_merged().await;
    assert!(is_paused());
    let kill = format!("kill -TERM {}", apply.id());
    assert!(Command::new("sh").args(["-c", &kill]).status().unwrap().success());
    assert_eq!(apply.wait().unwrap().code(), Some(143), "{}", workflow.file("apply.log"));
    assert!(!is_paused());
    assert_eq!(workflow.state_of("web"), "ValidatedWithoutPersistence");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs jq"]
async fn a_repeated_job_fails_while_a_killed_one_holds_a_workload() {
    let workflow = Workflow::start(SCRIPT, "propose deployment/web").await;
    let mut apply = workflow.apply_until_merged().await;
    let kill = format!("kill -KILL -{}", apply.id());
    assert!(Command::new("sh").args(["-c", &kill]).status().unwrap().success());
    apply.wait().unwrap();
    workflow.team.cluster.sandbox.apply_yaml(&workflow.remote(&["show", "main:web.yaml"])).await.unwrap();

    let resume = "resume deployment/web -n shop --supersede";
    assert!(workflow.run(APPLY, 8).contains(resume));

    workflow.team.kapr(&format!("{resume} --yes"), 0);
    workflow.run(APPLY, 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs jq"]
async fn a_proposal_keeps_an_amended_commit() {
    let workflow = Workflow::start(SCRIPT, "propose deployment/web").await;
    let tree = &workflow.team.tree;
    tree.put("web.yaml", &tree.text("web.yaml").replace("25m", "60m"));
    tree.git(&["commit", "--quiet", "--all", "--amend", "--no-edit"]);
    tree.git(&["push", "--quiet", "--force", "origin", BRANCH]);
    let amended = workflow.remote(&["rev-parse", BRANCH]);
    workflow.run("propose", 0);
    assert_eq!(workflow.remote(&["rev-parse", BRANCH]), amended);
    assert!(workflow.file("body").contains("60m"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs jq"]
async fn a_pull_request_is_closed_only_if_its_workloads_need_no_change() {
    let workflow = Workflow::start(SCRIPT, "propose deployment/web").await;
    let proposed = workflow.remote(&["rev-parse", BRANCH]);
    workflow.run("propose deployment/web --prometheus-label=cluster=unknown", 0);
    assert_eq!(workflow.file("state"), "OPEN");

    workflow.roll_out_by_hand("web", "25m");
    workflow.run("propose", 0);
    assert_eq!(workflow.file("state"), "OPEN");
    assert_eq!(workflow.remote(&["rev-parse", BRANCH]), proposed);

    workflow.team.kapr("adopt deployment/web -n shop --yes", 0);
    workflow.run("propose deployment/web", 0);
    assert_eq!(workflow.file("state"), "CLOSED");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs jq"]
async fn the_settings_for_commit_messages_reach_the_commits_and_the_title() {
    let workflow = Workflow::start(SCRIPT, "propose").await;
    finish(workflow.job("propose").env("SUBJECT_PREFIX", "chore: ").env("SIGNOFF", "true"), 0);
    let message = workflow.remote(&["log", "-1", "--format=%B", BRANCH]);
    assert!(message.starts_with("chore: set resources") && message.contains("\nSigned-off-by: Ana"), "{message}");
    assert!(workflow.remote(&["log", "-1", "--format=%(trailers:key=Kapr-Workload)", BRANCH]).contains("shop/"));
    assert!(workflow.file("gh.log").contains("title=chore: right-size shop"));
    finish(workflow.job("propose").env("SIGNOFF", "yes"), 2);
}

#[rstest::rstest]
#[case::list("absent,shop")]
#[case::all("*")]
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs jq"]
async fn a_group_has_one_branch_with_its_name(#[case] namespaces: &str) {
    let workflow = Workflow::start(SCRIPT, "propose deployment/web").await;
    std::fs::remove_file(workflow.team.home.dir.path().join("state")).unwrap();
    finish(workflow.job("propose").env("GROUP_NAME", "team").env("GROUP_NAMESPACES", namespaces), 0);

    let workloads = workflow.remote(&["log", "--format=%(trailers:key=Kapr-Workload)", "main..right-size/team"]);
    assert!(workloads.contains("shop/deployment/api") && workloads.contains("shop/deployment/web"), "{workloads}");
    assert!(workflow.file("gh.log").contains("Right-size team"));
    finish(workflow.job("propose").env("GROUP_NAME", "team"), 2);
}
