//! A fleet in two clusters, and waves of contexts.

use std::sync::Arc;

use kapr::sandbox::Fault;

use super::{assert_outcomes, fleet, roll_out_all};
use crate::commands::cluster::{assert_contains, document, has_deployed, with_deploy_command};
use crate::world::{Shop, values_of};

/// The contexts `live` and `staging` have the same two workloads.
async fn two_clusters() -> Shop {
    let (mut shop, other) = tokio::join!(fleet(2).start(), fleet(2).start());
    shop.staging = other.sandbox;
    shop
}

fn disconnect_staging(shop: &Shop) {
    shop.staging.intercept(Some(Arc::new(|_, _| Fault::Drop)));
}

#[tokio::test(start_paused = true)]
async fn an_empty_context_is_refused_and_a_repeated_one_counts_once() {
    let shop = two_clusters().await;
    roll_out_all(&shop, "--contexts=staging,").await.fails_with(2, &["--contexts has an empty name"]);
    assert_outcomes(roll_out_all(&shop, "--contexts=staging,staging").await, 0, &["validated"; 2]);
}

#[tokio::test(start_paused = true)]
async fn waves_order_clusters_and_an_unreachable_one_is_skipped() {
    let shop = two_clusters().await;
    let ordered = roll_out_all(&shop, "--waves=staging,live --parallel=4").await;
    let ends = ordered.output.events_of("WorkloadEnded");
    assert_outcomes(ordered, 0, &["validated"; 4]);
    assert_eq!(ends.iter().map(|end| &end["context"]).collect::<Vec<_>>(), ["staging", "staging", "live", "live"]);

    disconnect_staging(&shop);
    let partial = roll_out_all(&shop, "--contexts=live,staging --parallel=4").await;
    assert_contains(&partial.output.stderr, &["Warning: skipped context staging: "]);
    assert_outcomes(partial, 8, &["unchanged"; 2]);

    shop.kapr("rollback -f all.yaml --contexts=live --yes").await.succeeds();
    for waves in ["--waves=staging,live", "--waves=misspelled,live"] {
        assert_outcomes(roll_out_all(&shop, waves).await, 8, &["refused"; 2]);
    }
    let status = shop.kapr("status --contexts=live,staging").await.exits_with(8);
    assert!(status.stdout.starts_with("CONTEXT"), "{status:?}");
}

#[tokio::test(start_paused = true)]
async fn adopt_takes_the_same_files_and_contexts() {
    let shop = two_clusters().await;
    let adopt = "adopt -f all.yaml --contexts=live,staging --parallel=1 --yes";
    // No workload has a run, which is no failure.
    shop.kapr(adopt).await.succeeds();
    roll_out_all(&shop, "--contexts=live,staging").await.succeeds();

    // The command runs only once all four are held, although they start one at a time.
    let mut launch = shop.launch();
    launch.program = Some(Arc::new(|| Box::pin(async { false })));
    let failed = launch.spawn(&format!("{adopt} -- false")).end().await.exits_with(1);
    assert_eq!(failed.stdout.matches("  not adopted\n").count(), 4, "{failed:?}");

    shop.kapr(adopt).await.succeeds();
    for view in [shop.sandbox.view(), shop.staging.view()] {
        let templates = view.list("deployments", "shop").into_iter().map(|own| values_of(&own["spec"]["template"]));
        assert_eq!(templates.collect::<Vec<_>>(), ["requests.cpu=50m"; 2]);
    }

    disconnect_staging(&shop);
    let unreachable = with_deploy_command(&shop, adopt).await;
    assert!(unreachable.code != 0 && !has_deployed(&shop), "{:?}", unreachable.output);
}

#[tokio::test(start_paused = true)]
async fn values_that_an_abort_left_in_one_wave_get_a_new_run() {
    let shop = two_clusters().await;
    let stopped = "rollout deploy/w0 --requests cpu=50m --steps=100% --pause=1h --min-ready=0s --timeout=20s -y";
    shop.kapr(stopped).await.exits_with(5);
    assert!(!document(&shop, "status deploy/w0").await["run"]["steps"][0]["atTarget"].is_null());
    shop.kapr("abort deploy/w0 -y").await.succeeds();

    roll_out_all(&shop, "--waves=live,staging --parallel=2").await.succeeds();
    let staged = shop.staging.view().list("pods", "shop").into_iter().map(values_of).collect::<Vec<_>>();
    assert_eq!(staged, ["requests.cpu=50m"; 4]);
    let run = &document(&shop, "status deploy/w0").await["run"];
    assert_eq!(run["run"], 2);
    assert_eq!(run["state"], "ValidatedWithoutPersistence");
}
