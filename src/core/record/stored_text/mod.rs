//! Text that kapr stores and reads back, perhaps with another release.
//!
//! These sentences are formats, so they must not change. Elsewhere, code decides from the type of a message.

pub(crate) mod causes;
mod caveats;
pub(crate) mod commits;
pub(crate) mod policy_warnings;
pub(crate) mod responders;
