//! The ordinary results of each command.

mod cluster;
mod git;
