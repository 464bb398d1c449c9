//! Reconstructs a run from the stored record, independently of kapr's own reader, and checks its denials.
//!
//! Entries are matched by their stored names: `taken` is `Entry::PodsSelected`, `leftAlone` is `Entry::PodsExcluded`,
//! and `wish` is `Entry::SupersedeRequested`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flate2::read::GzDecoder;
use kapr::core::model::recommendation::steps::Share;
use serde_json::Value;
use tokio::time::Instant;

use crate::checker::Checker;
use crate::invariants::{Invariant, can_cause};
use crate::startup::can_start;

/// The checker's view of a run. Pods are identified by UID.
#[derive(Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent observations")]
pub struct Run {
    pub steps: Vec<Share>,
    pub target: Value,
    /// The target of the run that this one superseded.
    pub superseded_target: Value,
    pub step: usize,
    /// Pods that the record lists for a step, in this run or in one that it superseded.
    pub selected: BTreeSet<String>,
    /// Each pod's resources before this run and the runs that it superseded.
    pub baselines: BTreeMap<String, Value>,
    /// Resources that a pod may be restored to instead: the template's before a superseded adoption, an earlier
    /// policy's, or those of another client's pending resize.
    pub other_baselines: BTreeMap<String, Value>,
    /// Pods that the record excludes because another client resized them.
    foreign: BTreeSet<String>,
    /// The template's resources before this run and the runs that it superseded.
    pub template_before: Value,
    /// The values of the earlier runs that were validated and not persisted.
    pub validated_before: Value,
    /// The values that an admission policy was waiting to persist before this run.
    pub policy_before: Option<Value>,
    /// Pods that kapr has resized in this run.
    pub resized: BTreeSet<String>,
    /// Pods that another client has resized after they were back at their baseline, and kapr has not resized since.
    pub resized_from_baseline: BTreeSet<String>,
    /// Pods that were not ready at their first resize. While that lasts, they take no slot of a step.
    pub resized_unready: BTreeSet<String>,
    pub ended: bool,
    /// The name of the outcome. Empty until the run has ended.
    pub ending: String,
    pub rolls_back: bool,
    /// The resources that the current adoption is bringing into the template.
    pub adopting: Option<Value>,
    /// The startup check's mode, if it was requested before the template got the values.
    pub startup_mode: Option<String>,
    pub startup_passed: bool,
    /// The startup check has begun to replace a pod.
    pub replaces_pod: bool,
    pub evictions: usize,
    /// It has ended with an admission policy, even if `adopt` has reopened it since.
    has_policy: bool,
    /// `adopt` has reopened the run.
    pub has_adopt_command: bool,
    /// It has done so only for a startup check of adopted values, and no rollback has followed. An abort keeps them.
    pub only_checks_startup: bool,
}

impl Run {
    pub fn is_validated(&self) -> bool {
        self.ended && (self.ending.starts_with("Validated") || self.ending == "Persisted")
    }

    fn start(entry: &Value, mut previous: Self, checker: &Checker) -> Self {
        // A run that was only being persisted ends as validated, and the pods keep its values.
        let has_passed = entry["keepsSuperseded"] == true && previous.step >= previous.steps.len();
        let awaits_persistence =
            previous.ending == "ValidatedAwaitingPersistence" || (has_passed && previous.has_policy);
        let policy_before = if awaits_persistence {
            Some(previous.target.clone())
        } else {
            previous.policy_before.filter(|_| previous.rolls_back || !previous.ended)
        };
        let mut validated_before = previous.validated_before;
        if previous.ending == "ValidatedWithoutPersistence" || has_passed {
            json_patch::merge(&mut validated_before, &previous.target);
        }
        let run = Self {
            validated_before,
            steps: serde_json::from_value(entry["policy"]["steps"].clone()).unwrap_or_default(),
            target: entry["target"]["app"].clone(),
            template_before: checker.workload.template.clone(),
            policy_before,
            startup_mode: entry["verifyStartup"].as_str().map(str::to_owned),
            ..Self::default()
        };
        // The values of a run that was reopened only for a startup check stay adopted.
        if entry["supersedes"].is_null() || (has_passed && previous.only_checks_startup) {
            return run;
        }
        if has_passed {
            return Self { template_before: previous.template_before, ..run };
        }
        let cannot_start =
            |uid: &String| checker.pods.get(uid).is_some_and(|pod| !can_start(&checker.scenario, &pod.spec));
        // Another client's resize becomes the pod's baseline.
        let is_foreign =
            |uid: &String| previous.foreign.contains(uid) && checker.pods[uid].resized_externally.is_some();
        previous.baselines.retain(|uid, _| !is_foreign(uid));
        // Unselected pods that were created from an adopted template may keep its values, unless they cannot start.
        let must_be_restored =
            |uid: &String| previous.selected.contains(uid) || cannot_start(uid) && !checker.workload.is_delivered;
        let (baselines, other_baselines) = previous.baselines.into_iter().partition(|(uid, _)| must_be_restored(uid));
        Self {
            superseded_target: previous.target,
            selected: previous.selected,
            baselines,
            other_baselines,
            template_before: previous.template_before,
            replaces_pod: previous.replaces_pod,
            ..run
        }
    }

    fn apply(&mut self, kind: &str, entry: &Value, template: &Value) {
        let step = entry["step"].as_u64().and_then(|n| usize::try_from(n).ok()).unwrap_or_default();
        self.only_checks_startup = match kind {
            "startupPending" => self.only_checks_startup || self.ending == "Persisted",
            "rollbackStarted" => self.only_checks_startup && entry["keeps"] == true,
            "adopt" => false,
            _ => self.only_checks_startup,
        };

        match kind {
            "taken" => {
                self.step = step;
                let pods = entry["pods"].as_array().into_iter().flatten();
                self.selected.extend(pods.filter_map(|pod| pod["uid"].as_str()).map(str::to_owned));
            }
            "leftAlone" if entry["why"] == "foreign" => {
                let pods = entry["pods"].as_array().into_iter().flatten();
                self.foreign.extend(pods.filter_map(Value::as_str).map(str::to_owned));
            }
            "passed" => self.step = step + 1,
            "rollbackStarted" => (self.rolls_back, self.ended, self.ending) = (true, false, String::new()),
            "adopt" | "startupPending" => {
                // Only the `adopt` command writes these entries to a run that has ended.
                if std::mem::take(&mut self.ended) {
                    (self.has_adopt_command, self.evictions) = (true, 0);
                }
                self.ending.clear();
                if *template == self.template_before {
                    self.startup_mode = entry["check"]["mode"].as_str().map(str::to_owned).or(self.startup_mode.take());
                }
            }
            "adopting" => self.adopting = (entry["undoes"] != true).then(|| entry["want"]["app"].clone()),
            "replacing" => self.replaces_pod = true,
            "startupPassed" => self.startup_passed = true,
            "startupSkipped" => self.startup_mode = None,
            "ended" => {
                self.ended = true;
                entry["ending"]["outcome"].as_str().unwrap_or_default().clone_into(&mut self.ending);
                self.has_policy = self.ending == "ValidatedAwaitingPersistence";
            }
            _ => {}
        }
    }
}

impl Checker {
    /// Processes the record's new entries.
    pub fn read_record(&mut self, after: Option<&Value>) {
        let Some(object) = after.filter(|o| o["metadata"]["name"].as_str().is_some_and(|n| n.starts_with("kapr-")))
        else {
            return;
        };
        for append in unread_appends(object, &mut self.processed_keys) {
            let process = append["by"].as_str().and_then(|by| by.split('@').next()).unwrap_or_default();
            let first_sent = self.pending_writes.remove(process).unwrap_or_else(Instant::now);
            if append["entries"][0]["entry"] != "wish" {
                // A write is delayed by at most the blackout. An older `first_sent` belongs to an earlier write.
                self.last_decision = Instant::now() - first_sent.elapsed().min(self.scenario.blackout());
                append["by"].as_str().unwrap_or_default().clone_into(&mut self.last_writer);
            }
            for entry in append["entries"].as_array().into_iter().flatten() {
                self.read_entry(entry);
            }
        }
    }

    fn read_entry(&mut self, entry: &Value) {
        let kind = match (entry["entry"].as_str().unwrap_or_default(), entry["check"]["phase"].as_str()) {
            (_, Some("pending")) => "startupPending",
            (_, Some("passed")) => "startupPassed",
            (_, Some(phase)) => phase,
            (kind, None) => kind,
        };
        if kind == "runStarted" {
            let previous = self.run.take().unwrap_or_default();
            self.run = Some(Run::start(entry, previous, self));
            self.preempted_at = None;
            if entry["supersedes"].is_null() {
                // A pod that an ended run left down does not count against the limits of this run.
                let down = self.pods.values_mut().filter(|pod| pod.unavailable);
                down.for_each(|pod| (pod.restarting, pod.unavailable) = (false, false));
            }
            // Without an eviction policy, only an earlier run's startup check has evicted pods. Only the PDB limits it.
            if !self.scenario.policy.evicts() {
                self.unreplaced = 0;
            }
        }
        if let Some(run) = &mut self.run {
            run.apply(kind, entry, &self.workload.template);
        }
        self.first_entries.entry(kind.to_owned()).or_insert(self.writes);
        let cause = entry["cause"]["reason"].as_str();
        if !matches!(kind, "taken" | "leftAlone") {
            self.log(format!("record: {kind}{}", cause.map_or_default(|cause| format!(" ({cause})"))));
        }
        match kind {
            "denied" if !can_cause(self, cause.unwrap_or_default()) => {
                self.violate(Invariant::Denial, entry["cause"].to_string());
            }
            "startupPassed" => self.check_startup_pass(),
            "runStarted" | "resumed" => {
                self.cover_phase("takeover");
                self.workload.taken_over_at = Instant::now();
            }
            _ => {}
        }
    }
}

/// Decodes the appends of a record whose keys are not in `processed`, and adds their keys to it.
pub fn unread_appends(record: &Value, processed: &mut BTreeSet<String>) -> Vec<Value> {
    let appends = record["binaryData"].as_object().into_iter().flatten();
    let unread = appends.filter(|(key, _)| key.starts_with('e') && processed.insert((*key).clone()));
    unread.map(|(_, packed)| unpack(packed)).collect()
}

fn unpack(packed: &Value) -> Value {
    let bytes = STANDARD.decode(packed.as_str().unwrap_or_default()).unwrap_or_default();
    let mut text = String::new();
    GzDecoder::new(&bytes[..]).read_to_string(&mut text).expect("the record is gzipped JSON");
    serde_json::from_str(&text).expect("the record is gzipped JSON")
}
