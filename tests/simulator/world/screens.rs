//! The screens of commands that run without a working directory, for a snapshot.

use serde_json::Value;

use super::Shop;
use super::process::{CONTEXTS, KUBECONFIG, Launch, Process};

fn assert_commands_have(text: &str, flags: &str) {
    const VERBS: [&str; 13] = [
        "kapr", "annotate", "apply", "argo", "delete", "describe", "get", "label", "logs", "patch", "rollout", "set",
        "top",
    ];
    for line in text.lines() {
        for command in line.split("kubectl ").skip(1) {
            let has_arguments = VERBS.iter().any(|verb| command.starts_with(&format!("{verb} ")));
            assert!(!has_arguments || command.contains(flags), "a command lacks the connection flags: {line}");
        }
    }
}

impl Shop {
    pub fn start(&self, line: &str) -> Process {
        self.start_as(1, line)
    }

    /// Processes with the same number share their leases.
    pub fn start_as(&self, number: usize, line: &str) -> Process {
        Launch::new(number, &self.clock, std::slice::from_ref(&self.sandbox)).start(line)
    }

    /// The command line and its output.
    pub async fn screen(&self, line: &str, expected_code: u8) -> String {
        let (code, screen) = self.any_screen(line).await;
        assert_eq!(code, expected_code, "{screen}");
        screen
    }

    /// Runs the line under a context that is not the current one, and asserts that each printed command repeats the flags.
    /// The screen is shown without them.
    pub async fn any_screen(&self, line: &str) -> (u8, String) {
        let [current, other] = CONTEXTS;
        let flags = format!(" --context {other} --kubeconfig {KUBECONFIG}");
        let clusters = [self.sandbox.clone(), self.sandbox.clone()];
        let (code, output) = Launch::new(1, &self.clock, &clusters).start(&format!("{flags} {line}")).finish().await;

        // The process has no work tree.
        let stdout = output.stdout.split_inclusive('\n').filter(|line| !line.contains("without git"));
        let text = output.stderr + &stdout.collect::<String>();
        if !line.contains("-o json") && !line.starts_with("job") {
            assert_commands_have(&text, &flags);
        }

        let text = text.replace(&flags, "").replace(&flags.replace("--context", "--kube-context"), "");
        (code, format!("$ kubectl kapr {line}\n{}", text.replace(other, current)))
    }

    pub async fn document(&self, line: &str) -> Value {
        self.start(&format!("{line} -o json")).finish().await.1.document()
    }
}
