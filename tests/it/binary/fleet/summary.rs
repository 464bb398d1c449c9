//! The commands that a fleet suggests at its end.

use super::{QUICK, TestDir, fleet};

#[tokio::test(flavor = "multi_thread")]
async fn the_follow_up_check_names_the_prometheus_of_the_runs() {
    let workdir = TestDir::new();
    let cluster = fleet(&workdir, 2, &[]).await;
    let url = format!("http://{}/prometheus", cluster.served.address());
    let line = ["rollout", "-n=shop", "-f=all.yaml", "--parallel=2", "--prometheus-url", &url];

    let output = workdir.run(&[&line[..], &QUICK].concat());
    let check = output.stdout.split("to check tomorrow").nth(1);
    assert!(check.is_some_and(|check| check.contains(&url)), "{output:?}");
}
