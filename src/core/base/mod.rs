//! Small tools that know nothing about Kubernetes. They decide nothing, except that [`exit`] numbers the exit codes.
//!
//! Each file stands alone.

pub(crate) mod backoff;
pub(crate) mod did_you_mean;
pub(crate) mod digest;
pub mod exit;
pub(crate) mod json;
pub(crate) mod level;
pub(crate) mod name_list;
pub(crate) mod quote;
pub(crate) mod time;
pub(crate) mod url;
