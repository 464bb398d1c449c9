//! Simulated container metrics: cAdvisor's CPU usage, CFS periods, pressure, memory and OOM kills, and the counts of
//! HTTP requests served. Each container's usage is stored as intervals of constant load, from which any sample is computed.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde_json::Value;
use serde_json::json;

use super::history::UsageHistory;
use crate::sandbox::behavior::Behavior;
use crate::sandbox::ids::fnv;
use crate::sandbox::kubelet::find_pod;
use crate::sandbox::resources::amount;
use crate::sandbox::state::SandboxState;

/// Tolerance for floating-point error when rounding down.
const FLOOR_TOLERANCE: f64 = 1e-6;

/// CPU demand, in millicores, below which a container starts almost no CFS periods.
const IDLE_MILLICORES: i64 = 5;

/// How often child processes are OOM-killed while the memory limit is too low for them.
const OOM_KILLS_PER_SECOND: f64 = 0.1;
/// The share of HTTP requests that fail meanwhile.
const OOM_ERROR_RATE: f64 = 0.1;

/// Even on a quiet node, a process waits for this share of the time that it runs.
const QUIET_WAITING: f64 = 0.02;
/// The share of time in which a container that thrashes its page cache stalls.
const THRASHING_STALLS: f64 = 0.15;

/// An interval in which one container instance had constant load and limits.
#[derive(Clone, Debug, PartialEq)]
struct UsageInterval {
    from: Timestamp,
    /// `None` while the interval is open.
    to: Option<Timestamp>,
    /// The container ID, which changes on restart.
    id: String,
    load: ContainerLoad,
}

/// The inputs of a container's metrics: its limits and the relevant fields of its [`Behavior`].
#[derive(Clone, Debug, PartialEq)]
struct ContainerLoad {
    /// In millicores. Without a limit there are no CFS counters.
    cpu_limit: Option<i64>,
    cpu_demand: i64,
    cpu_granted: Option<i64>,
    memory_usage: i64,
    unscraped: bool,
    lag_ms: i64,
    periods_per_second: f64,
    request_rate: u32,
    children_lack_memory: bool,
    thrashes: bool,
}

/// The recorded usage of one container, across its restarts.
#[derive(Clone, Debug)]
pub(crate) struct Meter {
    pub namespace: String,
    pub pod: String,
    pub uid: String,
    pub node: String,
    pub container: String,
    pub image: String,
    /// Synthetic usage from before the pod started.
    pub history: Option<UsageHistory>,
    intervals: Vec<UsageInterval>,
}

/// A cAdvisor sample of one container instance.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct CadvisorSample {
    pub container_id: String,
    pub cpu_seconds: f64,
    /// Total and throttled CFS periods; `None` without a CPU limit.
    pub periods: Option<(f64, f64)>,
    /// The working set in bytes.
    pub memory: f64,
    /// Total time spent waiting for CPU, and stalled on memory.
    pub waiting_seconds: f64,
    pub stalled_seconds: f64,
    pub oom_kills: f64,
    pub requests: RequestCounts,
}

/// The HTTP requests that a container instance has served.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct RequestCounts {
    pub fast: f64,
    /// Delayed by throttling.
    pub slow: f64,
    pub failed: f64,
}

/// The meters of all containers, by pod UID and container name.
#[derive(Debug, Default)]
pub(crate) struct Meters(BTreeMap<(String, String), Meter>);

impl Meters {
    pub(crate) fn all(&self) -> impl Iterator<Item = &Meter> {
        self.0.values()
    }

    /// The pod's running containers, as the metrics API has them.
    pub(crate) fn current_usage(&self, uid: &str) -> Vec<Value> {
        let own = self.0.range((uid.to_owned(), String::new())..).take_while(|((pod_uid, _), _)| pod_uid == uid);
        let running = own.filter_map(|(_, meter)| {
        let load = &meter.intervals.last().filter(|last| last.to.is_none() && !last.load.unscraped)?.load;
        let cpu = format!("{}n", load.used_millicores().saturating_mul(1_000_000));
        Some(json!({"name": meter.container, "usage": {"cpu": cpu, "memory": format!("{}Ki", load.memory_usage / 1024)}}))
    });
        running.collect()
    }

    /// Closes the meters of a deleted pod.
    pub(crate) fn close(&mut self, uid: &str, now: Timestamp) {
        let first_key = (uid.to_owned(), String::new());
        for (_, meter) in self.0.range_mut(first_key..).take_while(|((pod_uid, _), _)| pod_uid == uid) {
            meter.record(None, now);
        }
    }
}

/// Updates a pod's meters after a change.
pub(crate) fn record_pod(state: &mut SandboxState, uid: &str) {
    let now = state.clock.wall();
    let Some(kubelet_pod) = state.kubelets.pods.get(uid) else { return };
    let Some((_, behavior)) = find_pod(state, uid) else { return };
    for container in &kubelet_pod.containers {
        let running = container.is_running();
        let load = running.then(|| (container.id.clone(), ContainerLoad::of(&behavior, &container.actual)));
        let meter = state.meters.0.entry((uid.to_owned(), container.name.clone())).or_insert_with(|| Meter {
            namespace: kubelet_pod.key.namespace.clone(),
            pod: kubelet_pod.key.name.clone(),
            uid: uid.to_owned(),
            node: kubelet_pod.node.clone(),
            container: container.name.clone(),
            image: container.image.clone(),
            history: UsageHistory::of(&kubelet_pod.key.name, &behavior, now),
            intervals: Vec::new(),
        });
        meter.record(load, now);
    }
}

/// Updates all meters after a behavior change.
pub(crate) fn record_all(state: &mut SandboxState) {
    for uid in state.kubelets.pods.keys().cloned().collect::<Vec<_>>() {
        record_pod(state, &uid);
    }
}

impl ContainerLoad {
    fn of(behavior: &Behavior, resources: &Value) -> Self {
        let cpu_limit = amount(resources, "limits", "cpu");
        let memory_limit = amount(resources, "limits", "memory");
        Self {
            request_rate: behavior.request_rate,
            children_lack_memory: behavior.child_memory.zip(memory_limit).is_some_and(|(needed, limit)| limit < needed),
            thrashes: behavior.cache_memory.zip(memory_limit).is_some_and(|(needed, limit)| limit < needed),
            cpu_limit,
            cpu_demand: behavior.cpu_demand,
            cpu_granted: if behavior.busy_node { amount(resources, "requests", "cpu") } else { behavior.cpu_granted },
            memory_usage: behavior.memory_usage,
            unscraped: behavior.unscraped,
            lag_ms: super::millis(behavior.metrics_lag),
            periods_per_second: behavior.cfs_period.as_secs_f64().recip(),
        }
    }

    fn used_millicores(&self) -> i64 {
        [self.cpu_limit, self.cpu_granted].into_iter().flatten().fold(self.cpu_demand, i64::min)
    }

    /// The share of time spent waiting for CPU. Under cgroup v2, that includes throttling.
    #[expect(clippy::cast_precision_loss, reason = "millicores have few digits")]
    fn waiting_ratio(&self) -> f64 {
        let (used, demand) = (self.used_millicores() as f64, self.cpu_demand.max(1) as f64);
        if self.cpu_demand > self.used_millicores() { 1.0 - used / demand } else { QUIET_WAITING * used / 1e3 }
    }

    /// The fraction of periods throttled: the share of demand above the limit. Zero if the node grants less than the
    /// limit.
    #[expect(clippy::cast_precision_loss, reason = "millicores have few digits")]
    fn throttled_ratio(&self) -> f64 {
        match self.cpu_limit {
            Some(limit) if self.cpu_demand > limit && self.cpu_granted.is_none_or(|granted| granted >= limit) => {
                1.0 - limit as f64 / self.cpu_demand as f64
            }
            Some(_) | None => 0.0,
        }
    }
}

impl Meter {
    pub(crate) fn started(&self) -> Option<Timestamp> {
        self.intervals.first().map(|interval| interval.from)
    }

    /// Records the running instance's container ID and load, or `None` if the container is not running.
    fn record(&mut self, running: Option<(String, ContainerLoad)>, now: Timestamp) {
        if let Some(last) = self.intervals.last_mut().filter(|last| last.to.is_none()) {
            if running.as_ref().is_some_and(|(id, load)| *id == last.id && *load == last.load) {
                return;
            }
            last.to = Some(now);
        }
        self.intervals.extend(running.map(|(id, load)| UsageInterval { from: now, to: None, id, load }));
    }

    /// The sample at `at` for the instance running then. Counters are delayed by the kubelet's lag.
    pub(crate) fn scrape(&self, at: Timestamp) -> Option<CadvisorSample> {
        self.read(at, |lag_ms| at.as_millisecond() - lag_ms).map(|(_, sample)| sample)
    }

    /// Like [`Self::scrape`], for the kubelet's last refresh, and with its time. Refreshes are one to two lags apart.
    pub(crate) fn scrape_refresh(&self, at: Timestamp) -> Option<(i64, CadvisorSample)> {
        self.read(at, |lag_ms| {
            let (period, max_jitter) = ((lag_ms * 3 / 2).max(1), (lag_ms / 2).max(1).unsigned_abs());
            let phase = i64::try_from(fnv(&self.uid) % period.unsigned_abs()).unwrap_or(0);
            let jitter = |index: i64| i64::try_from(fnv(&format!("{index}{}", self.uid)) % max_jitter).unwrap_or(0);
            let refresh = |index: i64| index * period + phase + jitter(index);
            let index = (at.as_millisecond() - phase).div_euclid(period);
            if refresh(index) <= at.as_millisecond() { refresh(index) } else { refresh(index - 1) }
        })
    }

    /// The sample of the instance running at `at`. `read_at` maps the kubelet's lag to the time of the counters.
    #[expect(clippy::cast_precision_loss, reason = "simulated durations and amounts are far below 2^53")]
    fn read(&self, at: Timestamp, read_at: impl Fn(i64) -> i64) -> Option<(i64, CadvisorSample)> {
        let current = self.intervals.iter().find(|s| s.from <= at && s.to.is_none_or(|to| to > at))?;
        if current.load.unscraped {
            return None;
        }
        let read_at = read_at(current.load.lag_ms);
        let (mut waiting_seconds, mut stalled_seconds) = (0.0, 0.0);
        let (mut cpu_seconds, mut periods, mut throttled) = (0.0, 0.0, 0.0);
        let (mut oom_kills, mut requests) = (0.0, RequestCounts::default());
        for interval in self.intervals.iter().filter(|interval| interval.id == current.id) {
            let end = interval.to.map_or(read_at, |to| to.as_millisecond().min(read_at));
            let seconds = (end - interval.from.as_millisecond()).max(0) as f64 / 1e3;
            let load = &interval.load;
            cpu_seconds += seconds * load.used_millicores() as f64 / 1e3;
            waiting_seconds += seconds * load.waiting_ratio();
            stalled_seconds += if load.thrashes { seconds * THRASHING_STALLS } else { 0.0 };
            let served = seconds * f64::from(load.request_rate);
            let failed = if load.children_lack_memory { served * OOM_ERROR_RATE } else { 0.0 };
            requests.failed += failed;
            requests.slow += (served - failed) * load.throttled_ratio();
            requests.fast += (served - failed) * (1.0 - load.throttled_ratio());
            oom_kills += if load.children_lack_memory { (seconds * OOM_KILLS_PER_SECOND).floor() } else { 0.0 };
            if load.cpu_limit.is_some() && load.cpu_demand >= IDLE_MILLICORES {
                periods += seconds * load.periods_per_second;
                throttled += seconds * load.periods_per_second * load.throttled_ratio();
            }
        }
        let floor = |count: f64| (count + FLOOR_TOLERANCE).floor();
        let periods = current.load.cpu_limit.map(|_| (floor(periods), floor(throttled)));
        let (container_id, memory) = (current.id.clone(), current.load.memory_usage as f64);
        let sample = CadvisorSample {
            container_id,
            cpu_seconds,
            periods,
            memory,
            waiting_seconds,
            stalled_seconds,
            oom_kills,
            requests,
        };
        Some((read_at, sample))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).expect("a valid timestamp")
    }

    fn load(cpu_limit: Option<i64>, cpu_demand: i64) -> ContainerLoad {
        ContainerLoad {
            cpu_limit,
            cpu_demand,
            cpu_granted: None,
            memory_usage: 1,
            unscraped: false,
            lag_ms: 10_000,
            periods_per_second: 10.0,
            request_rate: 0,
            children_lack_memory: false,
            thrashes: false,
        }
    }

    fn meter() -> Meter {
        let text = String::new;
        let (namespace, pod, uid, node) = (text(), text(), text(), text());
        Meter { namespace, pod, uid, node, container: text(), image: text(), history: None, intervals: Vec::new() }
    }

    #[test]
    fn counters_continue_across_a_resize_with_a_lag() {
        let mut meter = meter();
        meter.record(Some(("a".into(), load(Some(60), 75))), at(0));
        meter.record(Some(("a".into(), load(Some(30), 75))), at(100));
        let at_resize = meter.scrape(at(100)).expect("the container is running");
        assert_eq!(at_resize.periods, Some((900.0, 180.0)));
        // Because of the lag, the counters do not reflect the new limit yet.
        let within_lag = meter.scrape(at(110)).expect("the container is running");
        assert_eq!(within_lag.periods, Some((1000.0, 200.0)));
        let later = meter.scrape(at(210)).expect("the container is running");
        assert_eq!(later.periods, Some((2000.0, 800.0)));
        assert!((later.cpu_seconds - 9.0).abs() < 1e-9, "{}", later.cpu_seconds);
    }

    #[test]
    fn a_restart_resets_the_counters() {
        let mut meter = meter();
        meter.record(Some(("a".into(), load(Some(60), 30))), at(0));
        meter.record(None, at(50));
        assert_eq!(meter.scrape(at(55)), None);
        meter.record(Some(("b".into(), load(Some(60), 30))), at(60));
        let restarted = meter.scrape(at(80)).expect("the container is running");
        assert_eq!((restarted.container_id.as_str(), restarted.periods), ("b", Some((100.0, 0.0))));
    }

    #[test]
    fn without_a_limit_there_are_no_periods_and_a_starved_container_is_not_throttled() {
        let mut meter = meter();
        meter.record(Some(("a".into(), load(None, 75))), at(0));
        assert_eq!(meter.scrape(at(60)).expect("the container is running").periods, None);
        let starved = ContainerLoad { cpu_granted: Some(20), ..load(Some(60), 75) };
        assert_eq!((starved.used_millicores(), starved.throttled_ratio()), (20, 0.0));
    }
}
