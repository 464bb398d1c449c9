//! Two environments have the same workload, and nothing in the cluster names the file that was deployed.

use insta::assert_snapshot;

use super::cluster::web;
use super::journey::Journey;
use crate::world::World;

fn with_level(level: &str) -> String {
    web().replace("image: app:1", &format!("image: app:1\n        env: [{{name: LOG, value: {level}}}]"))
}

/// Production has the level `info`, and staging has `warn`.
async fn environments() -> Journey {
    let world = World::new().repository().file("prod/web.yaml", &with_level("info"));
    let mut journey = Journey::of(world.file("staging/web.yaml", &with_level("warn"))).await;

    journey.git("switch -c resize");
    journey.recommend(&["web requests.cpu=50m"]);
    journey
}

#[tokio::test(start_paused = true)]
async fn an_earlier_revision_shows_that_another_environment_only_looks_like_the_cluster() {
    let mut journey = environments().await;
    journey.apply("prod/web.yaml is deployed.", &with_level("info")).await;
    journey.apply("It is deployed with staging's LOG=warn, which git never gets.", &with_level("warn")).await;
    journey.shop.git("fetch");

    journey.kapr("commit -f shop.yaml --strict --yes", 7).await;
    journey.kapr("commit -f shop.yaml", 0).await;
    journey.kapr("plan -n shop --from git", 0).await;

    journey.git("reset --hard main");
    journey.kapr("commit -f shop.yaml --strict --yes --file prod/web.yaml", 0).await;

    assert_eq!(journey.shop.git("diff --name-only main"), ".kapr.yaml\nprod/web.yaml\n");
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn a_guess_is_named_if_nothing_speaks_against_it() {
    let mut journey = environments().await;
    journey.apply("prod/web.yaml is deployed.", &with_level("info")).await;
    journey.shop.git("fetch");

    journey.kapr("commit -f shop.yaml --strict", 0).await;
    journey.show_last_commit();
    journey.kapr("commit -f shop.yaml --strict", 0).await;

    assert_eq!(journey.shop.git("diff --name-only main"), "prod/web.yaml\n");
    assert_snapshot!(journey.transcript());
}
