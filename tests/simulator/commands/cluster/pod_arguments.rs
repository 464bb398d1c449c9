//! A pod in place of a workload.

use kapr::sandbox::DenyRule;

use super::web;
use crate::world::{Shop, World};

#[tokio::test(start_paused = true)]
async fn status_of_a_pod_shows_its_workload() {
    let shop = web(1).start().await;
    for kind in ["pod/", "po/", "pods/", "pod "] {
        let output = shop.kapr(&format!("status {kind}{} -o name", shop.pod_names("web")[0])).await.succeeds();
        assert_eq!(output.stdout, "deployment.apps/web\n");
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_refuses_a_pod_and_prints_the_command_for_its_workload() {
    let shop = web(2).start().await;
    let [pod, other]: [String; 2] = shop.pod_names("web").try_into().unwrap();

    for (typed, want) in [
        (
            format!("rollout pod/{pod} --requests cpu=150m -y"),
            "rollout deployment/web --progress=quiet --requests cpu=150m -y",
        ),
        (format!("rollback pod {pod}"), "rollback deployment/web --progress=quiet"),
        (format!("adopt pods {pod} {other}"), "adopt deployment/web --progress=quiet"),
        (format!("allow pod {pod} abcd"), "allow deployment/web abcd --progress=quiet"),
        (format!("allow po/{pod}"), "allow deployment/web --progress=quiet"),
    ] {
        let command = format!("kubectl kapr {want} -n shop");
        shop.kapr(&format!("{typed} -n shop")).await.fails_with(2, &["is a pod", &command]);
    }
    shop.assert_untouched();
}

async fn assert_reason(shop: &Shop, pod: &str, reason: &str) {
    shop.kapr(&format!("status {pod}")).await.fails_with(7, &[reason]);
    shop.kapr(&format!("adopt {pod}")).await.fails_with(2, &[reason]);
}

#[tokio::test(start_paused = true)]
async fn an_error_says_why_the_workload_of_a_pod_is_unknown() {
    let bare = "{apiVersion: v1, kind: Pod, metadata: {name: bare, namespace: shop}, \
                spec: {containers: [{name: app, image: app}]}}";
    let shop = World::new().manifest(bare).start().await;
    assert_reason(&shop, "pod/gone", "pod/gone not found in namespace shop").await;
    assert_reason(&shop, "pod/bare", "pod/bare has no controller").await;

    shop.sandbox.deny(vec![DenyRule::new("get", "", "pods", "")]);
    assert_reason(&shop, "pod/bare", "cannot read pod/bare").await;
}
