//! The search for an edit that gives one workload its values and changes nothing else.
//!
//! # Other environments
//!
//! The Applications, Flux Kustomizations, Helmfile releases and other overlays in the repository count as other
//! environments. So do the other values files in a chart's directory. Symbolic links are followed.
//!
//! kapr makes these assumptions:
//!
//! - If there is no GitOps owner, and a file has `values` in its path, it is another values file of the chart.
//! - If there is no owner, and a file is beside a `values.yaml` or `common.yaml`, it is layered on top of that file.
//! - If there is an owner, and an overlay that nothing deploys includes this environment's kustomization, the overlay
//!   is meant to inherit the changes.
//! - If an `ApplicationSet` has a cluster generator, it has more than one cluster, unless all get the source and
//!   destination of the live Application.
//!
//! An environment that cannot be rendered blocks an edit of its inputs, except in these cases:
//!
//! - A later values file overrides the edit.
//! - The edit is in a branch that the environment does not take.
//! - Its render without `generators`, `secretGenerator` and `helmCharts` is unchanged.

pub(crate) mod changes;
mod copies;
mod custom;
pub(super) mod documents;
mod flat_keys;
pub(crate) mod forecast;
pub(crate) mod generated;
mod helmfile;
pub(crate) mod hooks;
mod locations;
mod order;
mod patches;
mod probe;
mod renamed;
mod risks;
pub(crate) mod search;
pub(crate) mod take_out;
pub(crate) mod target;
mod templates;
mod verify;
mod write;
