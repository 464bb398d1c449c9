//! `plan` announces what `rollout` does.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::time::Duration;

use insta::assert_snapshot;
use kapr::sandbox::{DenyRule, NodeConfig, SandboxConfig, SeededRng, Version};
use rstest::rstest;
use serde_json::Value;

use super::cluster::{CPU, RESOURCES, deployment};
use super::journey::Journey;
use crate::command_line::text;
use crate::world::on_paused_clock;

const FULL_SEEDS: u64 = 60;
const USAGE_ERROR: u8 = 2;
const VALUES: &str = "--requests=cpu=200m --limits=cpu=400m";
const AT_ONCE: &str = "--steps=100% --pause=0s --min-ready=1s";
const FLAGS: [&str; 6] = ["", "", "--verify", "--keep-going", "--parallel=2", "--max-failed=1"];

/// What a workload makes of [`VALUES`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    Resizable,
    Unchanged,
    ScaledToZero,
    /// It has no CPU limit, and a new one cannot be undone.
    OneWay,
    BestEffort,
    Denied,
}

impl State {
    fn draw(rng: &mut SeededRng) -> Self {
        match rng.below(9) {
            0 => Self::Unchanged,
            1 => Self::ScaledToZero,
            2 | 3 => Self::OneWay,
            4 => Self::BestEffort,
            5 => Self::Denied,
            _ => Self::Resizable,
        }
    }

    fn manifest(self, name: &str) -> String {
        let resources = match self {
            Self::Resizable | Self::ScaledToZero | Self::Denied => "{requests: {cpu: 100m}, limits: {cpu: 300m}}",
            Self::Unchanged => "{requests: {cpu: 200m}, limits: {cpu: 400m}}",
            Self::OneWay => "{requests: {cpu: 100m}}",
            Self::BestEffort => "{}",
        };
        deployment(name, usize::from(self != Self::ScaledToZero)).replace(RESOURCES, resources)
    }
}

/// The Deployments `w0`, `w1`, … and `shop.yaml`, which gives [`VALUES`] to each.
async fn shop(states: &[State]) -> Journey {
    let manifests = states.iter().enumerate().map(|(index, state)| state.manifest(&format!("w{index}")));
    let mut journey = Journey::start(&manifests.collect::<Vec<_>>()).await;

    let mut file = String::new();
    for (index, state) in states.iter().enumerate() {
        file += "---\napiVersion: kapr.dev/v1alpha1\nkind: Recommendation\nmetadata: {namespace: shop}\n";
        let container = "{name: app, requests: {cpu: 200m}, limits: {cpu: 400m}}";
        writeln!(file, "spec: {{workload: {{kind: Deployment, name: w{index}}}, containers: [{container}]}}").unwrap();
        if *state == State::Denied {
            deny(&mut journey, &format!("w{index}")).await;
        }
    }
    journey.write("shop.yaml", &file);
    journey.sandbox.clear_requests();
    journey
}

async fn deny(journey: &mut Journey, name: &str) {
    journey.sandbox.behave("shop", name, |pod| pod.crash_after_resize = Some(Duration::ZERO));
    let (code, _) = journey.spawn(&format!("rollout deploy/{name} {VALUES} --yes"), "").finish().await;
    assert!([3, 4].contains(&code), "{code}");

    journey.sandbox.behave_normally();
    journey.settle().await;
}

/// By file, by name and by label.
fn selections(count: usize) -> [String; 3] {
    let names = (0..count).map(|index| format!("deploy/w{index}")).collect::<Vec<_>>().join(" ");
    ["-f shop.yaml".to_owned(), format!("{names} {VALUES}"), format!("-l team=shop {VALUES}")]
}

struct JsonOutput {
    code: u8,
    documents: Vec<Value>,
}

async fn json_output(journey: &mut Journey, line: &str) -> JsonOutput {
    let (code, output) = journey.spawn(&format!("{line} -o json"), "").finish().await;
    let documents = serde_json::Deserializer::from_str(&output.stdout).into_iter().map(Result::unwrap).collect();
    assert_ne!(code, USAGE_ERROR, "{line}: {}", output.stderr);
    JsonOutput { code, documents }
}

fn announced(documents: &[Value]) -> BTreeSet<String> {
    let plans = documents.iter().filter(|document| document["kind"] == "Plan");
    let results = documents.iter().filter(|document| document["kind"] == "FleetResult");
    let items = results.flat_map(|result| result["items"].as_array().unwrap());
    let planned = plans.chain(items).filter(|item| item["outcome"] == "planned");
    planned.map(|item| text(&item["workload"]["name"]).to_owned()).collect()
}

fn resized(journey: &Journey) -> BTreeSet<String> {
    let requests = journey.sandbox.requests();
    let pods = requests.iter().filter(|request| request.is_write()).filter_map(|request| {
        let pod = request.path.strip_suffix("/resize")?.rsplit('/').next()?;
        Some(pod.split('-').next()?.to_owned())
    });
    pods.collect()
}

#[test]
fn a_plan_announces_the_workloads_that_the_rollout_starts() {
    for seed in crate::effort::seeds(FULL_SEEDS) {
        on_paused_clock(compare_plan_with_rollout(seed));
    }
}

async fn compare_plan_with_rollout(seed: u64) {
    let mut rng = SeededRng(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let states = (0..=rng.below(4)).map(|_| State::draw(&mut rng)).collect::<Vec<_>>();
    let selection = &selections(states.len())[usize::try_from(rng.below(3)).unwrap()];
    let flags = FLAGS[usize::try_from(rng.below(6)).unwrap()];
    let arguments = format!("{selection} {flags} {AT_ONCE}");
    let mut journey = shop(&states).await;

    let plan = json_output(&mut journey, &format!("plan {arguments}")).await;
    let dry_run = json_output(&mut journey, &format!("rollout {arguments} --dry-run")).await;
    assert_eq!(resized(&journey), BTreeSet::new());
    json_output(&mut journey, &format!("rollout {arguments} --yes")).await;

    let scenario = format!("SEED={seed} {states:?} {arguments}");
    assert_eq!(announced(&plan.documents), resized(&journey), "plan: {scenario}");
    assert_eq!(announced(&dry_run.documents), resized(&journey), "dry run: {scenario}");
}

/// The exit codes of a table, of JSON and of Markdown, and the kinds of the JSON documents.
async fn describe_preview(journey: &mut Journey, line: &str) -> String {
    let (of_table, _) = journey.spawn(line, "").finish().await;
    let (of_markdown, _) = journey.spawn(&format!("{line} -o markdown"), "").finish().await;
    let JsonOutput { code, documents } = json_output(journey, line).await;
    format!("{of_table} {code} {of_markdown} {}", kinds(&documents))
}

fn kinds(documents: &[Value]) -> String {
    let kinds = documents.iter().map(|document| text(&document["kind"]));
    let of_command = kinds.filter(|kind| ["Plan", "Fleet", "FleetResult", "Result"].contains(kind));
    of_command.collect::<Vec<_>>().join(",")
}

#[tokio::test(start_paused = true)]
async fn each_mode_keeps_its_exit_codes_and_documents() {
    let shops = [
        [State::Resizable, State::OneWay],
        [State::Resizable, State::BestEffort],
        [State::OneWay, State::Unchanged],
        [State::Resizable, State::ScaledToZero],
    ];
    let [by_file, by_name, by_label] = selections(2);
    let modes = [&by_name, &by_label, &by_file, &format!("{by_file} --verify"), &format!("{by_file} --keep-going")];

    let mut table = String::new();
    for states in shops {
        for mode in modes {
            let mut journey = shop(&states).await;
            let plan = describe_preview(&mut journey, &format!("plan {mode} --exit-code")).await;
            let dry_run = describe_preview(&mut journey, &format!("rollout {mode} --dry-run")).await;
            let JsonOutput { code, documents } =
                json_output(&mut journey, &format!("rollout {mode} {AT_ONCE} --yes")).await;

            writeln!(table, "{states:?} {}", mode.replace(VALUES, "VALUES")).unwrap();
            writeln!(table, "  plan {plan}\n  dry run {dry_run}").unwrap();
            writeln!(table, "  rollout {code} {} {:?}", kinds(&documents), resized(&journey)).unwrap();
        }
    }
    assert_snapshot!(table);
}

#[tokio::test(start_paused = true)]
async fn every_format_says_that_a_refusal_stops_the_others() {
    let mut journey = shop(&[State::Resizable, State::OneWay]).await;
    journey.kapr("plan -f shop.yaml", 0).await;
    journey.kapr("plan -f shop.yaml -o wide", 0).await;
    journey.kapr("plan -f shop.yaml -o markdown", 0).await;
    journey.kapr("rollout -f shop.yaml deploy/w1 --dry-run", 0).await;
    journey.kapr("rollout -f shop.yaml", 7).await;
    journey.assert_untouched();

    journey.kapr("rollout -f shop.yaml --keep-going --yes", 8).await;
    assert_eq!(journey.pods("w0", CPU), ["200m"]);
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn increases_that_fit_only_one_by_one_are_named_and_not_denied() {
    let config = SandboxConfig { nodes: vec![NodeConfig::new("node-1", "1300m", "4Gi")], ..SandboxConfig::default() };
    let mut journey = Journey::on(config, &["a", "b", "c"].map(|name| deployment(name, 1))).await;
    let change = "deploy/a deploy/b deploy/c --set requests.cpu=550m";

    journey.kapr(&format!("plan {change} -o markdown"), 0).await;
    journey.kapr(&format!("job {change} --image example.com/kapr > job.yaml"), 0).await;
    journey.kapr(&format!("rollout {change}"), 3).await;
    assert_eq!(["a", "b", "c"].map(|name| journey.pods(name, CPU).remove(0)), ["550m", "550m", "100m"]);

    journey.kapr("rollback deploy/a --yes", 0).await;
    journey.kapr("rollout deploy/c --set requests.cpu=550m --yes", 0).await;
    assert_snapshot!(journey.transcript());
}

#[rstest]
#[case::few(3, 3)]
#[case::five_failures(8, 4)]
#[case::a_quarter(24, 6)]
#[tokio::test(start_paused = true)]
async fn a_job_that_keeps_going_has_a_fixed_budget(#[case] workloads: usize, #[case] budget: usize) {
    let mut journey = shop(&vec![State::Resizable; workloads]).await;
    let objects = journey.job("-f shop.yaml --keep-going").await;
    assert_eq!(objects["Job"]["spec"]["maxFailedIndexes"], budget);
}

/// Without the node informer, each preflight would list the pods of its own nodes.
#[rstest]
#[case::informer(Version::V1_37, 500, false)]
#[case::no_list_of_nodes(Version::V1_37, 40, true)]
#[case::preemption(Version::V1_38, 40, false)]
#[tokio::test(start_paused = true)]
async fn a_plan_lists_the_pods_of_each_node_at_most_once(
    #[case] version: Version,
    #[case] workloads: usize,
    #[case] denies_list: bool,
) {
    let nodes = (0..10).map(|index| NodeConfig::new(&format!("node-{index}"), "8", "64Gi")).collect();
    let manifests =
        (0..workloads).map(|index| deployment(&format!("w{index}"), 1).replace("history: 7d", "history: 1m"));
    let config = SandboxConfig { version, nodes, ..SandboxConfig::default() };
    let mut journey = Journey::on(config, &manifests.collect::<Vec<_>>()).await;
    let rule =
        DenyRule { verb: "list".into(), group: String::new(), resource: "nodes".into(), subresource: String::new() };
    journey.sandbox.deny(Vec::from_iter(denies_list.then_some(rule)));
    journey.sandbox.clear_requests();

    let plan = json_output(&mut journey, "plan -l team=shop --set requests.cpu=3").await;
    assert!(plan.documents.iter().any(|plan| plan["tooFullTogether"] != Value::Array(Vec::new())));

    let requests = journey.sandbox.requests();
    let lists = requests.iter().filter(|request| request.path == "/api/v1/pods" && !request.is_watch());
    let queries = lists.map(|request| &request.query).filter(|query| !query.contains("nominated")).collect::<Vec<_>>();
    assert_ne!(queries, [] as [&String; 0]);
    assert_eq!(queries.len(), queries.iter().collect::<BTreeSet<_>>().len(), "{queries:?}");
}
