//! Output of `status`, `history` and `denied`.

mod drift;
pub(crate) mod history;
pub(crate) mod json;
pub(crate) mod list;
mod pods;
pub(crate) mod withdrawn;
pub(crate) mod workload;
