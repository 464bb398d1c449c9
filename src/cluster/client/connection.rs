//! Client construction from connection flags. No other module creates a [`kube::Client`].
//!
//! The clients of a [`Connection`] share one connection pool and one set of credentials, so a credential plugin runs
//! once. They differ only in their middleware ([`super::middleware`]). This module must not read the environment or
//! write to the terminal.
//!
//! When credentials expire or are rejected, kapr reads the kubeconfig again. If that was a pipe, or the context is gone
//! or names another user, it uses what it read at the start. If the context names another server, it stops.

use std::fmt;
use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};

use super::config::{self, ResolvedConfig};
use super::environment::Environment;
pub use super::error::ConnectError;
pub use super::middleware::Invocation;
use super::middleware::{ClientMode, FailureReporter, Hooks, Middleware, Rebuild};
pub use super::options::{ConnectOptions, Impersonation};
use super::{credentials, exec_plugin, identity, oidc, snapshot, transport};
use crate::cluster::api_time::to_api;
use crate::cluster::failure_log::FailureLog;
use crate::core::model::recommendation::is_valid_name;

const MAX_NAMESPACE_LEN: usize = 63;

/// The clients for one cluster, user and namespace.
#[derive(Clone)]
pub struct Connection {
    /// For reads: has a deadline, and retries 429 and transient 5xx responses within it.
    pub read: kube::Client,
    /// Like `read`, for a list or a watch that only saves requests. If it fails, the caller reads each object, so it is not
    /// listed as a failed read.
    pub(crate) shortcut: kube::Client,
    /// For writes: has a deadline and does not retry, so the caller sees every rejection.
    pub write: kube::Client,
    /// For watches and their lists: does not retry, and a stream has no deadline.
    pub watch: kube::Client,
    /// The kubeconfig context, if one was used.
    pub context: Option<String>,
    /// The API server URL, without credentials.
    pub server_url: String,
    /// `--namespace`, else the context's, else `default`.
    pub namespace: String,
    /// The kubeconfig user name, followed by `as NAME` when impersonating.
    pub user: String,
    /// See [`Self::snapshot`].
    pub(crate) is_snapshot: bool,
    middleware: Arc<Middleware>,
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection")
            .field("context", &self.context)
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
        let initial = config::resolve(&options, &environment)?;
        // The namespace becomes part of every request path.
        let namespace = initial.config.default_namespace.clone();
        if !is_valid_name(&namespace, MAX_NAMESPACE_LEN) {
            return Err(ConnectError::BadNamespace { name: namespace });
        }
        let client = make_client(&initial, &environment, &invocation.hooks).await?;
        let rebuild = client_rebuilder(&options, &environment, &initial, &invocation.hooks);
        let ResolvedConfig { server_url, proxy, context, user, .. } = initial;
        let failures = FailureReporter::new(invocation.hooks.failures.clone(), context.clone(), namespace.clone());
        let timeout = options.request_timeout;
        let middleware =
            Middleware::new(server_url.clone(), proxy, client, timeout, invocation, Some(rebuild), failures);
        Ok(Self { context, user, ..Self::with_middleware(middleware, server_url, namespace) })
    }

    /// Wraps an existing client, for tests and the embedded sandbox. Uses the default deadline and cannot reconnect.
    pub fn from_client(client: kube::Client, namespace: impl Into<String>) -> Self {
        let server = "the embedded cluster".to_owned();
        let timeout = Some(ConnectOptions::DEFAULT_REQUEST_TIMEOUT);
        let (proxy, rebuild) = (None, None);
        let namespace = namespace.into();
        let failures = FailureReporter::new(FailureLog::default(), None, namespace.clone());
        let middleware =
            Middleware::new(server.clone(), proxy, client, timeout, Invocation::default(), rebuild, failures);
        Self::with_middleware(middleware, server, namespace)
    }

    fn with_middleware(middleware: Arc<Middleware>, server_url: String, namespace: String) -> Self {
        Self {
            read: middleware.client(ClientMode::Read, &namespace),
            shortcut: middleware.client(ClientMode::Shortcut, &namespace),
            write: middleware.client(ClientMode::Write, &namespace),
            watch: middleware.client(ClientMode::Watch, &namespace),
            context: None,
            server_url,
            namespace,
            user: "unknown".to_owned(),
            is_snapshot: false,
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

    /// The `Date` of the last response, plus the time since then.
    pub(crate) fn server_time(&self) -> Option<jiff::Timestamp> {
        jiff::Timestamp::now().checked_add(self.clock_skew()?).ok()
    }

    /// What the command could not read, through this connection or another.
    pub(crate) fn failures(&self) -> &FailureLog {
        self.middleware.failures()
    }

    /// A connection whose `read` client asks each question only once.
    pub(crate) fn snapshot(&self) -> Self {
        let read = snapshot::client(Arc::clone(&self.middleware), self.shortcut.clone());
        Self { read, is_snapshot: true, ..self.clone() }
    }

    /// Enables the cache for responses that are the same for every workload of a fleet.
    pub(crate) fn enable_response_cache(&self) {
        self.middleware.enable_response_cache();
    }
}

async fn make_client(
    resolved: &ResolvedConfig,
    environment: &Environment,
    hooks: &Hooks,
) -> Result<kube::Client, ConnectError> {
    if let Some(transport) = &environment.transport {
        return Ok(transport.0(&resolved.server_url));
    }
    let mut config = resolved.config.clone();
    let (user, owner) = (&mut config.auth_info, &resolved.credential_owner);
    let failed = |reason| ConnectError::Credentials { user: owner.clone(), reason };
    let plugin_expiry = exec_plugin::run_exec_plugin(user, environment, hooks.plugin.as_ref()).await.map_err(failed)?;
    let oidc_expiry =
        oidc::resolve(user, resolved.user_entry.as_ref(), hooks.warning.as_ref()).await.map_err(failed)?;
    let expires_at = plugin_expiry.or(oidc_expiry);
    credentials::clean_token(user, owner)?;
    let identity = identity::take(user, owner)?;
    let http2 = !environment.disable_http2;
    // kube blocks on file reads and on the command of a legacy auth provider.
    let built = tokio::task::spawn_blocking(move || transport::client(&config, identity, http2)).await;
    let built = built
        .map_err(|error| ConnectError::Client { server: resolved.server_url.clone(), reason: error.to_string() })?;
    Ok(built.map_err(|error| config::connect_error(&error, resolved))?.with_valid_until(expires_at.map(to_api)))
}

/// The callback that builds a client with fresh credentials. It pins the initial context and user, so that
/// `kubectl config` in another terminal cannot give a run another cluster or identity.
fn client_rebuilder(
    options: &ConnectOptions,
    environment: &Environment,
    initial: &ResolvedConfig,
    hooks: &Hooks,
) -> Rebuild {
    let mut options = options.clone();
    options.context.clone_from(&initial.context);
    let (environment, hooks) = (environment.clone(), hooks.clone());
    let initial = Arc::new(initial.clone());
    Box::new(move || {
        let (options, environment, hooks, initial) =
            (options.clone(), environment.clone(), hooks.clone(), Arc::clone(&initial));
        Box::pin(async move {
            let resolved = match config::resolve(&options, &environment) {
                Ok(now) if now.server_url == initial.server_url => Some(now).filter(|now| now.user == initial.user),
                Ok(now) if initial.files.iter().all(|file| file.exists()) => {
                    return Err(ConnectError::ServerChanged {
                        original: initial.server_url.clone(),
                        now: now.server_url,
                    });
                }
                // The context or a temporary kubeconfig has been removed. Its plugin still runs, as in kubectl.
                Ok(_) | Err(_) => None,
            };
            make_client(resolved.as_ref().unwrap_or(&initial), &environment, &hooks).await
        })
    })
}
