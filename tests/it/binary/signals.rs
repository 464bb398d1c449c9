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

/// The stand-in for ssh never answers. It holds a socket open, which ends when the stand-in does.
#[cfg(unix)]
#[tokio::test(flavor = "multi_thread")]
async fn the_git_processes_end_with_a_killed_kapr() {
    use tokio::io::AsyncReadExt as _;
    use tokio::time::timeout;

    let team = super::repository::Team::start().await;
    team.tree.git(&["switch", "--quiet", "--create", "resize"]);
    team.tree.put("web.yaml", &team.tree.text("web.yaml").replace("cpu: 100m", "cpu: 150m"));
    team.tree.git(&["commit", "--quiet", "--all", "--message=Raise"]);
    team.tree.git(&["push", "--quiet", "--set-upstream", "origin", "resize"]);
    team.kapr("rollout -n shop --from git --yes", 0);

    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let ssh = format!("bash -c 'read -t 60 </dev/tcp/127.0.0.1/{}'", listener.local_addr().unwrap().port());
    team.tree.git(&["config", "core.sshCommand", &ssh]);
    team.tree.git(&["remote", "set-url", "origin", "ssh://localhost/repository"]);

    let mut command = team.home.command(&["adopt", "-n=shop", "--from=git", "--yes", "--", "true"]);
    let mut kapr = command.current_dir(&team.tree.root).spawn().unwrap();
    let (mut connection, _) = timeout(Duration::from_secs(30), listener.accept()).await.unwrap().unwrap();
    kapr.kill().unwrap();
    kapr.wait().unwrap();

    assert!(timeout(Duration::from_secs(10), connection.read(&mut [0])).await.is_ok(), "ssh is still running");
}
