//! Report data and totals, built from run records. `render/report/` formats them.

mod account;
mod effect;
mod pods;
mod price;

#[cfg(test)]
mod tests;

use jiff::Timestamp;

pub use account::{Account, Gap, Lasting, Signal, Source, Standing, Undo, Wanted};
pub use effect::{Change, Effect, Unknown};
pub use pods::{Live, Now, PodRow, Pods};
pub use price::Prices;

use super::workload::WorkloadRef;

#[derive(Clone, PartialEq, Debug)]
pub struct Report {
    pub made_at: Timestamp,
    pub context: Option<String>,
    pub place: Place,
    pub prices: Option<Prices>,
    /// By namespace and name.
    pub accounts: Vec<Account>,
    /// Workloads whose record is unreadable, with the reason.
    pub unread: Vec<(WorkloadRef, String)>,
}

/// The scope of a report.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Place {
    Workload,
    Namespace(String),
    Everywhere,
}

/// Sums over the workloads of a report.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Totals {
    /// Summed over the workloads whose change is known.
    pub change: Change,
    /// Workloads whose pods have new values.
    pub changed: usize,
    /// Workloads without a change.
    pub unchanged: usize,
    /// Workloads excluded from the sums.
    pub unknown: usize,
}

impl Report {
    pub fn totals(&self) -> Totals {
        let start = Totals { unknown: self.unread.len(), ..Totals::default() };
        self.accounts.iter().fold(start, |all, account| match account.effect {
            Effect::Changed(change) => Totals { change: all.change.and(change), changed: all.changed + 1, ..all },
            Effect::Unchanged => Totals { unchanged: all.unchanged + 1, ..all },
            Effect::Unknown(_) => Totals { unknown: all.unknown + 1, ..all },
        })
    }

    /// The number of runs in this state.
    pub fn count(&self, standing: Standing) -> usize {
        self.accounts.iter().filter(|account| account.standing == standing).count()
    }
}
