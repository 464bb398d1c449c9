//! The search for an edit that gives one workload its values and changes nothing else.
//!
//! Several layers may set the same value, and other environments may read the same files. kapr therefore tries the
//! possible places in order, and renders each edit on a scratch copy. It accepts an edit if the workload gets the
//! values and every other environment renders as before. The other environments are the Applications, Flux
//! Kustomizations, Helmfile releases, overlays and values files that the repository has. An environment that cannot be
//! rendered blocks an edit of its inputs, unless kapr can show that the edit does not reach it.
//!
//! For example, the overlays `prod` and `staging` both take a CPU request from their base. An edit of the base would
//! change `staging` too, so the new value for `prod` goes into a patch in that overlay.

pub(super) mod addressees;
mod candidates;
pub(crate) mod changes;
mod copies;
mod custom;
pub(super) mod documents;
pub(crate) mod doubts;
mod entries;
mod flat_keys;
pub(crate) mod forecast;
pub(crate) mod generated;
mod helmfile;
pub(crate) mod hooks;
mod layers;
mod locations;
pub(super) mod order;
mod owner_entries;
pub(super) mod owner_patches;
mod patches;
pub(super) mod probe;
mod removal;
mod renamed;
mod risks;
pub(crate) mod search;
mod spelling;
pub(crate) mod take_out;
pub(crate) mod target;
pub(crate) mod templates;
mod unread;
mod verify;
mod write;
