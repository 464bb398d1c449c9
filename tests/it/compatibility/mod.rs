//! Pins the stored and printed formats, so that a rename in Rust cannot change them.

mod records;
mod wire_names;
