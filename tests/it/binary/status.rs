//! The interruption of `status --watch`.

use std::io::{BufRead as _, BufReader};
use std::process::Command;

use super::process::{Cluster, TestDir};

/// Leaves a run that awaits approval.
const PAUSED_ROLLOUT: &str =
    "rollout deploy/web -n shop --requests=cpu=150m --steps=1,100% --pause=manual --min-ready=0s --yes";

#[tokio::test(flavor = "multi_thread")]
async fn ctrl_c_ends_a_watch_with_exit_code_130() {
    let workdir = TestDir::new();
    let _cluster = Cluster::start(&workdir).await;
    assert_eq!(workdir.run(&PAUSED_ROLLOUT.split(' ').collect::<Vec<_>>()).code, Some(9));

    for args in [&[][..], &["deploy/web", "-o=json"]] {
        let mut watch = workdir.command(&[&["status", "-w", "-n", "shop"], args].concat()).spawn().unwrap();
        // The signal handler is installed while the first request is in flight, so before the first line.
        BufReader::new(watch.stdout.as_mut().unwrap()).read_line(&mut String::new()).unwrap();
        let interrupt = format!("kill -INT {}", watch.id());
        assert!(Command::new("sh").args(["-c", &interrupt]).status().unwrap().success());
        assert_eq!(watch.wait_with_output().unwrap().status.code(), Some(130), "{args:?}");
    }
}
