//! `commit` in a clone that may lack the deployed commit.

use serde_json::Value;

use super::process::TestDir;
use super::repository::{Tree, commit, manifest, validated_cluster};

/// The only item of a dry run with these flags.
fn planned_item(workdir: &TestDir, tree: &Tree, flags: &[&str]) -> Value {
    let done = commit(workdir, &tree.root, &[&["--dry-run", "--strict", "-o", "json"], flags].concat());
    assert_eq!(done.code, Some(0), "{done:?}");

    serde_json::from_str::<Value>(&done.stdout).unwrap()["items"][0].take()
}

#[tokio::test(flavor = "multi_thread")]
async fn json_tells_that_a_choice_rests_on_the_last_fetch() {
    let workdir = TestDir::new();
    let other = manifest("web") + "        env: [{name: LOG, value: debug}]\n";
    let tree = Tree::new(&workdir, "shop", &[("eu/web.yaml", &manifest("web")), ("us/web.yaml", &other)]);
    tree.push_to_new_remote();
    let _cluster = validated_cluster(&workdir, &["web".to_owned()]).await;

    let offline = planned_item(&workdir, &tree, &["--offline"]);
    assert_eq!(offline["files"][0], "eu/web.yaml");
    assert_eq!(offline["notes"].as_array().map(Vec::len), Some(1), "{offline}");

    let checked = planned_item(&workdir, &tree, &[]);
    assert_eq!(checked["notes"].as_array().map(Vec::len), Some(0), "{checked}");
}
