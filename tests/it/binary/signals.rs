//! Signal handling of the binary.

use std::process::Command;
use std::time::Duration;

use super::process::{Cluster, CommandOutput, TestDir};

/// `timeout(1)` signals both the process and its process group, so two signals arrive at once.
#[tokio::test(flavor = "multi_thread")]
async fn two_rapid_signals_stop_gracefully() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    let flags = ["--steps=1,100%", "--min-ready=0s", "--pause=1m", "--yes", "-o", "json", "-n", "shop"];
    let args = [&["rollout", "deploy/web", "--set=app=requests.cpu=150m"], &flags[..]].concat();
    let child = workdir.command(&args).spawn().unwrap();
    let has_started = cluster.sandbox.wait_until(Duration::from_mins(1), |view| {
        let pods = view.list("pods", "shop");
        pods.iter().any(|pod| pod["spec"]["containers"][0]["resources"]["requests"]["cpu"] == "150m")
    });
    assert!(has_started.await.is_ok(), "no pod was resized");
    let kill_twice = format!("kill -INT {0}; kill -TERM {0}", child.id());
    assert!(Command::new("sh").args(["-c", &kill_twice]).status().unwrap().success());
    let output = CommandOutput::from(child.wait_with_output().unwrap());
    assert!(matches!(output.code, Some(130 | 143)), "{output:?}");
    // A graceful stop prints a result and releases the lease.
    assert!(output.stdout.lines().last().unwrap().contains("\"outcome\":\"Interrupted\""), "{}", output.stdout);
    let view = cluster.sandbox.view();
    let holders = view.list("leases", "shop").into_iter().filter_map(|lease| lease["spec"]["holderIdentity"].as_str());
    assert!(holders.into_iter().all(str::is_empty), "the lease was not released");
}
