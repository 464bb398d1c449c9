//! `commit` in a repository whose hooks refuse a commit, inspect it, or end git, or whose index hides changes.

use std::os::unix::fs::PermissionsExt as _;

use rstest::rstest;

use super::commit::{COMMIT, validated, web};
use super::{commits, files_of_last_commit, uncommitted};
use crate::world::Shop;

fn install_hook(shop: &Shop, name: &str, script: &str) {
    let file = format!(".git/hooks/{name}");
    shop.write(&file, &format!("#!/bin/sh\n{script}\n"));
    std::fs::set_permissions(shop.directory.join(file), std::fs::Permissions::from_mode(0o755)).unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_failed_commit_leaves_the_work_tree_unchanged() {
    let shop = validated(web().file("other.yaml", "a: 1\n")).await;
    shop.write("other.yaml", "a: 2\n");
    shop.git("add other.yaml");
    shop.write("notes.txt", "mine");
    let old = shop.read("web.yaml");
    let own_changes = uncommitted(&shop);

    install_hook(&shop, "pre-commit", "echo spoilt >> web.yaml\necho 'no commits on a Friday'\nexit 1");
    shop.kapr(COMMIT).await.fails_with(7, &["git commit failed", "\nno commits on a Friday\n"]);
    assert_eq!(shop.read("web.yaml"), old);
    assert_eq!(uncommitted(&shop), own_changes);
    assert_eq!(commits(&shop), 1);

    // This hook passes only if nothing but the manifest is staged.
    install_hook(&shop, "pre-commit", "test \"$(git diff --cached --name-only -- '*.yaml')\" = web.yaml");
    shop.kapr(COMMIT).await.succeeds();
    assert_eq!(shop.read("web.yaml"), old.replace("100m", "150m"));
    assert_eq!(uncommitted(&shop), own_changes);
    assert_eq!(files_of_last_commit(&shop), "web.yaml\n");

    let message = shop.git("log -1 --format=%B");
    let start = "Set resources of deployment/web in shop\n\napp: requests.cpu 100m -> 150m\n";
    assert!(message.starts_with(start), "{message}");
}

#[rstest]
#[case::after_the_index_update("post-commit", "true")]
#[case::before_the_index_update("reference-transaction", "[ $1 = committed ] && grep -q refs/heads/")]
#[tokio::test(start_paused = true)]
async fn a_commit_is_kept_if_git_dies_after_making_it(#[case] hook: &str, #[case] condition: &str) {
    let shop = validated(web()).await;
    install_hook(&shop, hook, &format!("if {condition}; then kill -TERM $PPID; fi"));

    shop.kapr(COMMIT).await.succeeds();
    assert_eq!(commits(&shop), 2);
    assert_eq!(uncommitted(&shop), "");
}

#[tokio::test(start_paused = true)]
async fn an_edit_that_is_saved_while_a_hook_fails_is_not_lost() {
    let shop = validated(web()).await;
    let old = shop.read("web.yaml");
    let copies = || shop.git("-c alias.copies='!cat .git/KAPR_UNDONE.*/web.yaml || true' copies");

    install_hook(&shop, "pre-commit", "exit 1");
    shop.kapr(COMMIT).await.exits_with(7);
    assert_eq!(copies(), "");

    install_hook(&shop, "pre-commit", "echo '# mine' >> web.yaml\nexit 1");
    shop.kapr(COMMIT).await.fails_with(7, &[".git/KAPR_UNDONE."]);
    assert_eq!(shop.read("web.yaml"), old);
    assert!(copies().contains("# mine\n"));
}

#[rstest]
#[tokio::test(start_paused = true)]
async fn an_edit_that_is_saved_while_a_hook_fails_once_is_not_committed(
    #[values("web.yaml", "other.yaml")] file: &str,
) {
    let shop = validated(web().file("other.yaml", "a: 1\n")).await;
    let saves = format!("[ -e .git/once ] && exit 0\ntouch .git/once\necho '# mine' >> {file}\nexit 1");
    install_hook(&shop, "pre-commit", &saves);

    shop.kapr(COMMIT).await.succeeds();
    assert!(!shop.git("show HEAD").contains("# mine"));
    assert!(shop.read(file).ends_with("# mine\n"));
    assert_eq!(uncommitted(&shop), format!(" M {file}\n"));
}

#[rstest]
#[tokio::test(start_paused = true)]
async fn a_mark_of_the_index_hides_no_edit(#[values("assume-unchanged", "skip-worktree")] mark: &str) {
    let shop = validated(web()).await;
    let old = shop.read("web.yaml");
    shop.git(&format!("update-index --{mark} web.yaml"));
    let marks = shop.git("ls-files -v");

    shop.write("web.yaml", &format!("{old}# private\n"));
    shop.kapr(COMMIT).await.fails_with(7, &["web.yaml has uncommitted changes"]);
    assert_eq!(shop.read("web.yaml"), format!("{old}# private\n"));
    assert_eq!(commits(&shop), 1);

    // git's filters make other line endings no change.
    shop.git("config core.autocrlf true");
    shop.write("web.yaml", &old.replace('\n', "\r\n"));
    install_hook(&shop, "pre-commit", "exit 1");
    shop.kapr(COMMIT).await.fails_with(7, &["git commit failed"]);
    assert_eq!(shop.git("ls-files -v"), marks);

    install_hook(&shop, "pre-commit", "true");
    shop.kapr(COMMIT).await.succeeds();
    assert_eq!(shop.git("show HEAD:web.yaml"), old.replace("100m", "150m"));
    assert_eq!(shop.git("ls-files -v"), marks);
}

#[tokio::test(start_paused = true)]
async fn the_staged_edit_of_a_marked_file_can_be_committed() {
    let shop = validated(web()).await;
    shop.git("update-index --skip-worktree web.yaml");

    shop.kapr(&format!("{COMMIT} --no-commit")).await.succeeds();
    shop.git("commit --file .git/KAPR_MSG -- web.yaml");
    assert_eq!(files_of_last_commit(&shop), "web.yaml\n");
}
