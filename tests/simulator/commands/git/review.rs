//! The pull request path: `commit -f`, and the check of `adopt -f`.

use rstest::rstest;

use super::{PACE, PROPOSE, ROLL_BACK_WEB, adopt, assert_file_has, assert_says, roll_out, roll_out_branch, team};

#[tokio::test(start_paused = true)]
async fn failed_values_are_found_without_their_commit_in_a_shallow_clone() {
    let mut shop = team().start().await;
    shop.recommend(&["web requests.cpu=50m"]);
    shop.git("switch --create resize");
    shop.kapr(PROPOSE).await.succeeds();
    shop.git("commit --allow-empty --message=Later");
    shop.git("push origin HEAD");

    shop.clone_again("--depth=1 --branch=resize");
    shop.recommend(&["web requests.cpu=50m"]);
    shop.kapr(&format!("rollout -f shop.yaml {PACE}")).await.succeeds();
    shop.kapr(ROLL_BACK_WEB).await.succeeds();

    adopt(&shop, "-f shop.yaml").await.exits_with(7);
    assert_says(&shop.kapr("commit --dry-run").await.succeeds(), &["git fetch --unshallow"]);
    shop.kapr(PROPOSE).await.succeeds();
    assert_file_has(&shop, "web", "100m");
}

#[rstest]
#[tokio::test(start_paused = true)]
async fn a_reviewer_may_lower_a_raise_after_its_canary(#[values("-f shop.yaml", "-n shop --from git")] source: &str) {
    let shop = team().start().await;
    shop.recommend(&["web requests.cpu=300m"]);
    shop.git("switch --create resize");
    shop.kapr(PROPOSE).await.succeeds();
    shop.kapr(&format!("rollout {source} {PACE}")).await.succeeds();

    shop.edit("web.yaml", "300m", "200m");
    shop.git("commit --all --message=Suggestion");
    roll_out_branch(&shop, "").await.succeeds();
}

/// The template has 100m. Each proposal is a commit of its own, and then the file no longer lists `web`.
#[rstest]
#[case::validated_value(Some("80m"), &["50m"], "80m")]
#[case::replaced_value_was_only_proposed(None, &["70m", "50m"], "100m")]
#[tokio::test(start_paused = true)]
async fn a_dropped_proposal_returns_to_a_proven_value(
    #[case] validated: Option<&str>,
    #[case] proposals: &[&str],
    #[case] want: &str,
) {
    let shop = team().start().await;
    if let Some(cpu) = validated {
        roll_out(&shop, &format!("requests.cpu={cpu}")).await;
    }
    shop.git("switch --create resize");
    for cpu in proposals {
        shop.recommend(&[&format!("web requests.cpu={cpu}")]);
        shop.kapr(PROPOSE).await.succeeds();
    }

    shop.recommend(&["api requests.cpu=60m"]);
    shop.kapr(PROPOSE).await.succeeds();
    assert_file_has(&shop, "web", want);
}

#[tokio::test(start_paused = true)]
async fn without_an_owner_the_next_steps_read_the_branch_and_deploy_the_merge() {
    let shop = team().start().await;
    shop.recommend(&["web requests.cpu=50m"]);
    shop.git("switch --create resize");

    let commit = shop.launch().reading(&shop.read("shop.yaml")).spawn("commit -f - --yes");
    let steps = "git pull --ff-only kubectl kapr rollout -n shop --from git --verify --keep-going \
                 kubectl kapr adopt -n shop --from git -- YOUR_DEPLOY_COMMAND";
    let output = commit.end().await.succeeds();
    assert_says(&output, &[steps]);
    assert!(!output.stdout.contains("git pull"), "{output:?}");
}
