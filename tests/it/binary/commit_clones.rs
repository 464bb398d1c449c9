//! `commit` in a clone that may lack the deployed commit.

use serde_json::Value;

use super::process::TestDir;
use super::repository::{Tree, commit, manifest, validated_cluster};

fn is_verified(workdir: &TestDir, tree: &Tree, flags: &[&str]) -> bool {
    let done = commit(workdir, &tree.root, &[&["--dry-run", "-o", "json"], flags].concat());
    assert_eq!(done.code, Some(0), "{done:?}");

    let item = serde_json::from_str::<Value>(&done.stdout).unwrap()["items"][0].take();
    assert_eq!(item["files"][0], "eu/web.yaml");
    item["verified"].as_bool().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn strict_refuses_a_choice_that_rests_on_an_old_fetch() {
    let workdir = TestDir::new();
    let other = manifest("web") + "        env: [{name: LOG, value: debug}]\n";
    let tree = Tree::new(&workdir, "shop", &[("eu/web.yaml", &manifest("web")), ("us/web.yaml", &other)]);
    tree.push_to_new_remote();
    let _cluster = validated_cluster(&workdir, &["web".to_owned()]).await;

    assert!(is_verified(&workdir, &tree, &[]));
    assert!(!is_verified(&workdir, &tree, &["--offline"]));

    let refused = commit(&workdir, &tree.root, &["--offline", "--strict", "--yes"]);
    assert_eq!(refused.code, Some(7), "{refused:?}");
    assert_eq!(tree.commits(), 1);
    assert_eq!(tree.status(), "");
}
