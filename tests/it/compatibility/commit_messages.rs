//! Pins the markers in commit messages: `run N (REVISION)` and `Undoes run N (REVISION)`.

use regex::Regex;
use rstest::rstest;

use crate::binary::repository::Shop;

/// The revision in the last commit's marker, which must be preceded by `words`.
fn revision_after(shop: &Shop, words: &str) -> String {
    let message = shop.git("log -1 --format=%B");
    let marker = Regex::new(&format!(r"(?m)^{words} run 1 \(([0-9a-f]{{10}})\)")).unwrap();
    marker.captures(&message).expect(&message)[1].to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_marker_of_a_run_is_written_and_read() {
    let shop = Shop::start().await;
    shop.roll_out("50m");
    shop.kapr("commit --yes", 0);
    let revision = revision_after(&shop, "Validated by");
    // Only the message says that git has had the values.
    shop.git("reset --quiet --hard HEAD~");
    shop.comment(&format!("Squashed\n\nValidated by run 1 ({revision}) on 1 pod"));
    assert!(shop.kapr("commit --yes", 0).contains("the values of run 1 were committed"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_marker_of_an_undo_is_written_and_read() {
    let shop = Shop::start().await;
    shop.roll_out("50m");
    shop.kapr("commit --yes", 0);
    shop.kapr("rollback deployment/web --yes", 0);
    shop.kapr("commit --yes", 0);
    assert!(shop.has("100m"));
    let revision = revision_after(&shop, "Undoes");
    shop.git("reset --quiet --hard HEAD~");
    shop.comment(&format!("Squashed\n\nUndoes run 1 ({revision})."));
    assert!(shop.kapr("commit --yes", 0).contains("the values from before run 1 were committed"));
}

#[rstest]
#[tokio::test(flavor = "multi_thread")]
async fn the_markers_of_an_earlier_version_are_read(
    #[values("0.5.0", "0.6.0", "0.7.0", "0.8.0", "0.9.0", "0.10.0")] version: &str,
) {
    let folder = format!("{}/tests/fixtures/{version}", env!("CARGO_MANIFEST_DIR"));
    let fixture = |name: &str| std::fs::read_to_string(format!("{folder}/{name}")).unwrap();

    let shop = Shop::start().await;
    shop.roll_out("50m");
    shop.comment(&fixture("validated.txt"));
    assert!(shop.kapr("commit --yes", 0).contains("the values of run 1 were committed"));
    shop.edit("50m", "By hand");
    shop.kapr("rollback deployment/web --yes", 0);
    shop.comment(&fixture("undone.txt"));
    assert!(shop.kapr("commit --yes", 0).contains("the values from before run 1 were committed"));
}
