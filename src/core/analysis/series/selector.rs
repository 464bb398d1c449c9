//! The series selector of a query. Its size does not depend on the number of pods.

use std::time::Duration;

use crate::core::analysis::series::pod_names::PodNames;
use crate::core::analysis::source::PrometheusSource;
use crate::core::model::workload::WorkloadRef;

/// The series that a query selects.
#[derive(Clone, Copy, Debug)]
pub struct SeriesSelector<'a> {
    pub scope: SelectorScope<'a>,
    /// Supplies the user's matchers, such as `cluster="prod-1"`, and label names.
    pub source: &'a PrometheusSource,
    pub lookback: Duration,
}

#[derive(Clone, Copy, Debug)]
pub enum SelectorScope<'a> {
    Workload(&'a WorkloadRef),
    /// Every pod of a namespace.
    Namespace(&'a str),
}

impl SeriesSelector<'_> {
    /// A regular expression for the names of the workload's pods.
    pub(crate) fn pod_regex(&self) -> String {
        let SelectorScope::Workload(workload) = self.scope else { return ".+".to_owned() };
        PodNames::of(workload).regex()
    }

    /// The workload name; empty for a namespace.
    pub(crate) const fn workload_name(&self) -> &str {
        match self.scope {
            SelectorScope::Workload(workload) => workload.name.as_str(),
            SelectorScope::Namespace(_) => "",
        }
    }

    pub const fn namespace(&self) -> &str {
        match self.scope {
            SelectorScope::Workload(workload) => workload.namespace.as_str(),
            SelectorScope::Namespace(namespace) => namespace,
        }
    }

    /// The containers' series of a signal.
    pub fn select(&self, signal: &str) -> String {
        let metric = self.source.naming().of(signal);
        let names = &metric.label_names;
        metric.select(&self.pod_matchers(&names.namespace, &names.pod, Some(&metric.container_matcher())))
    }

    /// The namespace and pod matchers with these label names, followed by `filter` and the user's matchers.
    pub(crate) fn pod_matchers(&self, namespace_label: &str, pod_label: &str, filter: Option<&str>) -> String {
        let (namespace, pods) = (quoted(self.namespace()), quoted(&self.pod_regex()));
        let mut out = format!("{}={namespace},{}=~{pods}", label(namespace_label), label(pod_label));
        out.extend(filter.into_iter().flat_map(|matcher| [",", matcher]));
        out + &extra_matchers(self.source)
    }

    /// The lookback as a `PromQL` duration.
    pub(crate) fn lookback_text(&self) -> String {
        let ms = self.lookback.as_millis();
        if ms.is_multiple_of(1000) { format!("{}s", ms / 1000) } else { format!("{ms}ms") }
    }

    /// One range query per metric: `a{…}[300s]`. Some servers only accept exact metric names.
    pub(crate) fn range_queries(&self, metrics: &[&str]) -> Vec<String> {
        let window = self.lookback_text();
        metrics.iter().map(|metric| format!("{}[{window}]", self.select(metric))).collect()
    }
}

/// The user's matchers (`--prometheus-label`), each with a leading comma.
pub(crate) fn extra_matchers(source: &PrometheusSource) -> String {
    source.labels.iter().map(|(name, value)| format!(",{}={}", label(name), quoted(value))).collect::<Vec<_>>().concat()
}

/// A label name in a query. Only Prometheus 3 accepts quoted names, so a name is quoted only if it has to be.
pub(crate) fn label(name: &str) -> String {
    if name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') { name.to_owned() } else { quoted(name) }
}

/// A `PromQL` string literal.
pub(crate) fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n"))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::core::model::workload::WorkloadKind;

    fn selector<'a>(workload: &'a WorkloadRef, source: &'a PrometheusSource) -> SeriesSelector<'a> {
        SeriesSelector { scope: SelectorScope::Workload(workload), source, lookback: Duration::from_mins(5) }
    }

    fn workload(kind: WorkloadKind, name: &str) -> WorkloadRef {
        WorkloadRef { kind, namespace: "shop".into(), name: name.into() }
    }

    #[test]
    fn matchers_exclude_the_pod_cgroup_and_add_custom_labels() {
        let labels = BTreeMap::from([("cluster".to_owned(), "prod\"1".to_owned())]);
        let label_names = "pod=pod_name".parse().unwrap();
        let source = PrometheusSource { labels, label_names, ..PrometheusSource::default() };
        let workload = workload(WorkloadKind::StatefulSet, "db");
        let matchers = r#"{namespace="shop",pod_name=~"db-[0-9]+",container!="",cluster="prod\"1"}"#;
        let want = ["a_total", "b_total"].map(|metric| format!("{metric}{matchers}[300s]"));
        assert_eq!(selector(&workload, &source).range_queries(&["a_total", "b_total"]), want);
    }

    #[test]
    fn dotted_label_names_are_quoted() {
        let labels = BTreeMap::from([("k8s.cluster.name".to_owned(), "prod".to_owned())]);
        let label_names = "pod=k8s.pod.name".parse().unwrap();
        let source = PrometheusSource { labels, label_names, ..PrometheusSource::default() };
        assert_eq!(
            selector(&workload(WorkloadKind::StatefulSet, "db"), &source).select("a"),
            r#"a{namespace="shop","k8s.pod.name"=~"db-[0-9]+",container!="","k8s.cluster.name"="prod"}"#
        );
    }
}
