//! Machine-readable output: JSON documents, JSON Lines and jsonpath templates.

pub mod document;
pub mod json;
pub mod jsonpath;
