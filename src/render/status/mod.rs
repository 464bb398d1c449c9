//! Output of `status`, `history` and `denied`.

pub(crate) mod history;
pub(crate) mod json;
pub(crate) mod list;
pub(crate) mod withdrawn;
pub(crate) mod workload;
