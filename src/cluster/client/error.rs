//! Connection errors.

use std::io;
use std::path::PathBuf;

/// A failure to set up a connection. Each message names the object at fault and what was expected.
///
/// `entry_kind` is `context`, `cluster` or `user`. `owner` is the source of a setting, such as `user "ann"` or
/// `the flags`.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    #[error("kubeconfig {} does not exist", path.display())]
    KubeconfigMissing { path: PathBuf },
    #[error("kubeconfig {} is a directory, not a file", path.display())]
    KubeconfigIsDirectory { path: PathBuf },
    #[error("cannot read kubeconfig {}", path.display())]
    KubeconfigUnreadable { path: PathBuf, source: io::Error },
    #[error("kubeconfig {} is not valid: {reason}", path.display())]
    KubeconfigInvalid { path: PathBuf, reason: String },
    #[error("no kubeconfig found: set KUBECONFIG, or pass --kubeconfig or --server")]
    NoKubeconfig,
    #[error("no current context is set in {files}; pass --context (known contexts: {known})")]
    NoCurrentContext { files: String, known: String },
    #[error("{entry_kind} \"{name}\" does not exist; known {entry_kind}s: {known}")]
    UnknownEntry { entry_kind: &'static str, name: String, known: String },
    #[error("{entry_kind} \"{name}\" in kubeconfig {} is not valid: {reason}", path.display())]
    BadEntry { entry_kind: &'static str, name: String, path: PathBuf, reason: String },
    #[error("{owner} has both {first} and {other}; only one of them can be used")]
    ConflictingFields { owner: String, first: &'static str, other: &'static str },
    #[error("namespace {name:?} is not a valid name: lower-case letters, digits and '-' only, at most 63 characters")]
    BadNamespace { name: String },
    #[error("cluster \"{cluster}\" has no server address")]
    NoServer { cluster: String },
    #[error("server address \"{server}\" is not a URL of the form https://HOST:PORT")]
    BadServer { server: String },
    #[error("{origin} is \"{proxy}\", which is not an http, https or socks5 URL")]
    Proxy { origin: &'static str, proxy: String },
    #[error("cannot read the {field} {}", path.display())]
    File { field: &'static str, path: PathBuf, source: io::Error },
    #[error("the {field} of {owner} {reason}")]
    BadData { field: &'static str, owner: String, reason: String },
    #[error("cannot get the credentials of {user}: {reason}")]
    Credentials { user: String, reason: String },
    #[error("cannot use the service account of this pod: {reason}")]
    InCluster { reason: String },
    #[error("cannot create a client for {server}: {reason}")]
    Client { server: String, reason: String },
    #[error("the kubeconfig now points to {now} instead of {original}; rerun the command if that is intended")]
    ServerChanged { original: String, now: String },
    #[error("this connection wraps an existing client and cannot reconnect")]
    NotRebuildable,
}
