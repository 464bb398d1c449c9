//! The startup check on the command line: refusals and warnings.

use serde_json::json;

use super::{assert_contains, roll_out, unwrapped, web};

const VERIFIED: &str = "--limits memory=100Mi --verify-startup";

#[tokio::test(start_paused = true)]
async fn unsafe_modes_are_refused_before_any_write() {
    let shop = web(3).with(&json!({"spec": {"strategy": {"type": "Recreate"}}})).start().await;
    roll_out(&shop, VERIFIED).await.fails_with(7, &["Recreate", "--verify-startup=replace"]);
    roll_out(&shop, &format!("{VERIFIED}=replace")).await.fails_with(7, &["--persist=adopt"]);
    for fleet_flag in ["", "--parallel=2"] {
        let plan = shop.kapr(&format!("plan deploy/web {VERIFIED} --exit-code {fleet_flag}")).await.exits_with(7);
        assert_contains(&plan.stdout, &["Recreate"]);
    }

    let job = shop.kapr(&format!("job deploy/web {VERIFIED}=replace --persist=adopt")).await.succeeds();
    assert_contains(&unwrapped(&job.stdout), &["# Rolls out 1 recommendation. ", "verifyStartup", "pods/eviction"]);
    shop.assert_untouched();
}

#[tokio::test(start_paused = true)]
async fn a_requested_check_is_never_skipped_silently() {
    let shop = web(2).start().await;
    shop.kapr("rollout deploy/web --limits memory=100Mi --steps=1,100% --pause=10m --timeout=5s --verify=false -y")
        .await
        .exits_with(5);
    roll_out(&shop, VERIFIED).await.fails_with(7, &["was started without --verify-startup", "kapr rollback"]);

    shop.kapr("rollback deploy/web -y").await.succeeds();
    assert_contains(&unwrapped(&roll_out(&shop, VERIFIED).await.succeeds().stdout), &["startup: passed"]);

    // The same rollout again has nothing to change, so it warns that the check did not run.
    let repeated = roll_out(&shop, VERIFIED).await.succeeds();
    assert_contains(&unwrapped(&repeated.stderr), &["was not repeated", "kapr adopt"]);
}
