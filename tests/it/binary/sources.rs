//! `--follow`, on the sandbox.

use std::time::Duration;

use super::process::{Cluster, TestDir};

#[tokio::test(flavor = "multi_thread")]
async fn follow_supersedes_a_run_when_the_source_changes() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    let file = |cpu: &str| {
        format!(
            "apiVersion: kapr.dev/v1alpha1\nkind: Recommendation\nspec:\n  workload: {{kind: Deployment, name: web}}\n  \
             containers:\n  - {{name: app, requests: {{cpu: {cpu}}}}}\n"
        )
    };
    workdir.put("web.yaml", file("150m"));
    // The pause outlasts the test's timeout, so only the new recommendation can end it.
    let flags = ["--steps=1,100%", "--min-ready=0s", "--pause=1m", "--yes", "--follow", "-o", "json", "-n", "shop"];
    let child = workdir.command(&[&["rollout", "-f", "web.yaml"], &flags[..]].concat()).spawn().unwrap();
    let wait_for_cpu = |cpu: &'static str| {
        cluster.sandbox.wait_until(Duration::from_mins(1), move |view| {
            let pods = view.list("pods", "shop");
            pods.iter().any(|pod| pod["status"]["containerStatuses"][0]["resources"]["requests"]["cpu"] == cpu)
        })
    };
    assert!(wait_for_cpu("150m").await.is_ok(), "no pod got the first recommendation");
    // A partly written file must not stop the run.
    workdir.put("web.yaml", "half: [writ");
    workdir.put("web.yaml", file("170m"));
    assert!(wait_for_cpu("170m").await.is_ok(), "no pod got the new recommendation");
    let kill = std::process::Command::new("kill").args(["-INT", &child.id().to_string()]).status().unwrap();
    assert!(kill.success());
    let output = super::process::CommandOutput::from(child.wait_with_output().unwrap());
    assert_eq!(output.code, Some(130), "{output:?}");
    assert!(output.stdout.contains("superseding this run"), "{}", output.stdout);
    let started = output.stdout.lines().filter(|line| line.contains("\"kind\":\"Started\"")).collect::<Vec<_>>();
    assert_eq!(started.len(), 2, "{}", output.stdout);
    assert!(started[1].contains("\"supersedes\":1"), "{}", started[1]);
}
