//! One plan for several workloads, and the checks that `--verify` chooses.

use kapr::sandbox::PROMETHEUS_SERVICE;

use super::{fleet, last_json_line, rollout};
use crate::binary::process::TestDir;

#[tokio::test(flavor = "multi_thread")]
async fn verify_refuses_a_named_prometheus_that_does_not_answer() {
    let workdir = TestDir::new();
    let cluster = fleet(&workdir, 2, &[]).await;
    cluster.sandbox.apply_yaml(PROMETHEUS_SERVICE).await.unwrap();
    let refused = rollout(&workdir, &["--verify", "--prometheus-service=monitoring/absent:web"]);
    assert_eq!(refused.code, Some(7), "{refused:?}");
    assert_eq!(last_json_line(&rollout(&workdir, &["--parallel=2"]))["asks"]["millicores"], -200);
}

#[tokio::test(flavor = "multi_thread")]
async fn verify_cannot_be_added_to_a_run_in_progress() {
    let workdir = TestDir::new();
    let _cluster = fleet(&workdir, 1, &[]).await;
    let start = ["rollout", "-n=shop", "-f=all.yaml", "--pause=manual", "--min-ready=0s", "--yes"];
    assert_eq!(workdir.run(&start).code, Some(9));
    workdir.run(&[&start[..], &["--verify"]].concat()).assert_error(7, &["was started without --verify,"]);
}
