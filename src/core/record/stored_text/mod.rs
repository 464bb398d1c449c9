//! Text that kapr stores and reads back, perhaps with another release.
//!
//! These sentences are formats, so they must not change. Elsewhere, code decides from the type of a message.

mod caveats;
