//! Client construction from connection flags. No other module creates a [`kube::Client`].
//!
//! The clients of a [`Connection`] share one connection pool and one set of credentials, so a credential plugin runs
//! once. They differ only in their middleware ([`super::middleware`]). Must not read the environment or write to the
//! terminal.

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};

use super::config::{self, ResolvedConfig};
use super::environment::Environment;
use super::exec_plugin;
use super::middleware::{ClientMode, Hooks, Middleware, Rebuild};
use super::transport;
use crate::core::model::recommendation::is_valid_name;

/// kubectl's connection flags. An unset field means kubectl's default.
#[derive(Clone)]
pub struct ConnectOptions {
    pub kubeconfig: Option<PathBuf>,
    pub context: Option<String>,
    pub cluster: Option<String>,
    pub user: Option<String>,
    pub namespace: Option<String>,
    pub server: Option<String>,
    pub token: Option<String>,
    pub certificate_authority: Option<PathBuf>,
    pub client_certificate: Option<PathBuf>,
    pub client_key: Option<PathBuf>,
    pub insecure_skip_tls_verify: Option<bool>,
    pub tls_server_name: Option<String>,
    pub impersonate: Impersonation,
    /// Timeout of each request other than a watch. `None` disables it.
    pub request_timeout: Option<Duration>,
    pub disable_compression: Option<bool>,
}

impl ConnectOptions {
    /// kubectl has no default and hangs on a dead VPN. 30 s exceeds every response time seen from a loaded API server.
    pub const DEFAULT_REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
}

impl Default for ConnectOptions {
    fn default() -> Self {
        Self {
            kubeconfig: None,
            context: None,
            cluster: None,
            user: None,
            namespace: None,
            server: None,
            token: None,
            certificate_authority: None,
            client_certificate: None,
            client_key: None,
            insecure_skip_tls_verify: None,
            tls_server_name: None,
            impersonate: Impersonation::default(),
            request_timeout: Some(Self::DEFAULT_REQUEST_TIMEOUT),
            disable_compression: None,
        }
    }
}

impl fmt::Debug for ConnectOptions {
    /// Omits the token.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConnectOptions")
            .field("kubeconfig", &self.kubeconfig)
            .field("context", &self.context)
            .field("cluster", &self.cluster)
            .field("user", &self.user)
            .field("namespace", &self.namespace)
            .field("server", &self.server)
            .field("token", &self.token.as_ref().map(|_| "…"))
            .field("impersonate", &self.impersonate)
            .field("request_timeout", &self.request_timeout)
            .finish_non_exhaustive()
    }
}

/// `--as` and related flags.
#[derive(Clone, Debug, Default)]
pub struct Impersonation {
    pub user: Option<String>,
    pub groups: Vec<String>,
    pub uid: Option<String>,
    /// Key-value pairs in flag order. A key may repeat.
    pub extras: Vec<(String, String)>,
}

/// The command's identity in the audit log, and its callbacks.
#[derive(Clone, Default)]
pub struct Invocation {
    /// The `Kubectl-Command` header, such as `kubectl kapr rollout`.
    pub command: String,
    /// The `Kubectl-Session` header: the run ID, or a unique ID for commands without a run.
    pub session: String,
    pub hooks: Hooks,
}

/// A failure to set up a connection. Each message names the object at fault and what was expected.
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
    #[error("{what} \"{name}\" does not exist; known {what}s: {known}")]
    Unknown { what: &'static str, name: String, known: String },
    #[error("{what} \"{name}\" in kubeconfig {} is not valid: {reason}", path.display())]
    BadEntry { what: &'static str, name: String, path: PathBuf, reason: String },
    #[error("{owner} has both {one} and {other}; only one of them can be used")]
    ConflictingFields { owner: String, one: &'static str, other: &'static str },
    #[error("namespace {name:?} is not a valid name: lower-case letters, digits and '-' only, at most 63 characters")]
    BadNamespace { name: String },
    #[error("cluster \"{cluster}\" has no server address")]
    NoServer { cluster: String },
    #[error("server address \"{server}\" is not a URL of the form https://HOST:PORT")]
    BadServer { server: String },
    #[error("{origin} is \"{proxy}\", which is not an http, https or socks5 URL")]
    Proxy { origin: &'static str, proxy: String },
    #[error("cannot read the {what} {}", path.display())]
    File { what: &'static str, path: PathBuf, source: io::Error },
    #[error("the {what} of {owner} {reason}")]
    BadData { what: &'static str, owner: String, reason: String },
    #[error("cannot get the credentials of {user}: {reason}")]
    Credentials { user: String, reason: String },
    #[error("cannot use the service account of this pod: {reason}")]
    InCluster { reason: String },
    #[error("cannot create a client for {server}: {reason}")]
    Client { server: String, reason: String },
    #[error("the kubeconfig now points to {now} instead of {was}; rerun the command if that is intended")]
    ServerChanged { was: String, now: String },
    #[error("this connection wraps an existing client and cannot reconnect")]
    NotRebuildable,
}

/// The clients for one cluster, user and namespace.
#[derive(Clone)]
pub struct Connection {
    /// For reads: has a deadline, and retries 429 and transient 5xx responses within it.
    pub read: kube::Client,
    /// For writes: has a deadline and does not retry, so the caller sees every rejection.
    pub write: kube::Client,
    /// For watches and other streams: no deadline, no retry.
    pub watch: kube::Client,
    /// The kubeconfig context, if one was used.
    pub context: Option<String>,
    pub cluster_name: Option<String>,
    /// The API server URL, without credentials.
    pub server_url: String,
    /// `--namespace`, else the context's, else `default`.
    pub namespace: String,
    /// The kubeconfig user name, followed by `as NAME` when impersonating.
    pub user: String,
    middleware: Arc<Middleware>,
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection")
            .field("context", &self.context)
            .field("cluster_name", &self.cluster_name)
            .field("server_url", &self.server_url)
            .field("namespace", &self.namespace)
            .field("user", &self.user)
            .finish_non_exhaustive()
    }
}

impl Connection {
    /// Loads the kubeconfig, obtains credentials and builds the clients. A credential plugin may prompt on the
    /// terminal. Sends no request.
    pub async fn open(
        options: ConnectOptions,
        environment: Environment,
        invocation: Invocation,
    ) -> Result<Self, ConnectError> {
        let first = config::resolve(&options, &environment)?;
        // The namespace becomes part of every request path.
        let namespace = first.config.default_namespace.clone();
        if !is_valid_name(&namespace, 63) {
            return Err(ConnectError::BadNamespace { name: namespace });
        }
        let client = make_client(&first, &environment, &invocation.hooks).await?;
        let rebuild = rebuild(&options, &environment, &first, &invocation.hooks);
        let link = Middleware::new(
            (first.server_url.clone(), first.proxy.clone()),
            client,
            options.request_timeout,
            invocation,
            Some(rebuild),
        );
        Ok(Self {
            context: first.context,
            cluster_name: first.cluster_name,
            user: first.user,
            ..Self::with_middleware(link, first.server_url, namespace)
        })
    }

    /// Wraps an existing client, for tests and the embedded sandbox. Uses the default deadline and cannot reconnect.
    pub fn from_client(client: kube::Client, namespace: impl Into<String>) -> Self {
        let server = "the embedded cluster".to_owned();
        let timeout = Some(ConnectOptions::DEFAULT_REQUEST_TIMEOUT);
        let link = Middleware::new((server.clone(), None), client, timeout, Invocation::default(), None);
        Self::with_middleware(link, server, namespace.into())
    }

    fn with_middleware(middleware: Arc<Middleware>, server_url: String, namespace: String) -> Self {
        Self {
            read: Middleware::client(&middleware, ClientMode::Read, &namespace),
            write: Middleware::client(&middleware, ClientMode::Write, &namespace),
            watch: Middleware::client(&middleware, ClientMode::Watch, &namespace),
            context: None,
            cluster_name: None,
            server_url,
            namespace,
            user: "unknown".to_owned(),
            middleware,
        }
    }

    /// Reloads the kubeconfig and replaces the credentials of all clients, including clones. This happens automatically
    /// on a 401 and at [`Self::valid_until`].
    pub async fn reconnect(&self) -> Result<(), ConnectError> {
        self.middleware.rebuild().await
    }

    /// When the credentials expire, if known.
    pub fn valid_until(&self) -> Option<Timestamp> {
        self.middleware.valid_until()
    }

    /// How far the server's clock is ahead of the local one, to about a second, from the latest `Date` header. `None`
    /// before the first response.
    pub fn clock_skew(&self) -> Option<SignedDuration> {
        self.middleware.clock_skew()
    }

    /// Enables the cache for responses that are the same for every workload of a fleet.
    pub fn enable_response_cache(&self) {
        self.middleware.enable_response_cache();
    }

    /// Sets the `Kubectl-Session` header of later requests, once the run ID is known.
    pub fn set_session(&self, session: &str) {
        self.middleware.set_session(session);
    }
}

async fn make_client(
    target: &ResolvedConfig,
    environment: &Environment,
    hooks: &Hooks,
) -> Result<kube::Client, ConnectError> {
    let mut config = target.config.clone();
    let end = exec_plugin::run_exec_plugin(&mut config.auth_info, environment, hooks.plugin.as_ref()).await;
    let end = end.map_err(|reason| ConnectError::Credentials { user: target.login.clone(), reason })?;
    // kube blocks on file reads and on the command of a legacy auth provider.
    let http2 = !environment.disable_http2;
    let built = tokio::task::spawn_blocking(move || transport::client(&config, http2)).await;
    match built {
        Ok(Ok(client)) => Ok(client.with_valid_until(end)),
        Ok(Err(error)) => Err(config::connect_error(&error, target)),
        Err(stopped) => Err(ConnectError::Client { server: target.server_url.clone(), reason: stopped.to_string() }),
    }
}

/// Pins the initial context, so that `kubectl config use-context` in another terminal cannot move a run to another
/// cluster.
fn rebuild(options: &ConnectOptions, environment: &Environment, first: &ResolvedConfig, hooks: &Hooks) -> Rebuild {
    let mut options = options.clone();
    options.context.clone_from(&first.context);
    let (environment, hooks) = (environment.clone(), hooks.clone());
    let was = first.server_url.clone();
    Box::new(move || {
        let (options, environment, hooks, was) = (options.clone(), environment.clone(), hooks.clone(), was.clone());
        Box::pin(async move {
            let target = config::resolve(&options, &environment)?;
            if target.server_url != was {
                return Err(ConnectError::ServerChanged { was, now: target.server_url });
            }
            make_client(&target, &environment, &hooks).await
        })
    })
}
