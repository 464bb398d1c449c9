//! All resemblance between the repository and the cluster. Only `identify` may use it.
//!
//! The table of layouts in docs/reference/commit.md is closed. Any other layout gets a declaration or a refusal, and no
//! further rule here.

mod applied_base;
pub(super) mod candidates;
mod confirm;
pub(super) mod declaration_check;
pub(super) mod deployed;
mod deployed_sizes;
mod earlier_templates;
pub(super) mod facts;
pub(super) mod helmfile;
pub(super) mod layers;
pub(super) mod misnamed;
mod past;
pub(super) mod release;
mod rival;
pub(super) mod search;
mod similar;
pub(super) mod unowned;
mod workload_rivals;
