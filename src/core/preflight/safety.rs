//! Preflight safety checks of `plan` and `rollout`: whether the requested startup check can run, and whether pods that
//! already have the values are still healthy.

use std::collections::BTreeSet;

use crate::core::analysis::caveat::OptionalCheck;
use crate::core::model::recommendation::revision::Revision;
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::RunSpec;
use crate::core::preflight::error::{PreflightError, StartupCheckError};
use crate::core::preflight::hand_resize::HandResize;
use crate::core::preflight::start_decision::can_roll_back;
use crate::core::preflight::startup::StartupWarning;
use crate::core::preflight::taken_back::TakenBack;
use crate::core::record::evidence::problem::Problem;
use crate::core::record::evidence::recheck::{self, UnhealthyPod};
use crate::core::record::journal::{Nature, Record, Rescue, Run};
use crate::core::record::persist::Persist;
use crate::core::record::run::outcome::RunOutcome;
use crate::core::record::run::policy::Policy;
use crate::core::record::startup::{StartupCheck, StartupMode};

#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent findings")]
pub struct SafetyChecks {
    /// Why the branch of `--from git` is refused.
    pub branch_refusal: Option<PreflightError>,
    /// Why the requested startup check cannot run.
    pub startup_refusal: Option<PreflightError>,
    /// A warning about untested startup, or about the downtime of `replace` mode.
    pub startup_warning: Option<StartupWarning>,
    /// Pods that have crashed while running with the recommended values.
    pub unhealthy: Vec<UnhealthyPod>,
    /// The containers that have recently restarted in any pod.
    pub restarting: BTreeSet<Box<str>>,
    /// Those of them that have exited just now.
    pub crash_looping: BTreeSet<Box<str>>,
    /// Set if the run only raises values, including a memory limit.
    pub rescue: Option<Rescue>,
    /// The values that were proposed on the branch, and that a reviewer has raised.
    pub overruled: ContainerResources,
    /// Pods that are not ready with the recommended values, or have outgrown them, if those are the last run's.
    pub unready: Option<Problem>,
    /// The record has the requested persistence, but the cluster lacks its admission policy.
    pub lacks_policy: bool,
    /// The template has the recommended values in place of those that stand, so a run records that they are intended.
    pub accepts_template: bool,
    /// The pods have recommended values that the template lacks, and that no run has validated.
    pub needs_validation: bool,
    pub by_hand: HandResize,
    pub taken_back: TakenBack,
    /// The validated values of earlier runs, which `--persist` keeps too.
    pub standing_values: ContainerResources,
    pub nature: Nature,
    /// See [`RunSpec::only_restores`].
    pub is_restoration: bool,
    /// The spec of every pod has the recommended values, eligible or not.
    pub is_on_all_pods: bool,
}

impl SafetyChecks {
    pub fn errors(&self, record: &Record, spec: &RunSpec) -> impl Iterator<Item = PreflightError> {
        let policy = &spec.policy;
        let lacks_adopt = policy.verify_startup == Some(StartupMode::Replace) && policy.persist != Persist::Adopt;
        let requires_healthy_pods = !policy.persist.is_none() && !policy.allow_unhealthy;
        let health_error =
            unhealthy_refusal(&spec.recommendation.workload, record, &self.unhealthy).filter(|_| requires_healthy_pods);
        let adopt_error = lacks_adopt.then_some(PreflightError::StartupCheck(StartupCheckError::ReplaceRequiresAdopt));
        [adopt_error, self.startup_refusal.clone(), health_error].into_iter().flatten()
    }

    pub(super) fn health_note(&self, spec: &RunSpec) -> Option<String> {
        let is_tolerated = spec.policy.allow_unhealthy || recheck::objecting(&self.unhealthy).is_empty();
        if is_tolerated { recheck::describe(&self.unhealthy) } else { None }
    }
}

/// The error that refuses to persist the values, if any pod is unhealthy.
pub(crate) fn unhealthy_refusal(
    workload: &WorkloadRef,
    record: &Record,
    pods: &[UnhealthyPod],
) -> Option<PreflightError> {
    let can_roll_back = record.run.as_ref().is_some_and(can_roll_back);
    let pods = recheck::objecting(pods);
    (!pods.is_empty()).then(|| PreflightError::UnhealthyPods { workload: workload.clone(), pods, can_roll_back })
}

/// Whether a startup check is requested and the last run has not passed one for this revision. If so, the check runs
/// even if no pod needs a resize.
pub(crate) fn needs_startup_check(record: &Record, spec: &RunSpec) -> bool {
    spec.policy.verify_startup.is_some() && !has_passed_startup(record, &spec.revision())
}

/// The flag of a check that `requested` has and that the unfinished run would not make.
pub(crate) fn added_check(requested: &Policy, run: &Run) -> Option<&'static str> {
    let recorded = &run.started.policy;
    let has_every_check = recorded.verify || (recorded.analysis.is_enabled() && run.startup.is_some());
    (requested.verify_startup.is_some() && run.startup.is_none())
        .then_some("--verify-startup")
        .or((requested.verify && !has_every_check).then_some("--verify"))
}

/// What to say about startup in place of `warning`, which assumes that no run has looked into it: nothing if the last
/// run has this revision and a check, or that run's reason for having none.
pub(crate) fn startup_note(record: &Record, revision: &Revision, warning: StartupWarning) -> Option<StartupWarning> {
    let stands = |run: &&Run| run.outcome().is_none_or(RunOutcome::is_validated) && !run.is_rolling_back();
    let Some(run) = record.run.as_ref().filter(|run| run.started.revision == *revision).filter(stands) else {
        return Some(warning);
    };
    let gap = run.started.not_checked.iter().find(|gap| gap.check == OptionalCheck::Startup);
    let has_check = run.startup == Some(StartupCheck::Passed) || (run.startup.is_some() && !run.is_ended());
    gap.cloned().map(StartupWarning::Gap).or((!has_check).then_some(warning))
}

fn has_passed_startup(record: &Record, revision: &Revision) -> bool {
    record
        .run
        .as_ref()
        .is_some_and(|run| run.started.revision == *revision && run.startup == Some(StartupCheck::Passed))
}
