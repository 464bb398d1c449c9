//! Output of `status`, `history` and `denied`.

pub mod history;
pub mod json;
pub mod list;
pub mod workload;
