//! Pins the markers in commit messages, `run N (REVISION)` and `Undoes run N (REVISION)`, and the revisions in them.

use regex::Regex;
use rstest::rstest;

use super::{ROLL_BACK_WEB, assert_file_has, assert_says, roll_out, team};
use crate::world::Shop;

const COMMIT: &str = "commit --yes";
const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures");

const HAD_VALUES: &str = "the values of run 1 were committed";
const HAD_UNDO: &str = "the values from before run 1 were committed";

async fn validated_at_50m() -> Shop {
    let shop = team().start().await;
    roll_out(&shop, "requests.cpu=50m").await;
    shop
}

/// Commits a change of the file that leaves its values alone.
fn comment(shop: &Shop, message: &str) {
    shop.write("web.yaml", &(shop.read("web.yaml") + "# a comment\n"));
    shop.git(&format!("commit --all --message {}", shlex::try_quote(message).unwrap()));
}

/// Replaces the last commit by one that has only its marker, which must begin with `words`.
fn keep_only_marker(shop: &Shop, words: &str) {
    let message = shop.git("log -1 --format=%B");
    let marker =
        Regex::new(&format!(r"(?m)^{words} run 1 \([0-9a-f]{{10}}\)")).unwrap().find(&message).expect(&message);

    shop.git("reset --hard HEAD~");
    comment(shop, &format!("Squashed\n\n{}.", marker.as_str()));
}

#[tokio::test(start_paused = true)]
async fn the_marker_of_a_run_is_written_and_read() {
    let shop = validated_at_50m().await;
    shop.kapr(COMMIT).await.succeeds();

    keep_only_marker(&shop, "Validated by");
    assert_says(&shop.kapr(COMMIT).await.succeeds(), &[HAD_VALUES]);
}

#[tokio::test(start_paused = true)]
async fn the_marker_of_an_undo_is_written_and_read() {
    let shop = validated_at_50m().await;
    for line in [COMMIT, ROLL_BACK_WEB, COMMIT] {
        shop.kapr(line).await.succeeds();
    }
    assert_file_has(&shop, "web", "100m");

    keep_only_marker(&shop, "Undoes");
    assert_says(&shop.kapr(COMMIT).await.succeeds(), &[HAD_UNDO]);
}

#[rstest]
#[tokio::test(start_paused = true)]
async fn the_markers_of_an_earlier_version_are_read(
    #[values("0.4.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0", "0.9.0", "0.10.0", "0.11.0")] version: &str,
) {
    let shop = validated_at_50m().await;
    comment(&shop, &shop.read(&format!("{FIXTURES}/{version}/validated.txt")));
    assert_says(&shop.kapr(COMMIT).await.succeeds(), &[HAD_VALUES]);

    shop.edit("web.yaml", "100m", "50m");
    shop.git("commit --all --message='By hand'");
    shop.kapr(ROLL_BACK_WEB).await.succeeds();
    comment(&shop, &shop.read(&format!("{FIXTURES}/{version}/undone.txt")));
    assert_says(&shop.kapr(COMMIT).await.succeeds(), &[HAD_UNDO]);
}

#[tokio::test(start_paused = true)]
async fn the_recommendations_of_version_0_4_have_the_same_revisions() {
    let shop = team().start().await;
    let output = shop.kapr(&format!("revision -n shop -f '{FIXTURES}/0.4.0/recommendations.yaml'")).await.succeeds();

    let revisions = output.stdout.split_whitespace().step_by(3).collect::<Vec<_>>();
    assert_eq!(revisions, ["305d2c3ff7", "b574a55cbe", "8171452e1e"]);
}
