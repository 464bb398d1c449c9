//! `commit` of validated values: its commits, the files that it edits or adds, and the work trees that it refuses.

use rstest::rstest;
use serde_json::{Value, json};

use super::{
    PACE, PROPOSE, VALUES, assert_file_has, assert_says, commits, files_of_last_commit, manifest, roll_out, uncommitted,
};
use crate::command_line::{items, text};
use crate::effort::is_full;
use crate::world::{Ended, Shop, World};

pub const COMMIT: &str = "commit deploy/web --yes";
const NO_SOURCE: &str = "no tracked file produces deployment/web";
const DIRTY: &str = "web.yaml has uncommitted changes";
const UP_TO_DATE: &str = "git already has the validated values";

pub fn web() -> World {
    World::new().repository().deployment("web", 1, VALUES)
}

/// A run has raised the CPU request of `web` to 150m.
pub async fn validated(world: World) -> Shop {
    let shop = world.start().await;
    roll_out(&shop, "requests.cpu=150m").await;
    shop
}

/// Runs a command in the folder above the clone, with `--repo` for the clone or a folder of it.
async fn from_outside(shop: &Shop, folder: &str, line: &str) -> Ended {
    let mut launch = shop.launch();
    launch.working_directory = shop.directory.parent().map(Into::into);
    launch.spawn(&format!("{line} --repo '{}'", shop.directory.join(folder).display())).end().await
}

/// A run has raised the CPU request of each workload to 150m. Returns the files, too.
async fn validated_fleet(count: usize, has_one_file: bool) -> (Shop, Vec<String>) {
    let names = (0..count).map(|index| format!("shop-{index}")).collect::<Vec<_>>();
    let shop = names.iter().fold(World::new().repository(), |world, name| world.deployment(name, 1, VALUES));
    let shop = shop.start().await;
    shop.kapr(&format!("rollout deployment {} --requests cpu=150m {PACE}", names.join(" "))).await.succeeds();

    let mut files = names.iter().map(|name| format!("{name}.yaml")).collect::<Vec<_>>();
    if has_one_file {
        shop.write("all.yaml", &read_all(&shop, &files));
        shop.git("rm shop-*.yaml");
        shop.push_all();
        files = vec!["all.yaml".to_owned()];
    }
    (shop, files)
}

fn read_all(shop: &Shop, files: &[String]) -> String {
    files.iter().map(|file| shop.read(file)).collect::<Vec<_>>().join("---\n")
}

fn names_at_100m(manifests: &str) -> Vec<Value> {
    let documents = manifests.split("---\n").filter(|document| document.contains("cpu: 100m"));
    documents.map(|document| serde_saphyr::from_str::<Value>(document).unwrap()["metadata"]["name"].take()).collect()
}

#[rstest]
#[tokio::test(start_paused = true)]
async fn each_workload_gets_a_commit_that_reverts_independently(#[values(false, true)] has_one_file: bool) {
    let count = if is_full() { 20 } else { 4 };
    let (shop, files) = validated_fleet(count, has_one_file).await;
    let original = read_all(&shop, &files);
    let before = commits(&shop);

    let dry_run = shop.kapr("commit --dry-run").await.succeeds();
    assert_eq!(commits(&shop), before);
    assert_eq!(uncommitted(&shop), "");

    let result = shop.kapr("commit --yes -o json").await.succeeds().document();
    assert_eq!(commits(&shop), before + count);
    assert_eq!(uncommitted(&shop), "");
    assert_eq!(read_all(&shop, &files), original.replace("100m", "150m"));

    // The dry run has shown what was committed.
    shop.write("../diff", &dry_run.stdout);
    shop.git("apply --reverse --check ../diff");

    assert_eq!(items(&result["items"]).len(), count);
    for item in items(&result["items"]) {
        shop.git(&format!("revert --no-edit {}", text(&item["commit"])));
        assert_eq!(names_at_100m(&read_all(&shop, &files)), [item["workload"]["name"].clone()]);
        shop.git("reset --hard HEAD~");
    }

    assert_says(&shop.kapr("commit").await.succeeds(), &[UP_TO_DATE]);
    assert_eq!(commits(&shop), before + count);
}

#[tokio::test(start_paused = true)]
async fn inject_fills_in_the_validated_values() {
    let shop = validated(web()).await;
    let injected = shop.kapr("inject --proven -f web.yaml").await.succeeds();
    assert!(injected.stdout.contains("cpu: 150m"), "{injected:?}");
}

#[tokio::test(start_paused = true)]
async fn a_file_with_uncommitted_changes_is_refused() {
    let shop = validated(web()).await;
    let old = shop.read("web.yaml");

    shop.write("web.yaml", &format!("{old}# mine\n"));
    from_outside(&shop, "", COMMIT).await.fails_with(7, &[DIRTY, "/clone stash push --include-untracked -- web.yaml"]);
    assert_eq!(shop.read("web.yaml"), format!("{old}# mine\n"));
    assert_eq!(commits(&shop), 1);

    // A killed `commit` leaves this behind.
    shop.write("web.yaml", &old.replace("100m", "150m"));
    shop.kapr(COMMIT).await.fails_with(7, &[DIRTY]);
}

#[tokio::test(start_paused = true)]
async fn a_deleted_input_is_refused_whether_or_not_it_is_staged() {
    let patch = "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: web, namespace: shop}\nspec: {replicas: 1}\n";
    let kustomization = "resources: [web.yaml]\npatches: [{path: patch.yaml}]\n";
    let shop = validated(web().file("patch.yaml", patch).file("kustomization.yaml", kustomization)).await;

    std::fs::remove_file(shop.directory.join("patch.yaml")).unwrap();
    shop.kapr(COMMIT).await.fails_with(7, &["patch.yaml has uncommitted changes"]);

    shop.git("add --all");
    shop.kapr(COMMIT).await.fails_with(7, &["patch.yaml has uncommitted changes"]);
}

#[tokio::test(start_paused = true)]
async fn a_folder_without_a_repository_or_a_commit_is_refused() {
    let shop = validated(World::new().deployment("web", 1, VALUES)).await;
    shop.kapr(COMMIT).await.fails_with(7, &["\nfatal: not a git repository"]);

    shop.git("init");
    shop.kapr(COMMIT).await.fails_with(7, &[NO_SOURCE]);

    shop.git("add web.yaml");
    shop.kapr(COMMIT).await.fails_with(7, &[DIRTY]);
    assert_eq!(uncommitted(&shop), "A  web.yaml\n");
}

#[cfg(unix)]
#[tokio::test(start_paused = true)]
async fn unusual_paths_and_line_ends_on_a_detached_head() {
    let mut shop = validated(web().file(".gitignore", "built\n")).await;
    std::fs::rename(&shop.directory, shop.directory.with_file_name("a b")).unwrap();
    shop.directory.set_file_name("a b");

    let path = "the apps/[web] *.yaml";
    let built = shop.read("web.yaml");
    let old = format!("# by hand\n{built}").replace("100m", "100m # measured").replace('\n', "\r\n");
    shop.write(path, &old);
    shop.write("built/web.yaml", &built);
    shop.git("rm web.yaml");
    shop.push_all();
    shop.git("switch --detach");

    let prompt = from_outside(&shop, "", "commit deploy web").await.exits_with(2);
    assert!(prompt.stderr.starts_with("--- a/the apps/[web] *.yaml\n"), "{prompt:?}");
    assert_says(&prompt, &["This makes 1 commit on a detached HEAD"]);

    let done = from_outside(&shop, "the apps", "commit deploy web --yes").await.succeeds();
    assert!(done.stderr.contains("next  git -C './a b' push origin HEAD:refs/heads/kapr-"), "{done:?}");
    assert_eq!(shop.read(path), old.replace("100m", "150m"));
    assert_eq!(shop.read("built/web.yaml"), built);
}

#[tokio::test(start_paused = true)]
async fn a_submodule_is_a_separate_repository() {
    let shop = validated(web()).await;
    shop.git("-c protocol.file.allow=always submodule add --branch main ../remote.git inner");
    shop.git("rm web.yaml");
    shop.git("commit --message=Inner");

    assert!(shop.directory.join("inner/web.yaml").exists());
    shop.kapr(COMMIT).await.fails_with(7, &[NO_SOURCE]);
}

#[tokio::test(start_paused = true)]
async fn a_new_patch_and_new_settings_are_part_of_their_commits() {
    let world = web()
        .file("base/kustomization.yaml", "resources: [web.yaml]\n")
        .file("dev/kustomization.yaml", "resources: [../base]\nnamespace: dev\n")
        .file("prod/kustomization.yaml", "resources: [../base]\nnamespace: shop\n")
        .file(".kapr.yaml", "overlays:\n- {namespace: shop, path: prod}\n")
        .file("chart/values.yaml", "web:\n  resources: {}\n");
    let shop = validated(world).await;
    shop.git("mv web.yaml base");
    shop.edit("base/web.yaml", "  namespace: shop\n", "");
    shop.push_all();

    from_outside(&shop, "", COMMIT).await.succeeds();
    assert_eq!(files_of_last_commit(&shop), "prod/kustomization.yaml\nprod/web-resources.yaml\n");
    assert_eq!(uncommitted(&shop), "");

    let chart = format!("{COMMIT} --values-file=chart/values.yaml --values-path=app=web.resources");
    assert_says(&from_outside(&shop, "", &chart).await.exits_with(7), &["from a preset", "--force"]);
    from_outside(&shop, "", &format!("{chart} --force")).await.succeeds();
    assert_eq!(files_of_last_commit(&shop), ".kapr.yaml\nchart/values.yaml\n");
    assert_eq!(shop.read("chart/values.yaml"), "web:\n  resources:\n    requests:\n      cpu: 150m\n");
    assert_eq!(uncommitted(&shop), "");

    assert_says(&shop.kapr("commit deploy/web").await.succeeds(), &[UP_TO_DATE]);
}

#[tokio::test(start_paused = true)]
async fn a_lone_limit_is_committed_with_the_request_that_the_pods_have() {
    let shop = World::new().repository().deployment("web", 1, "limits.memory=128Mi").start().await;
    roll_out(&shop, "limits.memory=256Mi").await;

    shop.kapr(COMMIT).await.succeeds();
    let want = json!({"requests": {"memory": "128Mi"}, "limits": {"memory": "256Mi"}});
    assert_eq!(manifest(&shop, "web.yaml")["spec"]["template"]["spec"]["containers"][0]["resources"], want);
}

#[rstest]
#[case::below_the_minimum("40m", 1)]
#[case::at_the_minimum("50m", 0)]
#[tokio::test(start_paused = true)]
async fn a_proposal_below_the_teams_minimum_is_committed_with_a_warning(#[case] cpu: &str, #[case] warnings: usize) {
    let minimum = json!({"metadata": {"annotations": {"kapr.dev/min": "requests.cpu=50m"}}});
    let shop = web().with(&minimum).start().await;
    shop.git("switch --create resize");
    shop.recommend(&[&format!("web requests.cpu={cpu}")]);

    let output = shop.kapr(PROPOSE).await.succeeds();

    assert_eq!(output.stderr.matches("kapr.dev/min").count(), warnings, "{}", output.stderr);
    assert_file_has(&shop, "web", cpu);
}
