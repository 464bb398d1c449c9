//! Text edits of manifests, kustomizations, Helm values and templates, and the manifests that `export` and `job` print.
//!
//! Pure: text in, text out, with no cluster access. Unchanged text is preserved byte for byte.

pub(crate) mod chart_template;
pub(crate) mod edit;
mod embedded;
pub mod export;
pub(crate) mod gotmpl;
pub(crate) mod inject;
pub(crate) mod job;
pub(crate) mod kustomization;
pub(crate) mod layout;
pub(crate) mod path;
pub(crate) mod references;
pub(crate) mod removal;
pub(crate) mod tree;
pub(crate) mod workloads;
