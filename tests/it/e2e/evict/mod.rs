//! `evict` on real clusters. The tests in `controllers` run exclusively, because the controllers affect every
//! namespace.

mod budget;
pub mod comparable;
mod controllers;
mod crashes;
mod drive_mode;
pub mod fixtures;
