//! Machine-readable output: JSON documents, JSON Lines and jsonpath templates.

pub(crate) mod document;
pub(crate) mod json;
pub(crate) mod jsonpath;
