//! Output of `status`, `history` and `denied`.

mod drift;
mod findings;
pub(crate) mod history;
pub(crate) mod json;
pub(crate) mod list;
pub(crate) mod overview;
mod pods;
mod problems;
mod spreadsheet;
pub(crate) mod withdrawn;
pub(crate) mod workload;
