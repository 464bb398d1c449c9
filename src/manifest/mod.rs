//! Text edits of manifests and Helm values (`inject`, `path`), and patches for them (`export`).
//!
//! Pure: text in, text out, with no cluster access. Unchanged text is preserved byte for byte.

pub mod chart_template;
mod edit;
mod embedded;
pub mod export;
pub mod gotmpl;
pub mod inject;
pub mod job;
pub mod kustomization;
pub mod path;
mod tree;
mod workloads;
