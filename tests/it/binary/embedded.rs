//! The commands that run an embedded cluster: `demo` and `sandbox`.

use std::io::{BufRead as _, BufReader, Read as _};
use std::process::{Child, Command};

use super::process::TestDir;

/// Waits for `marker` on stderr, runs `meanwhile`, then sends SIGINT. Returns stderr and the exit code.
fn interrupt_after(mut child: Child, marker: &str, meanwhile: impl FnOnce()) -> (String, Option<i32>) {
    let (mut output, mut stderr) = (String::new(), BufReader::new(child.stderr.take().unwrap()));
    while !output.contains(marker) {
        assert!(stderr.read_line(&mut output).unwrap() > 0, "exited before {marker:?}: {output}");
    }
    meanwhile();
    let id = child.id().to_string();
    assert!(Command::new("kill").args(["-INT", &id]).status().unwrap().success());
    stderr.read_to_string(&mut output).unwrap();
    (output, child.wait().unwrap().code())
}

#[test]
fn an_interrupted_demo_suggests_no_resume() {
    let workdir = TestDir::new();
    let (output, code) = interrupt_after(workdir.command(&["demo"]).spawn().unwrap(), "run 1", || ());
    let (_, after_start) = output.split_once("run 1").unwrap();
    assert!(after_start.contains("the embedded cluster has shut down"), "{output}");
    assert!(!after_start.contains("kubectl kapr") && code == Some(130), "{code:?} {output}");
}

#[test]
fn a_sandbox_starts_with_a_workload_and_usage_hints() {
    let workdir = TestDir::new();
    let sandbox = workdir.command(&["sandbox", "--write-kubeconfig", "config"]).spawn().unwrap();
    let (output, code) = interrupt_after(sandbox, "kubectl kapr rollout deployment/web", || {
        let planned = workdir.run(&["plan", "deployment/web", "-n", "shop", "--set", "requests.cpu=250m"]);
        assert!(planned.stdout.ends_with("8 to change, 0 at target, 0 refused\n"), "{planned:?}");
    });
    assert!(output.contains("\n    export KUBECONFIG=config\n") && code == Some(0), "{code:?} {output}");
}
