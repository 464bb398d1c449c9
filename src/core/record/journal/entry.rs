//! Record entries, as they are serialized. `run.rs` defines their effect on a run, and `format.rs` the record format that
//! each requires.

use crate::core::analysis::cpu_limit::Throttling;
use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

pub(crate) use super::generations::Generations;
use super::rescue::{OomKill, Rescue};
use crate::core::analysis::caveat::Gap;
use crate::core::analysis::measurement::Measurement;
use crate::core::analysis::measurement::gate::ServerTiming;
use crate::core::analysis::policy::PromqlCheck;
use crate::core::analysis::usage::UsageHistory;
use crate::core::model::pod::PodUid;
use crate::core::model::pod::pod_health::Restarts;
use crate::core::model::recommendation::revision::Revision;
use crate::core::model::resources::ContainerResources;
use crate::core::model::symptom::Symptom;
use crate::core::model::workload::template_revision::TemplateRevision;
use crate::core::record::journal::adoption::Adoption;
use crate::core::record::journal::{Confirmed, Judgement, KeptValue, Override, RunTask, UnwellPods};
use crate::core::record::run::cause::Cause;
use crate::core::record::run::outcome::{RunOutcome, StopReason};
use crate::core::record::run::pause::ResizeEffect;
use crate::core::record::run::policy::Policy;
use crate::core::record::standing::timeline::ReplacedEdits;
use crate::core::record::startup::StartupCheck;

/// One atomic write to the record.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Append {
    /// The record format that a reader must support. See docs/architecture.md, "Stored formats".
    pub schema: u32,
    pub at: Timestamp,
    /// `user@host` of the writer.
    pub by: String,
    pub entries: Vec<Entry>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(tag = "entry", rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Entry {
    RunStarted(Box<RunStarted>),
    /// The pods that a step selected, with their baselines. Always written before any of them is patched.
    #[serde(rename = "taken")]
    PodsSelected {
        step: usize,
        /// The number of pods that must be at target at the end of the step.
        wanted: usize,
        /// Distinct baselines. Each of `pods` refers to one by index.
        #[serde(rename = "blocks")]
        baselines: Vec<ContainerResources>,
        pods: Vec<SelectedPod>,
    },
    /// Every pod of the step was at target and ready.
    AtTarget {
        step: usize,
        pods: usize,
        /// `metadata.generation` of the run's pods, so that a resumed run can tell that their specs are unchanged.
        #[serde(default, skip_serializing_if = "Generations::is_empty")]
        generations: Generations,
        /// Some of `pods` were unwell before their resize, and still are.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        has_unwell_pods: bool,
    },
    /// The pause is over and the step's analysis starts.
    Analyzing {
        step: usize,
    },
    /// The new measurements from one batch of queries.
    #[serde(rename = "looked")]
    Measured {
        step: usize,
        #[serde(rename = "looks")]
        measurements: Vec<Measurement>,
    },
    /// A user approved continuing after this step. The step is checked again before it passes.
    Approved {
        step: usize,
        by: String,
    },
    Passed {
        step: usize,
        /// What the look at the end of its pause has found.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        throttling: Option<Box<Throttling>>,
    },
    /// Pods that the run excludes from now on.
    #[serde(rename = "leftAlone")]
    PodsExcluded {
        why: ExclusionReason,
        pods: Vec<PodUid>,
    },
    /// Containers of a rescue were OOM-killed.
    OomKilled {
        kills: Vec<OomKill>,
    },
    /// Every step passed. From now on, admission policies of this run may exist.
    Persisting,
    /// Adoption of the validated values is requested. Reopens a finished run. `until` is the deadline for an external
    /// deploy.
    Adopt {
        #[serde(default, skip_serializing_if = "Option::is_none")]
        until: Option<Timestamp>,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        allow_unhealthy: bool,
    },
    /// The startup check enters a phase. Reopens a finished run.
    Startup {
        check: StartupCheck,
        /// What a check that `adopt` requests cannot cover.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        gap: Option<Gap>,
    },
    /// A trial pod that nobody has asked for cannot be started, so the run goes on without the check.
    StartupSkipped {
        gap: Gap,
    },
    /// A trial pod may exist from now on.
    TrialPodRequested,
    TrialPodDeleted,
    /// The pod template is about to be updated or reverted.
    Adopting(Box<Adoption>),
    /// The adoption was reverted and the workload is no longer paused.
    TemplateRestored {
        /// The old values, if the template could not be restored to them.
        #[serde(default, skip_serializing_if = "ContainerResources::is_empty")]
        unrestored: ContainerResources,
    },
    /// The pod template was observed with the pending revision.
    Persisted {
        revision: Revision,
    },
    /// None of kapr's admission policies was found to apply to the workload any more.
    PersistenceCleared,
    /// The admission policy that the rolled-back run had removed was found to be active again.
    PersistenceRestored,
    RollbackStarted {
        cause: Cause,
        /// The run was aborted: pods keep their applied values, and only pending resizes are cancelled.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        #[serde(rename = "keeps")]
        is_abort: bool,
    },
    /// The rollback also undoes what came before the run in the same change, so the pods get other baselines.
    EditsUndone(ReplacedEdits),
    /// A person has confirmed the run again, against these values of the template.
    Reconfirmed {
        template: ContainerResources,
    },
    /// `adopt --force` has overridden these hazards.
    Forced {
        overrides: Vec<Override>,
    },
    /// The rollback leaves these values as they are, because lowering them is dangerous.
    ValuesKept {
        values: Vec<KeptValue>,
    },
    /// The run goes on with these custom queries.
    QueriesCorrected {
        queries: Vec<PromqlCheck>,
    },
    /// A process resumed the run. Clears any supersede request meant for the previous process.
    Resumed,
    /// The process stopped, and the run is unfinished.
    Stopped(StopReason),
    Ended {
        ending: RunOutcome,
        /// The names of pods that a rollback did not restore.
        not_restored: Vec<Box<str>>,
        /// Pods preempted for this run.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        preempted: Vec<String>,
    },
    /// The revision is added to the workload's deny-list.
    Denied {
        revision: Revision,
        cause: Cause,
    },
    /// `allow` removed the revision from the deny-list.
    Allowed {
        revision: Revision,
        /// The amounts that were in force. A later raise above them holds its value again.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        amounts: Option<ContainerResources>,
    },
    /// `allow` has accepted the symptoms of these values.
    Accepted {
        values: ContainerResources,
        /// Empty for every kind.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        symptoms: Vec<Symptom>,
    },
    /// Another process requests to supersede the run with this revision.
    #[serde(rename = "wish")]
    SupersedeRequested {
        revision: Revision,
    },
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RunStarted {
    pub run: u32,
    #[serde(default, skip_serializing_if = "RunTask::is_rollout")]
    pub task: RunTask,
    #[serde(default, skip_serializing_if = "UnwellPods::are_skipped")]
    pub unwell_pods: UnwellPods,
    pub revision: Revision,
    pub workload_uid: String,
    /// The recommendation's values.
    pub target: ContainerResources,
    /// The template's values for the containers of `target`, to detect later changes. Empty in older records.
    #[serde(default, skip_serializing_if = "ContainerResources::is_empty")]
    pub template: ContainerResources,
    /// The workload's revisions since the previous run, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub template_revisions: Vec<TemplateRevision>,
    #[serde(flatten, with = "super::settings")]
    pub policy: Policy,
    /// The number of eligible pods at the start.
    pub eligible: usize,
    /// The text of `--reason`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Where the recommendation came from: a file name, `--set`, a URL.
    pub origin: String,
    /// The number of the run that this one supersedes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub supersedes: Option<u32>,
    /// That run had passed, and was only being persisted. It ends as validated, and the pods keep its values.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_superseded: bool,
    /// Set if the pods had unvalidated values at the start, or shortly before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reference: Option<Reference>,
    /// The timing of Prometheus, measured before the run if it has an analysis.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metrics: Option<ServerTiming>,
    /// What preflight found that the run cannot check.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub not_checked: Vec<Gap>,
    /// The containers' usage history, if the run required it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<UsageHistory>,
    /// The pods have pod-level resources (`spec.resources`), which are resized along with the containers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[serde(rename = "wholePods")]
    pub has_pod_level_resources: bool,
    /// The containers that had recently restarted in any pod.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub restarting: BTreeSet<Box<str>>,
    /// Those of them that had exited just before the run.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub crash_looping: BTreeSet<Box<str>>,
    /// Set if the run only raises values, including a memory limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rescue: Option<Rescue>,
    /// The values that were proposed on its branch, and that a reviewer has raised.
    #[serde(default, skip_serializing_if = "ContainerResources::is_empty")]
    pub overruled: ContainerResources,
    /// What the pods had from another client's resize, and no canary had compared with the template.
    #[serde(default, skip_serializing_if = "ContainerResources::is_empty")]
    pub resized_by_hand: ContainerResources,
    /// Admission's objection, at the start, to a template with these values and those that stood.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_admitted: Option<String>,
    /// Before the run, the working sets were known, and not above the lowered memory limits.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub limits_fit_usage: bool,
    /// `None` in older records, and for a run without steps.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confirmed: Option<Confirmed>,
    #[serde(default, skip_serializing_if = "Judgement::is_empty")]
    pub judgement: Judgement,
    /// What its last rollback has left as it is.
    #[serde(default, rename = "keptValues", skip_serializing_if = "Vec::is_empty")]
    pub kept: Vec<KeptValue>,
    /// The custom queries that it had before a correction, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replaced_queries: Vec<PromqlCheck>,
    /// The nodes that had room for this workload, but not for all workloads of the command.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub contested_nodes: BTreeSet<Box<str>>,
    /// Identifies the Job whose pod started the run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<String>,
    /// For a Job's pod, the end of the last rollback that its manifest was made after. It is not stored.
    #[serde(skip)]
    pub known_rollback: Option<Timestamp>,
    /// Version of this program.
    #[serde(rename = "program")]
    pub version: String,
}

/// What the analysis of a run that follows unvalidated ones compares with.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Reference {
    /// The end of the baseline window: the start of the first of those runs.
    pub at: Timestamp,
    /// The values that each left on the pods. A pod that has any of them is no control.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unvalidated: Vec<ContainerResources>,
    /// One of them set a memory limit, so the OOM kills before this run may not be usual.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub set_memory_limit: bool,
}

/// Starts the origin of a run whose values came from a branch.
pub(crate) const GIT_ORIGIN: &str = "git HEAD ";

/// The origin of a run whose values came from `--set`, `--requests` or `--limits`.
pub(crate) const FLAGS_ORIGIN: &str = "--set";

impl RunStarted {
    pub(crate) fn shown_origin(&self) -> &str {
        if self.origin == FLAGS_ORIGIN { "command line" } else { &self.origin }
    }

    /// Whether admission lets a template have the values, as far as is known. If not, rolling them back is the only
    /// way out, and says nothing against them.
    pub(crate) const fn can_be_kept(&self) -> bool {
        self.not_admitted.is_none()
    }

    pub(crate) fn is_from_git(&self) -> bool {
        self.origin.starts_with(GIT_ORIGIN)
    }

    /// The part of `target` that a template can have: all but the containers that are injected at admission.
    pub(crate) fn template_target(&self) -> ContainerResources {
        let mut target = self.target.clone();
        target.retain(|name, _| self.template.is_empty() || self.template.contains_key(name));
        target
    }
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SelectedPod {
    pub uid: PodUid,
    pub name: Box<str>,
    /// Index into the entry's list of baselines.
    pub baseline: usize,
    /// Container restart counts when the pod was selected.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub restarts: Restarts,
    /// The pod was created after the run began.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_late: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_unwell: bool,
    /// Its containers that had exited repeatedly and recently.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub crash_looping: BTreeSet<Box<str>>,
    #[serde(default, skip_serializing_if = "ResizeEffect::may_harm")]
    pub effect: ResizeEffect,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ExclusionReason {
    /// Another client changed its resources.
    Foreign,
    /// Its resize stayed Deferred, and the policy is to skip it.
    Skipped,
    /// It does not fit on its node, and the policy is to evict it.
    Evicted,
}

impl Entry {
    /// Whether the entry may follow the end of a run: to roll it back, or to check and persist its values.
    pub(super) const fn reopens_run(&self) -> bool {
        matches!(self, Self::RollbackStarted { .. } | Self::Adopt { .. } | Self::Startup { .. })
    }

    /// The entry's serialized name, for messages.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::RunStarted(_) => "runStarted",
            Self::PodsSelected { .. } => "taken",
            Self::AtTarget { .. } => "atTarget",
            Self::Analyzing { .. } => "analyzing",
            Self::Measured { .. } => "looked",
            Self::Approved { .. } => "approved",
            Self::Passed { .. } => "passed",
            Self::PodsExcluded { .. } => "leftAlone",
            Self::OomKilled { .. } => "oomKilled",
            Self::Persisting => "persisting",
            Self::Adopt { .. } => "adopt",
            Self::Adopting(_) => "adopting",
            Self::TemplateRestored { .. } => "templateRestored",
            Self::Persisted { .. } => "persisted",
            Self::PersistenceCleared => "persistenceCleared",
            Self::PersistenceRestored => "persistenceRestored",
            Self::RollbackStarted { .. } => "rollbackStarted",
            Self::Startup { .. } => "startup",
            Self::TrialPodRequested => "trialPodRequested",
            Self::StartupSkipped { .. } => "startupSkipped",
            Self::TrialPodDeleted => "trialPodDeleted",
            Self::EditsUndone(_) => "editsUndone",
            Self::Reconfirmed { .. } => "reconfirmed",
            Self::Forced { .. } => "forced",
            Self::ValuesKept { .. } => "valuesKept",
            Self::QueriesCorrected { .. } => "queriesCorrected",
            Self::Resumed => "resumed",
            Self::Stopped(_) => "stopped",
            Self::Ended { .. } => "ended",
            Self::Denied { .. } => "denied",
            Self::Accepted { .. } => "accepted",
            Self::Allowed { .. } => "allowed",
            Self::SupersedeRequested { .. } => "wish",
        }
    }
}
