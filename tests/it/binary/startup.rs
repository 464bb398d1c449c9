//! The startup check and the health recheck on the command line: refusals, warnings and the list of checks.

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
