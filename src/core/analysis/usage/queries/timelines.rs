//! The queries for timelines: a signal in each hour or recent minute, and the times of incidents.

use std::time::Duration;

use super::{GAP, QueryWriter, RESTART_STEP, RESTARTS, STARTUP, both, seconds};
use crate::core::analysis::usage::metrics::{
    CFS_PERIODS, CPU_WAITING, MEMORY, MEMORY_STALLED, OOM_EVENTS, POD_STATUS_REASON, THROTTLED_CFS_PERIODS,
};
use crate::core::analysis::usage::timeline::HOUR;
use crate::core::analysis::usage::{CPU_RATE_WINDOW, Incident, Signal};

/// A symptom is averaged over this time. A shorter window would make every start and burst one.
const QUARTER: Duration = Duration::from_mins(15);

/// It covers the hour that a timeline has not completed, and some time before a run in that hour.
const RECENT_SPAN: Duration = Duration::from_hours(2);

impl QueryWriter<'_> {
    pub(super) fn timeline(&self, signal: Signal) -> String {
        let hour = seconds(HOUR);
        let quarter = seconds(QUARTER);
        let over_hour = |function: &str, expression: &str| format!("{function}(({expression})[{hour}:{quarter}])");
        // The window must not reach back into a container's first minutes.
        let age = QUARTER + STARTUP / 2;
        let value = match signal {
            Signal::Pods => over_hour("avg_over_time", &self.by_workload("count", &self.merged(&self.select(MEMORY)))),
            Signal::PodsWithoutPsi => {
                let lacking = format!(
                    "{} unless {} > 0",
                    self.merged(&self.select(MEMORY)),
                    self.merged(&self.select(CPU_WAITING))
                );
                over_hour("avg_over_time", &self.by_workload("count", &lacking))
            }
            Signal::CpuMean => {
                let started = self.cpu(|series| Self::at_age(&format!("rate({series}[{quarter}])"), series, age));
                over_hour("avg_over_time", &self.by_workload("avg", &self.merged(&started)))
            }
            Signal::CpuPeak => {
                let window = seconds(CPU_RATE_WINDOW);
                let rates = self.cpu_kinds(|series| format!("rate({series}[{window}])"));
                let [whole, parts] = rates.map(|rate| format!("max_over_time(({rate})[{hour}:{window}])"));
                self.by_workload("max", &both(&whole, &parts))
            }
            Signal::SteadyCpuPeak => {
                let window = seconds(CPU_RATE_WINDOW);
                format!("max_over_time(({})[{hour}:{window}])", self.by_workload("max", &self.steady_cpu()))
            }
            Signal::MemoryMean => {
                over_hour("avg_over_time", &self.by_workload("avg", &self.merged(&self.select(MEMORY))))
            }
            Signal::MemoryPeak => self.busiest_pod(&self.over("max_over_time", MEMORY, &hour)),
            Signal::MemoryPressure => {
                over_hour("max_over_time", &self.by_workload("max", &self.share(signal, &quarter)))
            }
            Signal::CpuPressure | Signal::Throttling => {
                let counter = self.select(if signal == Signal::Throttling { CFS_PERIODS } else { CPU_WAITING });
                let started = Self::at_age(&self.share(signal, &quarter), &counter, age);
                over_hour("max_over_time", &self.by_workload("max", &started))
            }
        };
        format!("({value})[{}:{hour}]", self.span())
    }

    pub(super) fn recent_timeline(&self, signal: Signal) -> String {
        let window = seconds(CPU_RATE_WINDOW);
        let value = if signal == Signal::SteadyCpuPeak {
            self.steady_cpu()
        } else if signal == Signal::MemoryPeak {
            self.over("max_over_time", MEMORY, &window)
        } else {
            self.share(signal, &window)
        };
        format!("({})[{}:60s]", self.by_workload("max", &value), seconds(RECENT_SPAN))
    }

    /// Each pod's share of time, or of CFS periods, with the symptom.
    fn share(&self, symptom: Signal, window: &str) -> String {
        if symptom == Signal::Throttling {
            return self.throttled_share(window);
        }
        self.over("rate", if symptom == Signal::CpuPressure { CPU_WAITING } else { MEMORY_STALLED }, window)
    }

    /// The most throttled periods per second that a pod had in an hour.
    pub(super) fn throttling_peak(&self) -> String {
        let hour = seconds(HOUR);
        let rate = self.over("rate", THROTTLED_CFS_PERIODS, &hour);
        self.by_workload("max", &format!("max_over_time(({rate})[{}:{hour}])", self.span()))
    }

    /// A point for each step at which a pod has just had the incident.
    pub(super) fn incidents(&self, incident: Incident) -> String {
        let window = seconds(CPU_RATE_WINDOW);
        let (just_now, step) = match incident {
            Incident::OomKill => (self.oom_kill(), RESTART_STEP),
            Incident::ChildOomKill => {
                let kills = self.over("max_over_time", OOM_EVENTS, &window);
                (format!("{kills} > {}", self.earlier_child_kills(&window, GAP)), window.as_str())
            }
            Incident::Restart => {
                // The count falls when a StatefulSet's new pod continues the series.
                let rose =
                    |series: &str| format!("{series} > last_over_time({series}[{}] offset {window})", seconds(GAP));
                (self.state(RESTARTS, "", rose), window.as_str())
            }
            Incident::Eviction => {
                // The pod keeps the reason until it is deleted. By pod, because kube-state-metrics may move.
                let series = format!("{POD_STATUS_REASON}{{{},reason=\"Evicted\"}}", self.pod_matchers);
                let labels = &self.label_names;
                let was_evicted = |range: &str| {
                    format!("(max by ({},{}) (max_over_time({series}{range})) > 0)", labels.namespace, labels.pod)
                };
                let now = was_evicted(&format!("[{window}]"));
                let earlier = was_evicted(&format!("[{}] offset {window}", seconds(GAP)));
                (format!("{now} unless {earlier}"), window.as_str())
            }
        };
        format!("({})[{}:{step}]", self.by_pod(&just_now), self.span())
    }
}
