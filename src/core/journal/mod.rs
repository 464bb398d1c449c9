//! The record of a workload: an append-only journal, and the state replayed from it. Resuming a run is a replay.
//!
//! Entries are written ahead of the actions they describe, so after a crash the record covers every pod that may have
//! been touched. `store/` does the I/O.

mod became;
mod entry;
mod folded;
mod kept;
mod persistence;
mod run;
mod settings;

use std::collections::BTreeMap;

use jiff::Timestamp;

pub use entry::{Append, Entry, Generations, LeftAlone, RunStarted, TakenPod};
pub use folded::{Denial, Folded, Persistence, RunSummary};
pub use run::{Fate, Intent, Run, Stage, StepRecord, Takeover, most_frequent};

use kept::KeptRun;

use super::resources::ContainerResources;
use super::revision::Revision;
use super::rollout::cause::Cause;
use super::rollout::outcome::Ending;
use super::startup::StartupCheck;

/// The newest record format that this version reads; newer ones are rejected. Each append uses the oldest format that
/// can represent it.
pub const SCHEMA: u32 = 5;

/// The number of finished runs that the record retains.
pub const KEPT_RUNS: usize = 10;
/// A workload's record, replayed from its entries.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Record {
    pub folded: Folded,
    /// The last run, finished or not. It is compacted when the next one starts.
    pub run: Option<Run>,
    pub wish: Option<(Revision, String)>,
    /// The stored record contains passwords or tokens from an earlier version. They are redacted on load and removed by
    /// the next full rewrite.
    pub had_secrets: bool,
}

/// A run whose every step passed.
#[derive(Clone, Debug)]
pub struct Validated<'a> {
    pub started: &'a RunStarted,
    pub by: &'a str,
    /// When its last step passed.
    pub at: Timestamp,
    /// The distinct baselines, most frequent first.
    pub before: Vec<ContainerResources>,
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum JournalError {
    #[error("the record was written by a newer kubectl-kapr (schema {0}, this one reads {SCHEMA}): use that version")]
    NewerSchema(u32),
    #[error("the record is inconsistent: {entry} appears {state}")]
    Illegal { entry: &'static str, state: String },
}

impl Record {
    /// Replays appends in the order they were written.
    pub fn fold(folded: Folded, appends: impl IntoIterator<Item = Append>) -> Result<Self, JournalError> {
        let mut folded = folded;
        let run = folded.unfinished.take().map(|kept| kept.run()).transpose()?;
        let record = Self { folded, run, wish: None, had_secrets: false };
        let mut record = appends.into_iter().try_fold(record, Self::append)?;
        record.forget_secrets();
        Ok(record)
    }

    fn forget_secrets(&mut self) {
        let kept = self.folded.runs.iter_mut().map(|run| &mut run.started);
        for started in kept.chain(self.run.as_mut().map(|run| &mut run.started)) {
            let policy = started.policy.kept();
            self.had_secrets |= policy != started.policy;
            started.policy = policy;
        }
    }

    /// Applies one more write.
    pub fn append(mut self, append: Append) -> Result<Self, JournalError> {
        if append.schema > SCHEMA {
            return Err(JournalError::NewerSchema(append.schema));
        }
        for entry in append.entries {
            self = self.next(entry, append.at, &append.by)?;
        }
        if let Some(run) = &mut self.run {
            run.last_entry_at = append.at;
        }
        Ok(self)
    }

    /// The unfinished run, if there is one.
    pub fn active(&self) -> Option<&Run> {
        self.run.as_ref().filter(|run| !run.is_ended())
    }

    /// The last validated run that the record still retains.
    pub fn validated(&self) -> Option<Validated<'_>> {
        let end = self.run.as_ref().and_then(|run| match &run.stage {
            Stage::Ended { ending, at, .. } if ending.is_validated() => Some((run, at)),
            // Every step has passed, and the values are being persisted.
            Stage::Persisting { since } => Some((run, since)),
            Stage::Ended { .. }
            | Stage::Stepping { .. }
            | Stage::Pausing { .. }
            | Stage::Analyzing { .. }
            | Stage::RollingBack { .. } => None,
        });
        if let Some((run, at)) = end {
            let before = run.baseline_blocks();
            // A later adoption does not change the validation time.
            let at = run.steps.last().and_then(|step| step.passed).unwrap_or(*at);
            return Some(Validated { started: &run.started, by: &run.by, at, before });
        }
        let run = self.folded.runs.iter().rev().find(|run| run.ending.is_validated())?;
        let at = run.steps.last().and_then(|step| step.passed).unwrap_or(run.ended);
        let before = run.before.iter().map(|(block, _)| block.clone()).collect();
        Some(Validated { started: &run.started, by: &run.by, at, before })
    }

    /// Every run in the record, oldest first. An unfinished run is summarized as of `now`.
    pub fn summaries(&self, now: Timestamp) -> Vec<RunSummary> {
        let last = self.run.as_ref().map(|run| run.summary(self.next_run_number(), now));
        self.folded.runs.iter().cloned().chain(last).collect()
    }

    /// Whether any run or denial has data of a startup check.
    fn has_startup_check(&self) -> bool {
        self.run.as_ref().is_some_and(|run| run.startup.is_some() || run.started.policy.verify_startup.is_some())
            || self.folded.runs.iter().any(|run| run.startup.is_some() || run.started.policy.verify_startup.is_some())
            || self.folded.denied.values().any(|denial| matches!(denial.cause, Cause::StartupFailed(_)))
    }

    pub fn next_run_number(&self) -> u32 {
        let last = self.folded.runs.iter().map(|run| run.started.run).max().unwrap_or(0);
        self.run.as_ref().map_or(last, |run| run.started.run.max(last)).saturating_add(1)
    }

    pub fn denial(&self, revision: &Revision) -> Option<&Denial> {
        self.folded.denied.get(revision.full())
    }

    /// The compacted history for a new run that supersedes nothing: summaries and the deny-list.
    pub fn folded_up(&self, next_run: u32, at: Timestamp) -> Folded {
        let mut folded = self.folded.clone();
        folded.runs.extend(self.run.as_ref().map(|run| run.summary(next_run, at)));
        folded.trim();
        folded
    }

    /// The whole record as one value, including its run. A superseding run starts from it, and a deleted record is
    /// rewritten from it.
    pub fn kept(&self) -> Folded {
        Folded { unfinished: self.run.as_ref().map(|run| Box::new(KeptRun::of(run))), ..self.folded.clone() }
    }

    fn next(mut self, entry: Entry, at: Timestamp, by: &str) -> Result<Self, JournalError> {
        match entry {
            Entry::RunStarted(started) => return self.start(*started, at, by),
            Entry::Denied { revision, cause } => {
                let (run, target) = self
                    .run
                    .as_ref()
                    .map_or((0, ContainerResources::new()), |run| (run.started.run, run.started.target.clone()));
                let denial = Denial { run, at, by: by.to_owned(), cause, target };
                self.folded.denied.insert(revision.full().to_owned(), denial);
            }
            Entry::Allowed { revision } => {
                self.folded.denied.remove(revision.full());
            }
            Entry::Wish { revision } => {
                self.wish = Some((revision, by.to_owned()));
            }
            Entry::Persisted { revision } => {
                self.note_persisted(&revision, at);
            }
            Entry::PersistenceCleared => {
                self.note_cleared();
            }
            Entry::PersistenceRestored => {
                self.note_restored();
            }
            entry @ (Entry::Taken { .. }
            | Entry::AtTarget { .. }
            | Entry::Analyzing { .. }
            | Entry::Looked { .. }
            | Entry::Passed { .. }
            | Entry::Persisting
            | Entry::Adopt { .. }
            | Entry::Adopting(_)
            | Entry::TemplateRestored
            | Entry::Startup { .. }
            | Entry::TrialPodRequested
            | Entry::TrialPodDeleted
            | Entry::LeftAlone { .. }
            | Entry::RollbackStarted { .. }
            | Entry::Resumed
            | Entry::Stopped(_)
            | Entry::Ended { .. }) => {
                let Some(run) = &mut self.run else {
                    return Err(JournalError::Illegal { entry: entry.name(), state: "before any run".to_owned() });
                };
                if matches!(entry, Entry::Resumed | Entry::Stopped(_) | Entry::Ended { .. }) {
                    self.wish = None;
                }
                let awaits = matches!(&entry, Entry::Ended { ending: Ending::ValidatedAwaitingPersistence, .. });
                if matches!(entry, Entry::Persisting) || awaits && self.folded.persistence.is_none() {
                    self.folded.persistence = Some(Persistence::begun(&run.started, at));
                }
                run.taken_up(&entry, at, by);
                run.apply(entry, at)?;
            }
        }
        Ok(self)
    }

    fn start(mut self, started: RunStarted, at: Timestamp, by: &str) -> Result<Self, JournalError> {
        let mut intents = BTreeMap::new();
        let (mut former, mut adoption) = (Vec::new(), None);
        let has_trial_pod = self.run.as_ref().is_some_and(|old| old.has_trial_pod);
        // A superseding run rolls back to the state before both runs.
        if started.supersedes.is_none() {
            self.folded.displaced = None;
        }
        if let Some(old) = self.run.take() {
            if !old.is_ended() && started.supersedes != Some(old.started.run) {
                let state = format!("while run {} was not finished", old.started.run);
                return Err(JournalError::Illegal { entry: "runStarted", state });
            }
            if started.supersedes == Some(old.started.run) {
                former.clone_from(&old.former);
                former.push(old.started.target.clone());
                adoption.clone_from(&old.adoption);
                // The new run evaluates foreign pods afresh, like any other pod.
                intents.clone_from(&old.intents);
                intents.retain(|_, intent| intent.fate != Fate::Foreign);
                for intent in intents.values_mut() {
                    intent.fate = Fate::Released;
                }
            }
            self.folded.runs.push(old.summary(started.run, at));
            self.folded.trim();
        }
        self.wish = None;
        self.run = Some(Run {
            startup: started.policy.verify_startup.map(|mode| StartupCheck::Pending { mode }),
            has_trial_pod,
            started,
            at,
            by: by.to_owned(),
            takeovers: Vec::new(),
            intents,
            former,
            stage: Stage::Stepping { step: 0 },
            steps: Vec::new(),
            stopped: None,
            resumed: None,
            last_entry_at: at,
            analysis: None,
            adoption,
            preempted: Vec::new(),
        });
        Ok(self)
    }
}

#[cfg(test)]
#[path = "secrets_tests.rs"]
mod tests;
