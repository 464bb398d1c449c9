//! The Job controller and the kubelet for the manifest that `kapr job` prints, with one index.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::command_line::{items, text};

pub struct Job {
    spec: Value,
    /// The recommendation file, which the process reads from stdin instead of a volume.
    pub recommendation: String,
}

impl Job {
    /// `None` if the output has no Job.
    pub fn parse(manifest: &str) -> Option<Self> {
        // The other documents are RBAC objects, which take long to parse.
        let of_kind = |kind: &str| {
            let document = manifest.split("\n---\n").find(|document| document.contains(&format!("\nkind: {kind}")))?;
            serde_saphyr::from_str::<Value>(document).ok()
        };
        let recommendation = text(&of_kind("ConfigMap")?["data"]["0.yaml"]).to_owned();
        Some(Self { spec: of_kind("Job")?["spec"].take(), recommendation })
    }

    pub fn command_line(&self) -> String {
        let arguments = items(&self.spec["template"]["spec"]["containers"][0]["args"]).iter().map(text);
        let arguments =
            arguments.map(|argument| if argument.contains("JOB_COMPLETION_INDEX") { "-" } else { argument });
        format!("{} -o json", arguments.collect::<Vec<_>>().join(" "))
    }

    /// The container's variables. Each field of the downward API is taken to be the Job's UID.
    pub fn variables(&self, uid: &str) -> BTreeMap<String, String> {
        let variables = items(&self.spec["template"]["spec"]["containers"][0]["env"]).iter();
        variables
            .map(|item| (text(&item["name"]).to_owned(), item["value"].as_str().unwrap_or(uid).to_owned()))
            .collect()
    }

    /// Whether the controller starts another pod after this exit code.
    pub fn retries(&self, code: u8) -> bool {
        let rules = items(&self.spec["podFailurePolicy"]["rules"]);
        let rule = rules.iter().find(|rule| items(&rule["onExitCodes"]["values"]).contains(&code.into()));
        code != 0 && rule.is_none_or(|rule| !text(&rule["action"]).starts_with("Fail"))
    }
}
