//! The name of each rule that holds capacity, and how to get that capacity.

use serde_json::{Value, json};

use super::{RecommendView, flags};
use crate::core::model::resources::ResourceKey;
use crate::core::recommend::{Capacity, Holding, Rule, TargetReplacement};

pub(super) const fn name(rule: Rule) -> &'static str {
    match rule {
        Rule::EqualLimit => "request = limit",
        Rule::Guaranteed => "Guaranteed pod",
        Rule::Operator => "operator",
        Rule::AddOn => "add-on",
        Rule::NoCanary => "no canary",
        Rule::Injector => "injected sidecar",
        Rule::HpaUtilization => "HPA Utilization",
        Rule::HpaAverageValue => "HPA AverageValue",
        Rule::Heap => "heap",
        Rule::PageCache => "page cache",
        Rule::HigherUsage => "higher usage",
        Rule::MemoryPeak => "memory peak",
        Rule::Starved => "OOM, throttling",
        Rule::Idle => "idle",
        Rule::MissingData => "missing data",
        Rule::PastRun => "past run",
        Rule::TeamMinimum => "kapr.dev/min",
        Rule::LimitRange => "LimitRange",
        Rule::SmallCut => "small decrease",
        Rule::PodRequest => "pod's request",
        Rule::IneligiblePod => "ineligible pod",
    }
}

/// One line of at most 78 columns.
pub(super) fn next_step(view: &RecommendView, holding: &Holding<'_>) -> String {
    if let Some(advice) = holding.flag_advice() {
        return flags::next_step(view, &advice);
    }

    if holding.rule == Rule::HpaUtilization {
        let replacements = view.workloads.iter().flat_map(|workload| &workload.alternatives.hpa_targets);
        if let Some(freed) = amounts(replacements.map(|replacement| replacement.frees).sum()) {
            return format!("before a rollout, replace the HPA targets above to free {freed}");
        }
    }
    advice(holding.rule).to_owned()
}

/// The next step where no flag or other target would free anything.
const fn advice(rule: Rule) -> &'static str {
    match rule {
        Rule::EqualLimit => "other rules hold it too: name a workload with --overcommit-memory to see them",
        Rule::Guaranteed => "only a Burstable pod can request less than its limit: change the manifest",
        Rule::Operator => "change the custom resource: --all-values has its values for `commit -f`",
        Rule::AddOn => "its provider owns the template: name a workload for values to configure there",
        Rule::NoCanary => "the merge of the marked values frees it, and the operator may replace pods",
        Rule::Injector => "set the annotations above in the pod template, which replaces the pods",
        Rule::HpaUtilization => "an AverageValue target alone does not free it: name a workload to see why",
        Rule::HpaAverageValue => "the values leave room for the target: lower the target first",
        Rule::Heap => "set a smaller heap first, as with -Xmx, --max-old-space-size, GCHeapHardLimit",
        Rule::PageCache => "if the workload needs no cache, try a lower request with `rollout --verify`",
        Rule::HigherUsage => "usage was higher before the last week or in the last hours: ask again later",
        Rule::MemoryPeak => "a peak lasted an hour: if it will not recur, ask with a shorter --history",
        Rule::Starved => "usage understates demand: raise the limit, and ask again after two weeks",
        Rule::Idle => "it may be a standby: to lower it, name it or list the values in kapr.dev/min",
        Rule::MissingData => "ask again when Prometheus has 6 days of data, up to the present",
        Rule::PastRun => "a decrease failed or the value was raised: name a workload to see until when",
        Rule::TeamMinimum => "lower or remove the annotation",
        Rule::LimitRange => "lower its minimum, or raise its maxLimitRequestRatio",
        Rule::SmallCut => "too small for a review: name a workload to see the values",
        Rule::PodRequest => "lower the request of the init container, or spec.resources, in the manifest",
        Rule::IneligiblePod => "a rollout would leave these pods out: name a workload to see why",
    }
}

/// `2 CPU and 1Gi memory`. `None` if both are zero.
pub(super) fn amounts(capacity: Capacity) -> Option<String> {
    let present = super::totals::RESOURCES.into_iter().filter(|(key, _)| capacity.get(*key) > 0);
    let parts = present.map(|(key, name)| format!("{} {name}", key.display(capacity.get(key))));
    parts.reduce(|first, second| format!("{first} and {second}"))
}

pub(super) const fn resource(key: ResourceKey) -> &'static str {
    if key.is_cpu() { "cpu" } else { "memory" }
}

/// The sentence before [`replacement_fields`].
pub(super) fn replacement_text(replacement: &TargetReplacement) -> String {
    let TargetReplacement { hpa, target, frees, .. } = replacement;
    let scope = target.container.as_ref().map_or_default(|name| format!(" for container {name}"));
    let freed = amounts(*frees).unwrap_or_default();
    format!("to free {freed}, replace the {} target of {}%{scope} in {hpa} with", resource(target.key), target.percent)
}

pub(super) fn replacement_fields(replacement: &TargetReplacement) -> String {
    let value = replacement.target.key.exact(replacement.average_value);
    if replacement.hpa.scaled_object.is_some() {
        format!("metricType: AverageValue, and metadata.value: \"{value}\"")
    } else {
        format!("target: {{type: AverageValue, averageValue: \"{value}\"}}")
    }
}

pub(super) fn replacement_json(replacement: &TargetReplacement) -> Value {
    let TargetReplacement { hpa, target, average_value, frees } = replacement;
    json!({
        "kind": if hpa.scaled_object.is_some() { "ScaledObject" } else { "HorizontalPodAutoscaler" },
        "name": hpa.scaled_object.as_ref().unwrap_or(&hpa.name),
        "resource": resource(target.key),
        "container": target.container,
        "averageUtilization": target.percent,
        "averageValue": target.key.exact(*average_value),
        "frees": frees,
    })
}
