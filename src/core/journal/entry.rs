//! What may be written to a record: the entries, in the words of the file format. What they mean is said by the fold.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::Record;
use crate::core::adopt::Adoption;
use crate::core::analysis::gate::Server;
use crate::core::analysis::look::Look;
use crate::core::health::Restarts;
use crate::core::past::Found;
use crate::core::persist::Persist;
use crate::core::pod::PodUid;
use crate::core::policy::Policy;
use crate::core::resources::ContainerResources;
use crate::core::revision::Revision;
use crate::core::rollout::cause::Cause;
use crate::core::rollout::outcome::{Ending, Stop};
use crate::core::startup::StartupCheck;

/// One write to the record: what one process said at one moment.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Append {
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
    /// Pods taken by a step, with what they had. Always written before the first of them is patched.
    Taken {
        step: usize,
        wanted: usize,
        /// Distinct baselines; `pods` point into it.
        blocks: Vec<ContainerResources>,
        pods: Vec<TakenPod>,
    },
    /// Every pod of the step was at target and ready.
    AtTarget {
        step: usize,
        pods: usize,
        /// `metadata.generation` of the pods of this run: a later process that finds the same number knows that nobody
        /// has changed the pod's spec since.
        #[serde(default, skip_serializing_if = "Generations::is_empty")]
        generations: Generations,
    },
    /// The pause is over; the analysis of the step begins.
    Analyzing {
        step: usize,
    },
    /// What one round of questions found, as far as it is news.
    Looked {
        step: usize,
        looks: Vec<Look>,
    },
    Passed {
        step: usize,
    },
    /// Pods the run will not touch again.
    LeftAlone {
        why: LeftAlone,
        pods: Vec<PodUid>,
    },
    /// Every step passed; from now on there may be admission policies of this run.
    Persisting,
    /// The template shall get the proven values. Takes a finished run up again. `until`: somebody else brings the manifest.
    Adopt {
        #[serde(default, skip_serializing_if = "Option::is_none")]
        until: Option<Timestamp>,
        #[serde(default, skip_serializing_if = "is_false")]
        allow_unhealthy: bool,
    },
    /// The startup check enters a phase. Reopens a finished run.
    Startup {
        check: StartupCheck,
    },
    /// A trial pod may exist from now on.
    TrialPodRequested,
    TrialPodDeleted,
    /// The template is about to get the values, or to lose them again.
    Adopting(Box<Adoption>),
    /// The template is what it was before an adoption, and nobody is held.
    TemplateRestored,
    /// The template was seen to carry the revision that waited for it.
    Persisted {
        revision: Revision,
    },
    /// Seen: no admission policy of ours acts on the workload any more.
    PersistenceCleared,
    /// Seen: what waited for the template before the run that is undone waits for it again.
    PersistenceRestored,
    RollbackStarted {
        cause: Cause,
        /// The run was aborted: pods keep what they have, and only what they ask for beyond that is taken back.
        #[serde(default, skip_serializing_if = "is_false")]
        keeps: bool,
    },
    /// Another process goes on with the run. Takes wishes out that were meant for the one before.
    Resumed,
    /// The process stopped; the run did not.
    Stopped(Stop),
    Ended {
        ending: Ending,
        not_restored: Vec<Box<str>>,
        /// Pods of others that had to leave for those of the run.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        preempted: Vec<String>,
    },
    Denied {
        revision: Revision,
        cause: Cause,
    },
    Allowed {
        revision: Revision,
    },
    /// Another operator wants the workload for this revision.
    Wish {
        revision: Revision,
    },
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RunStarted {
    pub run: u32,
    pub revision: Revision,
    pub workload_uid: String,
    /// The recommendation's values.
    pub target: ContainerResources,
    #[serde(flatten, with = "super::settings")]
    pub policy: Policy,
    pub eligible: usize,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Where the recommendation came from: a file name, `--set`, a URL.
    pub origin: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub supersedes: Option<u32>,
    /// What was measured of the metrics server before the run, where there is an analysis.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metrics: Option<Server>,
    /// What the containers had used before it, where the run was to know.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<Found>,
    /// Its pods have requests and limits of their own (`spec.resources`), which follow their containers.
    #[serde(default, skip_serializing_if = "is_false")]
    pub whole_pods: bool,
    /// Version of this program.
    pub program: String,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TakenPod {
    pub uid: PodUid,
    pub name: Box<str>,
    /// Index into `blocks`: requests and limits of the touched containers before this run.
    pub baseline: usize,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub restarts: Restarts,
}

/// `metadata.generation` by pod: nearly all pods of a workload have the same.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Generations {
    pub common: i64,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub others: BTreeMap<PodUid, i64>,
}

impl Generations {
    /// Of these pods; the most frequent number becomes the common one.
    pub fn of(pods: &[(PodUid, i64)]) -> Self {
        let mut counts = BTreeMap::<i64, usize>::new();
        for (_, generation) in pods {
            *counts.entry(*generation).or_default() += 1;
        }
        let common = counts.iter().max_by_key(|(_, n)| **n).map_or(0, |(generation, _)| *generation);
        let others = pods.iter().filter(|(_, generation)| *generation != common).cloned().collect();
        Self { common, others }
    }

    pub fn get(&self, uid: &PodUid) -> i64 {
        self.others.get(uid).copied().unwrap_or(self.common)
    }

    fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum LeftAlone {
    /// Somebody else changed its resources.
    Foreign,
    /// Stayed Deferred, and the policy says skip.
    Skipped,
    /// Cannot have the values where it runs, and the policy says evict.
    Evicted,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde gives a reference")]
pub(super) const fn is_false(value: &bool) -> bool {
    !*value
}

/// The first format that knows of templates that are changed by kapr.
const ADOPTS: u32 = 3;
/// The first format with startup checks. An older reader would skip the check, or leave its trial pod behind.
const STARTUP_CHECKS: u32 = 5;

impl Append {
    pub fn new(at: Timestamp, by: String, entries: Vec<Entry>) -> Self {
        let schema = entries.iter().map(Entry::schema).max().unwrap_or(1);
        Self { schema, at, by, entries }
    }

    /// A run that may hold its workload is not to be taken up, or superseded, by who does not know that.
    #[must_use]
    pub fn on(mut self, record: &Record) -> Self {
        if record.run.as_ref().is_some_and(|run| run.adoption.is_some()) {
            self.schema = self.schema.max(ADOPTS);
        }
        if record.has_startup_check() {
            self.schema = self.schema.max(STARTUP_CHECKS);
        }
        self
    }
}

impl Entry {
    /// The first format that can say it. Who knows only the first one would take an abort for a rollback; who knows only the
    /// second one would leave a workload held; who knows only the third one would not restore what pods have of their own.
    const fn schema(&self) -> u32 {
        if matches!(self, Self::RunStarted(started) if started.policy.verify_startup.is_some())
            || matches!(self, Self::Startup { .. })
        {
            return STARTUP_CHECKS;
        }
        if matches!(self, Self::RunStarted(started) if started.whole_pods) {
            return 4;
        }
        let adopts = matches!(self, Self::RunStarted(started) if matches!(started.policy.persist, Persist::Adopt));
        let is_third =
            matches!(self, Self::Adopt { .. } | Self::Adopting(_) | Self::TemplateRestored | Self::PersistenceRestored);
        if adopts || is_third {
            return ADOPTS;
        }
        let is_second = matches!(
            self,
            Self::RollbackStarted { keeps: true, .. }
                | Self::RollbackStarted { cause: Cause::Displaces { .. }, .. }
                | Self::Ended {
                    ending: Ending::RolledBack { cause: Cause::Displaces { .. } }
                        | Ending::RollbackIncomplete { cause: Cause::Displaces { .. } },
                    ..
                }
        );
        if is_second { 2 } else { 1 }
    }

    /// Whether the entry may follow the end of a run: to undo it, or to check and keep its values.
    pub(super) const fn reopens_run(&self) -> bool {
        matches!(self, Self::RollbackStarted { .. } | Self::Adopt { .. } | Self::Startup { .. })
    }

    /// The entry's name in the file format, for messages.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::RunStarted(_) => "runStarted",
            Self::Taken { .. } => "taken",
            Self::AtTarget { .. } => "atTarget",
            Self::Analyzing { .. } => "analyzing",
            Self::Looked { .. } => "looked",
            Self::Passed { .. } => "passed",
            Self::LeftAlone { .. } => "leftAlone",
            Self::Persisting => "persisting",
            Self::Adopt { .. } => "adopt",
            Self::Adopting(_) => "adopting",
            Self::TemplateRestored => "templateRestored",
            Self::Persisted { .. } => "persisted",
            Self::PersistenceCleared => "persistenceCleared",
            Self::PersistenceRestored => "persistenceRestored",
            Self::RollbackStarted { .. } => "rollbackStarted",
            Self::Startup { .. } => "startup",
            Self::TrialPodRequested => "trialPodRequested",
            Self::TrialPodDeleted => "trialPodDeleted",
            Self::Resumed => "resumed",
            Self::Stopped(_) => "stopped",
            Self::Ended { .. } => "ended",
            Self::Denied { .. } => "denied",
            Self::Allowed { .. } => "allowed",
            Self::Wish { .. } => "wish",
        }
    }
}
