//! From each finding of `status` to its end, by the suggested steps alone.

use std::time::Duration;

use kapr::sandbox::{DenyRule, NodeConfig, SandboxConfig};
use rstest::rstest;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::command_line::text;
use crate::environment::NAMESPACE;
use crate::world::{Shop, deployment};

const STATUS: &str = "status deployment/web";
const PODS: &str = "/api/v1/namespaces/shop/pods";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Incident {
    OomKill,
    HeapAboveLimit,
    CpuLimit,
    FullNode,
    UnreadableFullNode,
    LimitRange,
    Unschedulable,
    InitContainer,
    PodLevel,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Owner {
    Kubectl,
    Helm,
    ArgoCd,
}

fn manifest(incident: Incident, owner: Owner) -> Value {
    let amounts = json!({"cpu": "50m", "memory": "96Mi"});
    let guaranteed = json!({"requests": amounts, "limits": amounts});
    let mut web = deployment("web", 1, &guaranteed);

    let spec = &mut web["spec"]["template"]["spec"];
    match incident {
        Incident::HeapAboveLimit => {
            spec["containers"][0]["env"] = json!([{"name": "JAVA_TOOL_OPTIONS", "value": "-Xmx512m"}]);
        }
        Incident::Unschedulable => spec["containers"][0]["resources"] = json!({"requests": {"memory": "64Gi"}}),
        Incident::InitContainer => {
            spec["initContainers"] = json!([{"name": "init", "image": "x", "resources": guaranteed}]);
        }
        Incident::PodLevel => spec["resources"] = std::mem::replace(&mut spec["containers"][0]["resources"], json!({})),
        _ => {}
    }

    let metadata = &mut web["metadata"];
    match owner {
        Owner::Kubectl => {}
        Owner::Helm => {
            metadata["labels"]["app.kubernetes.io/managed-by"] = json!("Helm");
            metadata["annotations"] =
                json!({"meta.helm.sh/release-name": "web", "meta.helm.sh/release-namespace": NAMESPACE});
        }
        Owner::ArgoCd => {
            metadata["annotations"] = json!({"argocd.argoproj.io/tracking-id": "shop:apps/Deployment:shop/web"});
        }
    }
    web
}

impl Shop {
    async fn during(incident: Incident, owner: Owner) -> Self {
        let nodes = ["node-1", "node-2"].map(|name| NodeConfig::new(name, "2", "2048Mi")).into();
        let shop = Self::empty(SandboxConfig { nodes, ..SandboxConfig::default() }).await;
        shop.sandbox.behave(NAMESPACE, "web", move |pod| {
            (pod.cpu_demand, pod.memory_usage) = (1, 16 << 20);
            match incident {
                Incident::OomKill | Incident::FullNode | Incident::UnreadableFullNode | Incident::LimitRange => {
                    pod.startup_memory = Some(150 << 20);
                }
                Incident::HeapAboveLimit => pod.startup_memory = Some(600 << 20),
                Incident::CpuLimit => (pod.cpu_demand, pod.startup_cpu) = (70, Some(70)),
                Incident::Unschedulable | Incident::InitContainer | Incident::PodLevel => {}
            }
        });
        shop.sandbox.apply(manifest(incident, owner)).await.unwrap();
        sleep(Duration::from_mins(1)).await;

        let pod = shop.first_pod();
        let name = text(&pod["metadata"]["name"]);
        match incident {
            Incident::LimitRange => {
                let spec = json!({"limits": [{"type": "Container", "max": {"memory": "160Mi"}}]});
                let metadata = json!({"name": "max", "namespace": NAMESPACE});
                shop.sandbox
                    .apply(json!({"apiVersion": "v1", "kind": "LimitRange", "metadata": metadata, "spec": spec}))
                    .await
                    .unwrap();
            }
            Incident::FullNode | Incident::UnreadableFullNode => {
                let mut neighbor = deployment("neighbor", 1, &json!({"requests": {"memory": "1940Mi"}}));
                neighbor["spec"]["template"]["spec"]["nodeName"] = pod["spec"]["nodeName"].clone();
                shop.sandbox.apply(neighbor).await.unwrap();
            }
            // The sandbox runs no init container.
            Incident::InitContainer => {
                let init = json!({"name": "init", "restartCount": 2, "state": {"terminated": {"reason": "OOMKilled", "exitCode": 137}}});
                shop.patch(
                    &format!("{PODS}/{name}/status"),
                    &json!({"status": {"phase": "Pending", "initContainerStatuses": [init]}}),
                )
                .await;
            }
            Incident::PodLevel => shop.sandbox.oom_kill(NAMESPACE, name),
            _ => {}
        }
        if incident == Incident::UnreadableFullNode {
            shop.sandbox.deny(["get", "list"].map(|verb| DenyRule::new(verb, "", "nodes", "")).into());
        }
        sleep(Duration::from_secs(20)).await;
        shop
    }

    fn first_pod(&self) -> Value {
        self.sandbox.view().list("pods", NAMESPACE)[0].clone()
    }

    async fn patch(&self, path: &str, patch: &Value) {
        self.sandbox
            .request("PATCH", path, "application/strategic-merge-patch+json", patch.to_string().into())
            .await
            .unwrap();
    }

    async fn take(&self, step: &str, owner: Owner) {
        if let Some(line) = step.strip_prefix("kubectl kapr ") {
            let (code, output) = self.start(&format!("{line} --yes")).finish().await;
            let has_doubts = output.stderr.contains("may be OOM-killed") || output.stdout.contains("SMALLER");
            assert!(matches!(code, 0 | 3) && !has_doubts, "{line}: {code}: {output:#?}");
        } else if let Some(rest) = step.strip_prefix("kubectl patch pod ") {
            let (name, _) = rest.split_once(' ').unwrap();
            self.patch(&format!("{PODS}/{name}/resize"), &rest.split('\'').nth(1).unwrap().parse().unwrap()).await;
        } else {
            assert_eq!(step.starts_with("kubectl set resources"), owner == Owner::Kubectl, "{step}");
            self.patch("/apis/apps/v1/namespaces/shop/deployments/web", &template_patch(step)).await;
        }
        sleep(Duration::from_mins(2)).await;
    }
}

/// From `-c app --limits=memory=1Gi`, or from `set app: limits.memory 1Gi in git`.
fn template_patch(step: &str) -> Value {
    let words = step.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty()).collect::<Vec<_>>();
    let (list, name) = if words.contains(&"init") { ("initContainers", "init") } else { ("containers", "app") };
    let mut container = json!({"name": name});
    for value in words.windows(3).filter(|value| matches!(value[0], "requests" | "limits")) {
        container["resources"][value[0]][value[1]] = json!(value[2]);
    }
    json!({"spec": {"template": {"spec": {list: [container]}}}})
}

#[rstest]
#[case(Incident::OomKill, 1)]
#[case(Incident::HeapAboveLimit, 1)]
#[case(Incident::CpuLimit, 1)]
#[case(Incident::FullNode, 1)]
#[case(Incident::UnreadableFullNode, 2)]
#[case(Incident::LimitRange, 1)]
#[case(Incident::Unschedulable, 1)]
#[case(Incident::InitContainer, 1)]
#[case(Incident::PodLevel, 1)]
#[tokio::test(start_paused = true)]
async fn the_suggested_steps_end_the_finding(
    #[case] incident: Incident,
    #[case] steps: usize,
    #[values(Owner::Kubectl, Owner::Helm, Owner::ArgoCd)] owner: Owner,
) {
    let shop = Shop::during(incident, owner).await;
    let mut taken = Vec::new();
    for _ in 0..steps {
        let screen = shop.screen(STATUS, 0).await;
        println!("{screen}");
        let step = screen.lines().take_while(|line| !line.is_empty()).last().unwrap().trim().to_owned();
        assert!(!taken.contains(&step), "{screen}");

        shop.take(&step, owner).await;
        taken.push(step);
    }

    let screen = shop.screen(&format!("{STATUS} --exit-code"), 0).await;
    assert_eq!(shop.document(STATUS).await["findings"], json!([]), "{screen}");
}

#[rstest]
#[case::raise("--requests cpu=200m", 8, "200m")]
#[case::analyzed("--requests cpu=200m --analyze restarts", 8, "200m")]
#[case::partial_steps("--requests cpu=200m --steps 2", 0, "100m")]
#[case::beside_a_cut("--requests cpu=200m,memory=32Mi", 8, "100m")]
#[tokio::test(start_paused = true)]
async fn a_raise_that_does_not_help_is_kept(#[case] flags: &str, #[case] code: u8, #[case] cpu: &str) {
    let shop = Shop::empty(SandboxConfig::default()).await;
    shop.sandbox.apply(deployment("web", 3, &json!({"requests": {"cpu": "100m", "memory": "64Mi"}}))).await.unwrap();
    sleep(Duration::from_mins(1)).await;
    shop.sandbox.set_pod_ready(NAMESPACE, text(&shop.first_pod()["metadata"]["name"]), false);

    let rollout = format!("rollout deployment/web --yes {flags}");
    shop.screen(&rollout, code).await;
    assert_eq!(shop.first_pod()["spec"]["containers"][0]["resources"]["requests"]["cpu"], cpu);
    assert_eq!(shop.document("denied deployment/web").await["items"], json!([]));
    shop.screen(&rollout, 0).await;
}

#[tokio::test(start_paused = true)]
async fn a_run_does_not_wait_for_a_pod_that_has_no_node() {
    let nodes = vec![NodeConfig::new("node-1", "2", "2Gi")];
    let shop = Shop::empty(SandboxConfig { nodes, ..SandboxConfig::default() }).await;
    shop.sandbox.apply(deployment("web", 2, &json!({"requests": {"cpu": "100m", "memory": "1500Mi"}}))).await.unwrap();
    sleep(Duration::from_mins(1)).await;

    shop.screen("rollout deployment/web --requests cpu=200m --pause 0s --timeout 1m --yes", 8).await;
}

/// One of the three is the first in the order.
#[rstest]
#[tokio::test(start_paused = true)]
async fn a_pod_that_stays_unready_is_no_canary(#[values(0, 1, 2)] unready: usize) {
    let shop = Shop::empty(SandboxConfig::default()).await;
    shop.sandbox.apply(deployment("web", 3, &json!({"requests": {"cpu": "100m"}}))).await.unwrap();
    sleep(Duration::from_mins(1)).await;
    let name = shop.sandbox.view().list("pods", NAMESPACE)[unready]["metadata"]["name"].clone();
    shop.sandbox.set_pod_ready(NAMESPACE, text(&name), false);

    shop.screen("rollout deployment/web --requests cpu=200m --steps 1,100% --pause manual --yes", 9).await;
    let view = shop.sandbox.view();
    let healthy = view.list("pods", NAMESPACE).into_iter().filter(|pod| pod["metadata"]["name"] != name);
    assert_eq!(healthy.filter(|pod| pod["spec"]["containers"][0]["resources"]["requests"]["cpu"] == "200m").count(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_move_that_finds_no_node_needs_attention_and_leads_to_no_denied_run() {
    let shop = Shop::during(Incident::UnreadableFullNode, Owner::Kubectl).await;
    for node in ["node-1", "node-2"] {
        shop.patch(&format!("/api/v1/nodes/{node}"), &json!({"spec": {"unschedulable": true}})).await;
    }
    for _ in 0..2 {
        shop.take(text(&shop.document(STATUS).await["next"][0]), Owner::Kubectl).await;
    }

    let screen = shop.screen(&format!("{STATUS} --exit-code"), 10).await;
    assert!(screen.contains("cannot be scheduled") && !screen.contains("kapr rollout"), "{screen}");
}
