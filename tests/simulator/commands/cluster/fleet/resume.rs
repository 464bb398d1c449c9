//! Continuing and undoing the runs of a fleet.

use super::{assert_outcomes, fleet, roll_out_all};
use crate::commands::cluster::scale;

const RESUME: &str = "resume -f all.yaml -o json --yes";
const MANUAL: &str = "rollout -f all.yaml --steps=1,100% --pause=manual --min-ready=0s -o json --yes";

#[tokio::test(start_paused = true)]
async fn resume_rollback_and_abort_work_on_a_fleet() {
    let shop = fleet(2).start().await;
    assert_outcomes(roll_out_all(&shop, "--parallel=2").await, 0, &["validated"; 2]);
    assert_outcomes(shop.kapr(RESUME).await, 0, &["nothing to do"; 2]);

    let undone = assert_outcomes(shop.kapr("rollback -f all.yaml -o json --yes").await, 0, &["rolled back"; 2]);
    assert_eq!(undone["asks"]["millicores"], 200, "the rollback adds 50m to each of four pods");
    for name in ["w0", "w1"] {
        assert_eq!(shop.pod_values(name), ["requests.cpu=100m"; 2]);
    }

    let named = shop.kapr("abort deploy/w0 deploy/w1 deploy/none -o json --yes").await;
    assert_outcomes(named, 8, &["nothing to do", "nothing to do", "refused"]);
}

#[tokio::test(start_paused = true)]
async fn resume_exits_with_0_only_when_every_workload_has_the_values_of_the_file() {
    let shop = fleet(2).start().await;
    shop.write("other.yaml", &shop.read("all.yaml").replace("50m", "60m"));
    let resume_other = "resume -f other.yaml -o json --yes";

    // Only the first wave starts, and pauses for approval.
    shop.kapr(&format!("{MANUAL} --waves=50%,100%")).await.exits_with(9);
    assert_outcomes(shop.kapr(RESUME).await, 8, &["not started", "validated"]);
    assert_outcomes(shop.kapr(resume_other).await, 8, &["not started"; 2]);

    // The second workload pauses. A file with other values cannot approve it.
    shop.kapr(MANUAL).await.exits_with(9);
    assert_outcomes(shop.kapr(resume_other).await, 8, &["not started", "refused"]);
    assert_outcomes(shop.kapr(RESUME).await, 0, &["nothing to do", "validated"]);

    shop.kapr("rollback deploy/w0 --yes").await.succeeds();
    assert_outcomes(shop.kapr(RESUME).await, 8, &["not validated", "nothing to do"]);
}

#[tokio::test(start_paused = true)]
async fn a_rerun_keeps_started_workloads_in_their_wave() {
    let shop = fleet(3).start().await;
    let start = format!("{MANUAL} --waves=10%,100%");
    let first_wave = ["not tried", "not tried", "paused"];
    assert_outcomes(shop.kapr(&start).await, 9, &first_wave);

    // With more pods, w0 would no longer sort into the first wave.
    scale(&shop, "w0", 4).await;
    assert_outcomes(shop.kapr(&start).await, 9, &first_wave);

    shop.kapr(RESUME).await.exits_with(8);
    assert_outcomes(shop.kapr(&start).await, 9, &["paused", "paused", "unchanged"]);
}
