//! Each command with each form of selection, on two namespaces that have workloads of the same names.
//!
//! The forms with `--from git` that work need a repository, so `months/` has them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kapr::sandbox::{Fault, Phase, SandboxConfig, StatusError};
use rstest::rstest;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::command_line::{recommendation, text};
use crate::world::process::SIGTERM;
use crate::world::{Shop, deployment};

pub const FAST: &str = "--steps 100% --pause 0s --min-ready 0s --yes";
const EVERY_WORKLOAD: &str = "pay/api pay/web shop/api shop/web";

impl Shop {
    /// Each namespace has `web` with a VPA, and `api` without one.
    pub async fn with_two_namespaces() -> Self {
        let shop = Self::empty(SandboxConfig::default()).await;
        let sandbox = &shop.sandbox;
        sandbox.apply(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "pay"}})).await.unwrap();
        for namespace in ["shop", "pay"] {
            for name in ["web", "api"] {
                let mut workload = deployment(name, 2, &json!({"requests": {"cpu": "100m", "memory": "64Mi"}}));
                workload["metadata"]["namespace"] = namespace.into();
                sandbox.apply(workload).await.unwrap();
            }
            let targets = json!([{"containerName": "app", "target": {"cpu": "150m"}}]);
            let vpa = json!({
                "apiVersion": "autoscaling.k8s.io/v1", "kind": "VerticalPodAutoscaler",
                "metadata": {"name": "sizer", "namespace": namespace},
                "spec": {
                    "targetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"},
                    "updatePolicy": {"updateMode": "Off"},
                },
            });
            sandbox.apply(vpa).await.unwrap();
            let status = json!({"status": {"recommendation": {"containerRecommendations": targets}}});
            let path =
                format!("/apis/autoscaling.k8s.io/v1/namespaces/{namespace}/verticalpodautoscalers/sizer/status");
            sandbox.request("PATCH", &path, "application/merge-patch+json", status.to_string().into()).await.unwrap();
        }
        sleep(Duration::from_mins(1)).await;
        shop
    }

    /// `NAMESPACE/APP` of the objects whose pod spec requests 150m.
    pub fn raised(&self, plural: &str, pod_spec: &str) -> String {
        let view = self.sandbox.view();
        let all = ["pay", "shop"].into_iter().flat_map(|namespace| view.list(plural, namespace));
        let path = format!("{pod_spec}/containers/0/resources/requests/cpu");
        let raised = all.filter(|object| object.pointer(&path).is_some_and(|cpu| cpu == "150m"));
        let names = raised.map(|object| {
            format!("{}/{}", text(&object["metadata"]["namespace"]), text(&object["metadata"]["labels"]["app"]))
        });
        Vec::from_iter(names.collect::<BTreeSet<_>>()).join(" ")
    }

    pub fn raised_pods(&self) -> String {
        self.raised("pods", "/spec")
    }

    async fn raise_all(&self, flags: &str, expected_code: u8) {
        self.screen(&format!("rollout -A -l app --requests cpu=150m {flags}"), expected_code).await;
    }

    /// As with a `RoleBinding` in `shop`, and the permission to list namespaces.
    fn forbid_other_namespaces(&self) {
        self.sandbox.intercept(Some(Arc::new(|phase, request| {
            let plurals = ["deployments", "statefulsets", "daemonsets", "configmaps", "verticalpodautoscalers"];
            let is_own = request.path.contains("/namespaces/shop/");
            if phase == Phase::Before && !is_own && plurals.iter().any(|plural| request.path.contains(plural)) {
                return Fault::Error(StatusError::new(403, "Forbidden", "the user may not read this"));
            }
            Fault::None
        })));
    }
}

#[rstest]
#[case("deploy/web deploy/api --set requests.cpu=150m", "shop/api shop/web")]
#[case("deployment web api -n pay --requests cpu=150m", "pay/api pay/web")]
#[case("pay/deploy/web deploy/web shop/deploy/web --requests cpu=150m", "pay/web shop/web")]
#[case("shop/deploy/web deploy/api -n pay --set requests.cpu=150m", "pay/api shop/web")]
#[case("pay/deploy/web shop/deploy/web --from vpa", "pay/web shop/web")]
#[case("pay/deploy/web --from vpa/sizer", "pay/web")]
#[case("-l app=web --requests cpu=150m", "shop/web")]
#[case("deployments -l app --set app=requests.cpu=150m", "shop/api shop/web")]
#[case("-A -l app=api --set requests.cpu=150m", "pay/api shop/api")]
#[case("--from vpa", "shop/web")]
#[case("deploy/web -n pay --from vpa", "pay/web")]
#[case("-A --from vpa", "pay/web shop/web")]
#[case("-A -l app --from vpa", "pay/web shop/web")]
#[case("--from vpa/sizer", "shop/web")]
#[tokio::test(start_paused = true)]
async fn plan_job_and_rollout_select_the_same_workloads(#[case] selection: &str, #[case] expected: &str) {
    let shop = Shop::with_two_namespaces().await;

    let (_, plans) = shop.start(&format!("plan {selection} -o json")).finish().await;
    let plans = serde_json::Deserializer::from_str(&plans.stdout).into_iter::<Value>().map(Result::unwrap);
    let planned =
        plans.map(|plan| format!("{}/{}", text(&plan["workload"]["namespace"]), text(&plan["workload"]["name"])));
    assert_eq!(Vec::from_iter(planned.collect::<BTreeSet<_>>()).join(" "), expected);

    let job = shop.screen(&format!("job {selection}"), 0).await;
    assert!(job.contains(&format!("completions: {}", expected.split(' ').count())), "{job}");

    shop.screen(&format!("rollout {selection} {FAST}"), 0).await;
    assert_eq!(shop.raised_pods(), expected);
}

#[rstest]
#[case("pay/deploy/web shop/deploy/api", "pay/web shop/api")]
#[case("--all", "shop/api shop/web")]
#[case("--all -A", EVERY_WORKLOAD)]
#[case("-l app=web -n pay", "pay/web")]
#[case("-l app=web -A", "pay/web shop/web")]
#[tokio::test(start_paused = true)]
async fn adopt_writes_the_selected_templates(#[case] selection: &str, #[case] expected: &str) {
    let shop = Shop::with_two_namespaces().await;
    shop.raise_all(FAST, 0).await;

    shop.screen(&format!("adopt {selection} --yes"), 0).await;
    assert_eq!(shop.raised("deployments", "/spec/template/spec"), expected);
}

#[rstest]
#[case("resume pay/deploy/web shop/deploy/web", 2)]
#[case("abort pay/deploy/web", 3)]
#[case("rollback pay/deploy/web deploy/web", 2)]
#[case("resume --all", 2)]
#[case("resume --all -A", 0)]
#[case("resume -l app=web", 3)]
#[case("resume -l app=web -A", 2)]
#[case("abort --all -n pay", 2)]
#[case("abort --all -A", 0)]
#[case("abort -l app=api -A", 2)]
#[case("rollback -l app=web", 3)]
#[tokio::test(start_paused = true)]
async fn a_control_command_ends_the_selected_runs(#[case] line: &str, #[case] still_paused: usize) {
    let shop = Shop::with_two_namespaces().await;
    shop.raise_all("--steps 50%,100% --pause manual --min-ready 0s --yes", 9).await;

    shop.screen(&format!("{line} --yes"), 0).await;
    let runs = shop.document("history -A").await;
    let runs = runs["items"].as_array().unwrap();
    assert_eq!((runs.len(), runs.iter().filter(|run| run["endedAt"].is_null()).count()), (4, still_paused));
}

#[rstest]
#[case::names_and_all_namespaces(&["plan", "rollout", "job", "adopt", "rollback", "resume", "abort", "commit", "status", "recommend", "history", "denied", "report"], "deploy/web -A")]
#[case::names_and_labels(&["plan", "rollout", "job", "adopt", "rollback", "resume", "abort", "status", "recommend"], "deploy/web -l app")]
#[case::names_and_all(&["adopt", "resume", "abort"], "deploy/web --all")]
#[case::labels_and_all(&["adopt", "resume", "abort"], "-l app --all")]
#[case::nothing(&["plan", "rollout", "job", "adopt", "rollback", "resume", "abort"], "")]
#[case::only_all_namespaces(&["plan", "rollout", "job", "adopt", "rollback", "resume", "abort"], "-A")]
#[case::values_for_everything(&["plan", "rollout", "job"], "-A --requests cpu=150m")]
#[case::values_without_a_workload(&["plan", "rollout", "job"], "--requests cpu=150m")]
#[case::empty_selector(&["plan", "rollout", "job", "adopt", "rollback", "resume", "abort"], "-l=,")]
#[case::all(&["plan", "rollout", "job", "rollback", "commit", "status", "recommend", "history", "denied", "report"], "--all")]
#[case::labels(&["commit", "history", "denied", "report", "export", "revision"], "-l app")]
#[case::files_and_all_namespaces(&["plan", "rollout", "job", "adopt", "rollback", "resume", "abort", "commit"], "-A -f x.yaml")]
#[case::files_and_labels(&["adopt", "rollback", "resume", "abort"], "-l app -f x.yaml")]
#[case::files(&["status", "recommend", "history", "denied", "report"], "-f x.yaml")]
#[case::branch(&["resume", "abort", "status", "recommend", "history", "denied", "report"], "--from git")]
#[case::branch_and_names(&["adopt"], "deploy/web --from git")]
#[case::vpas(&["adopt", "rollback", "resume", "abort", "commit"], "--from vpa")]
#[case::one_vpa_of_the_cluster(&["plan", "rollout", "job"], "-A --from vpa/sizer")]
#[case::several_names(&["history", "report", "denied"], "deploy/web deploy/api")]
#[tokio::test(start_paused = true)]
async fn a_refused_form_is_a_usage_error(#[case] commands: &[&str], #[case] selection: &str) {
    let shop = Shop::with_two_namespaces().await;
    shop.sandbox.clear_requests();
    for command in commands {
        shop.screen(&format!("{command} {selection}"), 2).await;
    }
    assert!(!shop.sandbox.requests().iter().any(kapr::sandbox::LoggedRequest::is_write));
}

#[rstest]
#[tokio::test(start_paused = true)]
async fn a_selector_that_matches_nothing_says_so(
    #[values(
        "plan --requests cpu=1",
        "rollout --from vpa",
        "job --requests cpu=1",
        "adopt",
        "rollback",
        "resume",
        "abort"
    )]
    command: &str,
) {
    let screen = Shop::with_two_namespaces().await.screen(&format!("{command} -l app=none"), 7).await;
    assert!(screen.contains("matches app=none"), "{screen}");
}

#[rstest]
#[case("plan -l app --requests cpu=200m")]
#[case("rollout -l app --requests cpu=200m --steps 100% --pause 0s --yes")]
#[case("rollout --from vpa --yes")]
#[case("job -l app --requests cpu=200m")]
#[case("adopt --all --yes")]
#[case("resume --all --yes")]
#[case("abort -l app --yes")]
#[case("status")]
#[case("history")]
#[case("denied")]
#[case("report -o markdown")]
#[tokio::test(start_paused = true)]
async fn a_namespace_that_may_not_be_read_is_named(#[case] line: &str) {
    let shop = Shop::with_two_namespaces().await;
    shop.raise_all(FAST, 0).await;
    shop.forbid_other_namespaces();

    let screen = shop.screen(&format!("{line} -A"), 8).await;
    assert!(screen.lines().any(|line| line.starts_with("not read")) && screen.contains("pay"), "{screen}");
    assert_eq!(shop.start(line).finish().await.0, 0);
}

#[tokio::test(start_paused = true)]
async fn labels_select_from_every_namespace_of_a_file() {
    let shop = Shop::with_two_namespaces().await;
    let documents = ["shop", "pay"].into_iter().flat_map(|namespace| {
        ["web", "api"].map(|name| {
            let document = recommendation("Deployment", name, &["app=requests.cpu=150m"]);
            let mut document: serde_json::Value = serde_json::from_str(document.trim_start_matches("---")).unwrap();
            document["metadata"]["namespace"] = namespace.into();
            format!("---\n{document}\n")
        })
    });
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, documents.collect::<String>()).unwrap();

    shop.screen(&format!("rollout -f {} -l app=web {FAST}", file.path().display()), 0).await;
    assert_eq!(shop.raised_pods(), "pay/web shop/web");
}

#[rstest]
#[case::sequence("deploy/web deploy/api", "shop/api shop/web")]
#[case::fleet("-A -l app", EVERY_WORKLOAD)]
#[tokio::test(start_paused = true)]
async fn one_printed_command_finishes_an_interrupted_rollout(#[case] selection: &str, #[case] expected: &str) {
    let shop = Shop::with_two_namespaces().await;
    let process = shop.start(&format!("rollout {selection} --requests cpu=150m --steps 50%,100% --pause 1m --yes"));
    let handle = process.handle.clone();
    let interrupt = async {
        sleep(Duration::from_secs(30)).await;
        handle.signal(SIGTERM);
    };

    let ((code, output), ()) = tokio::join!(process.finish(), interrupt);
    assert_eq!(code, 128 + SIGTERM, "{output:#?}");
    assert_eq!(output.stdout.matches(" not tried").count(), expected.split(' ').count(), "{output:#?}");

    // The launch adds its own flags again, and has no shell.
    let (_, printed) = output.stdout.lines().last().unwrap().split_once("kubectl kapr ").unwrap();
    let words =
        printed.split(' ').filter(|word| !word.starts_with("--field-manager") && !word.starts_with("--progress"));
    shop.screen(&words.collect::<Vec<_>>().join(" ").replace('\'', ""), 0).await;
    assert_eq!(shop.raised_pods(), expected);
}

#[tokio::test(start_paused = true)]
async fn workloads_of_the_same_name_stay_apart() {
    let shop = Shop::with_two_namespaces().await;
    let mut screens = vec![shop.screen("plan -A --from vpa", 0).await];
    screens.push(shop.screen(&format!("rollout -A -l app=web --requests cpu=150m {FAST}"), 0).await);
    screens.push(shop.screen("adopt -A -l app=web --yes", 0).await);
    screens.push(shop.screen("history -A", 0).await);
    insta::assert_snapshot!("same_names", screens.join("\n"));
}

/// `Shop::screen` checks the commands of each screen, also in the tables of the other modules.
#[tokio::test(start_paused = true)]
async fn every_command_suggests_commands_for_the_same_cluster() {
    let shop = Shop::with_two_namespaces().await;
    let lines = [
        "status",
        "status -A",
        "status deploy/none",
        "check -A",
        "recommend",
        "plan deploy/web",
        "plan deploy/web --requests cpu=50m",
        "plan deploy/api --from vpa",
        "rollout deploy/web --requests cpu=50m --steps 50%,100% --pause manual --yes",
        "status deploy/web",
        "report deploy/web -o markdown",
        "adopt deploy/web --yes",
        "resume deploy/web --yes",
        "report deploy/web",
        "evict deploy/web --dry-run=client",
        "adopt deploy/web --yes",
        "rollback deploy/web --yes",
        "rollback deploy/web --yes",
        "rollout deploy/api --requests cpu=150m --timeout 5s --yes",
        "status",
        "abort deploy/api --yes",
        "history deploy/api --run 1",
        "rollout deploy/api --requests cpu=900 --yes",
        "denied -A",
        "persist status deploy/api",
    ];
    let mut suggestions = 0;
    for line in lines {
        let screen = shop.any_screen(line).await.1;
        suggestions += screen.matches("kubectl ").count() - 1;
    }
    assert!(suggestions > lines.len(), "{suggestions}");
}
