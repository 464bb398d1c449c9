//! Values that are on the deployed branch before a deploy has brought them.

use insta::assert_snapshot;

use super::cluster::{CPU, web};
use super::journey::Journey;

#[tokio::test(start_paused = true)]
async fn merged_values_wait_for_their_deploy() {
    let mut journey = Journey::in_clone(&[web()]).await;
    journey.kapr("rollout deploy/web --requests=cpu=50m --yes", 0).await;
    journey.push_edit("100m", "50m");
    journey.kapr("adopt --from git --hold-timeout=10s --yes -- true", 5).await;
    journey.push_edit("64Mi", "60Mi");
    journey.kapr("plan --from git", 0).await;

    journey.kapr("rollout deploy/web --requests=cpu=200m --reason=rescue --yes", 0).await;
    journey.kapr("adopt --from git --yes -- true", 7).await;

    assert_eq!(journey.pods("web", CPU), ["200m"; 3]);
    assert_eq!(journey.deploys(), 1);
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn merged_values_have_not_passed() {
    let mut journey = Journey::in_clone(&[web()]).await;
    journey.kapr("rollout deploy/web --requests=cpu=80m --persist=adopt --yes", 0).await;
    journey.decline("rollout deploy/web --requests=cpu=50m --steps=1,100% --pause=manual --yes", 9).await;
    journey.push_edit("100m", "50m");
    journey.kapr("adopt --from git --yes -- true", 7).await;
    journey.kapr("abort deploy/web --yes", 0).await;
    journey.recommend(&["web requests.cpu=50m"]);
    journey.kapr("adopt -f shop.yaml --yes -- true", 7).await;

    journey.kapr("rollback deploy/web --yes", 0).await;
    journey.kapr("adopt deploy/web --yes -- true", 7).await;
    journey.kapr("adopt --from git --yes -- true", 7).await;
    journey.kapr("commit deploy/web --yes", 0).await;

    assert_eq!(journey.committed_cpu("web"), "80m");
    assert_eq!(journey.pods("web", CPU), ["80m"; 3]);
    assert_eq!(journey.deploys(), 0);
    assert_snapshot!(journey.transcript());
}
