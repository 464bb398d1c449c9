//! A fixture that evicts a pod in drive mode, records the Eviction states and acts as responders and other requesters.

use std::sync::{Arc, Mutex};

use futures::StreamExt as _;
use k8s_openapi::api::lifecycle::v1alpha1::Eviction;
use k8s_openapi::jiff::Timestamp;
use kapr::clock::Clock;
use kube::runtime::{WatchStreamExt as _, watcher};
use serde_json::{Value, json};
use tokio::sync::watch;

use super::driver::Driver;
use crate::contract::cluster::{Cluster, TIMEOUT, burstable, pod};
use crate::contract::lifecycle::{force_apply, lifecycle_object, lifecycle_path, report};

/// A requester besides kapr.
pub const OTHER_REQUESTER: &str = "second.example.com/x";

pub struct DriveFixture<'a> {
    pub cluster: &'a Cluster,
    name: String,
    pub uid: String,
    /// The clock of the drivers.
    pub clock: Arc<DriverClock>,
    /// Every state of every Eviction of the namespace, in order.
    states: watch::Receiver<Vec<Value>>,
}

/// The cluster's clock, which a test can slow down so that a five-second timeout of the driver outlasts [`TIMEOUT`]. It
/// never stops, because the driver's retries depend on it.
pub struct DriverClock {
    cluster: Arc<dyn Clock>,
    slowed_at: Mutex<Option<jiff::Timestamp>>,
}

impl DriverClock {
    const SLOWDOWN: i32 = 30;

    pub fn slow_down(&self) {
        *self.slowed_at.lock().expect("a lock") = Some(self.cluster.now());
    }

    /// Returns to the cluster's time and speed.
    pub fn catch_up(&self) {
        *self.slowed_at.lock().expect("a lock") = None;
    }
}

impl Clock for DriverClock {
    fn now(&self) -> jiff::Timestamp {
        let now = self.cluster.now();
        let slowed_at = *self.slowed_at.lock().expect("a lock");
        slowed_at.map_or(now, |start| start + now.duration_since(start) / Self::SLOWDOWN)
    }
}

/// A pod named `web` with these responders, each a name and a priority.
pub fn pod_with_responders(responders: &[(&str, i32)]) -> Value {
    let responder = |(name, priority): &(&str, i32)| json!({"name": name, "priority": priority});
    let mut pod = pod("web", burstable());
    pod["spec"]["evictionResponders"] = responders.iter().map(responder).collect();
    pod
}

impl<'a> DriveFixture<'a> {
    /// Creates the pod and starts recording Eviction states.
    pub async fn begin(cluster: &'a Cluster, pod: Value) -> Self {
        let pod = cluster.create_ready_pod(pod).await;
        let text = |value: &Value| value.as_str().expect("a string field").to_owned();
        let name = text(&pod["metadata"]["name"]);
        let uid = text(&pod["metadata"]["uid"]);
        let (send, states) = watch::channel(Vec::new());
        let mut events = watcher(cluster.api::<Eviction>(), watcher::Config::default()).boxed();
        // Wait for the initial list: a later one would skip the states that precede it.
        while !matches!(events.next().await.expect("an endless stream").expect("a list"), watcher::Event::InitDone) {}
        tokio::spawn(events.applied_objects().for_each(move |eviction| {
            let eviction = serde_json::to_value(eviction.expect("a watch event")).expect("JSON");
            send.send_modify(|states| states.push(eviction));
            futures::future::ready(())
        }));
        let clock = Arc::new(DriverClock { cluster: Arc::clone(&cluster.clock), slowed_at: Mutex::default() });
        Self { cluster, name, uid, clock, states }
    }

    /// Starts evicting the pod in drive mode.
    pub fn drive(&self) -> Driver {
        Driver::start(self.cluster, self.clock.clone(), &self.name, None)
    }

    /// Starts evicting a deleted pod that had the same name.
    pub fn drive_predecessor(&self) -> Driver {
        Driver::start(self.cluster, self.clock.clone(), &self.name, Some(self.uid.clone()))
    }

    /// Waits until any recorded Eviction state satisfies the predicate, and returns the latest such state.
    pub async fn until(&self, description: &str, predicate: impl Fn(&Value) -> bool) -> Value {
        // The sandbox's paused clock makes a long timeout free.
        let timeout = if self.cluster.sandbox.is_some() { TIMEOUT * 400 } else { TIMEOUT };
        let mut states = self.states.clone();
        let result = tokio::time::timeout(timeout, states.wait_for(|states| states.iter().any(&predicate))).await;
        let Ok(Ok(states)) = result else {
            panic!("not seen: {description}; the Evictions were {:#?}", self.summaries())
        };
        states.iter().rfind(|state| predicate(state)).cloned().expect("a matching state")
    }

    /// Waits for an Eviction state with this [`summary`], and returns that state.
    pub async fn wait_for(&self, expected: &str) -> Value {
        self.until(expected, |state| summary(state) == expected).await
    }

    /// The summaries of the Eviction states observed so far, without consecutive duplicates.
    pub fn summaries(&self) -> Vec<String> {
        let mut summaries = self.states.borrow().iter().map(summary).collect::<Vec<_>>();
        // An Eviction without a status is summarized by its name alone. Skip those states.
        summaries.retain(|line| line.contains(' '));
        summaries.dedup();
        summaries
    }

    /// Waits until responder `name` is active, then reports `fields` for the current time. Returns that time.
    pub async fn report_as(&self, name: &str, fields: impl Fn(&str) -> Value) -> String {
        let is_active = |state: &Value| {
            let responders = state["status"]["targetResponders"].as_array().into_iter().flatten();
            responders.into_iter().any(|responder| responder["name"] == name && responder["state"] == "Active")
        };
        let eviction = self.until(&format!("{name} to be active"), is_active).await;
        let resource = format!("{}/status", eviction["metadata"]["name"].as_str().expect("a name"));
        let manager = name.replace('/', "-");
        let now = whole_seconds(self.cluster.clock.now());
        let body = report(name, fields(&now));
        // Forced, because kapr owns the evictor's entry.
        force_apply(self.cluster, &resource, &manager, body).await.expect("the responder is active");
        now
    }

    /// Reports completion as responder `name`.
    pub async fn complete(&self, name: &str) {
        self.report_as(name, |now| json!({"completionTime": now, "heartbeatTime": now})).await;
    }

    /// Creates another requester's `EvictionRequest`.
    pub async fn request(&self, name: &str, requester: &str, intent: &str) {
        let pod = json!({"name": self.name, "uid": self.uid});
        let spec = json!({"target": {"pod": pod}, "requester": requester, "intent": intent});
        let request = lifecycle_object("EvictionRequest", name, json!({"spec": spec}));
        self.cluster.create(request).await.expect("a request");
    }

    pub async fn set_intent(&self, name: &str, intent: &str) {
        let (path, patch) = (self.request_path(name), json!({"spec": {"intent": intent}}));
        self.cluster.send("PATCH", &path, "application/merge-patch+json", &patch).await.expect("an intent");
    }

    pub async fn delete_request(&self, name: &str) {
        let path = self.request_path(name);
        self.cluster.send("DELETE", &path, "application/json", &Value::Null).await.expect("a deletion");
    }

    /// A request's status.
    pub async fn request_status(&self, name: &str) -> Value {
        let path = self.request_path(name);
        let response = self.cluster.send("GET", &path, "application/json", &Value::Null).await;
        response.expect("the request exists")["status"].clone()
    }

    fn request_path(&self, name: &str) -> String {
        lifecycle_path(self.cluster, &format!("evictionrequests/{name}"))
    }
}

/// Formats a time in whole seconds, as the API does.
fn whole_seconds(at: jiff::Timestamp) -> String {
    Timestamp::from_second(at.as_second()).expect("a time").to_string()
}

pub fn seconds_between(from: &Value, to: &Value) -> i64 {
    let time = |value: &Value| value.as_str().expect("a time").parse::<jiff::Timestamp>().expect("a time").as_second();
    time(to) - time(from)
}

/// Summarizes an Eviction, as in `pod-1-web DAI`: its name, one letter per responder (`I` inactive, `A` active, `D`
/// completed, `X` interrupted, `C` canceled), then the final reason, if any.
pub fn summary(eviction: &Value) -> String {
    let letter = |responder: &Value| match responder["state"].as_str() {
        Some("Completed") => 'D',
        Some("Interrupted") => 'X',
        Some(other) => other.chars().next().expect("a state"),
        None => '?',
    };
    let status = &eviction["status"];
    let states = status["targetResponders"].as_array().into_iter().flatten().map(letter).collect::<String>();
    let conditions = status["conditions"].as_array().into_iter().flatten();
    let final_reason = conditions.into_iter().find(|condition| condition["status"] == "True");
    let final_reason = final_reason.map(|condition| match condition["type"].as_str() {
        // The reason is PodDeleted or PodTerminal, depending on watch timing.
        Some("TargetEvicted") => "evicted".to_owned(),
        _ => condition["reason"].as_str().unwrap_or_default().to_owned(),
    });
    let name = eviction["metadata"]["name"].as_str().unwrap_or_default().to_owned();
    let parts = [name, states, final_reason.unwrap_or_default()].into_iter().filter(|part| !part.is_empty());
    parts.collect::<Vec<_>>().join(" ")
}
