//! The table of container metrics: under which name, matchers and labels each kind of store has each signal.
//!
//! Everywhere else, a signal goes by the name that cAdvisor or kube-state-metrics gives it. Queries are translated into
//! the store's [`MetricSet`], and responses back. A signal that a set lacks keeps its own name and labels. So it is found
//! if the store has that exporter too, and is missing data otherwise.

use std::collections::BTreeMap;

use crate::core::analysis::series::selector::{label, quoted};
use crate::core::analysis::source::LabelNames;

pub(crate) const CPU: &str = "container_cpu_usage_seconds_total";
pub(crate) const MEMORY: &str = "container_memory_working_set_bytes";
pub(crate) const RSS: &str = "container_memory_rss";
pub(crate) const CACHE: &str = "container_memory_cache";
pub(crate) const ACTIVE_FILE: &str = "container_memory_total_active_file_bytes";
pub(crate) const OOM_EVENTS: &str = "container_oom_events_total";
pub(crate) const CFS_PERIODS: &str = "container_cpu_cfs_periods_total";
pub(crate) const THROTTLED_CFS_PERIODS: &str = "container_cpu_cfs_throttled_periods_total";
pub(crate) const CPU_WAITING: &str = "container_pressure_cpu_waiting_seconds_total";
pub(crate) const MEMORY_STALLED: &str = "container_pressure_memory_stalled_seconds_total";
pub(crate) const POD_STATUS_REASON: &str = "kube_pod_status_reason";
pub(crate) const RESTARTS: &str = "kube_pod_container_status_restarts_total";
pub(crate) const TERMINATION: &str = "kube_pod_container_status_terminated_reason";
pub(crate) const LAST_TERMINATION: &str = "kube_pod_container_status_last_terminated_reason";
pub(crate) const LIMITS: &str = "kube_pod_container_resource_limits";

/// Stacks keep one of these, or neither.
pub(crate) const POD_START_TIMES: [&str; 2] = ["kube_pod_created", "kube_pod_start_time"];

/// A container metric of kube-state-metrics for native sidecars, which are init containers.
pub(crate) fn of_sidecars(signal: &str) -> String {
    signal.replacen("_container_", "_init_container_", 1)
}

struct SetDefinition {
    /// Records store it.
    name: &'static str,
    labels: SetLabels,
    metrics: &'static [Renamed],
}

#[derive(Clone, Copy)]
struct SetLabels {
    namespace: &'static str,
    pod: &'static str,
    container: &'static str,
    cluster: &'static str,
}

struct Renamed {
    signal: &'static str,
    name: &'static str,
    /// Each with a leading comma.
    matchers: &'static str,
}

const fn renamed(signal: &'static str, name: &'static str) -> Renamed {
    Renamed { signal, name, matchers: "" }
}

const USUAL_LABELS: SetLabels =
    SetLabels { namespace: "namespace", pod: "pod", container: "container", cluster: "cluster" };

const OTEL_LABELS: SetLabels = SetLabels {
    namespace: "k8s_namespace_name",
    pod: "k8s_pod_name",
    container: "k8s_container_name",
    cluster: "k8s_cluster_name",
};

const OTEL_ATTRIBUTES: SetLabels = SetLabels {
    namespace: "k8s.namespace.name",
    pod: "k8s.pod.name",
    container: "k8s.container.name",
    cluster: "k8s.cluster.name",
};

const OTEL_METRICS: &[Renamed] = &[
    renamed(CPU, "container_cpu_time_seconds_total"),
    renamed(MEMORY, MEMORY),
    renamed(RSS, "container_memory_rss_bytes"),
    renamed(RESTARTS, "k8s_container_restarts"),
];

/// In the order of preference. OpenTelemetry's are those of its `kubeletstats` and `k8s_cluster` receivers.
const SETS: &[SetDefinition] = &[
    SetDefinition { name: "cadvisor", labels: USUAL_LABELS, metrics: &[] },
    SetDefinition { name: "opentelemetry", labels: OTEL_LABELS, metrics: OTEL_METRICS },
    SetDefinition {
        name: "gke",
        labels: SetLabels {
            namespace: "namespace_name",
            pod: "pod_name",
            container: "container_name",
            cluster: "cluster_name",
        },
        metrics: &[
            renamed(CPU, "kubernetes_io:container_cpu_core_usage_time"),
            Renamed {
                matchers: ",memory_type=\"non-evictable\"",
                ..renamed(MEMORY, "kubernetes_io:container_memory_used_bytes")
            },
            renamed(RESTARTS, "kubernetes_io:container_restart_count"),
        ],
    },
    SetDefinition {
        name: "opentelemetry-without-suffixes",
        labels: OTEL_LABELS,
        metrics: &[
            renamed(CPU, "container_cpu_time"),
            renamed(MEMORY, "container_memory_working_set"),
            renamed(RSS, RSS),
            renamed(RESTARTS, "k8s_container_restarts"),
        ],
    },
    SetDefinition { name: "opentelemetry-relabeled", labels: USUAL_LABELS, metrics: OTEL_METRICS },
    SetDefinition {
        name: "opentelemetry-with-dots",
        labels: OTEL_ATTRIBUTES,
        metrics: &[
            renamed(CPU, "container.cpu.time"),
            renamed(MEMORY, "container.memory.working_set"),
            renamed(RSS, "container.memory.rss"),
            renamed(RESTARTS, "k8s.container.restarts"),
        ],
    },
    SetDefinition {
        name: "opentelemetry-with-dots-and-suffixes",
        labels: OTEL_ATTRIBUTES,
        metrics: &[
            renamed(CPU, "container.cpu.time_seconds_total"),
            renamed(MEMORY, "container.memory.working_set_bytes"),
            renamed(RSS, "container.memory.rss_bytes"),
            renamed(RESTARTS, "k8s.container.restarts"),
        ],
    },
];

/// A row of the table. The default is cAdvisor's.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct MetricSet(usize);

impl MetricSet {
    pub(crate) fn all() -> impl Iterator<Item = Self> {
        (0..SETS.len()).map(Self)
    }

    pub(crate) fn named(name: &str) -> Option<Self> {
        Self::all().find(|set| set.name() == name)
    }

    pub(crate) const fn name(self) -> &'static str {
        SETS[self.0].name
    }

    pub(crate) const fn is_default(self) -> bool {
        self.0 == 0
    }
}

/// How one store names its container metrics.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Naming {
    pub set: MetricSet,
    /// Unless they are the default, they replace those of the set.
    pub label_names: LabelNames,
}

/// A signal as a store has it.
pub(crate) struct StoredMetric<'a> {
    name: &'a str,
    matchers: &'static str,
    pub label_names: LabelNames,
    pub cluster_label: &'static str,
}

impl Naming {
    pub(crate) fn of<'a>(&self, signal: &'a str) -> StoredMetric<'a> {
        let set = &SETS[self.set.0];
        let Some(metric) = set.metrics.iter().find(|metric| metric.signal == signal) else {
            return self.untranslated(signal);
        };

        let SetLabels { namespace, pod, container, cluster } = set.labels;
        let label_names = if self.label_names.is_default() {
            LabelNames { namespace: namespace.to_owned(), pod: pod.to_owned(), container: container.to_owned() }
        } else {
            self.label_names.clone()
        };
        StoredMetric { name: metric.name, matchers: metric.matchers, label_names, cluster_label: cluster }
    }

    fn untranslated<'a>(&self, name: &'a str) -> StoredMetric<'a> {
        StoredMetric { name, matchers: "", label_names: self.label_names.clone(), cluster_label: USUAL_LABELS.cluster }
    }

    /// Gives a series of a response the name of its signal, and adds the labels of `label_names`.
    pub(crate) fn translate_back(&self, labels: &mut BTreeMap<String, String>) {
        let set = &SETS[self.set.0];
        if let Some(name) = labels.get_mut("__name__")
            && let Some(metric) = set.metrics.iter().find(|metric| metric.name == name)
        {
            metric.signal.clone_into(name);
        }
        if self.set.is_default() || !self.label_names.is_default() {
            return;
        }

        let own = [set.labels.namespace, set.labels.pod, set.labels.container];
        for (own, usual) in own.into_iter().zip([USUAL_LABELS.namespace, USUAL_LABELS.pod, USUAL_LABELS.container]) {
            if let Some(value) = labels.get(own) {
                labels.insert(usual.to_owned(), value.clone());
            }
        }
    }
}

impl StoredMetric<'_> {
    pub(crate) fn select(&self, matchers: &str) -> String {
        let Self { name, matchers: own, .. } = self;
        if name.contains('.') {
            format!("{{__name__={},{matchers}{own}}}", quoted(name))
        } else {
            format!("{name}{{{matchers}{own}}}")
        }
    }

    /// Excludes the pod-level cgroup, which sums its containers.
    pub(crate) fn container_matcher(&self) -> String {
        format!("{}!=\"\"", label(&self.label_names.container))
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    fn naming(set: &str, label_names: &str) -> Naming {
        Naming { set: MetricSet::named(set).unwrap(), label_names: label_names.parse().unwrap_or_default() }
    }

    #[rstest]
    #[case("cadvisor", "", CPU, r#"container_cpu_usage_seconds_total{container!=""}"#)]
    #[case("opentelemetry", "", CPU, r#"container_cpu_time_seconds_total{k8s_container_name!=""}"#)]
    #[case("opentelemetry", "container=c", CPU, r#"container_cpu_time_seconds_total{c!=""}"#)]
    #[case("opentelemetry", "", CFS_PERIODS, r#"container_cpu_cfs_periods_total{container!=""}"#)]
    #[case("opentelemetry-with-dots", "", CPU, r#"{__name__="container.cpu.time","k8s.container.name"!=""}"#)]
    #[case(
        "gke",
        "",
        MEMORY,
        r#"kubernetes_io:container_memory_used_bytes{container_name!="",memory_type="non-evictable"}"#
    )]
    fn a_signal_is_translated(#[case] set: &str, #[case] label_names: &str, #[case] signal: &str, #[case] want: &str) {
        let metric = naming(set, label_names).of(signal);
        assert_eq!(metric.select(&metric.container_matcher()), want);
    }

    #[test]
    fn every_set_is_translated_back() {
        for set in MetricSet::all() {
            let naming = naming(set.name(), "");
            let metric = naming.of(MEMORY);
            let labels = [("pod", "collector"), ("__name__", metric.name), (&metric.label_names.pod, "web-0")];
            let mut labels = BTreeMap::from(labels.map(|(name, value)| (name.to_owned(), value.to_owned())));
            naming.translate_back(&mut labels);
            assert_eq!((&*labels["__name__"], &*labels["pod"]), (MEMORY, "web-0"), "{}", set.name());
        }
    }
}
