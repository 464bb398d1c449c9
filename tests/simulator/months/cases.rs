//! Single situations of the second month, with their exact results. `ash` is a Deployment, and `birch` a StatefulSet.

use std::time::Duration;

use super::steps::{Layout, Months, Step, Verb};
use super::{HOLD, PACE, Ran, Simulation};

const ASH: usize = 0;
const BIRCH: usize = 1;

impl Simulation {
    /// Two workloads under GitOps, after these steps.
    async fn after(steps: &[Step]) -> Self {
        Self::with_layout(Layout::default(), steps).await
    }

    async fn with_layout(layout: Layout, steps: &[Step]) -> Self {
        let mut simulation = Self::start(&Months {
            seed: 1,
            is_gitops: true,
            replicas: vec![1, 1],
            layout,
            undone: None,
            steps: Vec::new(),
        })
        .await;
        simulation.then(steps).await;
        simulation
    }

    async fn then(&mut self, steps: &[Step]) {
        for step in steps {
            Box::pin(self.take(step)).await;
        }
        assert_eq!(self.verdict.violations, [], "{:#?}", self.verdict.trace);
    }

    /// The output of a command with this exit code, without line breaks.
    async fn expect(&mut self, line: &str, code: u8) -> String {
        let Ran { exit_code, output, .. } = Box::pin(self.run(line, None)).await;
        assert_eq!(exit_code, Some(code), "{line}: {output:?}");
        format!("{} {}", output.stdout, output.stderr).split_whitespace().collect::<Vec<_>>().join(" ")
    }

    /// The CPU request of `app` in git, the template and the pods.
    fn cpu(&self, workload: usize) -> String {
        let state = &self.world.states()[workload];
        [&state.git, &state.template]
            .into_iter()
            .chain(&state.pods)
            .map(|values| values[0].as_str())
            .collect::<Vec<_>>()
            .join(" ")
    }
}

const fn kapr(verb: Verb) -> Step {
    Step::Kapr(verb, None)
}

fn cpu_file(values: &[(usize, u32)]) -> Step {
    Step::Recommend(values.iter().map(|(workload, millicores)| (*workload, vec![(0, *millicores)])).collect())
}

/// Both workloads have 50m in git, the template and the pods.
async fn right_sized() -> Simulation {
    Simulation::after(&[
        cpu_file(&[(ASH, 50), (BIRCH, 50)]),
        kapr(Verb::Rollout),
        kapr(Verb::Commit),
        kapr(Verb::Deploy),
    ])
    .await
}

#[tokio::test(start_paused = true)]
async fn the_undo_is_rollback_commit_and_adopt() {
    let mut team = right_sized().await;
    let text = team.expect("rollback deployment/ash --yes", 0).await;
    assert!(
        text.contains("kapr commit deployment/ash") && text.contains("kapr adopt deployment/ash -n shop -- git push"),
        "{text}"
    );
    assert_eq!(text.matches("template").count(), 1, "{text}");
    team.expect("status --exit-code", 10).await;
    assert!(team.expect("commit --yes", 0).await.contains("Restore resources of deployment/ash"));
    assert!(
        team.expect("adopt deployment/ash --yes --hold --hold-timeout 10s", 5).await.contains("run adopt again now")
    );
    team.expect("status --exit-code", 10).await;
    team.expect(&format!("adopt -f - --yes {HOLD}"), 0).await;
    team.expect("status --exit-code", 0).await;
    assert_eq!([team.cpu(ASH), team.cpu(BIRCH)], ["100m 100m 100m", "50m 50m 50m"]);
}

#[tokio::test(start_paused = true)]
async fn a_rollback_by_file_says_how_to_restore_git() {
    let text = right_sized().await.expect("rollback -f - --yes", 0).await;
    assert!(text.contains("kapr commit deployment/ash statefulset/birch -n shop"), "{text}");
    assert!(text.contains("app: cpu 50m→100m") && text.matches("the template still has").count() == 1, "{text}");
}

#[tokio::test(start_paused = true)]
async fn adopting_several_workloads_gives_each_caveat_once() {
    let mut team =
        Simulation::after(&[cpu_file(&[(ASH, 50), (BIRCH, 50)]), kapr(Verb::Rollout), kapr(Verb::Commit)]).await;
    let text = team.expect(&format!("adopt -f - --yes -o wide {HOLD}"), 0).await;
    for caveat in ["one pod", "not checked: metrics, startup", "no revision was created"] {
        assert_eq!(text.matches(caveat).count(), 1, "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_a_dead_process_does_not_shorten_a_hold() {
    let steps = [cpu_file(&[(BIRCH, 50)]), Step::Kapr(Verb::Rollout, Some(7)), kapr(Verb::Commit)];
    let Ran { exit_code, output, .. } =
        Simulation::after(&steps).await.run(&format!("adopt -f - --yes -o json {HOLD}"), None).await;
    assert!(exit_code == Some(0) && output.stdout.contains("\"Holder\""), "{output:?}");
}

#[tokio::test(start_paused = true)]
async fn a_rollback_by_file_leaves_the_run_of_another_file_alone() {
    let mut team = right_sized().await;
    team.then(&[cpu_file(&[(ASH, 40)]), kapr(Verb::Rollout), cpu_file(&[(ASH, 40), (BIRCH, 40)])]).await;
    let text = team.expect("rollback -f - --yes", 0).await;
    assert!(text.contains("statefulset/birch") && text.contains("left alone"), "{text}");
    assert_eq!([team.cpu(ASH), team.cpu(BIRCH)], ["50m 50m 50m"; 2]);
}

#[rstest::rstest]
#[tokio::test(start_paused = true)]
async fn a_revert_stands_unless_the_workload_is_named(
    #[values(kapr(Verb::Deploy), Step::Sync)] deploy: Step,
    #[values(false, true)] is_deployed: bool,
) {
    let steps = [
        cpu_file(&[(ASH, 50)]),
        kapr(Verb::Rollout),
        kapr(Verb::Commit),
        deploy,
        Step::Revert { workload: ASH, is_deployed },
    ];
    let mut team = Simulation::after(&steps).await;
    assert!(team.expect("commit --yes", 0).await.contains("deployment/ash in shop is left out"));
    team.run("commit -f - --yes", None).await;
    assert!(team.cpu(ASH).starts_with("100m"));
    team.expect("commit deployment/ash --yes", 0).await;
    assert!(team.cpu(ASH).starts_with("50m"));
}

#[rstest::rstest]
#[tokio::test(start_paused = true)]
async fn the_revert_of_a_reviewed_commit_stands(#[values(false, true)] is_deployed: bool) {
    let mut team = Simulation::after(&[cpu_file(&[(ASH, 50)])]).await;
    team.world.git(&["switch", "--quiet", "--create", "review"]);
    team.expect("commit -f - --yes", 0).await;
    team.then(&[kapr(Verb::Rollout), Step::Sync]).await;
    team.world.git(&["revert", "--no-edit", "HEAD"]);
    team.then(is_deployed.then_some(Step::Sync).as_slice()).await;
    assert!(team.expect("commit --yes", 0).await.contains("deployment/ash in shop is left out"));
    assert!(team.cpu(ASH).starts_with("100m"));
}

#[tokio::test(start_paused = true)]
async fn a_release_may_repeat_a_value_that_was_rolled_back_before_a_later_run() {
    let mut team = right_sized().await;
    team.then(&[
        kapr(Verb::Rollback),
        cpu_file(&[(ASH, 40)]),
        kapr(Verb::Rollout),
        kapr(Verb::Commit),
        kapr(Verb::Deploy),
    ])
    .await;
    team.then(&[Step::Release { workload: ASH, value: Some((0, 50)), is_broken: false }]).await;
    team.expect("commit --yes", 0).await;
    assert_eq!(team.cpu(ASH), "50m 50m 50m");
}

#[tokio::test(start_paused = true)]
async fn a_release_may_repeat_a_rolled_back_value_that_was_never_committed() {
    let release = Step::Release { workload: ASH, value: Some((0, 500)), is_broken: false };
    let mut team =
        Simulation::after(&[cpu_file(&[(ASH, 500)]), kapr(Verb::Rollout), kapr(Verb::Rollback), release]).await;
    assert!(team.expect("commit --yes", 0).await.contains("since its rollback"));
    assert_eq!(team.cpu(ASH), "500m 500m 500m");
}

#[tokio::test(start_paused = true)]
async fn a_file_is_committed_with_the_values_of_earlier_runs() {
    let memory = Step::Recommend(vec![(ASH, vec![(1, 256)])]);
    let mut team = Simulation::after(&[memory, kapr(Verb::Rollout), cpu_file(&[(ASH, 50)]), kapr(Verb::Rollout)]).await;
    team.expect("commit -f - --yes", 0).await;
    assert_eq!(team.world.states()[ASH].git, ["50m", "256Mi", "100m"]);
}

#[tokio::test(start_paused = true)]
async fn a_rollout_of_the_templates_values_accepts_a_release() {
    let mut team = right_sized().await;
    team.then(&[Step::Release { workload: ASH, value: Some((0, 300)), is_broken: false }]).await;
    let accept = "rollout deployment/ash -n shop --set app=requests.cpu=300m";
    assert!(team.expect("status deployment/ash --exit-code", 10).await.contains(accept));
    team.expect("commit deployment/ash --yes", 7).await;
    team.expect(&format!("{accept} {PACE} --yes"), 0).await;
    team.expect("status --exit-code", 0).await;
    assert!(team.expect(&format!("{accept} {PACE} --yes"), 0).await.contains("unchanged"));
}

#[rstest::rstest]
#[case::after_the_run(false, "300m")]
#[case::before_the_run(true, "50m")]
#[tokio::test(start_paused = true)]
async fn commit_leaves_a_change_in_git_alone_if_it_is_newer(#[case] is_first: bool, #[case] expected: &str) {
    let mut team = Simulation::after(&[cpu_file(&[(ASH, 50)])]).await;
    let change = |team: &mut Simulation| team.release(ASH, &[(0, "300m".to_owned())].into(), false);
    is_first.then(|| change(&mut team));
    team.then(&[kapr(Verb::Rollout)]).await;
    (!is_first).then(|| change(&mut team));
    team.expect("commit --yes", 0).await;
    assert!(team.cpu(ASH).starts_with(expected), "{}", team.cpu(ASH));
}

#[rstest::rstest]
#[tokio::test(start_paused = true)]
async fn inject_leaves_a_release_alone(#[values(false, true)] is_deployed: bool) {
    let mut team = right_sized().await;
    let file = team.world.repository.path().join("ash.json").display().to_string();
    team.release(ASH, &[(0, "100m".to_owned())].into(), false);
    assert!(team.expect(&format!("inject --proven -f {file}"), 0).await.contains("100m -> 50m"));
    team.release(ASH, &[(0, "300m".to_owned())].into(), false);
    team.then(is_deployed.then_some(Step::Sync).as_slice()).await;
    let text = team.expect(&format!("inject --proven -f {file}"), 0).await;
    assert!(text.contains("has changed since run 1") && !text.contains("\"50m\""), "{text}");
}

#[rstest::rstest]
#[case::pending_pod(Step::Release { workload: ASH, value: None, is_broken: true }, 8)]
#[case::zero_replicas(Step::Scale { workload: ASH, replicas: 0 }, 0)]
#[tokio::test(start_paused = true)]
async fn a_workload_with_nothing_to_do_stops_no_other(#[case] event: Step, #[case] exit_code: u8) {
    let mut team = right_sized().await;
    team.then(&[event, cpu_file(&[(ASH, 50), (BIRCH, 40)])]).await;
    team.expect(&format!("rollout -f - {PACE} --yes"), exit_code).await;
    team.expect("commit --yes", 0).await;
    team.expect(&format!("adopt -f - --yes {HOLD}"), 0).await;
    assert_eq!(team.cpu(BIRCH), "40m 40m 40m");
    assert!(team.run(&format!("adopt deployment/ash --yes {HOLD}"), None).await.has_deployed);
}

#[tokio::test(start_paused = true)]
async fn denied_values_stop_no_other_workload_of_a_rerun() {
    let mut team = Simulation::after(&[cpu_file(&[(ASH, 100_000), (BIRCH, 50)])]).await;
    team.expect(&format!("rollout -f - {PACE} --yes"), 3).await;
    assert!(team.expect(&format!("rollout -f - {PACE} --yes"), 8).await.contains("deployment/ash is left out"));
    team.expect("commit --yes", 0).await;
    team.expect(&format!("adopt -f - --yes {HOLD}"), 0).await;
    assert_eq!([team.cpu(ASH), team.cpu(BIRCH)], ["100m 100m 100m", "50m 50m 50m"]);
    for named in ["adopt", "commit", "export"] {
        team.expect(&format!("{named} deployment/ash"), 7).await;
    }
}

#[rstest::rstest]
#[tokio::test(start_paused = true)]
async fn finished_workloads_are_checked_again(#[values("", "--parallel 1")] flags: &str) {
    let mut team = Simulation::after(&[cpu_file(&[(ASH, 50), (BIRCH, 50)])]).await;
    let (world, line) =
        (team.world.clone(), format!("rollout -f - --steps 100% --pause 0s --min-ready 60s --yes {flags}"));
    // The runs take one minute each, and `birch` is the second in both orders.
    team.release(ASH, &[].into(), false);
    let release = async {
        tokio::time::sleep(Duration::from_secs(90)).await;
        world.sync().await;
    };
    let (text, ()) = tokio::join!(team.expect(&line, 8), release);
    assert!(text.contains("since its run ended"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn runs_on_different_containers_add_up() {
    let proxy = Step::Recommend(vec![(ASH, vec![(2, 20)])]);
    let steps = [
        cpu_file(&[(ASH, 50)]),
        kapr(Verb::Rollout),
        proxy,
        kapr(Verb::Rollout),
        kapr(Verb::Commit),
        kapr(Verb::Deploy),
    ];
    let state = Simulation::after(&steps).await.world.states().remove(ASH);
    assert_eq!([state.git.join(" "), state.template.join(" "), state.pods[0].join(" ")], ["50m 128Mi 20m"; 3]);
}

#[tokio::test(start_paused = true)]
async fn a_request_that_follows_its_limit_is_kept_and_undone_without_being_written() {
    let layout = Layout { has_lone_limits: true, ..Layout::default() };
    let cut_and_raise = Step::Recommend(vec![(ASH, vec![(1, 96)]), (BIRCH, vec![(1, 256)])]);
    let mut team = Simulation::with_layout(layout, &[cut_and_raise]).await;
    let pods = team.world.pod_uids();
    for (verb, limits) in [(Verb::Rollout, ["96Mi", "256Mi"]), (Verb::Rollback, ["128Mi", "128Mi"])] {
        team.then(&[kapr(verb), kapr(Verb::Commit)]).await;
        team.expect(&format!("adopt -f - --yes {HOLD}"), 0).await;
        team.then(&[kapr(Verb::Commit)]).await;
        team.expect("status --exit-code", 0).await;
        assert_eq!(team.world.pod_uids(), pods);
        for workload in [ASH, BIRCH] {
            assert_eq!(team.world.states()[workload].template[1], limits[workload]);
            assert_eq!(team.world.detached_request(workload), None);
        }
    }
}
