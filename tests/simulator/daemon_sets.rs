//! DaemonSets whose manifest sets the update strategy, so that `adopt` prepares a revision in place of a hold.
//!
//! The oracle reads only exit codes and cluster objects. Whatever happens, a deploy must bring its template to every
//! pod, and an ended run must leave no label or revision of its preparation behind.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use kapr::sandbox::{DenyRule, Fault, LoggedRequest, NodeConfig, SandboxConfig, SeededRng, StatusError};
use rstest::rstest;
use serde_json::{Value, json};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::command_line::text;
use crate::environment::NAMESPACE;
use crate::simulation::paused_runtime;
use crate::world::Shop;

const OLD: &str = "200m";
const NEW: &str = "100m";
const HASH: &str = "controller-revision-hash";
const ADOPT: &str = "adopt daemonset/agent --hold --hold-timeout 5m --yes";
const RESUME: &str = "resume daemonset/agent --yes";
const ROLLBACK: &str = "rollback daemonset/agent --yes";
const NEW_RUN: &str = "rollout daemonset/agent --requests=cpu=150m --pause 0s --min-ready 0s --supersede --yes";

/// Enough for a lease to expire, or for a rolling update of four pods.
const SETTLE: Duration = Duration::from_secs(90);

struct Agent {
    shop: Shop,
    /// Otherwise `adopt` holds it.
    has_strategy_in_manifest: bool,
}

impl Agent {
    /// Three pods that a run has resized. The fourth node has not joined yet.
    async fn validated() -> Self {
        Self::validated_with(true).await
    }

    async fn validated_with(has_strategy_in_manifest: bool) -> Self {
        let nodes = ["a", "b", "c", "d"].map(|name| NodeConfig::new(name, "4", "8Gi")).into();
        let agent = Self {
            shop: Shop::empty(SandboxConfig { nodes, ..SandboxConfig::default() }).await,
            has_strategy_in_manifest,
        };
        for node in ["a", "b", "c"] {
            agent.join(node).await;
        }
        agent.deploy(OLD, "v1").await;
        sleep(SETTLE).await;

        agent
            .shop
            .screen(&format!("rollout daemonset/agent --requests=cpu={NEW} --pause 0s --min-ready 0s --yes"), 0)
            .await;
        agent
    }

    async fn join(&self, node: &str) {
        let metadata = json!({"name": node, "labels": {"pool": "main"}});
        self.shop.sandbox.apply(json!({"apiVersion": "v1", "kind": "Node", "metadata": metadata})).await.unwrap();
    }

    async fn deploy(&self, cpu: &str, image: &str) {
        let container = json!({"name": "app", "image": image, "resources": {"requests": {"cpu": cpu}}});
        let pod = json!({"nodeSelector": {"pool": "main"}, "containers": [container]});
        let mut spec = json!({"selector": {"matchLabels": {"app": "agent"}},
            "template": {"metadata": {"labels": {"app": "agent"}}, "spec": pod}});
        if self.has_strategy_in_manifest {
            spec["updateStrategy"] = json!({"type": "RollingUpdate"});
        }
        let annotations = json!({
            "kubectl.kubernetes.io/last-applied-configuration": json!({"spec": spec}).to_string(),
            "argocd.argoproj.io/tracking-id": format!("shop:apps/DaemonSet:{NAMESPACE}/agent"),
        });
        let metadata = json!({"name": "agent", "namespace": NAMESPACE, "annotations": annotations});
        let manifest = json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": metadata, "spec": spec});
        self.shop.sandbox.apply(manifest).await.unwrap();
    }

    /// The distinct values of a field of the pods.
    fn of_pods(&self, pointer: &str) -> BTreeSet<String> {
        let view = self.shop.sandbox.view();
        view.list("pods", NAMESPACE).iter().map(|pod| text(pod.pointer(pointer).unwrap()).to_string()).collect()
    }

    fn uids(&self) -> BTreeSet<String> {
        self.of_pods("/metadata/uid")
    }

    /// Runs a command on another machine, and deploys this CPU request while it waits.
    async fn run_with_deploy(&self, line: &str, cpu: &str) -> u8 {
        let deploy = async {
            sleep(SETTLE).await;
            self.deploy(cpu, "v1").await;
        };
        tokio::join!(self.run(line), deploy).0
    }

    async fn run(&self, line: &str) -> u8 {
        let (code, output) = self.shop.start_as(2, line).finish().await;
        println!("$ {line}\n{}{}", output.stderr, output.stdout);
        code
    }

    async fn assert_nothing_is_left(&self) {
        sleep(SETTLE).await;
        let view = self.shop.sandbox.view();
        let mut revisions = view.list("controllerrevisions", NAMESPACE);
        revisions.sort_by_key(|revision| revision["revision"].as_u64());
        assert_ne!(revisions[0]["revision"], 0);

        let current = text(&revisions.last().unwrap()["metadata"]["labels"][HASH]).to_string();
        assert_eq!(self.of_pods(&format!("/metadata/labels/{HASH}")), [current].into());
        let writes = self.shop.sandbox.requests().into_iter().filter(is_write_of_kapr);
        assert_eq!(writes.filter(|write| write.path.contains("/daemonsets")).count(), 0);
    }

    async fn assert_deploy_reaches_every_pod(&self, cpu: &str, image: &str) {
        self.deploy(cpu, image).await;
        sleep(SETTLE).await;
        assert_eq!(self.of_pods("/spec/containers/0/resources/requests/cpu"), [cpu.to_owned()].into());
        assert_eq!(self.of_pods("/spec/containers/0/image"), [image.to_owned()].into());
    }

    /// Kills `adopt` just before or after one of its writes. Returns whether it got that far.
    async fn kill_adopt_at(&self, point: usize, is_deployed: bool) -> bool {
        let killed = Arc::new(Notify::new());
        let (notify, passed) = (killed.clone(), AtomicUsize::new(0));
        self.shop.sandbox.intercept(Some(Arc::new(move |_, request: &LoggedRequest| {
            if is_write_of_kapr(request) && passed.fetch_add(1, Ordering::Relaxed) >= point {
                notify.notify_one();
                return Fault::Hang;
            }
            Fault::None
        })));

        let deploy = async {
            sleep(Duration::from_secs(30)).await;
            self.deploy(if is_deployed { NEW } else { OLD }, "v1").await;
        };
        let is_killed = tokio::select! {
            biased;
            () = killed.notified() => true,
            _ = async { tokio::join!(self.shop.start(ADOPT).finish(), deploy) } => false,
        };
        self.shop.sandbox.intercept(None);
        sleep(SETTLE).await;
        is_killed
    }
}

/// A write to the workload, its pods or its revisions.
fn is_write_of_kapr(request: &LoggedRequest) -> bool {
    let is_real = request.is_write() && !request.query.contains("dryRun");
    is_real
        && !request.user_agent.starts_with("sandbox/")
        && (request.path.contains("/pods") || request.path.contains("/apps/"))
}

#[tokio::test(start_paused = true)]
async fn the_merge_and_its_undo_keep_the_pods() {
    let agent = Agent::validated().await;
    let pods = agent.uids();

    assert_eq!(agent.run_with_deploy(ADOPT, NEW).await, 0);
    assert_eq!(agent.of_pods("/metadata/labels/pod-template-generation"), ["2".to_owned()].into());

    agent.run(ROLLBACK).await;
    assert_eq!(agent.run_with_deploy(ADOPT, OLD).await, 0);
    agent.assert_deploy_reaches_every_pod(OLD, "v1").await;
    agent.assert_nothing_is_left().await;
    assert_eq!(agent.uids(), pods);
    assert_eq!(agent.shop.sandbox.view().list("controllerrevisions", NAMESPACE).len(), 2);
}

#[rstest]
#[case::prepared(true)]
#[case::held(false)]
#[tokio::test(start_paused = true)]
async fn only_a_starting_pod_is_replaced(#[case] has_strategy_in_manifest: bool) {
    let agent = Agent::validated_with(has_strategy_in_manifest).await;
    let resized = agent.uids();
    agent.shop.sandbox.behave(NAMESPACE, "agent", |behavior| behavior.ready_delay = Duration::from_mins(3));
    agent.join("d").await;
    sleep(Duration::from_secs(10)).await;
    let before = agent.uids();

    assert_eq!(agent.run_with_deploy(ADOPT, NEW).await, 0);
    agent.assert_deploy_reaches_every_pod(NEW, "v1").await;
    assert_eq!(before.len(), 4);
    assert_eq!(&agent.uids() & &before, resized);
}

#[tokio::test(start_paused = true)]
async fn a_sync_is_safe_as_soon_as_it_is_invited() {
    let agent = Agent::validated().await;
    let pods = agent.uids();
    let mut adopt = agent.shop.start(ADOPT);
    while !adopt.handle.output().stderr.contains("to sync now") {
        assert!(timeout(Duration::from_millis(100), &mut adopt).await.is_err());
    }

    agent.deploy(NEW, "v1").await;

    assert_eq!(adopt.finish().await.0, 0);
    agent.assert_nothing_is_left().await;
    assert_eq!(agent.uids(), pods);
}

#[tokio::test(start_paused = true)]
async fn an_undo_is_deployed_although_admission_denies_the_labels() {
    let agent = Agent::validated().await;
    agent.run_with_deploy(ADOPT, NEW).await;
    agent.run(ROLLBACK).await;
    agent.shop.sandbox.intercept(Some(Arc::new(|_, request: &LoggedRequest| {
        let is_label =
            request.method == "PATCH" && request.path.contains("/pods/") && !request.path.ends_with("/resize");
        if is_label { Fault::Error(StatusError::new(403, "Forbidden", "denied by a policy")) } else { Fault::None }
    })));

    assert_eq!(agent.run_with_deploy(ADOPT, OLD).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_refusal_names_the_missing_permission() {
    let agent = Agent::validated().await;
    agent.shop.sandbox.deny(vec![DenyRule::new("create", "apps", "controllerrevisions", "")]);

    let screen = agent.shop.screen(ADOPT, 7).await;

    assert!(screen.contains("controllerrevisions.apps"), "{screen}");
    agent.assert_nothing_is_left().await;
}

#[rstest]
#[case::resumed_to_the_merge(true, RESUME)]
#[case::resumed_to_the_timeout(false, RESUME)]
#[case::rolled_back(false, ROLLBACK)]
#[case::superseded(false, NEW_RUN)]
#[tokio::test(start_paused = true)]
#[ignore = "slow: repeats an adoption for each of its writes"]
async fn the_adoption_of_a_daemon_set_survives_a_kill_at_each_write(#[case] is_deployed: bool, #[case] next: &str) {
    for point in (0..).step_by(crate::effort::write_stride()) {
        println!("crash point {point}");
        let agent = Agent::validated().await;
        let pods = agent.uids();
        if !agent.kill_adopt_at(point, is_deployed).await {
            // Three labels, the revision, and three more labels.
            assert!(point >= 2 * 7);
            return;
        }

        let code = if is_deployed { agent.run_with_deploy(next, NEW).await } else { agent.run(next).await };

        assert_eq!(code == 0, is_deployed || next != RESUME);
        agent.assert_nothing_is_left().await;
        assert_eq!(agent.uids(), pods);
        agent.assert_deploy_reaches_every_pod(if is_deployed { OLD } else { NEW }, "v1").await;
    }
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Event {
    Merge,
    Revert,
    NewImage,
    OtherValues,
    NewNode,
    ForeignResize,
}

impl Event {
    const ALL: [Self; 7] =
        [Self::Merge, Self::Merge, Self::Revert, Self::NewImage, Self::OtherValues, Self::NewNode, Self::ForeignResize];

    async fn happen(self, agent: &Agent) {
        println!("{self:?} at {}", agent.shop.sandbox.now());
        match self {
            Self::Merge => agent.deploy(NEW, "v1").await,
            Self::Revert => agent.deploy(OLD, "v1").await,
            Self::NewImage => agent.deploy(NEW, "v2").await,
            Self::OtherValues => agent.deploy("300m", "v1").await,
            Self::NewNode => agent.join("d").await,
            Self::ForeignResize => {
                let pod = agent.of_pods("/metadata/name").pop_last().unwrap();
                let path = format!("/api/v1/namespaces/{NAMESPACE}/pods/{pod}/resize");
                let patch: Value =
                    json!({"spec": {"containers": [{"name": "app", "resources": {"requests": {"cpu": "50m"}}}]}});
                let kind = "application/strategic-merge-patch+json";
                agent.shop.sandbox.request("PATCH", &path, kind, patch.to_string().into()).await.unwrap();
            }
        }
    }
}

async fn simulate(seed: u64) {
    println!("seed {seed}");
    let mut rng = SeededRng(seed);
    let agent = Agent::validated().await;
    let pods = agent.uids();
    let mut events = (0..=rng.below(3)).map(|_| rng.pick(&Event::ALL)).collect::<Vec<_>>();
    // After a deploy, a resize by another client is none of the adoption's business.
    events.sort_by_key(|event| *event != Event::ForeignResize);
    let lifetime = Duration::from_secs(if rng.below(2) == 0 { 1 + rng.below(30) } else { 3600 });
    let first_delay = 1 + rng.below(20);

    let life = async {
        sleep(Duration::from_secs(first_delay)).await;
        for event in &events {
            event.happen(&agent).await;
            sleep(Duration::from_millis(rng.below(8000))).await;
        }
    };
    let (ended, ()) = tokio::join!(timeout(lifetime, agent.shop.start(ADOPT).finish()), life);
    println!("{ended:?}");
    let code = match ended {
        Ok((code, _)) => code,
        Err(_) => agent.run(RESUME).await,
    };

    agent.assert_nothing_is_left().await;
    let was_prepared = first_delay.min(lifetime.as_secs()) >= 10;
    if was_prepared && events.iter().all(|event| [Event::Merge, Event::NewNode].contains(event)) {
        assert!(agent.uids().is_superset(&pods));
        assert_eq!(code == 0, events.contains(&Event::Merge));
    }
    for (cpu, image) in [(NEW, "v1"), (OLD, "v1"), (OLD, "v3")] {
        agent.assert_deploy_reaches_every_pod(cpu, image).await;
    }
}

#[test]
fn every_deploy_reaches_the_pods_whatever_happens_during_an_adoption() {
    for seed in crate::effort::seeds(80) {
        paused_runtime().block_on(Box::pin(simulate(seed)));
    }
}
