//! A snapshot of the process environment, so that connection setup depends only on its arguments.

use std::ffi::OsString;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// Builds the client for a server URL in place of the HTTP transport.
#[derive(Clone)]
pub struct Transport(pub Arc<dyn Fn(&str) -> kube::Client + Send + Sync>);

impl fmt::Debug for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Transport")
    }
}

/// The environment variables that affect a connection.
#[derive(Clone, Debug, Default)]
pub struct Environment {
    /// The non-empty entries of `$KUBECONFIG`, in order; `None` when the variable is unset or empty.
    pub kubeconfig: Option<Vec<PathBuf>>,
    /// The home directory, for `~/.kube/config`.
    pub home: Option<PathBuf>,
    /// `$HTTPS_PROXY`, else `$https_proxy`.
    pub https_proxy: Option<String>,
    /// `$NO_PROXY`, else `$no_proxy`.
    pub no_proxy: Option<String>,
    /// Set if `$KUBERNETES_SERVICE_HOST` and `$KUBERNETES_SERVICE_PORT` are, as client-go checks.
    pub pod: Option<PodEnvironment>,
    /// `$DISABLE_HTTP2`, as in client-go: for proxies that break HTTP/2.
    pub disable_http2: bool,
    pub plugin_terminal: PluginTerminal,
    pub transport: Option<Transport>,
}

/// A credential plugin's access to the terminal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PluginTerminal {
    /// No access, during shell completion.
    Silent,
    /// The plugin may write to stderr, but cannot prompt.
    #[default]
    OutputOnly,
    /// Stdin is a terminal, so the plugin may prompt.
    Interactive,
}

impl Environment {
    pub fn read(lookup: impl Fn(&str) -> Option<OsString>, home: Option<PathBuf>, stdin_is_tty: bool) -> Self {
        let variable = |name: &str| lookup(name)?.into_string().ok().filter(|value| !value.trim().is_empty());
        let kubeconfig = lookup("KUBECONFIG").filter(|list| !list.is_empty());
        let kubeconfig =
            kubeconfig.map(|list| std::env::split_paths(&list).filter(|path| !path.as_os_str().is_empty()).collect());
        let pod = variable("KUBERNETES_SERVICE_HOST").zip(variable("KUBERNETES_SERVICE_PORT")).map(|(host, port)| {
            let host = if host.contains(':') { format!("[{host}]") } else { host };
            let (server, namespace) = (format!("https://{host}:{port}"), variable("POD_NAMESPACE"));
            PodEnvironment { server, namespace, service_account: SERVICE_ACCOUNT.into() }
        });
        Self {
            kubeconfig,
            home,
            transport: None,
            https_proxy: variable("HTTPS_PROXY").or_else(|| variable("https_proxy")),
            no_proxy: variable("NO_PROXY").or_else(|| variable("no_proxy")),
            pod,
            disable_http2: variable("DISABLE_HTTP2").is_some(),
            plugin_terminal: if stdin_is_tty { PluginTerminal::Interactive } else { PluginTerminal::OutputOnly },
        }
    }

    /// In a pod, the namespace that applies if neither a flag nor the context names one: `$POD_NAMESPACE`, else the
    /// service account's. As in client-go, neither applies without a mounted token.
    pub(crate) fn pod_namespace(&self) -> Option<String> {
        let pod = self.pod.as_ref().filter(|pod| pod.service_account.join("token").is_file())?;
        let mounted = || Some(std::fs::read_to_string(pod.service_account.join("namespace")).ok()?.trim().to_owned());
        pod.namespace.clone().or_else(mounted).filter(|name| !name.is_empty())
    }
}

/// What a pod knows about its cluster.
#[derive(Clone, Debug)]
pub struct PodEnvironment {
    pub server: String,
    /// `$POD_NAMESPACE`.
    pub namespace: Option<String>,
    /// The directory with `token`, `ca.crt` and `namespace`.
    pub service_account: PathBuf,
}
