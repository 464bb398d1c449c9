//! Connection setup and HTTP middleware, following kubectl and client-go.

pub mod auth_grace;
pub mod config;
pub mod connection;
pub mod credentials;
pub mod environment;
mod error;
pub mod exec_plugin;
pub mod kubeconfig;
pub mod kubeconfig_entries;
pub mod limiter;
pub mod middleware;
mod options;
pub mod proxy;
pub mod response_cache;
pub mod tls;
pub mod transport;
pub mod warnings;
