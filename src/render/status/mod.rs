//! Output of `status`, `history` and `denied`.

mod drift;
mod findings;
pub(crate) mod history;
pub(crate) mod json;
pub(crate) mod list;
mod notes;
pub(crate) mod overview;
mod pods;
mod spreadsheet;
pub(crate) mod table;
pub(crate) mod withdrawn;
pub(crate) mod workload;
