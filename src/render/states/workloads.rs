//! Describes the findings of `status`, and the verdicts of its follow-up check.

use super::section::{Section, rows};
use crate::core::status::followup::{Attention, Held, Missing};
use crate::core::status::trouble::TroubleKind;

pub(super) const FINDINGS: Section = Section {
    heading: "## Findings",
    introduction: "A finding is something that `status` sees wrong with a workload now, with or without a run. \
                   Every finding except `NoRequests` means that the workload is in trouble, so `status \
                   --exit-code=all` exits with code 10.\n\n\
                   A new pod has five minutes to become ready before `status` reports it, unless it fails or \
                   cannot be scheduled. If you may not list events, a finding may lack its cause.",
    columns: &["`finding` in JSON", "`FINDING` in `-o wide`", "meaning"],
    rows: rows!(TroubleKind {
        OomKilled => [
            "`OOMKilled`",
            "A container was OOM-killed in the last 24 hours, and is not known to have a higher limit now. `limit` is \
             that of the time of the kill, and `limitUnknown` is set if kapr cannot tell it.",
        ],
        Unschedulable => ["`Unschedulable`", "The scheduler has found no node for a pod. `reason` has its message."],
        CpuAtLimit => ["`CPU limit`", "A container uses at least 90% of its CPU limit."],
        NotRunning => ["the reason, such as `CrashLoopBackOff`", "A container is waiting or has failed."],
        Restarting => [
            "`restarting`",
            "A container is running, but it has restarted at least three times, and the last restart was recent.",
        ],
        WorkersOomKilled => [
            "`workers OOMKilled`",
            "Processes were OOM-killed in the last hour while their container kept running. Only `--verify` finds \
             this.",
        ],
        JobFailed => [
            "`Job failed`",
            "A Job has failed in the last 24 hours. For a CronJob, the failure counts until another of its Jobs \
             succeeds.",
        ],
        JobsReplaced => [
            "`Jobs replaced`",
            "A CronJob with `concurrencyPolicy: Replace` has started three Jobs since its last success or change.",
        ],
        Evicted => ["`Evicted`", "The kubelet has evicted pods in the last 24 hours, for lack of any resource."],
        NotReady => ["`not ready`", "Pods are not ready, and no other finding explains why."],
        NoPods => ["`no pods`", "The workload has replicas, but no pod."],
        MissingPods => [
            "`missing pods`",
            "The controller has created only some of the pods, or cannot create the new pods of an update.",
        ],
        ResizeStalled => [
            "`resize Deferred`, `resize Infeasible` or `resize stuck`",
            "A resize that is not part of a run has not completed.",
        ],
        Throttled => [
            "`throttled`",
            "A container was throttled in at least 25% of its recent CPU periods. Only `--verify` finds this.",
        ],
        HpaLacksRequest => [
            "`HPA cannot scale`",
            "A container lacks the request that an HPA's utilization target needs, so that target adds no pod at any \
             load.",
        ],
        HpaAtMaximum => [
            "`HPA at maximum`",
            "An HPA wants more pods than its `maxReplicas`. An HPA whose minimum equals its maximum does not \
             count.",
        ],
        MemoryNearLimit => [
            "`memory high`",
            "A container's working set is at least 90% of its limit. With `--verify`, page cache counts only if \
             Prometheus shows memory pressure.",
        ],
        NoRequests => [
            "`no requests`",
            "A container of the pod template has neither a CPU request nor a memory request.",
        ],
    }),
};

pub(super) const VERDICTS: Section = Section {
    heading: "## Follow-up verdicts",
    introduction: "[`status --verify`](../guides/status.md) gives each lowered value a verdict. It looks for \
                   symptoms, which are signs that the value is too low, such as throttling or OOM kills.",
    columns: &["verdict", "meaning"],
    rows: rows!(Held {
        Confirmed => ["The value has been through peaks of load without a symptom that it can cause."],
        Unconfirmed => [
            "kapr cannot tell yet whether the value is enough. The output says [what is \
             missing](#what-a-confirmation-needs).",
        ],
        Regressed => ["A symptom that the value can cause has appeared or grown."],
    }),
};

pub(super) const ATTENTION: Section = Section {
    heading: "### Values that need attention",
    introduction: "`status --verify --exit-code` exits with code 10 if a workload is `Regressed`, `Suspect` or \
                   `Unchecked`. It does not fail merely because it is too early to confirm a value.",
    columns: &["`attention` in JSON", "`STATE`", "meaning"],
    rows: rows!(Attention {
        Symptom => [
            "`Regressed` or `Suspect`",
            "Raise the value again, or accept its symptom with `allow`. An unconfirmed value is `Suspect` if \
             restarts have begun, or if a symptom recurs and kapr cannot tell whether it is new. Without pressure \
             metrics (PSI), it is also `Suspect` if usage stays at the request.",
        ],
        Blind => [
            "`Unchecked`",
            "kapr cannot see the pods. Prometheus has no series for them, gives a partial answer, or has the pods \
             of another cluster.",
        ],
        Accepted => ["", "Someone has accepted the symptom with `allow`."],
        None => ["", "There is nothing to do."],
    }),
};

pub(super) const MISSING: Section = Section {
    heading: "### What a confirmation needs",
    introduction: "A value is confirmed when it meets all of these conditions. In JSON, `missing` lists those that \
                   it does not meet. The baseline is the workload's metrics from the week before the run.",
    columns: &["`missing` in JSON", "condition"],
    rows: rows!(Missing {
        Time => ["There are 24 hours of data since the run."],
        Data => ["The share of hours that have data is at least 75% of what it was before the run."],
        History => ["There is a baseline, or a week has passed since the run."],
        Week => ["If there is no baseline, 90% of the last week must have data."],
        Work => ["If there is no baseline, a container must have used 10m CPU in some hour of the last week."],
        Baseline => ["If there is no baseline, there must have been no symptom at all."],
        CpuLoad => [
            "In an hour without a symptom, the total CPU usage has reached 80% of its earlier peak. This is not \
             required if that peak was below 10m.",
        ],
        MemoryLoad => [
            "A pod's memory usage has reached 90% of its earlier peak. This is required only for a memory value, \
             and only if that peak was above the new value or within 10% of it.",
        ],
        Psi => [
            "All pods have pressure metrics (PSI) in 75% of the hours. Otherwise, usage must have stayed below 95% \
             of a CPU request, below a memory request, or below half of a memory limit.",
        ],
        Series => ["The series that the check needs cover 75% of the hours since the run."],
        Cause => [
            "There is no symptom whose cause is unclear. OOM kills, evictions and restarts have not doubled. If \
             usage has exceeded a memory request, there are no new OOM kills. An HPA on memory has added no more \
             pods than the CPU usage explains.",
        ],
        PodsWithValue => ["Every running pod has the value."],
        Read => ["Prometheus has answered in full. For a request, kapr must also be able to list the HPAs."],
    }),
};
