//! What is stored about a workload, and what follows from it: which values stand, and on what evidence.
//!
//! Start with [`journal`], which has the entries and their replay. [`run`], [`startup`] and [`persist`] have the settings
//! and states in them. [`standing`] and [`evidence`] draw the conclusions.

pub(crate) mod current;
pub(crate) mod evidence;
pub mod journal;
pub mod lease;
pub mod persist;
pub mod run;
pub(crate) mod standing;
pub mod startup;
pub(crate) mod stored_text;
