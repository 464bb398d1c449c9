//! The rollback of a run with a change that cannot be undone in place.

use std::time::Duration;

use kapr::sandbox::{Sandbox, SandboxConfig, Version};
use rstest::rstest;
use serde_json::json;
use tokio::time::sleep;

use crate::environment::{NAMESPACE, START};
use crate::world::process::{Launch, WallClock};

#[rstest]
#[case::burstable("100Mi", "200Mi", "100Mi")]
#[case::guaranteed("256Mi", "300Mi", "300Mi")]
#[tokio::test(start_paused = true)]
async fn a_memory_limit_that_1_33_cannot_lower_does_not_keep_a_cut_of_cpu(
    #[case] request: &str,
    #[case] new_request: &str,
    #[case] final_request: &str,
) {
    let config = SandboxConfig { version: Version::V1_33, start_time: START.parse().ok(), ..SandboxConfig::default() };
    let (clock, sandbox) = (WallClock::new(), Sandbox::start(config).await);
    let resources =
        |request, limit| json!({"requests": {"cpu": "1", "memory": request}, "limits": {"cpu": "1", "memory": limit}});
    let container = json!({"name": "app", "image": "x", "resources": resources(request, "256Mi")});
    let template = json!({"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [container]}});
    let web = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web", "namespace": NAMESPACE},
        "spec": {"replicas": 1, "selector": {"matchLabels": {"app": "web"}}, "template": template}});
    sandbox.apply(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}})).await.unwrap();
    sandbox.apply(web).await.unwrap();
    sleep(Duration::from_mins(1)).await;
    let run = async |line: &str| Launch::new(1, &clock, std::slice::from_ref(&sandbox)).start(line).finish().await.1;

    let values = format!("--requests=cpu=10m,memory={new_request} --limits=cpu=10m,memory=300Mi");
    run(&format!("rollout deployment/web {values} --allow-one-way --yes")).await;
    let result = run("rollback deployment/web --yes -o json").await.stdout;
    let pod = sandbox.view().list("pods", NAMESPACE)[0].clone();
    assert_eq!(pod["status"]["containerStatuses"][0]["resources"], resources(final_request, "300Mi"));
    assert!(result.contains(r#""exitCode":4"#) && result.contains("replace the pod"), "{result}");
}
