//! Fleet events and results. Events of a single run are wrapped with the index of their workload.

use jiff::Timestamp;
use serde::Serialize;

use super::MaxFailed;
use crate::core::admission::Admission;
use crate::core::before::{Decided, Facts};
use crate::core::exit::Exit;
use crate::core::journal::Run;
use crate::core::past::{Found, Risk};
use crate::core::plan::Plan;
use crate::core::resources::{ContainerResources, Key};
use crate::core::rollout::cause::Cause;
use crate::core::rollout::event::{Event as RunEvent, PodState};
use crate::core::rollout::outcome::{Conclusion, Ending, RunResult, Stop};
use crate::core::workload::WorkloadRef;

/// A planned workload of the fleet.
#[derive(Clone, PartialEq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Member {
    pub workload: WorkloadRef,
    pub context: Option<String>,
    /// Number of pods to resize.
    pub pods: usize,
    /// `app: requests.cpu 100m→250m`.
    pub changes: Vec<String>,
    pub asks: Asks,
    /// Usage history of its containers, if requested.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<Found>,
    /// A predicted problem with the rollout.
    #[serde(skip)]
    pub warning: Option<String>,
    /// Untested startup, or the downtime of `--verify-startup=replace`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub startup_warning: Option<String>,
    /// Its nodes have too little free capacity for the change.
    #[serde(skip)]
    pub lacks_capacity: bool,
    /// An earlier run denied the revision.
    #[serde(skip)]
    pub is_denied: bool,
}

impl Member {
    /// A member that has not been planned yet.
    pub const fn new(workload: WorkloadRef, context: Option<String>) -> Self {
        let asks = Asks { millicores: 0, bytes: 0 };
        Self {
            workload,
            context,
            pods: 0,
            changes: Vec::new(),
            asks,
            history: Vec::new(),
            warning: None,
            startup_warning: None,
            lacks_capacity: false,
            is_denied: false,
        }
    }

    pub fn planned(facts: &Facts, decided: &Decided, changes: Vec<String>, context: Option<String>) -> Self {
        let asks = match facts.admission(decided) {
            Admission::Continue(run) if !run.intents.is_empty() => Asks::resumed(run),
            Admission::Continue(_) | Admission::Fresh | Admission::Supersede(_) | Admission::Denied(_) => {
                Asks::of(&facts.plan)
            }
        };
        let shortage = facts.shortages().first().map(ToString::to_string);
        Self {
            workload: facts.workload.reference.clone(),
            context,
            pods: facts.plan.to_change(),
            changes,
            asks,
            history: facts.past.clone(),
            lacks_capacity: shortage.is_some(),
            is_denied: matches!(facts.admission(decided), Admission::Denied(_)),
            warning: facts.told_too_large(decided).or(shortage),
            startup_warning: facts.safety.startup_warning.clone(),
        }
    }

    /// Lowest risk first: increases before decreases, and fewer pods first. An increase that lacks capacity waits for the decreases.
    pub fn order(&self) -> impl Ord {
        (self.lacks_capacity, self.asks.shrinks(), self.pods, &self.workload)
    }

    pub fn risk(&self) -> Risk {
        self.history.iter().map(Found::risk).max().unwrap_or(Risk::None)
    }

    /// The main warning about the change, if any.
    pub fn doubt(&self) -> Option<String> {
        self.warning.clone().or_else(|| self.of_past())
    }

    fn of_past(&self) -> Option<String> {
        let worst = self.history.iter().max_by_key(|found| found.risk())?;
        let (_, sentence) = worst.sentences().into_iter().find(|(warns, _)| *warns)?;
        Some(format!("container {}: {sentence}", worst.container))
    }
}

/// The total change in requests over a set of pods.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Asks {
    pub millicores: i64,
    pub bytes: i64,
}

impl Asks {
    pub fn of(plan: &Plan) -> Self {
        let changes = plan.eligible().filter(|(_, eligible)| !eligible.at_target).map(|(pod, _)| pod.counts);
        changes.fold(Self::default(), |sum, counts| {
            let more = |key| amount(counts.after.get(key)).saturating_sub(amount(counts.before.get(key)));
            sum.and(Self { millicores: more(Key::RequestsCpu), bytes: more(Key::RequestsMemory) })
        })
    }

    /// The change in requests if the run is rolled back.
    pub fn back(run: &Run) -> Self {
        Self::back_to(run, run.baselines())
    }

    /// The change of a whole run, including the pods resized before it was interrupted. The others count with the most common baseline.
    pub fn resumed(run: &Run) -> Self {
        if run.is_rolling_back() {
            return Self::back(run);
        }
        let mut baselines = run.baselines();
        if let Some((_, pods)) = baselines.first_mut() {
            *pods = pods.saturating_add(run.started.eligible.saturating_sub(run.intents.len()));
        }
        let back = Self::back_to(run, baselines);
        Self { millicores: back.millicores.saturating_neg(), bytes: back.bytes.saturating_neg() }
    }

    fn back_to(run: &Run, baselines: Vec<(ContainerResources, usize)>) -> Self {
        let mut sum = Self::default();
        for (had, pods) in baselines {
            for (name, has) in &run.started.target {
                let more = |key| {
                    let had = had.get(name).and_then(|block| block.get(key));
                    if has.get(key).is_none() { 0 } else { amount(had).saturating_sub(amount(has.get(key))) }
                };
                let pods = i64::try_from(pods).unwrap_or(i64::MAX);
                let of = |key| more(key).saturating_mul(pods);
                sum = sum.and(Self { millicores: of(Key::RequestsCpu), bytes: of(Key::RequestsMemory) });
            }
        }
        sum
    }

    pub const fn shrinks(self) -> bool {
        self.millicores < 0 || self.bytes < 0
    }

    #[must_use]
    pub const fn and(self, other: Self) -> Self {
        Self {
            millicores: self.millicores.saturating_add(other.millicores),
            bytes: self.bytes.saturating_add(other.bytes),
        }
    }
}

fn amount(value: Option<u64>) -> i64 {
    value.and_then(|value| i64::try_from(value).ok()).unwrap_or(0)
}

#[derive(Clone, PartialEq, Debug)]
pub struct Begun {
    pub members: Vec<Member>,
    pub parallel: usize,
    pub max_failed: MaxFailed,
}

#[derive(Clone, PartialEq, Debug)]
pub enum Event {
    Begun(Begun),
    /// An event from a workload's run.
    Of {
        member: usize,
        event: RunEvent,
    },
    /// A workload finished.
    Ended {
        member: usize,
        outcome: Outcome,
    },
    /// The failure budget is exceeded, so no further workload starts.
    Spent,
    /// A message for the user.
    Notice(String),
    /// The last event.
    Total(Total),
}

/// The result for one workload.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Outcome {
    pub exit_code: u8,
    /// One or two words: `validated`, `rolled back`, `not tried`.
    pub outcome: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
}

impl Outcome {
    pub fn new(exit: Exit, outcome: &str, reason: impl Into<String>) -> Self {
        Self { exit_code: exit.code(), outcome: outcome.to_owned(), reason: reason.into() }
    }

    pub fn of(result: &RunResult) -> Self {
        let left_out =
            result.pods.iter().filter(|pod| matches!(pod.state, PodState::Skipped | PodState::Foreign)).count();
        let except = if left_out == 0 { String::new() } else { format!("except for {left_out} of its pods") };
        let (outcome, reason) = match &result.conclusion {
            Conclusion::Ended(ending) => match ending {
                Ending::ValidatedWithoutPersistence | Ending::ValidatedAwaitingPersistence => ("validated", except),
                Ending::Persisted => ("persisted", except),
                Ending::RolledBack { cause: Cause::Asked { .. } } => ("rolled back", except),
                Ending::RolledBack { cause } => ("rolled back", cause.to_string()),
                Ending::RollbackIncomplete { cause } => ("rollback incomplete", cause.to_string()),
                Ending::Aborted { by } => ("aborted", format!("by {by}")),
                Ending::Superseded { by_run } => ("superseded", format!("by run {by_run}")),
            },
            Conclusion::Stopped(stop) => match stop {
                Stop::Interrupted { .. } => ("interrupted", String::new()),
                Stop::TimedOut => ("out of time", String::new()),
                Stop::SupersedeWished { by } => ("taken over", format!("by {by}")),
                Stop::LostLock { holder, became } => {
                    ("taken over", became.clone().unwrap_or_else(|| format!("now held by {holder}")))
                }
                Stop::Inconclusive { evaluator, message } => {
                    ("held", format!("{evaluator} was inconclusive: {message}"))
                }
                Stop::Refused { message } => ("stopped", message.clone()),
            },
        };
        Self { exit_code: result.exit_code, outcome: outcome.to_owned(), reason }
    }
}

/// The fleet result: the last line of `-o json`, and the summary table.
#[derive(Clone, PartialEq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Total {
    pub exit_code: u8,
    pub began: Timestamp,
    pub items: Vec<Item>,
    /// Summed over the workloads that have the new values.
    pub asks: Asks,
}

#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct Item {
    #[serde(flatten)]
    pub member: Member,
    #[serde(flatten)]
    pub outcome: Outcome,
}
