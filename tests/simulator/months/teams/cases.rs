//! Single situations in which the second team's work must, or must not, stop the first team.

use super::first::CUT_CPU;
use super::runner::{Meanwhile, Teams};
use super::second::Action::{
    AdoptedRun, Hotfix, Merge, PausedRun, Push, PushRejected, Rescue, RolledBackRun, RolloutUndo, Scale, Trial,
};
use super::second::Event;
use super::site::{DISTANT, Deployer, INITIAL_CPU, INITIAL_LIMIT, NAMESAKE, NEIGHBOR, STRANGER, Setup, WEB, Workload};
use crate::months::Ran;
use crate::months::undo::snapshot::Key;

const PLAN: &str = "plan -n shop --from git";
pub const ROLLOUT: &str = "rollout -n shop --from git";
pub const ADOPT: &str = "adopt -n shop --from git";
pub const REFUSED: u8 = 7;

const PLAIN: Setup = Setup { deployer: Deployer::ServerSideApply, omits_namespace: false, has_namesake: false };
pub const SYNCED: Setup = Setup { deployer: Deployer::ArgoCd, ..PLAIN };
pub const WITH_NAMESAKE: Setup = Setup { omits_namespace: true, has_namesake: true, ..PLAIN };

/// With `--require-canary`, an increase needs no usage history.
const RAISED_CPU: u32 = 400;

impl Teams {
    /// A branch gives `web` this CPU request, and then the events happen.
    async fn with_branch(setup: Setup, cpu: u32, events: &[Event]) -> Self {
        let mut teams = Box::pin(Self::start(1, setup)).await;
        teams.propose(&[WEB], Key::CpuRequest, cpu);
        teams.second.act(events).await;
        teams
    }

    async fn attempt(&mut self, command: &str, meanwhile: Meanwhile<'_>) -> Ran {
        let result = self.kapr(command, meanwhile).await;
        assert!(!self.second.has_failed_command, "{}", self.trace());
        result.unwrap_or_else(|violation| panic!("{violation}\n{}", self.trace()))
    }

    pub async fn expect(&mut self, command: &str, exit_code: u8) -> Ran {
        let ran = self.attempt(command, Meanwhile::Nothing).await;
        assert_eq!(ran.exit_code, Some(exit_code), "{command}\n{}", self.trace());
        ran
    }

    async fn merge(&mut self) {
        for command in [PLAN, ROLLOUT, ADOPT] {
            self.expect(command, 0).await;
        }
        assert_eq!(self.site.on_main(WEB), self.site.template(WEB));
    }

    fn assert_names(&self, ran: &Ran, workload: Workload) {
        let is_named = ran.output.stdout.contains(workload.name) || ran.output.stderr.contains(workload.name);
        assert!(is_named, "{workload:?} is not named\n{}", self.trace());
    }

    /// `adopt` refuses because of this workload, and the commands before it foresee that.
    async fn expect_foreseen_refusal(&mut self, cause: Workload) {
        let plan = self.attempt(PLAN, Meanwhile::Nothing).await;
        let strict_plan = self.attempt(&format!("{PLAN} --require-canary"), Meanwhile::Nothing).await;
        let strict_rollout = self.attempt(&format!("{ROLLOUT} --require-canary"), Meanwhile::Nothing).await;
        let has_started_canary = self.has_written(WEB);

        self.validate(RAISED_CPU).await;
        let adopt = self.expect(ADOPT, REFUSED).await;
        assert!(!adopt.has_deployed, "{}", self.trace());

        assert_eq!([strict_plan.exit_code, strict_rollout.exit_code], [Some(REFUSED); 2], "{}", self.trace());
        assert!(!has_started_canary, "{}", self.trace());
        for ran in [plan, strict_plan, strict_rollout, adopt] {
            self.assert_names(&ran, cause);
        }
    }

    /// A canary of `web` that does not read the branch.
    async fn validate(&mut self, cpu: u32) {
        self.expect(&format!("rollout {} --set app={}", WEB.arguments(), Key::CpuRequest.assignment(cpu)), 0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_newer_main_does_not_block_the_merge() {
    Teams::with_branch(PLAIN, CUT_CPU, &[RolledBackRun.on(NEIGHBOR), Merge.on(NEIGHBOR)]).await.merge().await;
}

#[tokio::test(start_paused = true)]
async fn a_newer_main_in_another_synced_namespace_does_not_block_the_merge() {
    Teams::with_branch(SYNCED, CUT_CPU, &[RolledBackRun.on(DISTANT), Merge.on(DISTANT)]).await.merge().await;
}

#[tokio::test(start_paused = true)]
async fn an_undo_on_main_does_not_block_an_older_branch() {
    let mut teams = Teams::start(1, PLAIN).await;
    teams.second.act(&[PushRejected.on(NEIGHBOR)]).await;
    teams.propose(&[WEB], Key::CpuRequest, CUT_CPU);
    teams.site.commit_amount(teams.site.main(), NEIGHBOR, Key::CpuRequest, INITIAL_CPU);
    teams.site.forge.push_deployed();

    teams.merge().await;
}

#[tokio::test(start_paused = true)]
async fn a_hotfix_elsewhere_does_not_block_an_undo() {
    let mut teams = Teams::with_branch(SYNCED, CUT_CPU, &[]).await;
    teams.merge().await;
    teams.second.act(&[RolledBackRun.on(DISTANT), Hotfix.on(DISTANT)]).await;
    teams.site.forge.fetch();
    teams.site.forge.switch_to_deployed();

    for verb in ["rollback", "commit", "adopt"] {
        teams.expect(&format!("{verb} {}", WEB.arguments()), 0).await;
    }
    assert_eq!(teams.site.template(WEB)[&Key::CpuRequest], INITIAL_CPU);
}

#[tokio::test(start_paused = true)]
async fn a_namesake_does_not_block_the_merge() {
    Teams::with_branch(WITH_NAMESAKE, CUT_CPU, &[Hotfix.on(NAMESAKE)]).await.merge().await;
}

#[tokio::test(start_paused = true)]
async fn no_cut_is_announced_for_a_namesake_that_was_applied_client_side() {
    let setup = Setup { deployer: Deployer::ClientSideApply, has_namesake: false, ..WITH_NAMESAKE };
    let mut teams = Teams::with_branch(setup, RAISED_CPU, &[]).await;
    let mut larger = NAMESAKE.manifest();
    larger["spec"]["template"]["spec"]["containers"][0]["resources"]["limits"]["memory"] = "2Gi".into();
    teams.site.apply(NAMESAKE, larger).await;
    teams.site.world.settle().await;

    for command in [PLAN, ROLLOUT, ADOPT] {
        teams.expect(&format!("{command} --require-canary"), 0).await;
    }
    assert!(!teams.trace().contains("2Gi"), "{}", teams.trace());
}

#[tokio::test(start_paused = true)]
async fn all_namespaces_changes_none_of_two_namesakes() {
    let mut teams = Teams::with_branch(WITH_NAMESAKE, CUT_CPU, &[]).await;
    let ran = teams.attempt("rollout -A --from git", Meanwhile::Nothing).await;
    assert!(ran.exit_code != Some(0) && !teams.has_written(WEB), "{}", teams.trace());

    teams.expect(&format!("rollout {} --from git", WEB.qualified()), 0).await;
    teams.expect(ADOPT, 0).await;
    assert_eq!(teams.site.template(WEB)[&Key::CpuRequest], CUT_CPU);
}

#[tokio::test(start_paused = true)]
async fn the_run_of_one_namesake_is_no_canary_for_the_other() {
    let mut teams = Teams::with_branch(WITH_NAMESAKE, CUT_CPU, &[]).await;
    teams.expect(ROLLOUT, 0).await;
    teams.expect("adopt -A --from git --require-canary", REFUSED).await;
    teams.expect("adopt -A --from git", 0).await;
}

#[tokio::test(start_paused = true)]
async fn an_undeployed_change_of_any_field_would_take_a_rescue_away() {
    let mut teams = Teams::with_branch(PLAIN, RAISED_CPU, &[Rescue.on(NEIGHBOR)]).await;
    teams.site.commit(teams.site.main(), NEIGHBOR, |manifest| {
        manifest["spec"]["template"]["metadata"]["annotations"]["checksum"] = "new".into();
    });
    teams.site.forge.push_deployed();
    teams.expect_foreseen_refusal(NEIGHBOR).await;
}

#[tokio::test(start_paused = true)]
async fn all_namespaces_finds_the_only_workload_of_a_name() {
    let mut teams = Teams::with_branch(Setup { omits_namespace: true, ..PLAIN }, CUT_CPU, &[]).await;
    teams.expect("rollout -A --from git", 0).await;
    teams.expect("adopt -A --from git", 0).await;
    assert_eq!(teams.site.template(WEB)[&Key::CpuRequest], CUT_CPU);
}

#[tokio::test(start_paused = true)]
async fn a_hotfix_to_the_amount_before_a_cut_is_protected() {
    let mut teams = Teams::start(1, PLAIN).await;
    teams.propose(&[WEB], Key::MemoryLimit, INITIAL_LIMIT / 2);
    teams.merge().await;
    teams.site.world.settle().await;
    teams.site.set_resources(WEB, &[(Key::MemoryLimit, INITIAL_LIMIT)].into()).await;
    teams.site.world.settle().await;

    teams.propose(&[WEB], Key::CpuRequest, CUT_CPU);
    teams.attempt(ROLLOUT, Meanwhile::Nothing).await;
    teams.expect(ADOPT, REFUSED).await;
    assert_eq!(teams.site.template(WEB)[&Key::MemoryLimit], INITIAL_LIMIT);
}

/// The lines in which a successful `adopt` speaks of restarts.
async fn restart_statements(before: &[Event], in_deploy: &[Event]) -> Vec<String> {
    let mut teams = Teams::with_branch(PLAIN, CUT_CPU, before).await;
    teams.expect(ROLLOUT, 0).await;
    let ran = teams.attempt(ADOPT, Meanwhile::InDeploy(in_deploy)).await;
    assert_eq!(ran.exit_code, Some(0), "{}", teams.trace());

    let lines = ran.output.stderr.lines().chain(ran.output.stdout.lines());
    let statements = lines.filter(|line| line.contains("restart") || line.contains("replace"));
    // The number of pods and the duration may differ.
    statements.map(|line| line.replace(char::is_numeric, "")).collect()
}

async fn assert_deploy_is_not_blamed(before: &[Event], in_deploy: &[Event]) {
    let undisturbed = restart_statements(before, &[]).await;
    assert_ne!(undisturbed, [] as [String; 0]);
    assert_eq!(restart_statements(before, in_deploy).await, undisturbed);
}

#[tokio::test(start_paused = true)]
async fn the_deploy_is_not_blamed_for_a_foreign_rollout_undo() {
    assert_deploy_is_not_blamed(&[Hotfix.on(STRANGER)], &[RolloutUndo.on(STRANGER)]).await;
}

#[tokio::test(start_paused = true)]
async fn the_deploy_is_not_blamed_for_a_foreign_run() {
    assert_deploy_is_not_blamed(&[PausedRun.on(STRANGER)], &[AdoptedRun.on(STRANGER)]).await;
}

#[tokio::test(start_paused = true)]
async fn the_deploy_is_not_blamed_for_a_scale_down() {
    assert_deploy_is_not_blamed(&[Scale(3).on(WEB)], &[Scale(2).on(WEB), Scale(1).on(NEIGHBOR)]).await;
}

#[tokio::test(start_paused = true)]
async fn allow_lifts_the_refusal_of_a_rejected_value_on_main() {
    let mut teams = Teams::start(1, PLAIN).await;
    teams.second.act(&[PushRejected.on(NEIGHBOR)]).await;
    teams.propose(&[WEB], Key::CpuRequest, CUT_CPU);
    teams.validate(CUT_CPU).await;
    teams.expect(ADOPT, REFUSED).await;

    teams.second.allow(NEIGHBOR).await;
    teams.expect(ADOPT, 0).await;
}

#[tokio::test(start_paused = true)]
async fn the_refusal_of_a_rejected_value_on_main_is_foreseen() {
    let mut teams = Teams::with_branch(SYNCED, RAISED_CPU, &[PushRejected.on(DISTANT)]).await;
    teams.expect_foreseen_refusal(DISTANT).await;
}

#[tokio::test(start_paused = true)]
async fn the_refusal_of_a_lost_increase_on_pods_is_foreseen() {
    let mut teams = Teams::start(1, PLAIN).await;
    teams.second.act(&[Push.on(NEIGHBOR), Rescue.on(NEIGHBOR)]).await;
    teams.propose(&[WEB], Key::CpuRequest, RAISED_CPU);
    teams.expect_foreseen_refusal(NEIGHBOR).await;
}

#[tokio::test(start_paused = true)]
async fn the_refusal_of_a_branch_that_takes_a_foreign_hotfix_away_is_foreseen() {
    let mut teams = Teams::with_branch(PLAIN, RAISED_CPU, &[Hotfix.on(DISTANT)]).await;
    teams.propose_image(DISTANT);
    teams.expect_foreseen_refusal(DISTANT).await;
}

/// Each record is in a namespace of its own, and its workload comes from another repository.
async fn requests_of_adopt(foreign_records: usize) -> usize {
    let mut teams = Teams::with_branch(PLAIN, CUT_CPU, &[]).await;
    for number in 0..foreign_records {
        let workload = Workload { namespace: format!("tenant-{number}").leak(), name: "worker" };
        teams.site.create(workload).await;
        teams.site.world.settle().await;
        teams.second.act(&[Trial.on(workload)]).await;
    }

    teams.expect(ROLLOUT, 0).await;
    teams.expect(&format!("adopt {}", WEB.arguments()), 0).await;
    teams.requests.len()
}

#[tokio::test(start_paused = true)]
#[ignore = "slow: runs the whole loop at two sizes"]
async fn the_requests_of_adopt_do_not_grow_with_foreign_records() {
    /// The renewals of watches and of the Lease depend on how long git takes.
    const TOLERANCE: usize = 9;

    let alone = requests_of_adopt(0).await;
    let among_others = requests_of_adopt(20).await;
    assert!(among_others <= alone + TOLERANCE, "{alone} requests become {among_others}");
}
