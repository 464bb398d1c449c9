//! `evict` on real clusters. The tests in `controllers` run exclusively, because the controllers affect every
//! namespace.

mod budget;
mod controllers;
mod crashes;
mod drive_mode;
pub mod fixtures;
