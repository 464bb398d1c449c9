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
async fn the_printed_command_answers_once() {
    let mut journey = environments().await;
    journey.apply("prod/web.yaml is deployed.", &with_level("info")).await;
    journey.shop.git("fetch");

    journey.kapr("commit -f shop.yaml --yes", 7).await;
    journey.kapr("commit deployment/web -n shop --from git --file prod/web.yaml --yes", 0).await;
    journey.kapr("commit -f shop.yaml --yes", 0).await;

    assert_eq!(journey.shop.git("diff --name-only main"), ".kapr.yaml\nprod/web.yaml\n");
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn a_variable_namespace_is_confirmed_once() {
    let manifest = web().replace("namespace: shop", "namespace: $NAMESPACE");
    let mut journey = Journey::of(World::new().repository().file("web.yaml", &manifest)).await;
    journey.apply("The pipeline fills in the namespace.", &web()).await;
    journey.git("switch -c resize");
    journey.recommend(&["web requests.cpu=50m"]);

    journey.kapr("commit -f shop.yaml --yes", 7).await;
    journey.kapr("commit deployment/web -n shop --from git --file web.yaml --force --yes", 0).await;
    journey.kapr("commit -f shop.yaml --strict --yes", 0).await;
    journey.kapr("adopt -n shop --from git --yes -- YOUR_DEPLOY_COMMAND", 2).await;
    assert_snapshot!(journey.transcript());
}
