//! Compares the examples of docs/reference/json.md with what the commands print.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

use kapr::sandbox::{Sandbox, SandboxConfig, Version};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::command_line::{recommendation, text};
use crate::environment::{NAMESPACE, START, monitored_sandbox};
use crate::world::process::{Launch, SIGTERM, WallClock};

const PAGE: &str = include_str!("../../docs/reference/json.md");

const DOCUMENTS: [&str; 11] = [
    "check",
    "recommend",
    "plan deployment/web --set requests.cpu=400m",
    "status deployment/web",
    "status",
    "history deployment/web",
    "history",
    "denied deployment/api",
    "report deployment/web",
    "persist status deployment/web",
    "persist status",
];

fn deployment(name: &str) -> Value {
    let container = json!({"name": "app", "image": "x", "resources": {"requests": {"cpu": "2", "memory": "1Gi"}}});
    let pod = json!({"containers": [container], "evictionResponders": [{"name": "acme.io/drain", "priority": 10_000}]});
    let template = json!({"metadata": {"labels": {"app": name}}, "spec": pod});
    let spec = json!({"replicas": 2, "selector": {"matchLabels": {"app": name}}, "template": template});
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name, "namespace": NAMESPACE}, "spec": spec})
}

fn objects(json: &str) -> Vec<Value> {
    serde_json::Deserializer::from_str(json).into_iter().map(|object| object.expect(json)).collect()
}

/// Whether `printed` has every field of the example, with a value of the same type. Constants such as `Ready` are equal.
fn has_shape(printed: &Value, example: &Value) -> bool {
    match (printed, example) {
        (Value::Object(printed), Value::Object(example)) => {
            example.iter().all(|(name, value)| printed.get(name).is_some_and(|own| has_shape(own, value)))
        }
        (Value::Array(printed), Value::Array(example)) => {
            example.iter().all(|item| printed.iter().any(|own| has_shape(own, item)))
        }
        (_, Value::String(name)) if name.starts_with(char::is_uppercase) && !name.contains(' ') => printed == example,
        _ => std::mem::discriminant(printed) == std::mem::discriminant(example),
    }
}

/// The sections have an example of each printed kind, and each example of the first was printed.
fn assert_documented(sections: &[&str], printed: &[Value]) {
    let examples = |title: &&str| {
        let section = PAGE.split("\n## ").find(|section| section.starts_with(title)).unwrap();
        let blocks = section.split("```json").skip(1);
        blocks.flat_map(|block| objects(block.split_once("```").unwrap().0)).collect::<Vec<_>>()
    };
    for example in examples(&sections[0]) {
        assert!(printed.iter().any(|object| has_shape(object, &example)), "no command prints {example}");
    }
    let kinds =
        sections.iter().flat_map(examples).map(|example| text(&example["kind"]).to_owned()).collect::<BTreeSet<_>>();
    for object in printed {
        assert!(kinds.contains(text(&object["kind"])), "{sections:?} lacks an example of {object}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_kind_has_an_example_with_fields_that_are_printed() {
    let (clock, sandbox) = (WallClock::new(), monitored_sandbox("64", "256Gi").await);
    sandbox.behave(NAMESPACE, "", |pod| (pod.cpu_demand, pod.history) = (200, Duration::from_hours(7 * 24)));
    for name in ["web", "api"] {
        sandbox.apply(deployment(name)).await.unwrap();
    }
    sleep(Duration::from_mins(20)).await;
    let start = |line: &str| {
        let stdin = recommendation("Deployment", "api", &["app=requests.cpu=900"])
            + &recommendation("Deployment", "web", &["app=requests.cpu=450m"]);
        Launch { stdin, ..Launch::new(1, &clock, std::slice::from_ref(&sandbox)) }.start(&format!("{line} -o json"))
    };
    let run = async |line: &str| objects(&start(line).finish().await.1.stdout);

    let failed = run("rollout deployment/api --set requests.cpu=800 --yes").await;
    let passed =
        run("rollout deployment/web --set requests.cpu=500m --steps 1,100% --verify --persist=adopt --yes").await;
    assert_documented(&["Runs"], &[passed, failed].concat());
    assert_documented(&["Fleets", "Runs"], &run("rollout -f - --parallel 1 --yes").await);
    assert_documented(&["Errors"], &run("rollback deployment/none").await);

    let repository = tempfile::tempdir().unwrap();
    std::fs::write(repository.path().join("web.json"), format!("{:#}", deployment("web"))).unwrap();
    let script =
        "git init -q && git add . && git -c user.name=a -c user.email=a@kapr.test -c commit.gpgsign=false commit -qm a";
    assert!(Command::new("sh").args(["-c", script]).current_dir(&repository).status().unwrap().success());
    let commit = format!("commit deployment/web --dry-run --repo {}", repository.path().display());
    let mut documents = Vec::new();
    for line in DOCUMENTS.into_iter().chain([&commit, "evict deployment/web --dry-run=client"]) {
        documents.extend(run(line).await);
    }
    assert_documented(&["Documents"], &documents);
}

#[tokio::test(start_paused = true)]
async fn each_kind_of_an_eviction_has_an_example() {
    // Without the controllers of this version, `evict` changes its mode.
    let config = SandboxConfig { version: Version::V1_38, start_time: START.parse().ok(), ..SandboxConfig::default() };
    let (clock, sandbox) = (WallClock::new(), Sandbox::start(config).await);
    sandbox.apply(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}})).await.unwrap();
    sandbox.apply(deployment("api")).await.unwrap();
    sleep(Duration::from_mins(1)).await;
    let start = |line: &str| Launch::new(1, &clock, std::slice::from_ref(&sandbox)).start(&format!("{line} -o json"));
    let responder = start("respond --name acme.io/drain --exec true");
    let handle = responder.handle.clone();
    let evict = async { (start("evict deployment/api --yes").finish().await, handle.signal(SIGTERM)).0 };
    let ((_, evicted), (_, responded)) = tokio::join!(evict, responder.finish());
    assert_documented(&["Evictions", "Runs"], &objects(&evicted.stdout));
    assert_documented(&["Responders", "Runs"], &objects(&responded.stdout));
}
