//! The steps that several commands share. docs/architecture.md has the order in which the modules may import each other.

pub(crate) mod fitting;
pub(crate) mod named_pods;
pub(crate) mod recommendations;
