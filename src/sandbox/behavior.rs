//! Configurable pod and kubelet behavior. In increasing precedence: the sandbox's default, rules set by tests, and the
//! pod's `sandbox.kapr.dev/…` annotations.

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;

use super::object::{entries_of, name_of, namespace_of};
use super::quantity;

/// The prefix of the behavior annotations.
pub(crate) const ANNOTATION_PREFIX: &str = "sandbox.kapr.dev/";

/// The behavior of a pod, its kubelet and its runtime. Annotation names are in parentheses.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::struct_excessive_bools, reason = "each is an independent annotation")]
pub struct Behavior {
    /// Time from binding to running containers (`start-delay`).
    pub start_delay: Duration,
    /// Time from running to ready (`ready-delay`).
    pub ready_delay: Duration,
    /// Time from deletion to container exit, at most the grace period (`stop-delay`).
    pub stop_delay: Duration,
    /// Time from a resize request until the kubelet admits or rejects it (`resize-delay`).
    pub resize_delay: Duration,
    /// Time from the admission of a resize to its actuation (`actuation-delay`).
    pub actuation_delay: Duration,
    /// Time from container exit to restart, for a resize with `RestartContainer` (`restart-delay`).
    pub restart_delay: Duration,
    /// Time from a failed actuation to the reason `Error` in the status (`error-delay`).
    pub error_delay: Duration,
    /// Retry interval of a failed actuation (`retry-period`).
    pub retry_period: Duration,
    /// Memory in use in each container, in bytes (`memory-usage`).
    pub memory_usage: i64,
    /// Unthrottled CPU usage of each container, in millicores (`cpu-demand`).
    pub cpu_demand: i64,
    /// CPU that a busy node leaves to each container, in millicores (`cpu-granted`).
    pub cpu_granted: Option<i64>,
    /// The node is saturated, so each container gets only the CPU that it requests (`busy-node`).
    pub busy_node: bool,
    /// A memory limit below this many bytes makes the container thrash its page cache (`cache-memory`).
    pub cache_memory: Option<i64>,
    /// HTTP requests per second that each container serves (`request-rate`).
    pub request_rate: u32,
    /// A memory limit below this many bytes OOM-kills child processes and fails some requests (`child-memory`).
    pub child_memory: Option<i64>,
    /// A memory limit below this many bytes OOM-kills the container while it starts (`startup-memory`).
    pub startup_memory: Option<i64>,
    /// With a CPU limit below this many millicores, the container never finishes starting (`startup-cpu`).
    pub startup_cpu: Option<i64>,
    /// New pods stay in `ImagePullBackOff` (`image-pull-fails`).
    pub image_pull_fails: bool,
    /// How long the kubelet's counters lag behind (`metrics-lag`).
    pub metrics_lag: Duration,
    /// The kubelet's `cpuCFSQuotaPeriod`.
    pub cfs_period: Duration,
    /// How far back before the pod's start Prometheus has usage history (`history`).
    pub history: Duration,
    /// In this last part of its history, the pod waited for CPU at each daily peak (`crowded-history`).
    pub crowded_history: Duration,
    /// Prometheus does not scrape the pod (`unscraped`).
    pub unscraped: bool,
    /// The kubelet admits a resize and never actuates it (`never-actuates`, alias `stubborn`).
    pub never_actuates: bool,
    /// The kubelet reports admission and actuation in one status update, as it does under load (`coalesces`).
    pub coalesces: bool,
    /// The kubelet ignores spec changes (`ignores-updates`, alias `deaf`).
    pub ignores_updates: bool,
    /// The containers crash this long after a resize, repeatedly, until their initial resources are restored
    /// (`crash-after-resize`).
    pub crash_after_resize: Option<Duration>,
    /// Like `crash_after_resize`, but as `OOMKilled` (`oom-after-resize`).
    pub oom_after_resize: Option<Duration>,
    /// The pod is unready after a resize, until its initial resources are restored (`unready-after-resize`).
    pub unready_after_resize: bool,
    /// The pod never becomes ready (`never-ready`).
    pub never_ready: bool,
    /// The runtime reports 1m of CPU and 4 KiB of memory more than requested (`diverges`).
    pub diverges: bool,
    /// Admission raises each CPU request in a resize to at least this many millicores (`cpu-floor`).
    pub cpu_floor: Option<i64>,
    /// The same for a new pod, as the minimum of a platform does (`new-pod-cpu-floor`).
    pub new_pod_cpu_floor: Option<i64>,
    /// Admission adds the container `istio-proxy` to new pods, as a service mesh does (`inject-sidecar`).
    pub injects_sidecar: bool,
    /// The node uses the static CPU manager, so CPU resizes of Guaranteed pods are infeasible (`static-cpu`).
    pub static_cpu: bool,
}

impl Default for Behavior {
    fn default() -> Self {
        Self {
            start_delay: Duration::from_millis(500),
            ready_delay: Duration::ZERO,
            stop_delay: Duration::from_millis(500),
            resize_delay: Duration::from_millis(50),
            actuation_delay: Duration::from_millis(200),
            restart_delay: Duration::from_secs(1),
            error_delay: Duration::from_secs(3),
            retry_period: Duration::from_secs(10),
            memory_usage: 4 << 20,
            cpu_demand: 10,
            cpu_granted: None,
            busy_node: false,
            cache_memory: None,
            request_rate: 0,
            child_memory: None,
            startup_memory: None,
            startup_cpu: None,
            image_pull_fails: false,
            metrics_lag: Duration::from_secs(10),
            cfs_period: Duration::from_millis(100),
            history: Duration::ZERO,
            crowded_history: Duration::ZERO,
            unscraped: false,
            never_actuates: false,
            coalesces: false,
            ignores_updates: false,
            crash_after_resize: None,
            oom_after_resize: None,
            unready_after_resize: false,
            never_ready: false,
            diverges: false,
            cpu_floor: None,
            new_pod_cpu_floor: None,
            injects_sidecar: false,
            static_cpu: false,
        }
    }
}

impl Behavior {
    /// Ignores an unknown name. An invalid value clears an optional or boolean field and leaves any other unchanged.
    fn apply_annotation(&mut self, name: &str, text: &str) {
        let duration = || text.parse::<humantime::Duration>().ok().map(Duration::from);
        let set = |field: &mut Duration| *field = duration().unwrap_or(*field);
        let enabled = text == "true";
        match name {
            "start-delay" => set(&mut self.start_delay),
            "ready-delay" => set(&mut self.ready_delay),
            "stop-delay" => set(&mut self.stop_delay),
            "resize-delay" => set(&mut self.resize_delay),
            "actuation-delay" => set(&mut self.actuation_delay),
            "restart-delay" => set(&mut self.restart_delay),
            "error-delay" => set(&mut self.error_delay),
            "retry-period" => set(&mut self.retry_period),
            "memory-usage" => self.memory_usage = quantity::units(text).unwrap_or(self.memory_usage),
            "cpu-demand" => self.cpu_demand = quantity::millis(text).unwrap_or(self.cpu_demand),
            "cpu-granted" => self.cpu_granted = quantity::millis(text),
            "busy-node" => self.busy_node = enabled,
            "cache-memory" => self.cache_memory = quantity::units(text),
            "request-rate" => self.request_rate = text.parse().unwrap_or(self.request_rate),
            "child-memory" => self.child_memory = quantity::units(text),
            "startup-memory" => self.startup_memory = quantity::units(text),
            "startup-cpu" => self.startup_cpu = quantity::millis(text),
            "image-pull-fails" => self.image_pull_fails = enabled,
            "metrics-lag" => set(&mut self.metrics_lag),
            "history" => set(&mut self.history),
            "crowded-history" => set(&mut self.crowded_history),
            "unscraped" => self.unscraped = enabled,
            "never-actuates" | "stubborn" => self.never_actuates = enabled,
            "coalesces" => self.coalesces = enabled,
            "ignores-updates" | "deaf" => self.ignores_updates = enabled,
            "crash-after-resize" => self.crash_after_resize = duration(),
            "oom-after-resize" => self.oom_after_resize = duration(),
            "unready-after-resize" => self.unready_after_resize = enabled,
            "never-ready" => self.never_ready = enabled,
            "diverges" => self.diverges = enabled,
            "cpu-floor" => self.cpu_floor = quantity::millis(text),
            "new-pod-cpu-floor" => self.new_pod_cpu_floor = quantity::millis(text),
            "inject-sidecar" => self.injects_sidecar = enabled,
            "static-cpu" => self.static_cpu = enabled,
            _ => {}
        }
    }
}

type Change = Arc<dyn Fn(&mut Behavior) + Send + Sync>;

struct Rule {
    namespace: String,
    name_prefix: String,
    change: Change,
}

/// The default behavior and its overrides.
pub(crate) struct Rules {
    base: Behavior,
    rules: Vec<Rule>,
}

impl Rules {
    pub(super) fn new(base: Behavior) -> Self {
        Self { base, rules: Vec::new() }
    }

    pub(super) fn add(&mut self, namespace: &str, name_prefix: &str, change: Change) {
        self.rules.push(Rule { namespace: namespace.to_owned(), name_prefix: name_prefix.to_owned(), change });
    }

    pub(super) fn clear(&mut self) {
        self.rules.clear();
    }

    /// A pod's effective behavior.
    pub(super) fn of(&self, pod: &Value) -> Behavior {
        let mut behavior = self.base.clone();
        for rule in &self.rules {
            if rule.namespace == namespace_of(pod) && name_of(pod).starts_with(&rule.name_prefix) {
                (rule.change)(&mut behavior);
            }
        }
        for (key, value) in entries_of(&pod["metadata"]["annotations"]) {
            if let (Some(name), Some(text)) = (key.strip_prefix(ANNOTATION_PREFIX), value.as_str()) {
                behavior.apply_annotation(name, text);
            }
        }
        behavior
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn annotations_win_over_rules_and_rules_over_the_default() {
        let mut rules = Rules::new(Behavior::default());
        rules.add("a", "web-", Arc::new(|b| (b.never_actuates, b.memory_usage) = (true, 1)));
        let pod = json!({"metadata": {"namespace": "a", "name": "web-1",
            "annotations": {"sandbox.kapr.dev/memory-usage": "48Mi", "sandbox.kapr.dev/crash-after-resize": "5s"}}});
        let behavior = rules.of(&pod);
        assert_eq!((behavior.never_actuates, behavior.memory_usage), (true, 48 << 20));
        assert_eq!(behavior.crash_after_resize, Some(Duration::from_secs(5)));
        let other = json!({"metadata": {"namespace": "b", "name": "web-1"}});
        assert_eq!(rules.of(&other), Behavior::default());
    }
}
