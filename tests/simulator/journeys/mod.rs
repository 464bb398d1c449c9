//! Journeys of a user, as transcripts: each command, its whole output on a terminal of 80 columns, and its exit code.
//!
//! The live view is off, because it erases itself. Each prompt is answered with `y`, unless the journey declines it. A line
//! with `#` says what has happened between two commands. A journey also asserts the final state of the cluster.
//!
//! `INSTA_UPDATE=always cargo test --test simulator journeys` rewrites the transcripts. Read their diff as a user would.

mod admission;
mod adopt;
mod branch;
mod checkout;
mod claims;
mod clones;
mod cluster;
mod connection;
mod crowded;
mod evict;
mod evict_places;
mod evidence;
mod export;
mod failed_reads;
mod first_steps;
mod fleet;
mod hazards;
mod journey;
mod kinds;
mod late_crash;
mod merged;
mod merging;
mod pauses;
mod plans;
mod proposal;
mod pull_request;
mod readability;
mod recommend;
mod requests;
mod reverts;
mod sources;
mod verify;
