//! The operation that a command requests for one workload, and the entries that record it before anything else happens.

use super::adopt::options::AdoptOptions;
use super::adopt::preflight::{self, AdoptableValues};
use super::control::{ControlAction, ControlError, ControlIntent};
use super::journal::{Entry, Record, RunStarted};
use super::model::workload::WorkloadRef;
use super::preflight::error::PreflightError;
use super::preflight::first_entries;

#[derive(Clone, Debug)]
pub enum RunIntent {
    /// Starts a run, or resumes an unfinished one of the same revision.
    Start(Box<RunStarted>),
    Control(ControlIntent),
    Adopt {
        options: AdoptOptions,
        /// The values that the user saw.
        confirmed: Box<AdoptableValues>,
        /// The template and the pods already have them.
        is_in_template: bool,
    },
}

/// Why the record rules out a confirmed operation.
#[derive(Clone, PartialEq, Debug)]
pub enum Declined {
    Preflight(Box<PreflightError>),
    Control(ControlAction, ControlError),
    /// Another command changed the values to adopt after the confirmation.
    ValuesChanged,
    /// The lease has this holder, whom the user did not agree to stop.
    UnconfirmedHolder(String),
}

impl From<PreflightError> for Declined {
    fn from(error: PreflightError) -> Self {
        Self::Preflight(Box::new(error))
    }
}

impl RunIntent {
    /// Decided under the lease, because the record may have changed since preflight. `by` is the `user@host` that
    /// requests the operation.
    pub fn first_entries(&self, record: &Record, workload: &WorkloadRef, by: &str) -> Result<Vec<Entry>, Declined> {
        match self {
            Self::Start(start) => Ok(first_entries(record, workload, start)?),
            Self::Control(intent) => {
                intent.first_entries(record, by).map_err(|error| Declined::Control(intent.action, error))
            }
            Self::Adopt { options, confirmed, is_in_template } => {
                let validated = preflight::adoptable_values(record, workload)?;
                if validated != **confirmed {
                    return Err(Declined::ValuesChanged);
                }
                Ok(options.entries(record, validated, *is_in_template))
            }
        }
    }
}
