//! Rollouts: steps and approvals, and their behavior under faults, crashes, takeovers and cluster changes.

use super::{ROLLOUT, eleven_pods};
use crate::world::crashes::at_every_write;

#[tokio::test(start_paused = true)]
async fn example() {
    let shop = eleven_pods().await;
    let output = shop.kapr(&format!("{ROLLOUT} --requests cpu=150m")).await.succeeds();
    assert_eq!(output.result()["outcome"], "ValidatedWithoutPersistence");
    shop.assert_all_at("web", "requests.cpu=150m");
}

#[tokio::test(start_paused = true)]
async fn example_of_crashes() {
    let line = format!("{ROLLOUT} --requests cpu=150m");
    let points = at_every_write(async |point| {
        let shop = eleven_pods().await;
        if shop.crash_at(point, shop.spawn(&line)).await.is_some() {
            return false;
        }
        shop.kapr(&line).await.succeeds();
        shop.assert_all_at("web", "requests.cpu=150m");
        true
    });
    assert!(points.await > 40);
}
