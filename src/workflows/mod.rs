//! The steps that several commands share. docs/architecture.md has the order in which the modules may import each other.

pub(crate) mod adoption;
pub(crate) mod bare_names;
pub(crate) mod branch;
pub(crate) mod contexts;
mod control;
mod credentials;
pub(crate) mod deny_list;
pub(crate) mod fitting;
pub(crate) mod fleet;
pub(crate) mod followup;
pub(crate) mod live_source;
pub(crate) mod local_clone;
pub(crate) mod manifest_input;
pub(crate) mod named_pods;
pub(crate) mod operated;
pub(crate) mod pipeline;
pub(crate) mod planner;
pub(crate) mod plans;
pub(crate) mod proposal;
pub(crate) mod recommendations;
pub(crate) mod records;
pub(crate) mod renderers;
pub(crate) mod selection;
pub(crate) mod source_answers;
pub(crate) mod targets;
pub(crate) mod validated_values;
mod vpas;
