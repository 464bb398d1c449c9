//! Validation of status updates of an `Eviction` or an `EvictionRequest`.
//!
//! An Eviction's responders become active in order, one at a time, and only the active one may report. Here a `target`
//! is an item of `status.targetResponders`, not the pod to evict, and a `report` is an item of `status.responders`.

use std::cmp::Reverse;
use std::time::Duration;

use jiff::Timestamp;
use serde_json::Value;

use super::{EVICTOR_NAME, EVICTOR_PRIORITY, HEARTBEAT_DEADLINE, RESERVED_PRIORITY_MESSAGE, check_one_of, non_empty};
use crate::sandbox::apiserver::error::Cause;
use crate::sandbox::object::{items_of, str_of, time_of};

/// Allowed clock skew.
const SKEW: Duration = Duration::from_secs(30);
/// Upper bound of `expectedCompletionTime`, from now.
const MAX_EXPECTED_DURATION: Duration = Duration::from_hours(24 * 365 * 10);
const STATES: [&str; 5] = ["Active", "Canceled", "Completed", "Inactive", "Interrupted"];
const FINAL_STATES: [&str; 3] = ["Canceled", "Completed", "Interrupted"];

pub(super) fn check_request(old: &Value, new: &Value) -> Vec<Cause> {
    let mut causes = check_generation(old, new);
    causes.extend(check_conditions(new));
    causes
}

pub(super) fn check_eviction(old: &Value, new: &Value, now: Timestamp) -> Vec<Cause> {
    let mut causes = Vec::new();
    let mut eviction_ended = false;
    for kind in ["Failed", "TargetEvicted"] {
        let [before, after] = [old, new].map(|status| status_condition(status, kind));
        let was_true = before.is_some_and(|c| c["status"] == "True");
        let is_preserved =
            after.is_some_and(|a| a["status"] != "False" && before.is_some_and(|b| b["reason"] == a["reason"]));
        let is_reverted = was_true && !is_preserved;
        if is_reverted {
            let detail = format!("{kind} condition status cannot be reverted");
            causes.push(Cause::invalid_unquoted("status.conditions", format_conditions(new), &detail));
        }
        eviction_ended |= is_reverted || after.is_some_and(|c| c["status"] == "True");
    }
    causes.extend(check_target_responders(old, new, eviction_ended, now));
    causes.extend(check_reports(old, new, now));
    causes.extend(check_generation(old, new));
    causes.extend(check_conditions(new));
    for (index, requester) in items_of(&new["requesters"]).iter().enumerate() {
        let field = format!("status.requesters[{index}].intent");
        causes.extend(check_one_of(&field, &requester["intent"], &["Eviction", "Withdrawn"]));
    }
    causes.extend(check_fields(old, new));
    causes
}

fn find_by_name<'a>(list: &'a [Value], name: &Value) -> Option<&'a Value> {
    list.iter().find(|item| item["name"] == *name)
}

fn status_condition<'a>(status: &'a Value, kind: &str) -> Option<&'a Value> {
    items_of(&status["conditions"]).iter().find(|c| c["type"] == kind)
}

fn check_generation(old: &Value, new: &Value) -> Vec<Cause> {
    const FIELD: &str = "status.observedGeneration";
    let mut causes = Vec::new();
    match (old["observedGeneration"].as_i64(), new["observedGeneration"].as_i64()) {
        (Some(_), None) => causes.push(Cause::invalid_unquoted(FIELD, "null", "field cannot be cleared once set")),
        (before, Some(after)) => {
            if after < 1 {
                causes.push(Cause::invalid_unquoted(FIELD, after, "must be greater than or equal to 1"));
            }
            if let Some(before) = before.filter(|before| after < *before) {
                causes.push(Cause::invalid_unquoted(FIELD, after, &format!("may not be decreased from {before}")));
            }
        }
        (None, None) => {}
    }
    causes
}

fn check_conditions(new: &Value) -> Vec<Cause> {
    let mut causes = Vec::new();
    for (index, condition) in items_of(&new["conditions"]).iter().enumerate() {
        let at = |field: &str| format!("status.conditions[{index}].{field}");
        causes.extend(check_one_of(&at("status"), &condition["status"], &["False", "True", "Unknown"]));
        for field in ["lastTransitionTime", "reason"] {
            if non_empty(&condition[field]).is_none() {
                causes.push(Cause::required(at(field), ""));
            }
        }
    }
    causes
}

/// Responders in activation order: by priority, then by domain from the TLD, then by key.
pub(crate) fn in_activation_order(responders: &[Value]) -> Vec<&Value> {
    let mut sorted: Vec<&Value> = responders.iter().collect();
    sorted.sort_by_key(|responder| {
        let name = str_of(&responder["name"]);
        let (domain, key) = name.split_once('/').unwrap_or((name, ""));
        let labels: Vec<&str> = domain.rsplit('.').collect();
        (Reverse(responder["priority"].as_i64()), labels, key)
    });
    sorted
}

/// The responder states before a write, and how the write changes them.
struct ResponderTransition<'a> {
    /// The stored targets, in activation order.
    before: Vec<&'a Value>,
    /// The index of the active responder in `before`.
    active: Option<usize>,
    /// Whether the write moves the active responder to another state.
    active_has_ended: bool,
    /// Whether the Eviction has failed or its target is evicted.
    eviction_ended: bool,
}

impl ResponderTransition<'_> {
    /// The states that the responder at `index` in activation order may have after this write, and why.
    fn allowed(&self, index: usize) -> (Vec<&str>, &'static str) {
        let state = |at: usize| self.before.get(at).and_then(|r| r["state"].as_str()).unwrap_or_default();
        let all_done = self.before.last().is_some_and(|last| FINAL_STATES.iter().any(|state| last["state"] == *state));
        let is_frozen = !self.before.is_empty() && self.active.is_none() && (self.eviction_ended || all_done);
        let follows_ended_responder = self.active_has_ended && self.active.map(|a| a + 1) == Some(index);
        let is_next = follows_ended_responder || (self.before.is_empty() && index == 0);
        if is_frozen || self.active.is_some_and(|active| index < active) {
            (vec![state(index)], "final state is immutable")
        } else if self.active == Some(index) && self.active_has_ended {
            (FINAL_STATES.to_vec(), "this responder must reach a final state")
        } else if self.active == Some(index) && self.eviction_ended {
            (FINAL_STATES.to_vec(), "the eviction request has finished processing")
        } else if self.active == Some(index) {
            (vec!["Active"], "the eviction request stays active")
        } else if is_next && self.eviction_ended {
            (vec!["Inactive"], "the eviction request has finished processing")
        } else if is_next {
            (vec!["Active"], "this responder is next in line")
        } else {
            (vec!["Inactive"], "the previously active has not finished processing")
        }
    }
}

fn check_target_responders(old: &Value, new: &Value, eviction_ended: bool, now: Timestamp) -> Vec<Cause> {
    const FIELD: &str = "status.targetResponders";
    let (before, after) = (items_of(&old["targetResponders"]), items_of(&new["targetResponders"]));
    let display = || format_list(after, format_target);
    if !before.is_empty() {
        if before.len() != after.len() {
            return vec![Cause::invalid_unquoted(FIELD, display(), "must preserve the same length and the same keys")];
        }
        if before.iter().any(|target| find_by_name(after, &target["name"]).is_none()) {
            return vec![Cause::invalid_unquoted(FIELD, display(), "must preserve the same keys")];
        }
    }
    let (sorted_before, sorted_after) = (in_activation_order(before), in_activation_order(after));
    let active = sorted_before.iter().position(|r| r["state"] == "Active");
    let active_has_ended = active.is_some_and(|index| sorted_after.get(index).is_some_and(|r| r["state"] != "Active"));
    let transition = ResponderTransition { before: sorted_before, active, active_has_ended, eviction_ended };
    let mut causes = Vec::new();
    for (rank, target) in sorted_after.into_iter().enumerate() {
        let position = after.iter().position(|r| r["name"] == target["name"]).unwrap_or(rank);
        let report = find_by_name(items_of(&new["responders"]), &target["name"]);
        let at = format!("{FIELD}[{position}]");
        causes.extend(check_target_responder(target, &at, report, &transition.allowed(rank), eviction_ended, now));
    }
    causes
}

fn check_target_responder(
    target: &Value,
    at: &str,
    report: Option<&Value>,
    (allowed, because): &(Vec<&str>, &str),
    eviction_ended: bool,
    now: Timestamp,
) -> Vec<Cause> {
    let name = str_of(&target["name"]);
    let Some(report) = report else {
        let detail = format!("{name:?} has to be tracked in status.responders first");
        return vec![Cause::invalid_unquoted(at, format_target(target), &detail)];
    };
    let mut causes = Vec::new();
    if let Some(priority) = target["priority"].as_i64() {
        let mut reject =
            |reason: &str| causes.push(Cause::invalid_unquoted(format!("{at}.priority"), priority, reason));
        if name == EVICTOR_NAME && priority != EVICTOR_PRIORITY {
            reject("core k8s responder is expected to have priority: 100");
        } else if name != EVICTOR_NAME && (0..1000).contains(&priority) {
            reject(RESERVED_PRIORITY_MESSAGE);
        }
    }
    let state = str_of(&target["state"]);
    let field = format!("{at}.state");
    if !allowed.contains(&state) {
        let detail = format!("must be one of: {}, because {because}", allowed.join(", "));
        causes.push(Cause::invalid(field, state, &detail));
        return causes;
    }
    let completed_at = time_of(&report["completionTime"]);
    let last_seen = time_of(&report["startTime"]).map(|start| time_of(&report["heartbeatTime"]).unwrap_or(start));
    let is_in_progress =
        completed_at.is_none() && last_seen.is_some_and(|last_seen| now < last_seen + HEARTBEAT_DEADLINE - SKEW);
    if is_in_progress && state != "Active" && !eviction_ended {
        let detail = "must stay Active because the responder is in progress and it should report \
            status.responders.heartbeatTime or status.responders.completionTime";
        causes.push(Cause::forbidden(field.clone(), detail));
    }
    if state == "Completed" && completed_at.is_none() {
        let detail = "cannot become Completed because the responder didn't report status.responders.completionTime";
        causes.push(Cause::invalid(field, state, detail));
    }
    causes
}

fn check_reports(old: &Value, new: &Value, now: Timestamp) -> Vec<Cause> {
    const FIELD: &str = "status.responders";
    let (targets, after) = (items_of(&new["targetResponders"]), items_of(&new["responders"]));
    let display = || format_list(after, format_report);
    if targets.len() != after.len() {
        let detail = "must be the same length as status.targetResponders and contain the same keys";
        return vec![Cause::invalid_unquoted(FIELD, display(), detail)];
    }
    if targets.iter().any(|target| find_by_name(after, &target["name"]).is_none()) {
        let detail = "must contain the same keys as status.targetResponders";
        return vec![Cause::invalid_unquoted(FIELD, display(), detail)];
    }
    let mut causes = Vec::new();
    for (index, report) in after.iter().enumerate() {
        let at = format!("{FIELD}[{index}]");
        let active = find_by_name(targets, &report["name"]).is_some_and(|target| target["state"] == "Active");
        let before = find_by_name(items_of(&old["responders"]), &report["name"]);
        if !active && before.is_some_and(|before| before != report) {
            causes.push(Cause::invalid_unquoted(at, format_report(report), "field is immutable"));
        } else {
            causes.extend(check_timestamps(before.unwrap_or(&Value::Null), report, active, &at, now));
        }
    }
    causes
}

/// Validates a responder's timestamps.
fn check_timestamps(old: &Value, new: &Value, active: bool, at: &str, now: Timestamp) -> Vec<Cause> {
    let start = time_of(&new["startTime"]);
    let is_present_time = |time: Timestamp| time > now - SKEW && time < now + SKEW;
    let mut causes = Vec::new();
    if start.is_none() && active && time_of(&old["startTime"]).is_none() {
        causes.push(Cause::required(format!("{at}.startTime"), "is required for an active responder"));
    }
    for field in ["startTime", "heartbeatTime", "expectedCompletionTime", "completionTime"] {
        let (before, after) = (time_of(&old[field]), time_of(&new[field]));
        let path = format!("{at}.{field}");
        if field == "heartbeatTime" && before.is_some() && after.is_none() {
            causes.push(Cause::required(path, "is required once set"));
            continue;
        }
        let Some(after) = after.filter(|after| before != Some(*after)) else { continue };
        // `check_fields` rejects a changed start or completion time.
        if before.is_some() && matches!(field, "startTime" | "completionTime") {
            continue;
        }
        let reason = match (field, start) {
            ("startTime", _) if is_present_time(after) => continue,
            (_, None) => format!("cannot be set before {at}.startTime is set"),
            ("heartbeatTime", _) if before.is_some_and(|before| after < before) => "cannot be decreased".to_owned(),
            (_, Some(start)) if after < start => format!("must occur after {at}.startTime"),
            ("expectedCompletionTime", _) if after < now - SKEW => "cannot be set to the past time".to_owned(),
            ("expectedCompletionTime", _) if after > now + MAX_EXPECTED_DURATION => {
                "must complete within 10 years".to_owned()
            }
            ("expectedCompletionTime", _) => continue,
            _ if is_present_time(after) => continue,
            _ => "must be set to the present time".to_owned(),
        };
        causes.push(Cause::invalid(path, str_of(&new[field]), &reason));
    }
    causes
}

/// Validates set-once fields and individual field formats.
fn check_fields(old: &Value, new: &Value) -> Vec<Cause> {
    let mut causes = Vec::new();
    let mut check_set_once = |before: &Value, after: &Value, field: String| {
        if !before.is_null() && before != after {
            let action = if after.is_null() { "cleared" } else { "modified" };
            causes.push(Cause::invalid_unquoted(field, "null", &format!("field cannot be {action} once set")));
        }
    };
    for (index, target) in items_of(&new["targetResponders"]).iter().enumerate() {
        let before = find_by_name(items_of(&old["targetResponders"]), &target["name"]).unwrap_or(&Value::Null);
        check_set_once(&before["priority"], &target["priority"], format!("status.targetResponders[{index}].priority"));
    }
    for (index, report) in items_of(&new["responders"]).iter().enumerate() {
        let before = find_by_name(items_of(&old["responders"]), &report["name"]).unwrap_or(&Value::Null);
        for field in ["startTime", "completionTime"] {
            check_set_once(&before[field], &report[field], format!("status.responders[{index}].{field}"));
        }
    }
    for (index, target) in items_of(&new["targetResponders"]).iter().enumerate() {
        if target["priority"].is_null() {
            causes.push(Cause::required(format!("status.targetResponders[{index}].priority"), ""));
        }
        causes.extend(check_one_of(&format!("status.targetResponders[{index}].state"), &target["state"], &STATES));
    }
    for (index, report) in items_of(&new["responders"]).iter().enumerate() {
        if report["message"].as_str().is_some_and(|message| message.chars().count() > 4000) {
            let message = "Too long: may not be more than 4000 characters".to_owned();
            let field = format!("status.responders[{index}].message");
            causes.push(Cause { reason: "FieldValueTooLong", message, field });
        }
    }
    causes
}

/// A list as Go's JSON encoder prints it.
fn format_list(list: &[Value], format_item: fn(&Value) -> String) -> String {
    if list.is_empty() {
        return "null".to_owned();
    }
    format!("[{}]", list.iter().map(format_item).collect::<Vec<_>>().join(","))
}

fn format_target(target: &Value) -> String {
    format!(r#"{{"Name":{},"Priority":{},"State":{}}}"#, target["name"], target["priority"], target["state"])
}

fn format_report(report: &Value) -> String {
    format!(
        r#"{{"Name":{},"StartTime":{},"HeartbeatTime":{},"ExpectedCompletionTime":{},"CompletionTime":{},"Message":{}}}"#,
        report["name"],
        report["startTime"],
        report["heartbeatTime"],
        report["expectedCompletionTime"],
        report["completionTime"],
        report["message"]
    )
}

fn format_conditions(status: &Value) -> String {
    let display = |c: &Value| {
        format!(
            r#"{{"type":{},"status":{},"lastTransitionTime":{},"reason":{},"message":{}}}"#,
            c["type"], c["status"], c["lastTransitionTime"], c["reason"], c["message"]
        )
    };
    format!("[{}]", items_of(&status["conditions"]).iter().map(display).collect::<Vec<_>>().join(","))
}
