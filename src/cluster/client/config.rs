//! Resolution of kubeconfig entries and flags into a [`kube::Config`].
//!
//! A plugin must reach the same server as kubectl, and as the same user. kube's own constructors do not ensure that:
//! `Config::from_custom_kubeconfig` fails on a trailing comma in `NO_PROXY`, and `Config::infer` silently falls back to
//! the pod's service account. This module therefore builds the `Config` field by field, following the rules of
//! client-go. For example, `--token` replaces the user's token, but the user's client certificate is still sent.
//!
//! `tests/it/kubeconfigs/table.rs` gives the same kubeconfigs to kapr and to kubectl. `docs/installation.md`
//! lists the differences that matter to users.

use std::path::{Path, PathBuf};

use base64::Engine as _;
use http::Uri;
use kube::config::{AuthInfo, Cluster, KubeconfigError, LoadDataError};

use super::environment::{Environment, PodEnvironment};
use super::error::ConnectError;
use super::kubeconfig::MergedKubeconfig;
use super::options::ConnectOptions;
use super::{credentials, kubeconfig, proxy, tls};
use crate::cluster::errors;
use crate::core::base::url;

/// The resolved server and user.
#[derive(Clone, Debug)]
pub(crate) struct ResolvedConfig {
    pub config: kube::Config,
    pub context: Option<String>,
    /// The API server URL, without credentials.
    pub server_url: String,
    /// The proxy URL, without credentials.
    pub proxy: Option<String>,
    /// Whose credentials are used, for errors: `user "ann"`.
    pub credential_owner: String,
    /// The user for output and records: `ann`, `ann as bob`.
    pub user: String,
    /// The kubeconfig files that were read.
    pub files: Vec<PathBuf>,
    /// The file and the name of the user's entry.
    pub user_entry: Option<(PathBuf, String)>,
}

/// Resolves the configuration. The in-cluster service account is used only if neither the kubeconfig nor a
/// flag selects a cluster.
pub(crate) fn resolve(options: &ConnectOptions, environment: &Environment) -> Result<ResolvedConfig, ConnectError> {
    let loaded = kubeconfig::load(options, environment)?;
    if let Some(pod) = &environment.pod
        && !kubeconfig::selects_cluster(&loaded, options)?
    {
        return in_cluster(pod, &loaded, options, environment);
    }
    let mut selected = kubeconfig::choose(&loaded, options)?;
    override_cluster(&mut selected.cluster, options);
    let uri = server_uri(&selected.cluster, selected.cluster_name.as_deref())?;
    let describe = |entry_kind: &str, name: Option<&String>| {
        name.map_or_else(|| "the flags".to_owned(), |name| format!("{entry_kind} \"{name}\""))
    };
    credentials::override_user(&mut selected.user, options);
    credentials::validate_user(&selected.user, &describe("user", selected.user_name.as_ref()))?;

    let mut config = kube::Config::new(uri.clone());
    config.proxy_url = proxy::choose(&uri, selected.cluster.proxy_url.as_deref(), environment)?;
    config.default_namespace =
        selected.namespace.or_else(|| environment.pod_namespace()).unwrap_or_else(|| "default".to_owned());
    config.disable_compression = selected.cluster.disable_compression.unwrap_or(false);
    if uri.scheme_str() == Some("https") {
        let owner = describe("cluster", selected.cluster_name.as_ref());
        configure_tls(&mut config, &selected.cluster, &owner)?;
        credentials::select_credentials(&mut selected.user)?;
        if let Some(exec) = selected.user.exec.as_mut().filter(|exec| exec.provide_cluster_info) {
            let info = (&selected.cluster).try_into();
            exec.cluster = Some(info.map_err(|error| kubeconfig_error(&error, &owner))?);
        }
        config.auth_info = selected.user;
    } else {
        config.auth_info = credentials::without_credentials(selected.user);
    }
    apply_common_settings(&mut config, options);
    Ok(ResolvedConfig {
        proxy: config.proxy_url.as_ref().map(redacted_url),
        user: user_label(&config.auth_info, options, selected.user_name.as_deref()),
        config,
        credential_owner: describe_credential_owner(options, selected.user_name.as_deref()),
        user_entry: selected.user_name.and_then(|name| Some((loaded.users.file(&name)?.to_owned(), name))),
        files: loaded.files,
        context: selected.context,
        server_url: redacted_url(&uri),
    })
}

/// Configures server certificate verification. `owner` names the source of the settings in errors: `cluster "one"`.
fn configure_tls(config: &mut kube::Config, cluster: &Cluster, owner: &str) -> Result<(), ConnectError> {
    let insecure = cluster.insecure_skip_tls_verify.unwrap_or(false);
    let conflict = |first, other| ConnectError::ConflictingFields { owner: owner.to_owned(), first, other };
    match (&cluster.certificate_authority, &cluster.certificate_authority_data) {
        (Some(_), Some(_)) => return Err(conflict("certificate-authority", "certificate-authority-data")),
        (None, None) => {}
        _ if insecure => return Err(conflict("a certificate authority", "insecure-skip-tls-verify")),
        _ => {}
    }
    config.root_cert = root_certificates(cluster, owner)?;
    config.tls_server_name.clone_from(&cluster.tls_server_name);
    config.accept_invalid_certs = insecure;
    Ok(())
}

fn in_cluster(
    pod: &PodEnvironment,
    loaded: &MergedKubeconfig,
    options: &ConnectOptions,
    environment: &Environment,
) -> Result<ResolvedConfig, ConnectError> {
    let unusable = |error: ConnectError| ConnectError::InCluster { reason: errors::format_chain(&error) };
    let mut cluster = Cluster { server: Some(pod.server.clone()), ..Cluster::default() };
    let mut config = kube::Config::new(server_uri(&cluster, None).map_err(unusable)?);
    let namespace = kubeconfig::context_namespace(loaded, options).or_else(|| environment.pod_namespace());
    config.default_namespace = namespace.unwrap_or_else(|| "default".to_owned());
    config.proxy_url = proxy::choose(&config.cluster_url, None, environment)?;
    config.auth_info = kubeconfig::impersonation(loaded, options)?;
    credentials::override_user(&mut config.auth_info, options);
    credentials::validate_user(&config.auth_info, "the flags")?;
    if options.token.is_none() {
        let path = pod.service_account.join("token");
        config.auth_info.token_file = Some(path.display().to_string());
        // kube rereads the file as the kubelet rotates it, but cannot use one that ends in a newline.
        if !std::fs::read_to_string(path).is_ok_and(|token| !token.is_empty() && token.trim() == token) {
            credentials::select_credentials(&mut config.auth_info).map_err(unusable)?;
        }
    }
    config.accept_invalid_certs = options.insecure_skip_tls_verify.unwrap_or(false);
    config.root_cert_file = options.certificate_authority.is_none().then(|| pod.service_account.join("ca.crt"));
    let authority = options.certificate_authority.as_ref().or(config.root_cert_file.as_ref());
    cluster.certificate_authority = authority.map(|path| path.display().to_string());
    config.root_cert = root_certificates(&cluster, "this pod")?;
    config.disable_compression = options.disable_compression.unwrap_or(false);
    apply_common_settings(&mut config, options);
    let server_url = redacted_url(&config.cluster_url);
    let service_account = "the service account of this pod";
    let user = user_label(&config.auth_info, options, Some(service_account));
    Ok(ResolvedConfig {
        proxy: config.proxy_url.as_ref().map(redacted_url),
        config,
        context: None,
        files: Vec::new(),
        user_entry: None,
        server_url,
        credential_owner: service_account.to_owned(),
        user,
    })
}

/// Applies `--namespace` and caps the connect timeout at the request timeout. Disables kube's own retry, which hides
/// rejections; the middleware retries instead.
fn apply_common_settings(config: &mut kube::Config, options: &ConnectOptions) {
    if let Some(namespace) = &options.namespace {
        config.default_namespace.clone_from(namespace);
    }
    config.default_retry = false;
    config.connect_timeout = match (config.connect_timeout, options.request_timeout) {
        (Some(connect), Some(request)) => Some(connect.min(request)),
        (connect, _) => connect,
    };
}

pub(super) fn override_cluster(cluster: &mut Cluster, options: &ConnectOptions) {
    if let Some(server) = &options.server {
        cluster.server = Some(server.clone());
        // The kubeconfig's TLS server name applies only to its own server. client-go also drops it.
        cluster.tls_server_name = None;
    }
    if let Some(name) = &options.tls_server_name {
        cluster.tls_server_name = Some(name.clone());
    }
    // Either flag replaces both the kubeconfig's certificate authority and its `insecure-skip-tls-verify`.
    if options.certificate_authority.is_some() || options.insecure_skip_tls_verify == Some(true) {
        cluster.certificate_authority = options.certificate_authority.as_ref().map(|path| path.display().to_string());
        cluster.certificate_authority_data = None;
        cluster.insecure_skip_tls_verify = None;
    }
    cluster.insecure_skip_tls_verify = options.insecure_skip_tls_verify.or(cluster.insecure_skip_tls_verify);
    cluster.disable_compression = options.disable_compression.or(cluster.disable_compression);
}

/// Parses the server URL. As in client-go, no scheme means http, regardless of TLS settings.
fn server_uri(cluster: &Cluster, name: Option<&str>) -> Result<Uri, ConnectError> {
    let server = cluster.server.as_deref().map(str::trim).filter(|server| !server.is_empty());
    let Some(server) = server else {
        return Err(ConnectError::NoServer { cluster: name.unwrap_or_default().to_owned() });
    };
    let with_scheme = if server.contains("://") { server.to_owned() } else { format!("http://{server}") };
    let bad_server = || ConnectError::BadServer { server: url::without_credentials(server) };
    let uri: Uri = with_scheme.parse().map_err(|_| bad_server())?;
    let is_known_scheme = matches!(uri.scheme_str(), Some("https" | "http"));
    // `ann:secret/rest@host` parses as the host `ann` with an invalid port.
    let authority = uri.authority().map_or("", |authority| authority.as_str());
    let host_port = authority.rsplit_once('@').map_or(authority, |(_, rest)| rest);
    let after_ipv6_host = host_port.rsplit_once(']').map_or(host_port, |(_, rest)| rest);
    let port = after_ipv6_host.split_once(':').map(|(_, port)| port);
    let is_valid_port = port.is_none_or(|port| port.parse::<u16>().is_ok());
    let is_valid = is_known_scheme && is_valid_port && uri.host().is_some_and(|host| !host.is_empty());
    if is_valid { Ok(uri) } else { Err(bad_server()) }
}

fn root_certificates(cluster: &Cluster, owner: &str) -> Result<Option<Vec<Vec<u8>>>, ConnectError> {
    let pem = match (&cluster.certificate_authority_data, &cluster.certificate_authority) {
        (Some(data), _) => {
            let invalid = |_| bad_data("certificate-authority-data", owner, "is not base64");
            base64::engine::general_purpose::STANDARD.decode(data.trim()).map_err(invalid)?
        }
        (None, Some(path)) => read_file("certificate authority", Path::new(path))?,
        (None, None) => return Ok(None),
    };
    let certificates = tls::certificates(&pem);
    let certificates =
        certificates.ok_or_else(|| bad_data("certificate authority", owner, "holds no PEM certificate"))?;
    Ok(Some(certificates.iter().map(|der| der.to_vec()).collect()))
}

pub(super) fn read_file(field: &'static str, path: &Path) -> Result<Vec<u8>, ConnectError> {
    std::fs::read(path).map_err(|source| ConnectError::File { field, path: path.to_owned(), source })
}

pub(super) fn bad_data(field: &'static str, owner: &str, reason: &str) -> ConnectError {
    ConnectError::BadData { field, owner: owner.to_owned(), reason: reason.to_owned() }
}

fn redacted_url(uri: &Uri) -> String {
    // Omit the query, which may contain a token.
    let address = format!(
        "{}://{}{}",
        uri.scheme_str().unwrap_or_default(),
        uri.authority().map_or("", |authority| authority.as_str()),
        uri.path()
    );
    url::without_credentials(&address).trim_end_matches('/').to_owned()
}

fn describe_credential_owner(options: &ConnectOptions, user_name: Option<&str>) -> String {
    if options.client_certificate.is_some() {
        "--client-certificate".to_owned()
    } else {
        user_name.map_or_else(|| "the anonymous user".to_owned(), |name| format!("user \"{name}\""))
    }
}

/// The user for display. `--token` is named only without a client certificate, because the server prefers that.
fn user_label(auth_info: &AuthInfo, options: &ConnectOptions, user_name: Option<&str>) -> String {
    let has_certificate = credentials::has_certificate(auth_info);
    let identity = if has_certificate && options.client_certificate.is_some() {
        "the holder of --client-certificate"
    } else if auth_info.token.is_some() && options.token.is_some() && !has_certificate {
        "the bearer of --token"
    } else {
        user_name.unwrap_or("anonymous")
    };
    match &options.impersonate.user {
        Some(name) => format!("{identity} as {name}"),
        None => identity.to_owned(),
    }
}

/// Converts an error from building the client.
pub(crate) fn connect_error(error: &kube::Error, resolved: &ResolvedConfig) -> ConnectError {
    let user = resolved.credential_owner.clone();
    match error {
        kube::Error::InferKubeconfig(error) => kubeconfig_error(error, &user),
        kube::Error::Auth(error) => ConnectError::Credentials { user, reason: errors::format_auth_error(error) },
        other => ConnectError::Client { server: resolved.server_url.clone(), reason: errors::format_error(other) },
    }
}

fn kubeconfig_error(error: &KubeconfigError, owner: &str) -> ConnectError {
    let (field, load_error) = match error {
        KubeconfigError::LoadClientCertificate(load_error) => ("client certificate", load_error),
        KubeconfigError::LoadClientKey(load_error) => ("client key", load_error),
        KubeconfigError::LoadCertificateAuthority(load_error) => ("certificate authority", load_error),
        other => return bad_data("configuration", owner, &format!("is not valid: {}", errors::format_chain(other))),
    };
    match load_error {
        LoadDataError::ReadFile(source, path) => ConnectError::File {
            field,
            path: path.clone(),
            source: source.raw_os_error().map_or_else(|| source.kind().into(), std::io::Error::from_raw_os_error),
        },
        LoadDataError::DecodeBase64(_) => bad_data(field, owner, "is not base64"),
        LoadDataError::NoBase64DataOrFile => bad_data(field, owner, "is missing"),
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    const CONFIG: &str = "
apiVersion: v1
kind: Config
current-context: dev
contexts: [{name: dev, context: {cluster: one, user: ann, namespace: shop}}]
clusters: [{name: one, cluster: {server: 'https://one:6443', tls-server-name: inside, proxy-url: 'p:1'}}]
users:
- name: ann
  user:
    client-certificate-data: eA==
    client-key-data: eA==
    exec: {apiVersion: client.authentication.k8s.io/v1, command: never-run, interactiveMode: Never}
";

    fn resolve_with(change: impl FnOnce(&mut ConnectOptions)) -> Result<ResolvedConfig, ConnectError> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config");
        std::fs::write(&path, CONFIG).unwrap();
        let mut options = ConnectOptions { kubeconfig: Some(path), ..ConnectOptions::default() };
        change(&mut options);
        // kube itself rejects the trailing comma.
        let no_proxy = Some("localhost,127.0.0.1,".to_owned());
        resolve(&options, &Environment { no_proxy, ..Environment::default() })
    }

    #[test]
    fn the_context_is_applied_and_kube_retries_are_off() {
        let resolved = resolve_with(|_| ()).unwrap();
        assert_eq!(resolved.server_url, "https://one:6443");
        assert_eq!(resolved.context.as_deref(), Some("dev"));
        assert_eq!(resolved.user, "ann");
        assert_eq!(resolved.config.default_namespace, "shop");
        assert_eq!(resolved.config.tls_server_name.as_deref(), Some("inside"));
        assert_eq!(resolved.config.proxy_url.unwrap().to_string(), "http://p:1/");
        assert!(!resolved.config.default_retry);
    }

    #[test]
    fn a_token_flag_keeps_the_client_certificate() {
        let resolved = resolve_with(|options| options.token = Some("t".to_owned())).unwrap();
        let user = resolved.config.auth_info;
        assert!(user.token.is_some() && user.exec.is_none() && user.client_certificate_data.is_some());
        assert_eq!(resolved.user, "ann");
    }

    #[test]
    fn no_credentials_are_sent_without_tls() {
        let resolved = resolve_with(|options| {
            options.server = Some("one:8080".to_owned());
            options.token = Some("t".to_owned());
            options.impersonate.user = Some("bob".to_owned());
        })
        .unwrap();
        let user = resolved.config.auth_info;
        assert!(user.token.is_none() && user.exec.is_none() && user.client_certificate_data.is_none());
        assert_eq!((resolved.server_url.as_str(), user.impersonate.as_deref()), ("http://one:8080", Some("bob")));
    }

    #[test]
    fn overrides_reach_the_config() {
        let resolved = resolve_with(|options| {
            options.server = Some("https://user:pw@other:1".to_owned());
            options.namespace = Some("ns".to_owned());
            options.insecure_skip_tls_verify = Some(true);
            options.disable_compression = Some(true);
            options.impersonate.user = Some("bob".to_owned());
            options.impersonate.extras =
                [("k", "v"), ("k", "w")].map(|(key, value)| (key.to_owned(), value.to_owned())).to_vec();
            options.request_timeout = Some(std::time::Duration::from_secs(5));
        })
        .unwrap();
        assert_eq!(resolved.server_url, "https://other:1");
        assert_eq!(resolved.user, "ann as bob");
        assert_eq!(resolved.config.default_namespace, "ns");
        assert!(resolved.config.accept_invalid_certs && resolved.config.disable_compression);
        assert_eq!(resolved.config.tls_server_name, None);
        assert_eq!(resolved.config.auth_info.impersonate_user_extra.unwrap()["k"], ["v", "w"]);
        assert_eq!(resolved.config.connect_timeout, Some(std::time::Duration::from_secs(5)));
    }

    #[rstest]
    #[case("127.0.0.1:8080", "http://127.0.0.1:8080")]
    #[case("https://one:6443/k8s/clusters/c-1/", "https://one:6443/k8s/clusters/c-1")]
    fn server_urls_are_normalized(#[case] server: &str, #[case] expected: &str) {
        let cluster = Cluster { server: Some(server.to_owned()), ..Cluster::default() };
        assert_eq!(redacted_url(&server_uri(&cluster, None).unwrap()), expected);
    }

    #[rstest]
    #[case("ftp://one", "server address \"ftp://one\" is not a URL of the form https://HOST:PORT")]
    #[case("https://", "server address \"https://\" is not a URL of the form https://HOST:PORT")]
    fn invalid_server_urls_are_rejected(#[case] server: &str, #[case] expected: &str) {
        let error = resolve_with(|options| options.server = Some(server.to_owned())).unwrap_err();
        assert_eq!(error.to_string(), expected);
    }

    #[test]
    fn a_missing_authority_file_is_named() {
        let error = resolve_with(|options| options.certificate_authority = Some("/no/such/ca".into())).unwrap_err();
        assert_eq!(error.to_string(), "cannot read the certificate authority /no/such/ca");
    }
}
