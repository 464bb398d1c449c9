//! What a run with `--from git` is given of its branch, and why that can be refused. `core::review` decides it.

pub mod checkout;
pub mod comparison;
pub mod objection;
pub mod resource_change;
pub mod values;
