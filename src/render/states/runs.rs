//! Describes the states of a run, and the problems of its final check.

use super::section::{Section, rows};
use crate::core::record::evidence::problem::Problem;
use crate::core::record::journal::Stage;
use crate::core::record::run::outcome::{RunOutcome, StopReason};

pub(super) const STAGES: Section = Section {
    heading: "## States",
    introduction: "The `STATE` column of [`status -o wide`](../guides/status.md) shows how far the last run has got. In \
                   JSON, this is the run's `state`. If something is wrong with the run's values now, the column \
                   shows that [problem](#problems-of-the-final-check) or a [follow-up \
                   verdict](#follow-up-verdicts).\n\n\
                   A run in one of the following states is in progress, and you can follow it with `status -w`.",
    columns: &["state", "meaning"],
    rows: rows!(Stage except Ended {
        Stepping => ["kapr is resizing the pods of a step."],
        Pausing => ["The pods of the step have the new values, and kapr is waiting for `--pause` to end."],
        Analyzing => ["kapr is checking the metrics of the resized pods."],
        Persisting => ["Every step has passed, and kapr is making sure that new pods get the values."],
        RollingBack => ["kapr is restoring the old values, or is cancelling pending resizes after `abort`."],
    }),
};

pub(super) const STOPS: Section = Section {
    heading: "### Stopped runs",
    introduction: "A run in one of these states has stopped before its end. Continue it with `resume`, or [undo \
                   it](../undo.md), unless another process has taken it over.",
    columns: &["state", "meaning"],
    rows: rows!(StopReason {
        Interrupted => ["A signal, such as Ctrl-C, has stopped kapr."],
        TimedOut => ["The run has taken longer than `--timeout`."],
        Inconclusive => ["The analysis has neither passed nor failed. The resized pods keep the new values."],
        AwaitingApproval => ["A step has passed, and `--pause manual` requires your approval for the next step."],
        Refused => ["A permission was revoked during the run, or the cluster rejects writes."],
        SupersedeRequested as "SupersedeWished" => ["Another process has asked to replace the run with a new one."],
        LostLease as "LostLock" => ["Another process has taken the lease of the workload."],
    }),
};

pub(super) const OUTCOMES: Section = Section {
    heading: "### Outcomes",
    introduction: "The `STATE` of `status -o wide` and the `OUTCOME` of `history` say how a run has ended. The results of \
                   `rollout` and `adopt` use the same names in lower case. If a run has not passed, `history` \
                   gives the reason.\n\n\
                   A run that raises values can keep them although its pods are not healthy. `history` and reports \
                   then show `Kept (OOMKilled)` if a pod was OOM-killed at the raised limit, or `Kept (unhealthy)` \
                   if pods have not recovered.",
    columns: &["in JSON and `-o wide`", "on screen", "meaning"],
    rows: rows!(RunOutcome {
        ValidatedWithoutPersistence => [
            "`Validated`",
            "Every step has passed, and the run has not changed the pod template. [Adopt](../guides/adopt.md) the \
             values if the template lacks them.",
        ],
        ValidatedAwaitingPersistence => [
            "`Validated`",
            "Every step has passed. An [admission policy](../guides/persistence.md) will add the values at the \
             next change of the pod template.",
        ],
        Persisted => [
            "`Persisted`",
            "The run has passed, and the pod template has its values too. Check later with `status --verify` that \
             they are enough.",
        ],
        RolledBack => [
            "`RolledBack`",
            "The pods have their old values again. `history --run N` and reports show `RolledBack (denied)` if the \
             values made the run fail, and `RolledBack (by hand)` if a user asked for the rollback. They add \
             nothing for another cause, such as a full quota.",
        ],
        RollbackIncomplete => ["`Incomplete`", "The run was rolled back, but a pod could not be restored."],
        Aborted => ["`Aborted`", "The run was ended with `abort`, which leaves resized pods as they are."],
        Superseded => ["`Superseded`", "A run with other values has replaced this run."],
    }),
};

pub(super) const PROBLEMS: Section = Section {
    heading: "### Problems of the final check",
    introduction: "At the end of a run, and in `status`, kapr compares the pods and the pod template with the \
                   values that they should have. Every `STATE` in this table needs attention, so `status \
                   --exit-code` exits with code 10. `status WORKLOAD` names the pods and suggests what to do. For \
                   unhealthy pods, see [On call](../on-call.md).\n\n\
                   The state `Deleted` needs no action. It means that the workload of these runs was deleted. A \
                   new workload with the same name does not inherit the runs, even if it has taken over the pods.",
    columns: &["`problem` in JSON", "`STATE`", "meaning", "exit code of the run"],
    rows: rows!(Problem {
        Crashed => [
            "`OOMKilled` or `CrashLoopBackOff`",
            "Pods with validated values were OOM-killed or are crash-looping.",
            "not affected",
        ],
        Evicted => [
            "`Evicted`",
            "The kubelet has evicted pods for using more memory than a lowered request. kapr reports this until \
             you raise the request or delete those pods.",
            "not affected",
        ],
        Unready => [
            "`Unready`",
            "Pods have the values and are not ready. A new pod may take up to `--resize-timeout` to start.",
            "8 for a validated run, except with `--allow-unhealthy`",
        ],
        NoneReady => [
            "",
            "After a deploy, the workload has replicas but no ready pod.",
            "8, except with `--allow-unhealthy`",
        ],
        LacksValues => [
            "`PartlyLost` or `Lost`",
            "Some or all pods lack the values, for example because they were replaced before `adopt`. Pods that \
             the last step or `--only-current` leaves out do not count.",
            "8",
        ],
        EarlierValuesLost => ["`Lost`", "The values of an earlier validated run are missing.", "not affected"],
        TemplateLacksValues => [
            "`Overwritten`",
            "A deploy or a revert has replaced the values in the pod template. [Accept the deployed \
             values](../concepts.md), or roll yours out again. kapr does not report this for a workload with zero \
             replicas.",
            "8",
        ],
        Held => ["", "A Deployment is still paused after an adoption.", "8"],
        KeepsValues => [
            "`NotRestored`",
            "Pods have the values of a run that was rolled back. Finish [the undo](../undo.md).",
            "8, or 4 if an automatic rollback had already restored those pods",
        ],
        TemplateKeepsValues => [
            "`NotRestored`",
            "New pods get the values of a run that was rolled back. Finish [the undo](../undo.md).",
            "not affected",
        ],
        HadValuesBefore => [
            "",
            "After a rollback, pods still have the values because they had them before the run.",
            "8",
        ],
        UpdateBringsValues => [
            "",
            "After `rollback`, the controller is about to create pods with values of the run. This happens if a \
             rolling update is unfinished, or if pods are missing.",
            "8",
        ],
        ResizePending => ["`ResizePending`", "The run was aborted, but the resize of a pod is still pending.", "8"],
    }),
};
