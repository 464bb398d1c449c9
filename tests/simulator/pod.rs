//! The checker's view of a pod, parsed from the stored object.

use serde_json::Value;
use tokio::time::Instant;

#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent observations")]
pub struct Pod {
    pub name: String,
    /// Belongs to the workload under test.
    pub owned: bool,
    /// Neither terminated nor terminating.
    pub live: bool,
    pub ready: bool,
    /// Unlike the pod's `Ready` condition, this is not affected by an unreachable node.
    pub container_unready: bool,
    /// Its container was last OOM-killed, so a higher memory limit makes it eligible even while it is unready.
    pub was_oom_killed: bool,
    /// The container's resources in the pod's spec and status.
    pub spec: Value,
    pub status: Value,
    /// The kubelet has not admitted the spec.
    pub resize_pending: bool,
    pub ready_since: Option<Instant>,
    /// When another client last resized it.
    pub resized_externally: Option<Instant>,
    /// The last resize was kapr's.
    pub resized_by_kapr: bool,
    /// A resize by kapr is restarting it, or is about to.
    pub restarting: bool,
    /// It is unready because of that restart.
    pub unavailable: bool,
    pub changed_at: Instant,
}

impl Pod {
    /// The resources in effect, or those that the container will start with.
    pub fn effective(&self) -> Value {
        if self.status.is_null() { self.spec.clone() } else { self.status.clone() }
    }
}

pub fn is_preempted(pod: &Value) -> bool {
    let conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
    conditions.into_iter().any(|condition| condition["reason"] == "PreemptionByScheduler")
}

/// Fields that the object does not show are carried over from `previous`.
pub fn parse_pod(object: &Value, previous: Option<&Pod>, now: Instant) -> Pod {
    let (meta, status) = (&object["metadata"], &object["status"]);
    let ended = matches!(status["phase"].as_str(), Some("Failed" | "Succeeded"));
    let live = !ended && meta["deletionTimestamp"].is_null();
    let has_condition = |kind: &str| {
        let conditions = status["conditions"].as_array().into_iter().flatten();
        conditions.into_iter().any(|c| c["type"] == kind && c["status"] == "True")
    };
    let ready = has_condition("Ready");
    let is_observed = status["observedGeneration"].as_u64() >= meta["generation"].as_u64();
    let parsed = Pod {
        name: meta["name"].as_str().unwrap_or_default().to_owned(),
        owned: meta["labels"]["app"] == "web",
        live,
        ready: ready && live,
        container_unready: status["containerStatuses"][0]["ready"] == false,
        was_oom_killed: status["containerStatuses"][0]["lastState"]["terminated"]["reason"] == "OOMKilled",
        spec: object["spec"]["containers"][0]["resources"].clone(),
        status: status["containerStatuses"][0]["resources"].clone(),
        resize_pending: has_condition("PodResizePending") || !is_observed,
        ready_since: (ready && live).then_some(now),
        resized_externally: None,
        resized_by_kapr: false,
        restarting: false,
        unavailable: false,
        changed_at: now,
    };
    let Some(previous) = previous else { return parsed };
    Pod {
        ready_since: parsed.ready_since.map(|now| previous.ready_since.unwrap_or(now)),
        resized_externally: previous.resized_externally,
        resized_by_kapr: previous.resized_by_kapr,
        restarting: previous.restarting,
        unavailable: previous.unavailable && live,
        ..parsed
    }
}

/// The changed values, for the trace.
pub fn difference(before: &Value, after: &Value) -> String {
    let mut changes = Vec::new();
    for section in ["requests", "limits"] {
        for resource in ["cpu", "memory"] {
            let (was, is) = (&before[section][resource], &after[section][resource]);
            if was != is {
                let text = |value: &Value| value.as_str().unwrap_or("none").to_owned();
                changes.push(format!("{section}.{resource} {} -> {}", text(was), text(is)));
            }
        }
    }
    changes.join(", ")
}
