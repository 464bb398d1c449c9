//! What the repository declares: its owners, kustomizations and helmfiles, and the builds that they lead to.

pub(crate) mod application_set;
mod argo_directory;
mod argo_files;
mod argo_helm;
pub(crate) mod catalog;
pub(crate) mod chain;
pub(crate) mod declaration;
mod deployers;
mod flux_artifact;
pub(super) mod glob;
pub(crate) mod helmfile;
pub(crate) mod history;
pub(crate) mod owner;
pub(crate) mod pipeline;
pub(crate) mod renames;
pub(crate) mod subject;
pub(crate) mod values_from;
