//! The time during which a request or limit had one amount.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::core::model::recommendation::revision::Revision;
use crate::core::record::journal::RunSummary;

/// It refers to no other period, so compaction can drop its neighbors.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Period {
    /// `None` if the value was not set.
    pub amount: Option<u64>,
    /// The amount that it replaced. If the pods differed, the highest.
    pub before: Option<u64>,
    /// `None` for the first period, and for a change since the last run that nothing dates.
    pub since: Option<Timestamp>,
    pub set_by: SetBy,
    /// The run that has set the amount, or has accepted it.
    pub run: Option<PeriodRun>,
    pub origin: Option<Origin>,
    /// The template had the amount at some time.
    pub in_template: bool,
    /// A revision dates the release that has set it. Otherwise `since` is only the latest time that is possible.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_dated_release: bool,
    /// `None` while it lasts.
    pub ending: Option<Ending>,
    /// `None` while it lasts, or if nothing dates its end.
    pub until: Option<Timestamp>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum SetBy {
    /// The first run has found it.
    Unknown,
    Run,
    /// A run with `--from git`.
    BranchRun,
    Rollback,
    /// A change of the template that no run accounts for.
    Release,
    /// The pods were replaced, and the template never got their values.
    NewPods,
    /// Another client has resized the pods.
    Resize,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Ending {
    Replaced,
    RolledBack,
    /// The template had the amount, and went back to the one before it.
    Reverted,
}

/// What has made a cut.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Author {
    Run(u32),
    Release,
}

impl Author {
    pub(crate) const fn run(self) -> Option<u32> {
        if let Self::Run(number) = self { Some(number) } else { None }
    }

    /// For records and JSON, which need a number. Those of runs start at 1.
    pub(crate) fn number(self) -> u32 {
        self.run().unwrap_or(0)
    }

    /// For a column of run numbers.
    pub(crate) fn cell(self) -> String {
        self.run().map_or_else(|| "by a deploy".to_owned(), |number| number.to_string())
    }
}

impl std::fmt::Display for Author {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Run(number) => write!(f, "run {number}"),
            Self::Release => f.write_str("a deploy"),
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct RunId {
    pub number: u32,
    pub revision: Revision,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PeriodRun {
    pub id: RunId,
    /// It, or a later run with the same amount, is validated.
    pub is_validated: bool,
    /// All of its pods had the amount from this time.
    pub completed: Timestamp,
}

/// Where the unbroken series of validated runs began that has led to a period. Savings count from there.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Origin {
    pub run: u32,
    /// The lowest amount that a pod had before that run.
    pub amount: Option<u64>,
}

impl RunId {
    pub(crate) fn author(&self) -> Author {
        if self.number == Author::Release.number() { Author::Release } else { Author::Run(self.number) }
    }

    pub(super) fn of(run: &RunSummary) -> Self {
        Self { number: run.started.run, revision: run.started.revision.clone() }
    }
}

impl PeriodRun {
    pub(super) fn of(run: &RunSummary) -> Self {
        let completed = run.validated_at().or(run.first_ended).unwrap_or(run.ended);
        Self { id: RunId::of(run), is_validated: run.is_validated(), completed }
    }
}

impl Period {
    pub(super) const fn new(set_by: SetBy, before: Option<u64>, amount: Option<u64>, since: Option<Timestamp>) -> Self {
        Self {
            amount,
            before,
            since,
            set_by,
            run: None,
            origin: None,
            in_template: false,
            is_dated_release: false,
            ending: None,
            until: None,
        }
    }

    /// A run that was rolled back and its rollback cancel each other.
    pub(crate) fn is_cancelled(&self) -> bool {
        self.ending == Some(Ending::RolledBack) || self.set_by == SetBy::Rollback
    }

    pub(crate) const fn is_set_by_run(&self) -> bool {
        matches!(self.set_by, SetBy::Run | SetBy::BranchRun)
    }

    /// The run that answers for the amount, or else the release, if a revision dates it.
    pub(super) fn author_id(&self) -> Option<RunId> {
        match (&self.run, self.since) {
            (Some(run), _) => Some(run.id.clone()),
            (None, Some(at)) if self.is_dated_release => {
                Some(RunId { number: Author::Release.number(), revision: Revision::of_release(at) })
            }
            (None, _) => None,
        }
    }

    pub(crate) fn run_number(&self) -> Option<u32> {
        self.run.as_ref().map(|run| run.id.number)
    }
}
