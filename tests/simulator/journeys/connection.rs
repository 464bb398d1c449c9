//! Suggested commands repeat the connection flags, so that they reach the same cluster as the same user.

use insta::assert_snapshot;

use super::cluster::{CPU, web};
use super::journey::Journey;

#[tokio::test(start_paused = true)]
async fn commands_for_another_context_keep_their_flags() {
    let mut journey = Journey::start(&[web()]).await;
    let flags = "--context=staging --as='on call' --token=made-up";
    journey.kapr(&format!("report deploy/web -o markdown {flags}"), 7).await;
    journey
        .kapr(&format!("rollout deploy/web --requests=cpu=150m --yes --reason='after kubectl rollout undo' {flags}"), 0)
        .await;
    journey.kapr(&format!("status deploy/web -o wide {flags}"), 0).await;
    journey.kapr(&format!("persist status deploy/web {flags}"), 0).await;
    journey.kapr(&format!("export deploy/web {flags}"), 0).await;
    assert_eq!(
        journey.json(&format!("status deploy/web {flags}")).await["next"][0],
        "kubectl kapr adopt deployment/web -n shop"
    );
    journey.kapr(&format!("adopt deploy/web --yes {flags}"), 0).await;

    journey.kapr("rollout deploy/web --requests=cpu=160m --yes --contexts=staging", 0).await;
    journey.kapr("status deploy/web --contexts=staging", 0).await;
    journey.kapr("status deploy/web --context=", 0).await;
    journey.kapr("status deploy/missing --contexts=staging", 7).await;
    journey.kapr("status deploy/missing --contexts=staging,live", 7).await;

    let result = journey.json(&format!("rollout deploy/web --requests=cpu=170m --yes {flags}")).await;
    assert_eq!(result["next"][0], "kubectl kapr adopt deployment/web -n shop");
    assert_eq!(journey.pods("web", CPU), ["170m"; 3]);
    assert_snapshot!(journey.transcript());
}
