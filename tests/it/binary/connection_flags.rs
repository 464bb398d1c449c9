//! Suggested commands repeat the connection flags, so that they reach the same cluster as the same user when pasted.

use super::process::{Cluster, CommandOutput, TestDir};

const ROLLOUT: &str = "rollout deploy/web --requests=cpu=150m --steps=100% --pause=0s --min-ready=0s --yes";
const CONTEXT_FLAG: &str = "--context=my staging";

/// A cluster whose context has a name that needs shell quoting.
async fn staging_cluster(workdir: &TestDir) -> Cluster {
    let cluster = Cluster::start(workdir).await;
    workdir.put("config", cluster.served.kubeconfig().replace("kapr-sandbox", "my staging"));
    cluster
}

fn run(workdir: &TestDir, line: &str, flag: &str) -> CommandOutput {
    workdir.run(&line.split(' ').chain(["-n", "shop", flag]).collect::<Vec<_>>())
}

/// Asserts that `verb` is suggested, and that every suggested kapr command has the context exactly once.
#[track_caller]
fn assert_suggests(text: &str, verb: &str) {
    let prefix = "kubectl kapr --context 'my staging' ";
    assert!(text.contains(&format!("{prefix}{verb} deployment/web")), "{text}");
    assert_eq!(text.matches("kubectl kapr ").count(), text.matches(prefix).count(), "{text}");
    assert!(text.lines().all(|line| line.matches("--context").count() <= line.matches("kubectl ").count()), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_summary_status_and_adopt_repeat_the_context() {
    let workdir = TestDir::new();
    let _cluster = staging_cluster(&workdir).await;
    let summary = run(&workdir, ROLLOUT, CONTEXT_FLAG).stdout;
    assert_suggests(&summary, "adopt");
    assert!(summary.contains("to keep it"), "{summary}");

    for flag in [CONTEXT_FLAG, "--contexts=my staging"] {
        assert_suggests(&run(&workdir, "status deploy/web", flag).stdout, "adopt");
    }
    // An empty context is not repeated, and JSON output never repeats the flag.
    for (line, flag) in [("status deploy/web", "--context="), ("status deploy/web -o json", CONTEXT_FLAG)] {
        let status = run(&workdir, line, flag).stdout;
        assert!(status.contains("kubectl kapr adopt ") && !status.contains("--context"), "{status}");
    }

    assert_suggests(&run(&workdir, "adopt deploy/web --yes", CONTEXT_FLAG).stdout, "commit");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_summary_of_a_fleet_in_one_context_repeats_it() {
    let workdir = TestDir::new();
    let _cluster = staging_cluster(&workdir).await;
    assert_suggests(&run(&workdir, ROLLOUT, "--contexts=my staging").stdout, "adopt");
}

#[tokio::test(flavor = "multi_thread")]
async fn json_events_do_not_repeat_the_context() {
    let workdir = TestDir::new();
    let _cluster = staging_cluster(&workdir).await;
    let events = run(&workdir, &format!("{ROLLOUT} -o json"), CONTEXT_FLAG).stdout;
    assert!(events.contains("kubectl kapr adopt ") && !events.contains("--context"), "{events}");
}

#[tokio::test(flavor = "multi_thread")]
async fn error_hints_repeat_the_context() {
    let workdir = TestDir::new();
    let _cluster = staging_cluster(&workdir).await;
    assert_suggests(&run(&workdir, "report deploy/web", CONTEXT_FLAG).stderr, "rollout");
    // With several contexts, the hint has a placeholder.
    for (flag, context) in [("--contexts=my staging", "'my staging'"), ("--contexts=my staging,other", "CONTEXT")] {
        let error = run(&workdir, "status deploy/missing", flag).stderr;
        assert!(error.contains(&format!("hint: kubectl get --context {context} deployments -n shop")), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn suggestions_repeat_the_kubeconfig_and_data_does_not() {
    let workdir = TestDir::new();
    let _cluster = staging_cluster(&workdir).await;
    // Move the kubeconfig, so that only --kubeconfig leads to the cluster.
    std::fs::rename(workdir.dir.path().join("config"), workdir.dir.path().join("other")).unwrap();
    let kapr = |line: &str| run(&workdir, &format!("{line} --kubeconfig=other --token=hunter2"), CONTEXT_FLAG);
    let prefix = "kubectl kapr --context 'my staging' --kubeconfig other --token TOKEN ";
    let assert_repeats = |text: &str, verb: &str| {
        assert!(text.contains(&format!("{prefix}{verb} deployment/web")), "{text}");
        assert_eq!(text.matches("kubectl kapr ").count(), text.matches(prefix).count(), "{text}");
        assert!(!text.contains("hunter2"), "the token is repeated: {text}");
        assert!(!text.contains("other --context"), "the context appears twice: {text}");
    };

    assert_repeats(&kapr("report deploy/web").stderr, "rollout");
    assert_repeats(&kapr(ROLLOUT).stdout, "adopt");
    assert_repeats(&kapr("status deploy/web").stdout, "adopt");
    for line in ["status deploy/web -o json", "export deploy/web", "job deploy/web --requests=cpu=200m"] {
        let data = kapr(line).stdout;
        assert!(!data.is_empty() && !data.contains("--kubeconfig"), "{line}: {data}");
    }
    assert_repeats(&kapr("adopt deploy/web --yes").stdout, "commit");
}

#[tokio::test(flavor = "multi_thread")]
async fn persist_status_repeats_the_context() {
    let workdir = TestDir::new();
    let _cluster = staging_cluster(&workdir).await;
    let rollout = run(&workdir, ROLLOUT, CONTEXT_FLAG);
    assert_eq!(rollout.code, Some(0), "{rollout:?}");
    assert_suggests(&run(&workdir, "persist status deploy/web", CONTEXT_FLAG).stdout, "adopt");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_in_a_reason_is_shown_as_it_was_typed() {
    let workdir = TestDir::new();
    let _cluster = staging_cluster(&workdir).await;
    run(&workdir, ROLLOUT, "--reason=after kubectl rollout undo");
    let status = run(&workdir, "status deploy/web -o wide", CONTEXT_FLAG).stdout;
    assert!(status.contains("after kubectl rollout undo\n"), "{status}");
}
