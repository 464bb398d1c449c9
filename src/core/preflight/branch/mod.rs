//! What a run with `--from git` is given of its branch, and why that can be refused. `core::review` decides it.

pub(crate) mod checkout;
pub(crate) mod comparison;
pub(crate) mod objection;
pub(crate) mod resource_change;
pub(crate) mod values;
