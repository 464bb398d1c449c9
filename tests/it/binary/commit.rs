//! `commit` under real signals, which a `git` or `kubectl` on the `PATH` sends.

use std::os::unix::process::CommandExt as _;

use super::process::{CommandOutput, TestDir};
use super::repository::{GIT_ENV, Tree, make_executable, manifest, validated_cluster};

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupt_during_a_render_leaves_nothing_behind() {
    let workdir = TestDir::new();
    let _cluster = validated_cluster(&workdir, &["web".to_owned()]).await;
    let tree = Tree::new(
        &workdir,
        "tree",
        &[("web.yaml", &manifest("web")), ("kustomization.yaml", "resources: [web.yaml]\n")],
    );
    let [bin, scratch] = ["bin", "scratch"].map(|name| workdir.dir.path().join(name));
    [&bin, &scratch].into_iter().try_for_each(std::fs::create_dir).unwrap();
    // A kubectl that interrupts kapr, then hangs.
    workdir.put("bin/kubectl", "#!/bin/sh\nkill -INT $PPID\nexec tail -f /dev/null\n");
    make_executable(&bin.join("kubectl"));
    let path = format!("{}:{}", bin.display(), std::env::var("PATH").unwrap());
    let mut command = workdir.command(&["commit", "deploy/web", "-n", "shop", "--repo=tree", "--yes"]);
    CommandOutput::from(command.envs(GIT_ENV).env("PATH", path).env("TMPDIR", &scratch).output().unwrap())
        .assert_error(130, &["interrupted"]);
    assert_eq!((tree.commits(), tree.status(), scratch.read_dir().unwrap().count()), (1, String::new(), 0));
}

#[rstest::rstest]
#[tokio::test(flavor = "multi_thread")]
async fn an_interrupt_of_a_git_query_is_not_a_git_failure(#[values("ls-files", "status")] subcommand: &str) {
    let workdir = TestDir::new();
    let _cluster = validated_cluster(&workdir, &["web".to_owned()]).await;
    let tree = Tree::new(&workdir, "tree", &[("web.yaml", &manifest("web"))]);
    let bin = workdir.dir.path().join("bin");
    std::fs::create_dir(&bin).unwrap();
    // This wrapper signals kapr's process group, as Ctrl-C does, then runs the real git. kapr calls
    // `git -C DIR SUBCOMMAND`, so `$3` is the subcommand.
    let interrupt = format!("[ $3 = {subcommand} ] && kill -INT -$PPID");
    workdir.put("bin/git", format!("#!/bin/sh\nPATH=${{PATH#*:}}\n{interrupt}\nexec git \"$@\"\n"));
    make_executable(&bin.join("git"));
    let path = format!("{}:{}", bin.display(), std::env::var("PATH").unwrap());
    let mut command = workdir.command(&["commit", "deploy/web", "-n", "shop", "--repo=tree", "--yes"]);
    let output = CommandOutput::from(command.envs(GIT_ENV).env("PATH", path).process_group(0).output().unwrap());
    assert_eq!((output.code, tree.commits(), tree.status()), (Some(130), 1, String::new()), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupt_just_after_the_commit_still_counts_it() {
    let workdir = TestDir::new();
    let _cluster = validated_cluster(&workdir, &["web".to_owned()]).await;
    let tree = Tree::new(&workdir, "tree", &[("web.yaml", &manifest("web"))]);
    let bin = workdir.dir.path().join("bin");
    std::fs::create_dir(&bin).unwrap();
    // Once the commit exists, each git command signals kapr's process group, as Ctrl-C does. Signals are asynchronous,
    // so it goes on only when kapr has noticed.
    let wrapper = "#!/bin/sh\nPATH=${PATH#*:}\n\
        git -C \"$2\" rev-parse --quiet --verify HEAD~ >/dev/null && kill -INT -$PPID &&\n\
        until grep -q stopping \"$HOME/stderr\"; do kill -0 $PPID || exit; done\nexec git \"$@\"\n";
    workdir.put("bin/git", wrapper);
    make_executable(&bin.join("git"));
    let path = format!("{}:{}", bin.display(), std::env::var("PATH").unwrap());
    let mut command = workdir.command(&["commit", "deploy/web", "-n", "shop", "--repo=tree", "--yes"]);
    let log = workdir.dir.path().join("stderr");
    command.envs(GIT_ENV).env("PATH", path).stderr(std::fs::File::create(&log).unwrap()).process_group(0);
    let (code, stderr) = (command.output().unwrap().status.code(), std::fs::read_to_string(log).unwrap());
    assert_eq!((code, tree.commits(), tree.status()), (Some(130), 2, String::new()), "{stderr}");
    assert!(stderr.contains("stopped after 1 commit"), "{stderr}");
}
