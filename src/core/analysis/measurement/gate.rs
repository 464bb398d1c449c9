//! The settle gate. A measurement is valid once every canary pod has been at target, running and ready, without a
//! restart, for the whole window plus the collection lag.
//!
//! Without waiting for the lag, the window includes data from before the resize: in nine of nine experiments, it showed
//! throttling that had already ended.
//!
//! The kubelet refreshes its counters every 10 to 20 s (up to 28 s for idle containers), so waiting only W leaked old
//! data into the window in 9 of 9 resizes, W + 15 s in 2 of 9, and W + 20 s in none. W is `--lookback`.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;
use serde::Serialize;

use crate::core::analysis::policy::AnalysisPolicy;
use crate::core::base::time::after;
use crate::core::model::pod::{ContainerRole, ContainerState, PodView};

/// Timing of the Prometheus server, measured in preflight.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, serde::Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServerTiming {
    /// The observed scrape interval.
    #[serde(with = "crate::core::model::recommendation::duration_text")]
    pub interval: Duration,
    /// Absolute clock skew between the server and this machine.
    #[serde(with = "crate::core::model::recommendation::duration_text")]
    pub skew: Duration,
    /// How long after its scrape a sample can be queried.
    #[serde(
        default,
        with = "crate::core::model::recommendation::duration_text",
        skip_serializing_if = "Duration::is_zero"
    )]
    pub delay: Duration,
}

impl ServerTiming {
    /// The time up to which the server has data. The analysis runs on this clock, so its windows end there.
    pub(crate) fn data_time(&self, now: Timestamp) -> Timestamp {
        now.checked_sub(self.delay).unwrap_or(Timestamp::MIN)
    }
}

/// Why a pod keeps the gate closed regardless of time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub enum Unsettled {
    NotAtTarget,
    NotRunning,
    NotReady,
}

/// The settle gate of a step.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct SettleGate {
    /// When the gate opens if nothing changes; `None` while a pod is unsettled.
    pub opens: Option<Timestamp>,
    /// The pod that the gate waits for longest, with the reason if it is unsettled.
    #[serde(rename = "last")]
    pub slowest_pod: Option<(Box<str>, Option<Unsettled>)>,
}

/// The settle time: lookback + collection lag + scrape interval + clock skew.
pub(crate) fn settle_time(policy: &AnalysisPolicy, server: &ServerTiming) -> Duration {
    [policy.collection_lag, server.interval, server.skew].into_iter().fold(policy.lookback, Duration::saturating_add)
}

/// When the pod settled: the latest of when it reached its target, last started a targeted container and became ready.
pub(crate) fn settled_since(
    view: &PodView,
    targeted: &BTreeSet<Box<str>>,
    at_target_since: Option<Timestamp>,
) -> Result<Timestamp, Unsettled> {
    let mut since = at_target_since.ok_or(Unsettled::NotAtTarget)?;
    for (name, container) in &view.containers {
        if !targeted.contains(&**name) || container.role == ContainerRole::Init {
            continue;
        }
        match container.state {
            // A restart resets the gate.
            ContainerState::Running { since: started, .. } => since = since.max(started.unwrap_or(since)),
            ContainerState::Waiting { .. } | ContainerState::Terminated(_) | ContainerState::Unknown => {
                return Err(Unsettled::NotRunning);
            }
        }
    }
    Ok(since.max(view.ready_since.ok_or(Unsettled::NotReady)?))
}

impl SettleGate {
    /// Builds the gate from each pod's name and `settled_since` result. Without pods, the gate is open.
    pub fn new(
        pods: impl IntoIterator<Item = (Box<str>, Result<Timestamp, Unsettled>)>,
        settle_duration: Duration,
    ) -> Self {
        let mut latest: Option<(Box<str>, Timestamp)> = None;
        for (name, settled) in pods {
            match settled {
                Err(why) => return Self { opens: None, slowest_pod: Some((name, Some(why))) },
                Ok(since) if latest.as_ref().is_none_or(|(_, latest_since)| since > *latest_since) => {
                    latest = Some((name, since));
                }
                Ok(_) => {}
            }
        }
        let (name, since) = latest.unzip();
        Self {
            opens: Some(since.map_or(Timestamp::MIN, |since| after(since, settle_duration))),
            slowest_pod: name.map(|name| (name, None)),
        }
    }

    pub(crate) fn is_open(&self, now: Timestamp) -> bool {
        self.opens.is_some_and(|opens| now >= opens)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::testing;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn targeted() -> BTreeSet<Box<str>> {
        BTreeSet::from(["app".into()])
    }

    fn pod(started_at: i64, ready_at: i64) -> PodView {
        let mut pod = testing::pod(&[("app", "limits.cpu=100m"), ("sidecar", "limits.cpu=100m")]);
        pod.ready_since = Some(at(ready_at));
        pod.containers.get_mut("app").unwrap().state =
            ContainerState::Running { since: Some(at(started_at)), ready: true };
        pod
    }

    #[test]
    fn settle_time_is_window_plus_lag_interval_and_skew() {
        let server =
            ServerTiming { interval: Duration::from_secs(15), skew: Duration::from_secs(2), ..ServerTiming::default() };
        let settle_duration = settle_time(&AnalysisPolicy::default(), &server);
        assert_eq!(settle_duration, Duration::from_secs(300 + 30 + 15 + 2));
        let gate = SettleGate::new([("a".into(), Ok(at(100))), ("b".into(), Ok(at(130)))], settle_duration);
        assert_eq!(gate, SettleGate { opens: Some(at(477)), slowest_pod: Some(("b".into(), None)) });
        assert!(!gate.is_open(at(476)));
        assert!(gate.is_open(at(477)));
    }

    #[test]
    fn a_restart_or_readiness_change_resets_the_gate() {
        assert_eq!(settled_since(&pod(0, 0), &targeted(), Some(at(100))), Ok(at(100)));
        assert_eq!(settled_since(&pod(150, 0), &targeted(), Some(at(100))), Ok(at(150)));
        assert_eq!(settled_since(&pod(150, 160), &targeted(), Some(at(100))), Ok(at(160)));
    }

    #[test]
    fn a_pod_not_at_target_keeps_the_gate_closed() {
        let gate =
            SettleGate::new([("a".into(), Ok(at(1))), ("b".into(), Err(Unsettled::NotAtTarget))], Duration::ZERO);
        assert_eq!(gate.opens, None);
        assert!(!gate.is_open(Timestamp::MAX));
        assert_eq!(gate.slowest_pod, Some(("b".into(), Some(Unsettled::NotAtTarget))));
    }

    #[test]
    fn a_crash_loop_that_is_at_target_is_not_settled() {
        let mut view = pod(0, 0);
        view.containers.get_mut("app").unwrap().state = ContainerState::Waiting { reason: "CrashLoopBackOff".into() };
        assert_eq!(settled_since(&view, &targeted(), Some(at(1))), Err(Unsettled::NotRunning));
        view = pod(0, 0);
        view.ready_since = None;
        assert_eq!(settled_since(&view, &targeted(), Some(at(1))), Err(Unsettled::NotReady));
    }

    #[test]
    fn a_sidecar_that_is_not_targeted_does_not_matter() {
        let mut view = pod(0, 0);
        view.containers.get_mut("sidecar").unwrap().state =
            ContainerState::Running { since: Some(at(500)), ready: true };
        assert_eq!(settled_since(&view, &targeted(), Some(at(100))), Ok(at(100)));
    }
}
