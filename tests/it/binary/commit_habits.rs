//! `commit` in a repository with hooks, message rules and submodules.

use rstest::rstest;
use serde_json::Value;

use super::process::{Cluster, CommandOutput, TestDir};
use super::repository::{Tree, commit, make_executable, manifest, validated_cluster};

/// A repository with the manifests of `api` and `web`, whose validated CPU request is 150m instead of 100m.
struct Shop {
    workdir: TestDir,
    tree: Tree,
    _cluster: Cluster,
}

impl Shop {
    async fn start() -> Self {
        let workdir = TestDir::new();
        let cluster = validated_cluster(&workdir, &["api".to_owned(), "web".to_owned()]).await;
        let files = [("api.yaml", &*manifest("api")), ("web.yaml", &manifest("web")), ("README.md", "cpu: 100m\n")];
        let tree = Tree::new(&workdir, "shop", &files);
        Self { workdir, tree, _cluster: cluster }
    }

    fn hook(&self, name: &str, script: &str) {
        let file = format!(".git/hooks/{name}");
        self.tree.put(&file, &format!("#!/bin/sh\n{script}\n"));
        make_executable(&self.tree.root.join(file));
    }

    fn commit(&self, args: &[&str]) -> CommandOutput {
        commit(&self.workdir, &self.tree.root, &[args, &["--yes"]].concat())
    }

    #[track_caller]
    fn assert_unchanged(&self) {
        assert_eq!(self.tree.commits(), 1);
        assert_eq!(self.tree.status(), "");
    }
}

/// Like helm-docs under pre-commit.
const REGENERATE: &str = "grep -o 'cpu: [0-9]*m' web.yaml >README.md\ngit diff --quiet README.md";

#[rstest]
#[case::formats_and_stages("echo '# formatted' >>web.yaml; git add web.yaml", "web.yaml\n")]
#[case::formats_and_fails("grep -q formatted web.yaml || { echo '# formatted' >>web.yaml; exit 1; }", "web.yaml\n")]
#[case::regenerates_and_fails(REGENERATE, "README.md\nweb.yaml\n")]
#[case::adds_a_file("echo a >new.txt; git add new.txt", "new.txt\nweb.yaml\n")]
#[tokio::test(flavor = "multi_thread")]
async fn the_changes_of_a_hook_are_committed(#[case] hook: &str, #[case] files: &str) {
    let shop = Shop::start().await;
    shop.hook("pre-commit", hook);
    let done = shop.commit(&["deploy/web"]);
    assert_eq!(done.code, Some(0), "{done:?}");
    assert!(done.stderr.contains("includes a hook's changes"), "{done:?}");
    assert_eq!(shop.tree.status(), "");
    assert_eq!(shop.tree.git(&["show", "--format=", "--name-only"]), files);
}

#[rstest]
#[case::the_value("s/150m/1/", "git add web.yaml", "requests.cpu of Deployment web")]
#[case::another_field("s/busybox:1/busybox:2/", "exit 1", "image of Deployment web")]
#[tokio::test(flavor = "multi_thread")]
async fn a_hook_that_changes_the_render_undoes_the_commit(#[case] change: &str, #[case] end: &str, #[case] want: &str) {
    let shop = Shop::start().await;
    shop.hook("pre-commit", &format!("text=$(sed {change} web.yaml); echo \"$text\" >web.yaml; {end}"));
    shop.commit(&["deploy/web"]).assert_error(7, &["a git hook has changed web.yaml", want, "--no-commit"]);
    shop.assert_unchanged();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_message_leaves_nothing_behind_and_passes_with_the_flags() {
    let shop = Shop::start().await;
    shop.hook("pre-commit", REGENERATE);
    shop.hook("commit-msg", "grep -q '^chore: set ' \"$1\" && grep -q '^Signed-off-by: Ana' \"$1\"");
    shop.commit(&["deploy/web"])
        .assert_error(7, &["git commit failed", "--subject-prefix", "--no-commit", "KAPR_UNDONE."]);
    shop.assert_unchanged();
    let mut saved = shop.tree.root.join(".git").read_dir().unwrap().map(|entry| entry.unwrap().path());
    let patch = saved.find(|path| path.extension().is_some_and(|extension| extension == "patch")).unwrap();
    shop.tree.git(&["apply", "--check", patch.to_str().unwrap()]);

    shop.commit(&["deploy/web", "--subject-prefix=a\nb"]).assert_error(2, &["one line"]);
    let done = shop.commit(&["deploy/web", "--subject-prefix=chore: ", "--signoff"]);
    assert!(done.stdout.ends_with(" chore: set resources of deployment/web in shop\n"), "{done:?}");
    assert_eq!(shop.tree.status(), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_that_is_saved_during_a_hook_is_kept_and_not_committed() {
    let shop = Shop::start().await;
    shop.hook("pre-commit", "text=$(sed s/busybox:1/busybox:2/ web.yaml); echo \"$text\" >web.yaml");
    let done = shop.commit(&["deploy/web"]);
    assert_eq!((done.code, shop.tree.commits()), (Some(0), 2), "{done:?}");
    assert_eq!(shop.tree.status(), " M web.yaml\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hook_that_stages_everything_leaves_the_staged_work_of_the_user() {
    let shop = Shop::start().await;
    shop.tree.put("README.md", "staged\n");
    shop.tree.git(&["add", "README.md"]);
    shop.tree.put("README.md", "unstaged\n");
    shop.hook("pre-commit", "git add -u");
    shop.commit(&["deploy/web"]);
    assert_eq!(shop.tree.git(&["show", ":README.md"]), "staged\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_commit_stages_the_edits_and_saves_the_message() {
    let shop = Shop::start().await;
    shop.hook("pre-commit", "exit 1");
    let done = shop.commit(&["--no-commit", "-o", "json"]);
    let result = serde_json::from_str::<Value>(&done.stdout).unwrap();
    assert!(result["items"][1]["staged"] == true && result["items"][1]["commit"].is_null(), "{done:?}");
    assert_eq!(shop.tree.status(), "M  api.yaml\nM  web.yaml\n");
    assert!(done.stderr.contains("/.git/KAPR_MSG -- api.yaml web.yaml\n"), "{done:?}");
    let message = shop.tree.text(".git/KAPR_MSG");
    assert!(message.starts_with("Set resources of 2 workloads\n\n"), "{message}");
    assert_eq!(message.matches("Validated by run 1").count(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_exit_code_is_7_only_if_every_workload_is_refused() {
    let shop = Shop::start().await;
    for name in ["api", "web"] {
        shop.tree.put(&format!("{name}.yaml"), &(manifest(name) + "# mine\n"));
    }
    assert_eq!(shop.commit(&[]).code, Some(7));
    shop.tree.git(&["checkout", "web.yaml"]);
    assert_eq!(shop.commit(&[]).code, Some(8));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs kubectl"]
async fn a_base_in_a_submodule_is_rendered_but_not_edited() {
    let shop = Shop::start().await;
    shop.tree.put("kustomization.yaml", "resources: [web.yaml]\n");
    shop.tree.git(&["add", "--all"]);
    shop.tree.git(&["commit", "--quiet", "--message=base"]);
    let outer = Tree::new(&shop.workdir, "outer", &[("prod/kustomization.yaml", "resources: [../base]\n")]);
    let url = shop.tree.root.to_str().unwrap();
    outer.git(&["-c", "protocol.file.allow=always", "submodule", "--quiet", "add", url, "base"]);
    outer.git(&["commit", "--quiet", "--message=base"]);
    let run = || {
        let mut command =
            shop.workdir.command(&["commit", "deploy/web", "-n", "shop", "--repo=outer", "--strict", "--yes"]);
        command.envs(super::repository::GIT_ENV).env("PATH", std::env::var("PATH").unwrap());
        CommandOutput::from(command.output().unwrap())
    };

    outer.put("base/web.yaml", &(manifest("web") + "# mine\n"));
    run().assert_error(7, &["base has uncommitted changes"]);
    outer.put("base/web.yaml", &manifest("web"));
    let done = run();
    assert_eq!(done.code, Some(0), "{done:?}");
    assert_eq!(outer.git(&["show", "--format=", "--name-only"]), "prod/kustomization.yaml\nprod/web-resources.yaml\n");
}
