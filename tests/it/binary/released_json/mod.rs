//! The JSON of the main commands keeps every field and entry that a release has printed in the same situation.
//!
//! `tests/fixtures/VERSION/json.txt` is the outline of what that release's binary prints. To record one, add the version
//! to `RELEASES`, and run the following. After a change of the cluster or the commands, record every release again.
//!
//! ```sh
//! KAPR_TEST_BINARY=/path/to/kubectl-kapr KAPR_TEST_RECORD=VERSION cargo test --test it released_json
//! ```

mod outline;

use std::process::Command;
use std::time::Duration;

use kapr::sandbox::Sandbox;
use serde_json::{Value, json};

use self::outline::Outline;
use super::process::{Cluster, TestDir};
use super::repository::GIT_ENV;
use crate::support::eventually::{TIMEOUT, eventually};

const RELEASES: [&str; 5] = ["0.8.0", "0.9.0", "0.10.0", "0.11.0", "0.12.0"];

/// In order, each after its name in the outline. `FAST` and `PROMETHEUS` stand for flags.
const COMMANDS: [&str; 17] = [
    "check: check PROMETHEUS",
    "recommend: recommend --history=1d PROMETHEUS",
    "plan: plan deploy/web --requests=cpu=150m",
    "evict: evict deploy/web --dry-run=client",
    "rollout: rollout deploy/web --requests=cpu=150m FAST",
    "fleet: rollout job/report-1 --requests=cpu=150m --parallel=2 FAST",
    "list: status",
    "selected: status -l app=report",
    "status: status deploy/web",
    "persist: persist status deploy/web",
    "commit: commit deploy/web --dry-run",
    "adopt: adopt deploy/web --yes",
    "report: report deploy/web",
    "rollback: rollback deploy/web --yes",
    "history: history deploy/web",
    "denied: denied deploy/web",
    "error: rollback deploy/none",
];

/// Whether a run prints these events, and with which fields, depends on its timing.
const TRANSIENT_KINDS: [&str; 1] = ["Waiting"];

fn metadata(name: &str, app: &str) -> Value {
    json!({"name": name, "namespace": "shop", "labels": {"app": app}})
}

fn template(app: &str, restart_policy: &str) -> Value {
    let annotations = json!({"sandbox.kapr.dev/history": "2d", "sandbox.kapr.dev/cpu-demand": "20m"});
    let resources = json!({"requests": {"cpu": "100m", "memory": "512Mi"}, "limits": {"memory": "1Gi"}});
    let container = json!({"name": "app", "image": "example.com/app:1", "resources": resources});
    let spec = json!({"restartPolicy": restart_policy, "containers": [container]});
    json!({"metadata": {"labels": {"app": app}, "annotations": annotations}, "spec": spec})
}

fn deployment() -> Value {
    let spec =
        json!({"replicas": 3, "selector": {"matchLabels": {"app": "web"}}, "template": template("web", "Always")});
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata("web", "web"), "spec": spec})
}

/// The pod of its first Job runs, and that of its second fits on no node.
async fn add_cron_job(sandbox: &Sandbox) {
    let job_spec = json!({"template": template("report", "OnFailure")});
    let spec = json!({"schedule": "@daily", "jobTemplate": {"spec": job_spec}});
    let cron_job =
        json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": metadata("report", "report"), "spec": spec});
    let uid = sandbox.apply(cron_job).await.unwrap()["metadata"]["uid"].take();
    let owner = json!({"apiVersion": "batch/v1", "kind": "CronJob", "name": "report", "uid": uid, "controller": true});

    for (name, cpu) in [("report-1", "100m"), ("report-2", "900")] {
        let mut job =
            json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata(name, "report"), "spec": job_spec});
        job["metadata"]["ownerReferences"] = json!([owner]);
        job["spec"]["template"]["spec"]["containers"][0]["resources"]["requests"]["cpu"] = json!(cpu);
        sandbox.apply(job).await.unwrap();
    }
    assert!(sandbox.wait_until(TIMEOUT, |view| view.ready_pods("shop", "report") == 1).await.is_ok());
}

fn commit_manifest(workdir: &TestDir) {
    workdir.put("web.json", format!("{:#}", deployment()));
    let script = "git init -q -b main && git add web.json && git commit -qm 'Add web'";
    let status = Command::new("sh").args(["-c", script]).envs(GIT_ENV).current_dir(&workdir.dir).status();
    assert!(status.unwrap().success());
}

fn documents(workdir: &TestDir, cluster: &Cluster, line: &str) -> Vec<Value> {
    let prometheus = format!("--prometheus-url=http://{}/prometheus", cluster.served.address());
    let line = line.replace("PROMETHEUS", &prometheus).replace("FAST", "--steps=100% --pause=0s --min-ready=0s --yes");
    let output = workdir.run(&line.split(' ').chain(["-n=shop", "-o=json"]).collect::<Vec<_>>());
    assert!(!output.stdout.is_empty(), "{line}: {output:?}");
    serde_json::Deserializer::from_str(&output.stdout).into_iter().map(Result::unwrap).collect()
}

async fn printed_outline(workdir: &TestDir) -> Outline {
    let manifest = format!("{{apiVersion: v1, kind: Namespace, metadata: {{name: shop}}}}\n---\n{}", deployment());
    let cluster = Cluster::with_manifest(workdir, |_| manifest.clone()).await;
    cluster.sandbox.prometheus(|prometheus| prometheus.interval = Duration::from_secs(1));
    add_cron_job(&cluster.sandbox).await;
    commit_manifest(workdir);
    eventually("the first scrape of the pods", async || {
        let printed = documents(workdir, &cluster, "recommend deploy/web --history=1d PROMETHEUS");
        printed[0]["workloads"][0]["skipped"].is_null().then_some(())
    })
    .await;

    let mut outline = Outline::default();
    for command in COMMANDS {
        let (name, line) = command.split_once(": ").unwrap();
        for document in documents(workdir, &cluster, line) {
            if !TRANSIENT_KINDS.iter().any(|kind| document["kind"] == *kind) {
                outline.add(name, &document);
            }
        }
    }
    outline
}

fn fixture(release: &str) -> String {
    format!("{}/tests/fixtures/{release}/json.txt", env!("CARGO_MANIFEST_DIR"))
}

#[tokio::test(flavor = "multi_thread")]
async fn no_field_or_entry_of_a_release_is_lost() {
    let mut workdir = TestDir::new();
    if let Some(program) = std::env::var_os("KAPR_TEST_BINARY") {
        workdir.program = program.into();
    }
    let printed = printed_outline(&workdir).await;

    if let Ok(release) = std::env::var("KAPR_TEST_RECORD") {
        let version = workdir.run(&["--version"]).stdout;
        assert!(version.contains(&release), "the binary is {version}");
        std::fs::write(fixture(&release), printed.to_string()).unwrap();
        return;
    }

    for release in RELEASES {
        let lost = Outline::parse(&std::fs::read_to_string(fixture(release)).unwrap()).lost_in(&printed);
        assert!(lost.is_empty(), "version {release} also printed:\n{lost}");
    }
}
