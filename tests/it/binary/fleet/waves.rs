//! What keeps values from reaching a later wave of contexts.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn values_that_an_abort_left_in_one_wave_get_a_new_run() {
    let workdir = TestDir::new();
    let [_one, two] = two_clusters(&workdir).await;
    let in_one = |line: &str| {
        let args = line.split(' ').chain(["-n=shop", "--context=one"]);
        run_with_both_kubeconfigs(&workdir, &args.collect::<Vec<_>>())
    };
    // Each attempt continues the run, which stays in the pause of its only step.
    let is_at_target = (0..30).any(|_| {
        let stopped =
            in_one("rollout deploy/w0 --set=requests.cpu=50m --steps=100% --pause=1h --min-ready=0s --timeout=1s -y");
        assert_eq!(stopped.code, Some(5), "{stopped:?}");
        let status = serde_json::from_str::<Value>(&in_one("status deploy/w0 -o=json").stdout).unwrap();
        !status["run"]["steps"][0]["atTarget"].is_null()
    });
    assert!(is_at_target);
    assert_eq!(in_one("abort deploy/w0 -y").code, Some(0));

    let output = rollout_in_both(&workdir, &["--waves=one,two", "--parallel=2"]);
    let resized = |name| {
        two.sandbox.requests().iter().any(|request| request.path.ends_with("/resize") && request.path.contains(name))
    };
    assert_eq!((output.code, resized("/w0-"), resized("/w1-")), (Some(0), true, true), "{output:?}");
    let status = serde_json::from_str::<Value>(&in_one("status deploy/w0 -o=json").stdout).unwrap();
    assert_eq!(status["run"]["run"], 2);
    assert_eq!(status["run"]["state"], "ValidatedWithoutPersistence");
}
