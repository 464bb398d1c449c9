//! Compares the output of `status` and `report` with the pods.

use serde_json::Value;

use super::cluster::{Pod, Snapshot};
use super::history::{LastRun, UndoState, is_validated};
use super::steps::SIDECAR;
use crate::command_line::{items, text};
use crate::invariants::contains;

/// What the read-only commands say about one workload.
pub struct Inspection<'a> {
    /// Its row in the table of `status`, in lower case.
    pub row: String,
    /// Its entry in `report -o json`.
    pub report: &'a Value,
    /// `status TYPE/NAME -o json`, if that was run.
    pub status: Option<&'a Value>,
    pub now: &'a Snapshot,
    pub run: Option<&'a LastRun>,
}

/// The value of `section.resource`.
fn value_of<'a>(resources: &'a Value, key: &Value) -> &'a Value {
    let (section, resource) = text(key).split_once('.').unwrap_or_default();
    &resources[section][resource]
}

/// Whether two quantities are the same, as kapr and the API server print them.
fn is_same(printed: &Value, actual: &Value) -> bool {
    printed == actual || (text(printed), text(actual)) == ("2.5", "2500m")
}

impl Inspection<'_> {
    /// The disagreements.
    pub fn problems(&self) -> Vec<String> {
        let mut problems = self.status.map_or_default(|status| self.check_status(status));
        if self.report.is_null() {
            let is_missing = self.run.is_some_and(|run| run.owner == self.now.uid);
            problems.extend(is_missing.then(|| "the report does not list the run".to_owned()));
        } else if self.run.is_some_and(|run| run.owner != self.now.uid && !run.outcome.is_empty()) {
            let says_so = |text: &str| ["deleted", "gone", "recreated"].iter().any(|word| text.contains(word));
            problems.extend((!says_so(&self.row)).then(|| format!("the workload was recreated, but: {}", self.row)));
        } else if self.run.is_some_and(|run| run.owner == self.now.uid) {
            problems.extend(self.check_report_pods());
            if is_validated(text(&self.report["state"])) {
                problems.extend(self.check_validated());
            }
        }
        problems
    }

    /// Whether the workload gives `status --exit-code` no reason to fail. `None` where either answer is right.
    pub fn is_healthy(&self) -> Option<bool> {
        if self.row.is_empty() {
            return Some(true);
        }
        let run = self.run.filter(|run| run.owner == self.now.uid)?;
        if !is_validated(text(&self.report["state"])) {
            return self.report["endedAt"].is_null().then_some(false);
        }
        let (target, pods) = (&self.report["target"], &self.now.pods);
        let is_lost = |pod: &Pod| pod.is_ready && !pod.has(&target["app"]);
        if pods.iter().all(is_lost) || pods.iter().any(|pod| pod.is_crash_looping && pod.has(&target["app"])) {
            return Some(false);
        }
        match run.earlier_undo(self.now) {
            UndoState::Unfinished => return Some(false),
            UndoState::Unknown => return None,
            UndoState::Finished => {}
        }
        let is_well = |pod: &Pod| pod.is_ready && pod.has(&target["app"]) && !pod.has_restarted;
        let is_overwritten = self.report["state"] == "Persisted" && !contains(&self.now.template, &run.values);
        // A pod that differs from the others may lack what an earlier run has validated, which is worth an alarm.
        let are_alike = pods.iter().all(|pod| pod.spec == pods[0].spec);
        (target[SIDECAR].is_null() && pods.iter().all(is_well) && are_alike && !is_overwritten).then_some(true)
    }

    fn pod(&self, name: &Value) -> Option<&Pod> {
        self.now.pods.iter().find(|pod| *name == pod.name)
    }

    fn check_status(&self, status: &Value) -> Vec<String> {
        let mut problems = Vec::new();
        for listed in items(&status["pods"]) {
            let Some(pod) = self.now.pod(text(&listed["uid"])) else { continue };
            let is_wrong = |value: &&Value| {
                value["container"] == "app" && !is_same(&value["actual"], value_of(&pod.actual, &value["value"]))
            };
            let wrong = items(&listed["values"]).iter().find(is_wrong);
            problems.extend(wrong.map(|value| format!("status shows {value} for {}: {}", pod.name, pod.actual)));
        }
        let is_listed = |pod: &&Pod| items(&status["pods"]).iter().any(|listed| listed["uid"] == pod.uid);
        let missing = self.now.pods.iter().find(|pod| !is_listed(pod)).filter(|_| !status["run"].is_null());
        problems.extend(missing.map(|pod| format!("status does not list {}", pod.name)));
        problems
    }

    fn check_report_pods(&self) -> Vec<String> {
        let problem = |listed: &Value| {
            // A StatefulSet reuses the names of pods that are gone.
            let pod = self.pod(&listed["name"]).filter(|pod| listed["state"] == "seen" && !pod.actual.is_null())?;
            let is_wrong = |value: &&Value| {
                value["container"] == "app" && !is_same(&value["value"], value_of(&pod.actual, &value["key"]))
            };
            let wrong = items(&listed["now"]).iter().find(is_wrong)?;
            Some(format!("the report shows {wrong} for {}: {}", pod.name, pod.actual))
        };
        items(&self.report["pods"]).iter().filter_map(problem).collect()
    }

    fn check_validated(&self) -> Vec<String> {
        let (target, row) = (&self.report["target"], &self.row);
        let with_values = self.now.pods.iter().filter(|pod| pod.has(&target["app"])).collect::<Vec<_>>();
        // The snapshot does not have the sidecar, whose values new pods lack. A crashed container reports no values.
        let is_exact = target[SIDECAR].is_null() && self.now.pods.iter().all(|pod| !pod.actual.is_null());
        let count = row.split_whitespace().find_map(|cell| cell.split_once('/')?.0.parse::<usize>().ok());
        let counted = self.report["change"]["pods"].as_u64().unwrap_or(0);
        let is_crashing = is_exact && with_values.iter().any(|pod| pod.is_crash_looping);
        let row_shows_crash = ["oom", "unhealthy", "crash", "fail"].iter().any(|word| row.contains(word));
        let pods = with_values.len();
        let checks = [
            (is_exact && count != Some(pods), format!("{pods} pods have the values, but: {row}")),
            (
                is_exact && counted > pods as u64,
                format!("{pods} pods have the values, but the report counts {counted}"),
            ),
            (is_crashing && !row_shows_crash, format!("a pod crash-loops at the values, but: {row}")),
            (is_crashing && items(&self.report["unhealthy"]).is_empty(), "the report hides a crash loop".to_owned()),
        ];
        checks.into_iter().filter(|(is_wrong, _)| *is_wrong).map(|(_, problem)| problem).collect()
    }
}
