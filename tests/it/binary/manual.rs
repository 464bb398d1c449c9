//! Runs the tutorial's commands on the sandbox, and checks the files in `examples/`.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use super::process::{CommandOutput, TestDir};

const TUTORIAL: &str = include_str!("../../../docs/getting-started.md");

/// Stands in for kubectl and the git configuration, and confirms each prompt.
const PRELUDE: &str = r#"
set -ex
export GIT_CONFIG_NOSYSTEM=1 GIT_AUTHOR_NAME=Ana GIT_COMMITTER_NAME=Ana EMAIL=ana@example.com
kubectl() {
    [ "$1" = kapr ]
    subcommand=$2
    shift 2
    case $subcommand in
        sandbox) exec "$KAPR" sandbox "$@" ;;
        rollout | commit | adopt) "$KAPR" "$subcommand" --yes "$@" ;;
        *) "$KAPR" "$subcommand" "$@" ;;
    esac
}
"#;

fn shell(directory: &TestDir, script: &str) -> Command {
    let mut command = Command::new("sh");
    command
        .args(["-c", &format!("{PRELUDE}{script}")])
        .env_clear()
        .env("PATH", std::env::var_os("PATH").unwrap_or_default())
        .env("HOME", directory.dir.path())
        .env("KAPR", env!("CARGO_BIN_EXE_kubectl-kapr"))
        .current_dir(directory.dir.path())
        .stdin(Stdio::null());
    command
}

struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn the_tutorial_ends_with_committed_and_adopted_values() {
    let directory = TestDir::new();
    let mut blocks = TUTORIAL.split("```sh\n").skip(1).map(|rest| rest.split_once("```").unwrap().0);
    // The first block starts the sandbox, which keeps running. The others form one script.
    let mut sandbox = KillOnDrop(shell(&directory, blocks.next().unwrap()).stderr(Stdio::piped()).spawn().unwrap());
    let mut log = BufReader::new(sandbox.0.stderr.take().unwrap()).lines();
    assert!(log.any(|line| line.unwrap().starts_with("serving on")), "the sandbox did not start");

    // Turn the tutorial's "# exit code 3" comments into assertions.
    let script = blocks.collect::<String>().replace("# exit code 3", "&& exit 1 || [ $? = 3 ]");
    let output = CommandOutput::from(shell(&directory, &script).output().unwrap());
    assert_eq!(output.code, Some(0), "{}\n{}", output.stdout, output.stderr);
    for expected in ["metrics: passed", "startup: failed", "+          requests: {cpu: 50m, memory: 72Mi}"] {
        assert!(output.stdout.contains(expected), "no {expected:?} in {}", output.stdout);
    }
    let print_state = "-o=jsonpath={.run.state}";
    let status = directory.run(&["status", "deployment/web", "-n=shop", "--kubeconfig=sandbox.yaml", print_state]);
    assert_eq!(status.stdout, "Persisted", "{status:?}");
}

#[test]
fn the_example_recommendations_are_valid() {
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples/recommendations");
    let files = std::fs::read_dir(examples).unwrap().map(|entry| entry.unwrap().path()).collect::<Vec<_>>();
    assert!(!files.is_empty());
    for file in files {
        let output = TestDir::new().run(&["revision", "--strict", "-f", file.to_str().unwrap()]);
        assert!(output.code == Some(0) && output.stderr.is_empty(), "{}: {output:?}", file.display());
    }
}
