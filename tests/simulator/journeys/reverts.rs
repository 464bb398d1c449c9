//! `commit --revert` takes back the values of a pull request, however it was merged, and leaves those of others.

use insta::assert_snapshot;
use rstest::rstest;

use super::cluster::{CPU, RESOURCES, deployment, web};
use super::journey::Journey;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Method {
    Merge,
    Squash,
    Rebase,
    FastForward,
}

/// What main receives while the pull request is open.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Meanwhile {
    Nothing,
    Release,
    Hotfix,
    Proposal,
}

/// The pushed branch `resize` lowers `api` and `web` in one commit each. The clone is left on main.
async fn with_pull_request(meanwhile: Meanwhile) -> Journey {
    let mut journey = Journey::in_clone(&[web(), deployment("api", 1), deployment("db", 1)]).await;
    journey.propose("resize", &["api requests.cpu=50m", "web requests.cpu=50m"]).await;

    match meanwhile {
        Meanwhile::Nothing => return journey,
        Meanwhile::Release => journey.edit("web.yaml", "team: shop", "team: shop, release: v2"),
        Meanwhile::Hotfix => journey.edit("db.yaml", "memory: 128Mi", "memory: 1Gi"),
        Meanwhile::Proposal => {
            journey.propose("other", &["db requests.cpu=80m"]).await;
            journey.shop.git("merge --no-ff --no-edit other");
        }
    }
    journey.shop.git("commit --all --allow-empty -m Meanwhile");
    journey.shop.git("push origin main");
    journey
}

impl Journey {
    async fn propose(&mut self, branch: &str, entries: &[&str]) {
        self.shop.git(&format!("switch -c {branch}"));
        self.recommend(entries);
        self.json("commit -f shop.yaml --yes").await;
        self.shop.git("push origin HEAD");
        self.shop.git("switch main");
    }

    fn update_branch(&self, flags: &str) {
        for line in ["switch resize", &format!("merge {flags} main"), "push origin resize", "switch main"] {
            self.shop.git(line);
        }
    }

    /// Returns the argument of `--revert` that the manual asks for.
    fn merge_branch(&self, method: Method, is_updated: bool) -> String {
        let before = self.head();
        // A branch can be fast-forwarded only after an update or a rebase.
        let needs_rebase = method == Method::Rebase || (method == Method::FastForward && !is_updated);
        let lines: &[&str] = match method {
            Method::Merge => &["merge --no-ff --no-edit resize"],
            Method::Squash => &["merge --squash resize", "commit --no-edit"],
            _ if needs_rebase => &["switch --detach resize", "rebase main", "switch -C main"],
            Method::Rebase | Method::FastForward => &["merge --ff-only resize"],
        };
        for line in lines.iter().chain(&["push origin main"]) {
            self.shop.git(line);
        }

        let ends_with_merge = self.shop.git("log -1 --format=%P").contains(' ');
        if ends_with_merge || method == Method::Squash {
            return self.head();
        }
        let commits = self.shop.git(&format!("rev-list --reverse {before}..main"));
        format!("{}^..{}", commits.lines().next().unwrap(), self.head())
    }

    fn head(&self) -> String {
        self.shop.git("rev-parse HEAD").trim().to_owned()
    }

    fn start_undo(&mut self) {
        self.clone_again("--branch main");
        self.git("switch -c undo");
    }

    /// Whether the checkout has the files of that commit.
    fn has_files_of(&self, commit: &str) -> bool {
        self.shop.git(&format!("diff {commit} HEAD")).is_empty()
    }
}

/// The arguments of the first `commit --revert` in a screen.
fn offered_revert(screen: &str) -> String {
    let words = screen.split_whitespace().skip_while(|word| *word != "--revert");
    format!("commit --revert {} --yes", words.skip(1).find(|word| *word != "\\").expect(screen))
}

#[rstest]
#[tokio::test(start_paused = true)]
async fn a_revert_restores_exactly_the_values_of_the_pull_request(
    #[values(Method::Merge, Method::Squash, Method::Rebase, Method::FastForward)] method: Method,
    #[values(false, true)] is_updated: bool,
    #[values(Meanwhile::Nothing, Meanwhile::Release, Meanwhile::Hotfix, Meanwhile::Proposal)] meanwhile: Meanwhile,
) {
    let mut journey = with_pull_request(meanwhile).await;
    let without_pull_request = journey.head();
    if is_updated {
        journey.update_branch("--no-edit");
    }
    let commits = journey.merge_branch(method, is_updated);
    journey.start_undo();

    journey.kapr(&format!("commit --revert {commits} --yes"), 0).await;
    assert!(journey.has_files_of(&without_pull_request), "{}", journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn rollback_and_revert_print_one_recipe_for_an_updated_branch() {
    let mut journey = with_pull_request(Meanwhile::Hotfix).await;
    let without_pull_request = journey.head();
    journey.update_branch("--no-edit");
    journey.merge_branch(Method::FastForward, true);
    journey.clone_again("--branch resize");

    let rollback = journey.kapr("rollback --from git", 0).await;
    journey.git("switch --no-track -c undo origin/main");
    journey.kapr(&offered_revert(&rollback.screen), 0).await;
    assert!(journey.has_files_of(&without_pull_request));
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn rollback_leaves_out_a_hotfix_that_its_clone_has_seen_only_in_an_update() {
    let mut journey = with_pull_request(Meanwhile::Nothing).await;
    journey.edit("db.yaml", "memory: 128Mi", "memory: 1Gi");
    journey.shop.git("commit --all -m Hotfix");
    let without_pull_request = journey.head();
    journey.update_branch("--no-edit");
    journey.merge_branch(Method::FastForward, true);
    journey.shop.git("switch resize");

    let rollback = journey.kapr("rollback --from git", 0).await;
    journey.git("switch --no-track -c undo origin/main");
    journey.kapr(&offered_revert(&rollback.screen), 0).await;
    assert!(journey.has_files_of(&without_pull_request));
}

#[tokio::test(start_paused = true)]
async fn a_branch_with_other_commits_is_not_pushed_to_main() {
    let mut journey = with_pull_request(Meanwhile::Nothing).await;
    let merge = journey.merge_branch(Method::Merge, false);
    journey.start_undo();
    journey.edit("db.yaml", "team: shop", "team: data");
    journey.git("commit --all -m Unreviewed");

    journey.kapr(&format!("commit --revert {merge} --yes"), 0).await;
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn a_range_of_commits_leaves_out_what_an_update_has_brought() {
    let mut journey = with_pull_request(Meanwhile::Hotfix).await;
    let without_pull_request = journey.head();
    journey.update_branch("--no-edit");
    journey.merge_branch(Method::FastForward, true);
    journey.start_undo();

    journey.kapr("commit --revert HEAD~2^..HEAD --yes", 0).await;
    assert!(journey.has_files_of(&without_pull_request));
    assert_snapshot!(journey.transcript());
}

#[rstest]
#[case::subject_of_the_ci_script("-m 'chore: Merge main into resize'", 0)]
#[case::subject_of_its_own("-m 'Catch up'", 7)]
#[tokio::test(start_paused = true)]
async fn a_range_never_takes_back_the_hotfix_of_an_update(#[case] flags: &str, #[case] code: u8) {
    let mut journey = with_pull_request(Meanwhile::Hotfix).await;
    let without_pull_request = journey.head();
    journey.update_branch(flags);
    journey.merge_branch(Method::FastForward, true);
    journey.start_undo();

    let ended = journey.kapr("commit --revert HEAD~2^..HEAD --yes", code).await;
    if code != 0 {
        journey.kapr(&offered_revert(&ended.screen), 0).await;
    }
    assert!(journey.has_files_of(&without_pull_request));
}

#[tokio::test(start_paused = true)]
async fn an_update_with_a_subject_of_its_own_is_refused_with_both_ranges() {
    let mut journey = with_pull_request(Meanwhile::Hotfix).await;
    let without_pull_request = journey.head();
    journey.update_branch("-m 'Catch up'");
    journey.merge_branch(Method::FastForward, true);
    journey.start_undo();

    let refusal = journey.kapr("commit --revert HEAD --yes", 7).await;
    journey.kapr(&offered_revert(&refusal.screen), 0).await;
    assert!(journey.has_files_of(&without_pull_request));
    assert_snapshot!(journey.transcript());
}

#[rstest]
#[case::subject_of_git("--no-edit", 0)]
#[case::subject_of_its_own("-m Release", 7)]
#[tokio::test(start_paused = true)]
async fn a_handwritten_branch_is_reverted_although_main_has_received_a_proposal(#[case] flags: &str, #[case] code: u8) {
    let mut journey = with_pull_request(Meanwhile::Nothing).await;
    journey.shop.git("switch -c by-hand");
    journey.edit("db.yaml", "cpu: 100m", "cpu: 70m");
    journey.push_all();
    journey.shop.git("switch main");
    journey.merge_branch(Method::Merge, false);
    journey.shop.git(&format!("merge --no-ff {flags} by-hand"));
    journey.shop.git("push origin main");
    journey.start_undo();

    journey.kapr("commit --revert HEAD --yes", code).await;
    assert_eq!(journey.committed_cpu("db"), if code == 0 { "100m" } else { "70m" });
    assert_eq!(journey.committed_cpu("web"), "50m");
}

#[tokio::test(start_paused = true)]
async fn the_last_commit_of_a_rebased_proposal_gets_the_whole_range() {
    let mut journey = with_pull_request(Meanwhile::Proposal).await;
    let without_pull_request = journey.head();
    journey.merge_branch(Method::Rebase, false);
    journey.start_undo();

    let partial = journey.kapr("commit --revert HEAD --yes", 0).await;
    journey.kapr(&offered_revert(&partial.screen), 0).await;
    assert!(journey.has_files_of(&without_pull_request));
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn a_revert_removes_the_first_requests_of_a_workload() {
    let without_requests = web().replace(&format!("        resources: {RESOURCES}\n"), "");
    let mut journey = Journey::in_clone(std::slice::from_ref(&without_requests)).await;
    journey.propose("resize", &["web requests.cpu=50m"]).await;
    journey.merge_branch(Method::Merge, false);
    journey.apply("main is deployed", &journey.read("web.yaml")).await;
    assert_eq!(journey.template("web", CPU), "50m");
    journey.start_undo();

    journey.kapr("commit --revert HEAD", 0).await;
    assert_eq!(journey.read("web.yaml"), without_requests);
    assert_snapshot!(journey.transcript());
}
