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
