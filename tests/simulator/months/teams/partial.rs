//! A branch of which only a part can be merged.

use std::time::Duration;

use rstest::rstest;
use serde_json::Value;

use super::cases::{REFUSED, SYNCED, WITH_NAMESAKE};
use super::first::CUT_CPU;
use super::runner::Teams;
use super::site::{CART, INITIAL_CPU, WEB, Workload};
use crate::command_line::recommendation;
use crate::months::undo::snapshot::Key;

const ROLLOUT: &str = "rollout -A --from git --keep-going";
const DROP: &str = "commit -A --from git --drop-blocked -o json";
const ADOPT: &str = "adopt -A --from git";
const PARTIALLY_DONE: u8 = 8;
const HOTFIX_CPU: u32 = 450;

impl Teams {
    async fn with_two_cuts() -> Self {
        let mut teams = Box::pin(Self::start(1, SYNCED)).await;
        teams.propose(&[WEB, CART], Key::CpuRequest, CUT_CPU);
        teams
    }

    /// Drops the blocked workloads, rolls back those that `commit` lists, and merges the rest.
    async fn merge_the_rest(&mut self) {
        let list: Value = serde_json::from_str(&self.expect(DROP, 0).await.output.stdout).unwrap();
        for workload in list["toRollBack"].as_array().unwrap() {
            let [namespace, name] = ["namespace", "name"].map(|field| workload[field].as_str().unwrap());
            self.expect(&format!("rollback {namespace}/deployment/{name} --from git"), 0).await;
        }
        self.site.forge.push().unwrap();
        self.expect(ADOPT, 0).await;
        self.assert_has(WEB, CUT_CPU);
    }

    fn assert_has(&self, workload: Workload, cpu: u32) {
        let places =
            self.site.pods(workload).into_iter().chain([self.site.on_main(workload), self.site.template(workload)]);
        for amounts in places {
            assert_eq!(amounts[&Key::CpuRequest], cpu, "{workload:?}\n{}", self.trace());
        }
    }

    fn cpu_on_branch(&self, workload: Workload) -> Value {
        let manifest = workload.read(&self.site.forge.clone_path());
        manifest["spec"]["template"]["spec"]["containers"][0]["resources"]["requests"]["cpu"].clone()
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_workload_does_not_stop_the_others() {
    let mut teams = Teams::with_two_cuts().await;
    teams.site.world.sandbox.behave(CART.namespace, CART.name, |behavior| behavior.unready_after_resize = true);

    teams.expect(ROLLOUT, PARTIALLY_DONE).await;
    teams.expect(ADOPT, REFUSED).await;
    teams.merge_the_rest().await;
    teams.assert_has(CART, INITIAL_CPU);
}

#[rstest]
#[case::untried(false)]
#[case::unfinished(true)]
#[tokio::test(start_paused = true)]
#[ignore = "slow: two weeks of the whole loop"]
async fn a_dropped_decrease_can_be_merged_next_week(#[case] has_run: bool) {
    let mut teams = Teams::with_two_cuts().await;
    teams.expect("rollout -n shop --from git", 0).await;
    if has_run {
        teams
            .site
            .world
            .sandbox
            .behave(CART.namespace, CART.name, |behavior| behavior.resize_delay = Duration::from_secs(3));
        teams.expect("rollout -n store --from git --timeout 1s", 5).await;
    }
    teams.merge_the_rest().await;
    teams.assert_has(CART, INITIAL_CPU);

    teams.site.world.sandbox.behave_normally();
    teams.site.forge.create_branch();
    teams.simulation.stdin = Some(recommendation("Deployment", CART.name, &[&format!("app=requests.cpu={CUT_CPU}m")]));
    teams.expect("commit -n store -f -", 0).await;
    teams.site.forge.push().unwrap();
    teams.expect(ROLLOUT, 0).await;
    teams.expect(ADOPT, 0).await;
    teams.assert_has(CART, CUT_CPU);
}

#[tokio::test(start_paused = true)]
async fn a_value_that_its_team_has_changed_is_taken_out() {
    let mut teams = Teams::with_two_cuts().await;
    teams.site.commit_amount(teams.site.main(), CART, Key::CpuRequest, HOTFIX_CPU);
    teams.site.forge.push_deployed();

    teams.expect("commit -A --from git", 0).await;
    assert_eq!(teams.cpu_on_branch(CART), format!("{INITIAL_CPU}m"));
    assert_eq!(teams.cpu_on_branch(WEB), format!("{CUT_CPU}m"));
}

#[tokio::test(start_paused = true)]
async fn a_dropped_decrease_is_rolled_back_after_a_rewrite_of_the_branch() {
    let mut teams = Teams::with_two_cuts().await;
    teams.expect("rollout -n shop --from git", 0).await;
    teams
        .site
        .world
        .sandbox
        .behave(CART.namespace, CART.name, |behavior| behavior.resize_delay = Duration::from_secs(3));
    teams.expect("rollout -n store --from git --timeout 1s", 5).await;

    teams.site.commit(teams.site.main(), WEB, |manifest| manifest["metadata"]["labels"]["team"] = "a".into());
    teams.site.forge.push_deployed();
    teams.propose(&[WEB, CART], Key::CpuRequest, CUT_CPU);

    teams.merge_the_rest().await;
    teams.assert_has(CART, INITIAL_CPU);
}

#[tokio::test(start_paused = true)]
async fn a_dropped_decrease_under_a_hotfix_is_not_forgotten() {
    let mut teams = Teams::with_two_cuts().await;
    teams.expect(ROLLOUT, 0).await;
    teams.expect("rollout -n store deployment/cart --set app=limits.memory=1Gi", 0).await;
    teams.site.commit_amount(&teams.site.forge.clone_path(), CART, Key::CpuRequest, INITIAL_CPU);

    let list: Value = serde_json::from_str(&teams.expect(DROP, 0).await.output.stdout).unwrap();
    assert_eq!(list["toRollBack"][0]["name"], CART.name);
    teams.expect("rollback store/deployment/cart --from git", PARTIALLY_DONE).await;
}

#[tokio::test(start_paused = true)]
async fn an_ambiguous_manifest_does_not_stop_the_others() {
    let mut teams = Box::pin(Teams::start(1, WITH_NAMESAKE)).await;
    teams.propose(&[WEB, CART], Key::CpuRequest, CUT_CPU);

    teams.expect(ROLLOUT, PARTIALLY_DONE).await;
    teams.expect(DROP, 0).await;
    teams.site.forge.push().unwrap();
    teams.expect(ADOPT, 0).await;
    teams.assert_has(WEB, INITIAL_CPU);
    teams.assert_has(CART, CUT_CPU);
}

#[tokio::test(start_paused = true)]
async fn a_branch_is_not_emptied() {
    let mut teams = Teams::with_two_cuts().await;
    let head = teams.site.forge.head();

    teams.expect(DROP, REFUSED).await;
    assert_eq!(teams.site.forge.head(), head);
}

#[tokio::test(start_paused = true)]
async fn an_undo_is_dropped_only_after_a_hotfix() {
    let mut teams = Teams::with_two_cuts().await;
    teams.expect(ROLLOUT, 0).await;
    teams.expect(ADOPT, 0).await;
    teams.propose(&[WEB, CART], Key::CpuRequest, INITIAL_CPU);
    let mut hotfix = teams.site.template(CART);
    hotfix.insert(Key::CpuRequest, HOTFIX_CPU);
    teams.site.set_resources(CART, &hotfix).await;
    teams.site.world.settle().await;

    teams.expect(DROP, PARTIALLY_DONE).await;
    assert_eq!(teams.cpu_on_branch(WEB), format!("{INITIAL_CPU}m"));
    assert_eq!(teams.cpu_on_branch(CART), format!("{CUT_CPU}m"));
}

#[tokio::test(start_paused = true)]
async fn a_decrease_without_pods_is_not_proposed_if_a_canary_is_required() {
    let mut teams = Box::pin(Teams::start(1, SYNCED)).await;
    teams.site.scale(WEB, 0).await;
    teams.site.world.settle().await;
    teams.site.forge.create_branch();
    teams.simulation.stdin = Some(recommendation("Deployment", WEB.name, &["app=requests.cpu=200m,limits.memory=1Gi"]));

    teams.expect("commit -n shop -f - --require-canary", PARTIALLY_DONE).await;
    assert_eq!(teams.cpu_on_branch(WEB), format!("{INITIAL_CPU}m"));
    assert!(!teams.site.forge.equals_deployed());
}
