//! The startup check and the health recheck on the command line: refusals, warnings and the list of checks.

use std::process::Command;

use super::process::{Cluster, CommandOutput, TestDir};

const LOWER_LIMIT: &str = "deployment/web -n shop --set limits.memory=100Mi --steps=100% --pause=0s --min-ready=0s";

fn kapr(workdir: &TestDir, line: &str) -> CommandOutput {
    workdir.run(&line.split(' ').collect::<Vec<_>>())
}

#[track_caller]
fn assert_contains(text: &str, phrases: &[&str]) {
    let unwrapped = text.split_whitespace().collect::<Vec<_>>().join(" ");
    for phrase in phrases {
        assert!(unwrapped.contains(phrase), "no {phrase:?} in {text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unsafe_modes_are_refused_before_any_write() {
    let workdir = TestDir::new();
    let cluster =
        Cluster::with_manifest(&workdir, |web| web.replace("replicas: 3", "replicas: 3\n  strategy: {type: Recreate}"))
            .await;
    kapr(&workdir, &format!("rollout {LOWER_LIMIT} --verify-startup -y"))
        .assert_error(7, &["Recreate", "--verify-startup=replace"]);
    kapr(&workdir, &format!("rollout {LOWER_LIMIT} --verify-startup=replace -y")).assert_error(7, &["--persist=adopt"]);
    for fleet_flag in ["", " --parallel=2"] {
        let plan = kapr(&workdir, &format!("plan {LOWER_LIMIT} --verify-startup --exit-code{fleet_flag}"));
        assert_eq!(plan.code, Some(7));
        assert_contains(&plan.stdout, &["Recreate"]);
    }
    let job = kapr(&workdir, &format!("job {LOWER_LIMIT} --verify-startup=replace --persist=adopt"));
    assert_contains(&job.stdout, &["# Rolls out 1 recommendation. ", "verifyStartup", "pods/eviction"]);
    cluster.assert_untouched();
}

#[tokio::test(flavor = "multi_thread")]
async fn outputs_say_what_was_checked_and_crashes_block_persistence() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    for line in [
        format!("plan {LOWER_LIMIT}"),
        format!("plan {LOWER_LIMIT} --parallel=2"),
        format!("rollout {LOWER_LIMIT} -y -o wide"),
    ] {
        assert_contains(&kapr(&workdir, &line).stdout, &["startup was not tested", "--verify-startup"]);
    }
    let checks = ["resize applied: passed", "readiness: passed", "metrics: not checked", "startup: not checked"];
    assert_contains(&kapr(&workdir, "status deployment/web -n shop -o wide").stdout, &checks);
    assert_contains(&kapr(&workdir, "report deployment/web -n shop -o markdown").stdout, &checks);

    let pod = cluster.sandbox.view().list("pods", "shop")[0]["metadata"]["name"].as_str().unwrap().to_owned();
    cluster.sandbox.oom_kill("shop", &pod);
    assert!(Command::new("git").args(["init", "--quiet"]).current_dir(workdir.dir.path()).status().unwrap().success());
    for line in [
        "adopt deployment/web -n shop -y",
        "commit deployment/web -n shop -y",
        &format!("rollout {LOWER_LIMIT} --persist=pods -y"),
    ] {
        kapr(&workdir, line).assert_error(7, &[&pod, "OOMKilled", "kapr rollback", "--allow-unhealthy"]);
    }
    workdir.put("web.yaml", crate::runs::harness::WEB);
    // Commands that only print the values warn instead of refusing.
    for line in ["export deployment/web -n shop", "inject --proven -f web.yaml"] {
        let printed = kapr(&workdir, line);
        assert_contains(&printed.stdout, &["100Mi"]);
        assert_contains(&printed.stderr, &["Warning", &pod]);
    }
    let status = kapr(&workdir, "status deployment/web -n shop -o wide").stdout;
    assert_contains(&status, &["OOMKilled", "readiness: failed"]);
    assert!(!status.contains('✔') && !status.contains("kapr adopt"), "{status}");
    assert_eq!(kapr(&workdir, "adopt deployment/web -n shop -y --allow-unhealthy").code, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_requested_check_is_never_skipped_silently() {
    let workdir = TestDir::new();
    let _cluster = Cluster::start(&workdir).await;
    let interrupted = kapr(&workdir, &format!("rollout {LOWER_LIMIT} --steps=1,100% --pause=10m --timeout=5s -y"));
    assert_eq!(interrupted.code, Some(5), "{interrupted:?}");
    let verified_rollout = format!("rollout {LOWER_LIMIT} --verify-startup -y");
    kapr(&workdir, &verified_rollout).assert_error(7, &["was started without --verify-startup", "kapr rollback"]);

    assert_eq!(kapr(&workdir, "rollback deployment/web -n shop -y").code, Some(0));
    assert_contains(&kapr(&workdir, &verified_rollout).stdout, &["startup: passed"]);
    // The same rollout again has nothing to change, so it warns that the check did not run.
    assert_contains(&kapr(&workdir, &verified_rollout).stderr, &["was not repeated", "kapr adopt"]);
}
