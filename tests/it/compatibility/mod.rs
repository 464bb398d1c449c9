//! Pins the stored and printed formats, so that a rename in Rust cannot change them.

mod records;
mod release_0_10;
mod release_0_11;
mod release_0_4;
mod release_0_5;
mod release_0_6;
mod release_0_7;
mod release_0_8;
mod release_0_9;
mod wire_names;
