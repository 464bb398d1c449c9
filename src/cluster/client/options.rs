//! The options of a connection.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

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
    /// kubectl has no default timeout and hangs on a dead VPN. 30 s exceeds every response time seen from a loaded API
    /// server.
    pub(crate) const DEFAULT_REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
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
