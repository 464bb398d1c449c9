//! Describes the decisions of `--from git`, and the rules by which `recommend` keeps a request.

use super::section::{Section, rows};
use crate::core::recommend::Rule;
use crate::core::review::Decision;

pub(super) const BRANCH: Section = Section {
    heading: "## Decisions",
    introduction: "With [`--from git`](../guides/manifests.md), each object that the merge changes gets the first \
                   decision in this table that applies to it. The `DECISION` column and `decision` in JSON use the \
                   same names. `recommend` has [its own rules](#why-recommend-keeps-a-request).",
    columns: &["decision", "meaning", "`rollout`", "`adopt`"],
    rows: rows!(Decision {
        OutsideSelection => [
            "The object is not selected, is in another namespace or environment, or is new.",
            "It names the object.",
            "It names the object, and [checks its decreases](../guides/adopt.md#the-deploy-command).",
        ],
        Refused => [
            "kapr objects to the change, and the output says why.",
            "What it does depends on the reason.",
            "It refuses the merge.",
        ],
        NeedsCanary => [
            "The branch has a value that no run has validated.",
            "It rolls the value out.",
            "It refuses the merge.",
        ],
        CannotBeTested => [
            "The branch makes a change that no resize can apply, or removes the workload.",
            "It names the change, and rolls out the other values.",
            "It names the change, and does not hold the workload.",
        ],
        AlreadyDeployed => [
            "The pod template in the cluster already has the values.",
            "It resizes the pods that lack the values.",
            "It does not hold the workload.",
        ],
        Validated => [
            "A run has validated the values, or a rollback has restored them.",
            "It resizes the pods that lack the values.",
            "It holds the workload during the merge.",
        ],
    }),
};

pub(super) const RULES: Section = Section {
    heading: "### Why `recommend` keeps a request",
    introduction: "When [`recommend`](recommend.md) leaves a request above the usage and its margin, it names one \
                   of these rules.",
    columns: &["`rule` in JSON", "on screen", "meaning"],
    rows: rows!(Rule {
        EqualLimit as "equal-limit" => [
            "`request = limit`",
            "The memory request of a Burstable pod stays equal to its limit.",
        ],
        Guaranteed as "guaranteed" => ["`Guaranteed pod`", "Both requests stay equal to their limits."],
        Operator as "operator" => ["`operator`", "Only the operator's custom resource can change the values."],
        AddOn as "add-on" => ["`add-on`", "The cluster's provider owns the pod template."],
        NoCanary as "no-canary" => [
            "`no canary`",
            "Only new pods can get the lower values. `--all-values` includes them, for a pull request.",
        ],
        Injector as "injector" => [
            "`injected sidecar`",
            "Only annotations of the pod template can change the values of an injected sidecar.",
        ],
        HpaUtilization as "hpa-utilization" => ["`HPA Utilization`", "A lower request would make the HPA add pods."],
        HpaAverageValue as "hpa-average-value" => ["`HPA AverageValue`", "The values leave room for the HPA's target."],
        Heap as "heap" => ["`heap`", "A heap setting needs that memory."],
        PageCache as "page-cache" => ["`page cache`", "The page cache is part of the working set."],
        HigherUsage as "higher-usage" => [
            "`higher usage`",
            "Usage was higher before the last week, or in the last hours.",
        ],
        MemoryPeak as "memory-peak" => [
            "`memory peak`",
            "The request covers half of the highest usage that a pod has sustained for 45 minutes of an hour.",
        ],
        Starved as "starved" => [
            "`OOM, throttling`",
            "The container was OOM-killed or throttled, so it needed more than it could use.",
        ],
        Idle as "idle" => ["`idle`", "The workload is idle, and may be a standby."],
        MissingData as "missing-data" => [
            "`missing data`",
            "The history is short or ended hours ago, or a running pod has no data.",
        ],
        PastRun as "past-run" => ["`past run`", "An earlier decrease has failed, or the value was raised recently."],
        TeamMinimum as "team-minimum" => ["`kapr.dev/min`", "This annotation sets a minimum."],
        LimitRange as "limit-range" => [
            "`LimitRange`",
            "The minimum or the ratio of a LimitRange allows no lower value.",
        ],
        SmallCut as "small-cut" => [
            "`small decrease`",
            "The decrease is too small to be worth a review, or the value is already the lowest that kapr \
             recommends.",
        ],
        PodRequest as "pod-request" => [
            "`pod's request`",
            "The scheduler counts the request of an init container, or the pod-level request.",
        ],
        IneligiblePod as "ineligible-pod" => ["`ineligible pod`", "A rollout would leave the pod out."],
    }),
};
