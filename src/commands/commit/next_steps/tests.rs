//! The steps for each kind of checkout and deploy.

use rstest::rstest;

use super::*;
use crate::core::model::workload::WorkloadKind;

/// The steps for `deployment/web` in each of the namespaces, in the work tree `/src/shop`.
fn steps(current_dir: &str, branch: Option<&str>, deploy: &DeployMethod, namespaces: &[&str]) -> Vec<String> {
    steps_in(&checkout(current_dir, branch), deploy, namespaces)
}

fn checkout(current_dir: &str, branch: Option<&str>) -> CommitBranch {
    CommitBranch {
        tree: WorkTree {
            root: "/src/shop".into(),
            current_dir: current_dir.into(),
            can_be_github: true,
            remote: "origin".to_owned(),
            flags: ConnectionFlags::default(),
        },
        files: None,
        is_readable: false,
        has_only_reverts: false,
        branch: branch.map(str::to_owned),
        default_branch: Some("main".to_owned()),
        branches: vec!["main".to_owned(), "prod".to_owned()],
        has_remote: true,
    }
}

fn steps_in(checkout: &CommitBranch, deploy: &DeployMethod, namespaces: &[&str]) -> Vec<String> {
    let workload = |namespace: &&str| WorkloadRef {
        kind: WorkloadKind::Deployment,
        namespace: (*namespace).into(),
        name: "web".into(),
    };
    let workloads = namespaces.iter().map(workload).collect::<Vec<_>>();
    let items = workloads.iter().map(|workload| CommittedWorkload {
        workload,
        commit: "0a1b",
        deploy,
        health_check: None,
        needs_adopt: true,
        needs_new_pods: false,
        was_reviewed: false,
        is_revert: false,
        proposed: None,
        eviction: None,
    });
    checkout.next_steps(&items.collect::<Vec<_>>()).lines().map(|line| line["next  ".len()..].to_owned()).collect()
}

fn sync(revision: &str) -> DeployMethod {
    DeployMethod::Sync([revision.to_owned()].into())
}

#[rstest]
#[case::default_branch(Some("main"), HEAD, "kubectl kapr adopt deployment/web -n shop -- git push")]
#[case::synced_branch(Some("prod"), "prod", "kubectl kapr adopt deployment/web -n shop -- git push")]
#[case::default_branch_that_is_not_synced(Some("main"), "prod", "git push -u origin main")]
#[case::topic_branch(Some("a;b"), HEAD, "git push -u origin 'a;b'")]
#[case::detached(None, HEAD, "git push origin HEAD:refs/heads/kapr-0a1b")]
fn only_a_synced_branch_is_deployed_by_a_push(#[case] branch: Option<&str>, #[case] synced: &str, #[case] want: &str) {
    assert_eq!(steps("/src/shop", branch, &sync(synced), &["shop"])[0], want);
}

#[rstest]
fn nothing_is_pushed_without_a_remote(#[values(Some("main"), Some("resize"), None)] branch: Option<&str>) {
    let checkout = CommitBranch { has_remote: false, ..checkout("/src/shop", branch) };
    let want = [
        "the repository has no remote, so the commits are only local",
        "kubectl kapr adopt deployment/web -n shop -- YOUR_DEPLOY_COMMAND",
    ];
    assert_eq!(steps_in(&checkout, &DeployMethod::Unknown, &["shop"])[..2], want);
}

#[test]
fn a_pull_request_is_merged_in_the_work_tree() {
    let want = [
        "git -C ./shop push -u origin resize",
        "open a pull request against prod, which the cluster syncs",
        "once its pull request is approved:",
        "git -C ./shop switch resize && git -C ./shop pull --ff-only",
        "kubectl kapr adopt deployment/web -n shop -- sh -c 'cd ./shop && gh pr merge resize --merge \
             --match-head-commit \"$(git rev-parse HEAD)\"'",
        "git -C ./shop switch prod && git -C ./shop pull --ff-only",
    ];
    assert_eq!(steps("/src", Some("resize"), &sync("prod"), &["shop"])[..6], want);
}

#[test]
fn all_namespaces_are_held_around_the_users_own_command() {
    let want = ["git -C /src/shop push", "kubectl kapr adopt a/deployment/web b/deployment/web -- YOUR_DEPLOY_COMMAND"];
    assert_eq!(steps("/src/shop/docs", Some("main"), &DeployMethod::Unknown, &["a", "b"])[..2], want);
}

#[test]
fn a_workload_that_syncs_a_tag_is_held() {
    let steps = steps("/src/shop", Some("main"), &sync("v1.4.0"), &["shop"]);
    let hold = "  kubectl kapr adopt deployment/web -n shop --hold";
    assert_eq!(
        [&steps[0], &steps[2], &steps[4]],
        ["git push", hold, "  make the cluster sync the commit; it syncs v1.4.0"]
    );
}

#[test]
fn a_push_deploys_only_the_workloads_that_sync_its_branch() {
    let workload =
        |name: &str| WorkloadRef { kind: WorkloadKind::Deployment, namespace: "shop".into(), name: name.into() };
    let (web, api, main, prod) = (workload("web"), workload("api"), sync("main"), sync("prod"));
    let items = [(&web, &main), (&api, &prod)].map(|(workload, deploy)| CommittedWorkload {
        workload,
        commit: "0a1b",
        deploy,
        health_check: None,
        needs_adopt: true,
        needs_new_pods: false,
        was_reviewed: false,
        is_revert: false,
        proposed: None,
        eviction: None,
    });
    let steps = checkout("/src/shop", Some("main")).next_steps(&items);
    assert!(steps.starts_with("next  kubectl kapr adopt deployment/web -n shop -- git push\n"), "{steps}");
    assert!(steps.contains("adopt deployment/api -n shop --hold\n") && steps.ends_with("it syncs prod\n"), "{steps}");
}

#[rstest]
#[case::the_same(&["a", "b"], "-f values.yaml")]
#[case::fewer(&["a"], "deployment/web -n a -f values.yaml")]
#[case::others(&["a", "c"], "a/deployment/web c/deployment/web")]
fn a_file_stands_only_for_exactly_its_workloads(#[case] committed: &[&str], #[case] selection: &str) {
    let workloads = ["a", "b"].map(|namespace| WorkloadRef {
        kind: WorkloadKind::Deployment,
        namespace: namespace.into(),
        name: "web".into(),
    });
    let files = Files { flags: " -f values.yaml".to_owned(), workloads: workloads.into() };
    let checkout = CommitBranch { files: Some(files), ..checkout("/src/shop", Some("main")) };
    assert_eq!(steps_in(&checkout, &sync(HEAD), committed), [format!("kubectl kapr adopt {selection} -- git push")]);
}

#[rstest]
#[case::github(true, &[
    "kubectl kapr adopt -n shop --from git -- sh -c 'gh pr merge resize --squash --match-head-commit \"$(git rev-parse HEAD)\" && \
     git switch main && git pull --ff-only && YOUR_DEPLOY_COMMAND'",
])]
#[case::another_forge(false, &["kubectl kapr adopt -n shop --from git -- YOUR_DEPLOY_COMMAND"])]
fn what_nothing_syncs_is_deployed_from_the_result_of_the_merge(#[case] can_be_github: bool, #[case] want: &[&str]) {
    let mut checkout = CommitBranch { is_readable: true, ..checkout("/src/shop", Some("resize")) };
    checkout.tree.can_be_github = can_be_github;

    let steps = steps_in(&checkout, &DeployMethod::Unknown, &["shop"]);
    assert_eq!(steps[5..6], *want);
}

#[rstest]
#[case::short(2, "--from git -- gh")]
#[case::long(60, "--from git --hold-timeout 70m -- gh")]
fn a_hold_outlasts_the_health_check_of_flux(#[case] minutes: u64, #[case] want: &str) {
    let workload = WorkloadRef { kind: WorkloadKind::Deployment, namespace: "shop".into(), name: "web".into() };
    let item = CommittedWorkload {
        workload: &workload,
        commit: "0a1b",
        deploy: &sync(HEAD),
        health_check: Some(Duration::from_mins(minutes)),
        needs_adopt: true,
        needs_new_pods: false,
        was_reviewed: false,
        is_revert: false,
        proposed: None,
        eviction: None,
    };
    let steps = CommitBranch { is_readable: true, ..checkout("/src/shop", Some("resize")) }.next_steps(&[item]);
    assert!(steps.contains(want), "{steps}");
}
