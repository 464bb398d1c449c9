//! Names that span namespaces, and suggested commands in a cluster where other people have runs too.

use std::time::Duration;

use rstest::rstest;
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use tokio::time::timeout;

use crate::command_line::{items, recommendation, text};
use crate::selection::FAST;
use crate::world::Shop;

const BOTH: &str = "pay/deployment/web shop/deployment/web";
const MANUAL: &str = "--steps 50%,100% --pause manual --min-ready 0s --yes";
const OTHER_PERSON: usize = 2;

/// Each entry is `NAMESPACE NAME VALUES`.
fn file_of(entries: &[&str]) -> NamedTempFile {
    let documents = entries.iter().map(|entry| {
        let words = entry.split(' ').collect::<Vec<_>>();
        let document = recommendation("Deployment", words[1], &[&format!("app={}", words[2])]);
        let mut document: Value = serde_json::from_str(document.trim_start_matches("---")).unwrap();
        document["metadata"] = json!({"namespace": words[0]});
        document.to_string()
    });
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, documents.collect::<Vec<_>>().join("\n---\n")).unwrap();
    file
}

/// The last printed command with this verb.
fn suggested(screen: &str, verb: &str) -> String {
    let (_, rest) = screen.rsplit_once(&format!("kubectl kapr {verb} ")).unwrap_or_else(|| panic!("{screen}"));
    format!("{verb} {}", rest.lines().next().unwrap())
}

async fn start_other_trial(shop: &Shop, pace: &str, expected_code: u8) {
    let line = format!("rollout deploy/api -n pay --requests cpu=150m {pace}");
    let (code, output) = shop.start_as(OTHER_PERSON, &line).finish().await;
    assert_eq!(code, expected_code, "{output:#?}");
}

#[rstest]
#[case("pay/deploy/web shop/deploy/web", 0, "pay/web shop/web")]
#[case("pay/deploy/web deploy/web -n shop", 0, "pay/web shop/web")]
#[case("pay/deploy/web --contexts live", 0, "pay/web")]
#[case("deploy/api", 0, "pay/api")]
#[case::never_a_namesake("shop/deploy/api", 2, "")]
#[tokio::test(start_paused = true)]
async fn names_select_from_a_file(#[case] names: &str, #[case] expected_code: u8, #[case] expected: &str) {
    let shop = Shop::with_two_namespaces().await;
    let file = file_of(&["shop web requests.cpu=150m", "pay web requests.cpu=150m", "pay api requests.cpu=150m"]);

    let (code, output) = shop.start(&format!("rollout {names} -f {} {FAST}", file.path().display())).finish().await;
    assert_eq!((code, shop.raised_pods().as_str()), (expected_code, expected), "{output:#?}");
}

#[tokio::test(start_paused = true)]
async fn namesakes_stay_apart() {
    let shop = Shop::with_two_namespaces().await;
    let lines = [
        format!("rollout {BOTH} --requests cpu=150m {FAST}"),
        format!("status {BOTH}"),
        format!("export {BOTH}"),
        format!("adopt {BOTH} -n shop --yes"),
        format!("rollback {BOTH} --yes"),
        "evict pay/deploy/web --dry-run=client".to_owned(),
    ];
    let mut screens = Vec::new();
    for line in lines {
        screens.push(shop.screen(&line, 0).await);
    }
    insta::assert_snapshot!("namesakes", screens.join("\n"));
}

#[tokio::test(start_paused = true)]
async fn a_bad_name_is_explained() {
    let shop = Shop::with_two_namespaces().await;
    let lines = [
        "rollback /deploy/web",
        "rollback pay/deploy/",
        "rollback ../deploy/web",
        "resume deploy/pay/web",
        "resume live/pay/deploy/web",
        "resume deploy pay/deploy/web",
        "resume pay/pod/web-1",
        "resume pay/deploy/web -A",
        "recommend Pay/cronjob/report",
        "recommend deploy pay/deploy/web",
        "evict pay/deploy/web deploy/web",
    ];
    let mut screens = Vec::new();
    for line in lines {
        screens.push(shop.screen(line, 2).await);
    }
    insta::assert_snapshot!("bad_names", screens.join("\n"));
}

#[tokio::test(start_paused = true)]
async fn the_suggested_adopt_spares_a_trial_of_an_unchanged_workload() {
    let shop = Shop::with_two_namespaces().await;
    start_other_trial(&shop, FAST, 0).await;
    let file = file_of(&["shop web requests.cpu=150m", "pay web requests.cpu=150m", "pay api requests.memory=64Mi"]);
    shop.screen(&format!("rollout deploy/web --requests cpu=150m {FAST}"), 0).await;

    let screen = shop.screen(&format!("rollout -f {} --parallel 2 {FAST}", file.path().display()), 0).await;
    shop.screen(&format!("{} --yes", suggested(&screen, "adopt")), 0).await;
    assert_eq!(shop.raised("deployments", "/spec/template/spec"), "pay/web shop/web", "{screen}");
}

#[rstest]
#[case("status -A")]
#[case("adopt -A -l app=web --hold --yes")]
#[tokio::test(start_paused = true)]
async fn the_resume_after_a_killed_adopt_approves_no_other_run(#[case] line: &str) {
    let shop = Shop::with_two_namespaces().await;
    start_other_trial(&shop, MANUAL, 9).await;
    shop.screen(&format!("rollout -A -l app=web --requests cpu=150m {FAST}"), 0).await;
    let adopt = shop.start_as(3, "adopt -A -l app=web --hold --hold-timeout 1m --yes");
    assert!(timeout(Duration::from_secs(15), adopt).await.is_err());

    let (_, screen) = shop.any_screen(line).await;
    shop.any_screen(&format!("{} --yes", suggested(&screen, "resume"))).await;

    let history = shop.document("history -A").await;
    let unfinished = items(&history["items"]).iter().filter(|run| run["endedAt"].is_null());
    assert_eq!(unfinished.map(|run| text(&run["workload"]["name"])).collect::<Vec<_>>(), ["api"], "{screen}");
}

/// Without a terminal, the refusal has the text of the prompt.
#[tokio::test(start_paused = true)]
async fn the_prompt_of_all_says_whose_runs_it_selects() {
    let shop = Shop::with_two_namespaces().await;
    start_other_trial(&shop, MANUAL, 9).await;
    shop.any_screen("rollout deploy/api --requests cpu=150m --timeout 5s --yes").await;

    let mut screens = vec![shop.any_screen("resume --all -A").await.1, shop.any_screen("abort --all -n pay").await.1];
    shop.screen("resume --all -A --yes", 0).await;
    screens.push(shop.any_screen("adopt --all -A").await.1);
    insta::assert_snapshot!("prompts_of_all", screens.join("\n"));
}
