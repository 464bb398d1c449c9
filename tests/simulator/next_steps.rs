//! A user who follows the next steps of a workload that kubectl and kapr have resized. All views must give the same step,
//! kapr must accept it, and the steps must end with pods that equal their template.

use std::collections::BTreeSet;
use std::time::Duration;

use kapr::sandbox::{NodeConfig, SandboxConfig};
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::command_line::text;
use crate::environment::NAMESPACE;
use crate::world::{Shop, deployment, on_paused_clock};

const MAX_STEPS: usize = 12;

#[derive(Clone, Copy, Debug)]
enum Resize {
    Raised,
    Lowered,
    /// Another workload has the rest of the node.
    Deferred,
    /// The limit is below the usage.
    Stuck,
}

#[derive(Clone, Copy, Debug)]
enum Event {
    Kubectl { resize: Resize, pods: usize },
    Kapr(&'static str),
}

fn event() -> impl Strategy<Value = Event> {
    let resizes = select(&[Resize::Raised, Resize::Lowered, Resize::Deferred, Resize::Stuck][..]);
    let commands = select(
        &[
            "rollout deployment/web --requests=cpu=700m --limits=cpu=700m",
            "rollout deployment/web --requests=memory=600Mi --limits=memory=600Mi --steps=50%",
            "rollout deployment/web --requests=cpu=300m --limits=cpu=300m --timeout=20s",
            "rollback deployment/web",
        ][..],
    );
    prop_oneof![
        (resizes, 1..=2_usize).prop_map(|(resize, pods)| Event::Kubectl { resize, pods }),
        commands.prop_map(Event::Kapr)
    ]
}

struct User {
    shop: Shop,
    /// What the last result has suggested, if nothing has happened since.
    of_result: Option<String>,
}

impl User {
    async fn new(is_guaranteed: bool) -> Self {
        let shop = Shop::empty(SandboxConfig {
            nodes: vec![NodeConfig::new("node", "16", "64Gi")],
            ..SandboxConfig::default()
        })
        .await;
        let amounts = json!({"cpu": "500m", "memory": "512Mi"});
        let mut web = deployment("web", 2, &json!({"requests": amounts, "limits": amounts}));
        if !is_guaranteed {
            let containers = web["spec"]["template"]["spec"]["containers"].as_array_mut().unwrap();
            containers.push(json!({"name": "logs", "image": "x", "resources": {"requests": {"cpu": "10m"}}}));
        }

        shop.sandbox.behave(NAMESPACE, "web", |pod| pod.memory_usage = 200 << 20);
        shop.sandbox.apply(web).await.unwrap();
        shop.sandbox.apply(deployment("other", 1, &json!({"requests": {"cpu": "10"}}))).await.unwrap();
        sleep(Duration::from_mins(1)).await;
        Self { shop, of_result: None }
    }

    fn pods(&self) -> Vec<Value> {
        let view = self.shop.sandbox.view();
        view.list("pods", NAMESPACE)
            .into_iter()
            .filter(|pod| pod["metadata"]["labels"]["app"] == "web")
            .cloned()
            .collect()
    }

    fn template(&self) -> Value {
        self.shop.sandbox.view().get("deployments", NAMESPACE, "web").unwrap()["spec"]["template"].clone()
    }

    async fn patch(&mut self, pod: &str, kind: &str, patch: &Value) {
        let path = format!("/api/v1/namespaces/{NAMESPACE}/pods/{pod}/resize?fieldManager=kubectl-patch");
        self.shop
            .sandbox
            .request("PATCH", &path, &format!("application/{kind}-patch+json"), patch.to_string().into())
            .await
            .unwrap();
        self.of_result = None;
    }

    async fn resize(&mut self, resize: Resize, count: usize) {
        let amounts = match resize {
            Resize::Raised => json!({"memory": "1Gi"}),
            Resize::Lowered => json!({"cpu": "200m"}),
            Resize::Deferred => json!({"cpu": "9"}),
            Resize::Stuck => json!({"memory": "100Mi"}),
        };
        let patch =
            json!({"spec": {"containers": [{"name": "app", "resources": {"requests": amounts, "limits": amounts}}]}});
        for pod in self.pods().iter().take(count) {
            self.patch(text(&pod["metadata"]["name"]), "strategic-merge", &patch).await;
        }
    }

    async fn kapr(&mut self, line: &str) -> u8 {
        let (code, output) = self.shop.start(&format!("{line} --yes -o json")).finish().await;
        let result =
            serde_json::from_str::<Value>(output.stdout.lines().last().unwrap_or_default()).unwrap_or_default();
        println!("{line}: exit {code}");
        self.of_result = result["next"][0].as_str().map(str::to_owned);
        code
    }

    /// The step of `status`, after comparing it with that of each other view.
    async fn agreed_step(&self) -> String {
        sleep(Duration::from_secs(30)).await;
        let status = self.shop.document("status deployment/web").await;
        let step = text(&status["next"][0]).to_owned();
        println!("next: {step}\n  at {}", self.pods().iter().map(resources).collect::<Value>());
        assert_eq!(text(&self.shop.document("persist status deployment/web").await["next"][0]), step, "persist status");
        assert_eq!(self.of_result.as_ref().unwrap_or(&step), &step, "the result");

        if !status["run"].is_null() {
            assert_eq!(
                text(&self.shop.document("report deployment/web").await["workloads"][0]["next"][0]),
                step,
                "report"
            );
            let verb = step.strip_prefix("kubectl kapr ").and_then(|rest| rest.split(' ').next());
            assert_eq!(
                self.shop.document("status").await["items"][0]["run"]["next"][0],
                verb.unwrap_or("status"),
                "the list"
            );
        }
        step
    }

    async fn take(&mut self, step: &str) {
        if let Some(line) = step.strip_prefix("kubectl kapr ") {
            let code = self.kapr(line).await;
            return assert!(!matches!(code, 1 | 2 | 7), "{step} exits with {code}");
        }

        let words = shlex::split(step.strip_prefix("kubectl patch pod ").expect(step)).unwrap();
        for pod in words.iter().take_while(|word| !word.starts_with('-')) {
            self.patch(pod, "json", &serde_json::from_str(words.last().unwrap()).unwrap()).await;
        }
    }

    async fn follow_steps(&mut self) {
        let mut seen = BTreeSet::new();
        loop {
            let step = self.agreed_step().await;
            if step.is_empty()
                || ["history", "commit"].iter().any(|verb| step.starts_with(&format!("kubectl kapr {verb}")))
            {
                return;
            }

            let values = self.pods().iter().chain([&self.template()]).map(resources).collect::<Value>();
            assert!(
                seen.insert(format!("{step} at {values}")) && seen.len() <= MAX_STEPS,
                "the steps return to {step}: {seen:#?}"
            );
            self.take(&step).await;
        }
    }
}

fn resources(pod: &Value) -> Value {
    pod["spec"]["containers"][0]["resources"].clone()
}

async fn run(is_guaranteed: bool, events: Vec<Event>) {
    let mut user = User::new(is_guaranteed).await;
    let before = user.pods();
    for event in events {
        match event {
            Event::Kubectl { resize, pods } => user.resize(resize, pods).await,
            Event::Kapr(line) if line.starts_with("rollout") => {
                assert_ne!(user.kapr(&format!("{line} -c app")).await, 2);
            }
            Event::Kapr(line) => assert_ne!(user.kapr(line).await, 2),
        }
        user.agreed_step().await;
    }

    user.follow_steps().await;
    for (pod, old) in user.pods().iter().zip(&before) {
        assert_eq!(pod["metadata"]["uid"], old["metadata"]["uid"]);
        assert_eq!(resources(pod), resources(&user.template()));
        assert_eq!(pod["status"]["containerStatuses"][0]["resources"], resources(pod));
    }
}

#[test]
fn a_cancellation_of_two_resizes_keeps_a_pod_guaranteed() {
    let events = [Resize::Stuck, Resize::Lowered].map(|resize| Event::Kubectl { resize, pods: 2 });
    on_paused_clock(run(true, events.to_vec()));
}

#[test]
fn a_decrease_that_a_superseded_run_has_left_is_taken_back() {
    let events = vec![
        Event::Kapr("rollout deployment/web --requests=cpu=300m --limits=cpu=300m --timeout=20s"),
        Event::Kubectl { resize: Resize::Stuck, pods: 2 },
        Event::Kapr("rollout deployment/web --requests=cpu=700m --limits=cpu=700m"),
    ];
    on_paused_clock(run(false, events));
}

#[test]
fn a_deferred_rollback_is_not_cancelled_under_another_field_manager() {
    on_paused_clock(async {
        let mut user = User::new(true).await;
        assert_eq!(
            user.kapr("rollout deployment/web --requests=cpu=300m --limits=cpu=300m --pause=0s --deferred-timeout=20s")
                .await,
            0
        );
        user.shop.sandbox.apply(deployment("filler", 1, &json!({"requests": {"cpu": "5400m"}}))).await.unwrap();
        sleep(Duration::from_secs(30)).await;
        assert_eq!(user.kapr("rollback deployment/web").await, 4);

        let status = user.shop.document("status deployment/web").await;
        let steps = status["next"].as_array().unwrap();
        assert!(!steps.is_empty() && steps.iter().all(|step| !text(step).contains("300m")), "{steps:?}");
    });
}

#[test]
fn a_rollback_keeps_a_hotfix_from_after_a_superseded_run() {
    on_paused_clock(async {
        let mut user = User::new(true).await;
        user.kapr("rollout deployment/web --requests=cpu=300m --limits=cpu=300m --timeout=20s").await;
        user.resize(Resize::Raised, 2).await;
        sleep(Duration::from_secs(30)).await;

        assert_eq!(user.kapr("rollout deployment/web --requests=memory=1Gi --limits=memory=1Gi").await, 0);
        user.kapr("rollback deployment/web").await;
        for pod in user.pods() {
            assert_eq!(resources(&pod)["limits"], json!({"cpu": "500m", "memory": "1Gi"}));
        }
    });
}

#[rstest::rstest]
#[ignore = "slow: waits for the timeout of a resize"]
fn a_resize_that_gets_stuck_during_a_run_is_cancelled(
    #[values(false, true)] is_guaranteed: bool,
    #[values(1, 2)] pods: usize,
) {
    let stopped = Event::Kapr("rollout deployment/web --requests=cpu=300m --limits=cpu=300m --timeout=20s");
    on_paused_clock(run(is_guaranteed, vec![stopped, Event::Kubectl { resize: Resize::Stuck, pods }]));
}

#[rstest::rstest]
fn a_return_to_a_run_leaves_what_one_pod_had_before_it(#[values(Resize::Raised, Resize::Lowered)] resize: Resize) {
    on_paused_clock(async {
        let mut user = User::new(true).await;
        user.resize(resize, 1).await;
        sleep(Duration::from_secs(30)).await;
        let before = user.pods().iter().map(resources).collect::<Vec<_>>();

        let other = if matches!(resize, Resize::Raised) { "cpu=700m" } else { "memory=600Mi" };
        assert_eq!(user.kapr(&format!("rollout deployment/web --requests={other} --limits={other}")).await, 0);
        assert_eq!(user.kapr("rollback deployment/web --to-run 0").await, 0);
        assert_eq!(user.pods().iter().map(resources).collect::<Vec<_>>(), before);
    });
}

proptest! {
    #![proptest_config(ProptestConfig { cases: (ProptestConfig::default().cases / 4).max(2), max_shrink_iters: 8, ..ProptestConfig::default() })]

    #[test]
    fn the_views_agree_and_their_steps_end(is_guaranteed: bool, events in prop::collection::vec(event(), 1..=3)) {
        on_paused_clock(run(is_guaranteed, events));
    }
}
