//! Connection setup and HTTP middleware, following kubectl and client-go.

pub(crate) mod auth_grace;
mod collection;
pub(crate) mod config;
pub mod connection;
pub(crate) mod credentials;
pub mod environment;
mod error;
pub(crate) mod exec_plugin;
mod identity;
pub(crate) mod kubeconfig;
pub(crate) mod limiter;
pub mod middleware;
mod oidc;
mod options;
pub(crate) mod proxy;
mod request_path;
pub(crate) mod response_cache;
pub(crate) mod snapshot;
pub(crate) mod tls;
pub(crate) mod transport;
pub(crate) mod warnings;
mod watch_connections;
