//! Preflight checks for runtime heaps.

use kapr::sandbox::DenyRule;
use serde_json::json;

use super::{VALUES, assert_contains, document, roll_out, web};
use crate::world::World;

const PLAN: &str = "plan deploy/web --requests memory=32Mi";
const TOO_LOW: &str = "--requests memory=32Mi --limits memory=64Mi";

#[tokio::test(start_paused = true)]
async fn a_heap_that_the_new_limit_cannot_hold_is_refused() {
    let options = json!({"name": "JAVA_TOOL_OPTIONS", "value": "-Dtoken=hunter2 -Xmx100m"});
    let shop = web(3).with_container(&json!({"env": [options]})).start().await;

    let reason = "container app would have limits.memory 64Mi, but the heap of the JVM may grow to 100Mi";
    let refused = roll_out(&shop, TOO_LOW).await.fails_with(7, &[reason, "set the limit to 125Mi or more"]);
    let planned = shop.kapr(&format!("plan deploy/web {TOO_LOW} --exit-code")).await.exits_with(7);
    assert_contains(&planned.stdout, &["blocked    deployment/web: container app would have"]);

    let tight = shop.kapr(&format!("{PLAN} --limits memory=120Mi -o json")).await.succeeds();
    let want = json!([{
        "container": "app", "pods": 3, "before": 134_217_728, "after": 125_829_120, "restarts": false, "runtime": "JVM",
        "setting": "-Xmx", "variable": "JAVA_TOOL_OPTIONS", "most": {"bytes": 104_857_600}, "verdict": "tight",
    }]);
    assert_eq!(tight.document()["runtimes"], want);
    assert_eq!(tight.document()["objections"], json!([]));

    // Other text in the variable may be secret, so it is never printed.
    for output in [refused, planned, tight] {
        assert!(!format!("{output:?}").contains("hunter2"), "{output:?}");
    }
    shop.assert_untouched();
}

#[tokio::test(start_paused = true)]
async fn a_raised_limit_does_not_grow_the_heap() {
    let shop = web(3).with_container(&json!({"args": ["--max-old-space-size=64"]})).start().await;

    let plan = document(&shop, &format!("{PLAN} --limits memory=256Mi")).await;
    let want = "container app: Node.js will not use the higher limit: the heap stays at 64Mi \
                (--max-old-space-size); to let it grow, first adopt the limit, and then deploy \
                --max-old-space-size=128 in the container's command";
    assert_eq!(plan["notes"], json!([want]));
    shop.assert_untouched();
}

#[tokio::test(start_paused = true)]
async fn settings_are_read_in_config_maps_and_never_in_secrets() {
    let map =
        "{apiVersion: v1, kind: ConfigMap, metadata: {name: settings, namespace: shop}, data: {GOMEMLIMIT: 100MiB}}";
    let secret = json!({"secretKeyRef": {"name": "hidden", "key": "options", "optional": true}});
    let container = json!({
        "envFrom": [{"configMapRef": {"name": "settings"}}],
        "env": [{"name": "_JAVA_OPTIONS", "valueFrom": secret}],
    });
    let shop = World::new().manifest(map).deployment("web", 3, VALUES).with_container(&container).start().await;
    roll_out(&shop, TOO_LOW).await.fails_with(7, &["the memory of the Go runtime may grow to 100Mi (GOMEMLIMIT)"]);

    let plan = format!("{PLAN} --limits memory=126Mi");
    let unknown = "container app: _JAVA_OPTIONS comes from a Secret, which is never read: it is unknown whether the heap \
                   of the JVM fits limits.memory 126Mi";
    assert_eq!(document(&shop, &plan).await["notes"], json!([unknown]));

    shop.sandbox.deny(vec![DenyRule::new("get", "", "configmaps", "")]);
    let output = shop.kapr(&plan).await.succeeds();
    assert_contains(&output.stdout, &["envFrom comes from a ConfigMap that cannot be read: it is unknown"]);
}
