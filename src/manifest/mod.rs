//! Manifests as text: a recommendation written into them (`inject`), and written as a patch for them (`export`).
//!
//! Pure: text and recommendations in, text out. What is not changed comes out byte for byte. Nothing here knows a cluster.

mod edit;
pub mod export;
mod find;
pub mod gotmpl;
pub mod inject;
mod inner;
pub mod job;
pub mod kustomization;
pub mod path;
mod tree;
