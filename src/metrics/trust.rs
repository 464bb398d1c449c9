//! The user's approvals for sending local credentials to a Prometheus server, and the flags that grant them.
//!
//! A record or a downloaded recommendation can name any file and any server, so a file is sent only if the user has
//! approved that pair. Each approval is stored as an empty file named after the pair's digest, which needs no locking
//! and reveals no address or path.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::{fs, io};

use reqwest::Url;

use crate::core::analysis::source::{PrometheusSource, ServiceTransport};
use crate::core::base::digest::hex_digest;

/// A local file or secret, and the server that it would be sent to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct CredentialUse {
    /// The absolute path of the file, or a description of the secret.
    pub credential: String,
    pub destination: String,
    digest: String,
}

/// The local credentials that a query to `source` would send: its files, and the secret headers in `from_flags`, the
/// settings on this command line. Other secret headers did not come from this machine, so they need no approval.
/// `api_server` identifies the cluster that a Service name refers to.
pub(crate) fn credential_uses(
    source: &PrometheusSource,
    from_flags: Option<&PrometheusSource>,
    api_server: &str,
) -> Vec<CredentialUse> {
    let Some(destination) = destination(source, api_server) else { return Vec::new() };
    // The TLS settings and the `Host` header also determine who receives the request, so they are part of the digest.
    let host = source.headers.iter().filter(|(name, _)| name.eq_ignore_ascii_case("host")).collect::<Vec<_>>();
    let route = format!("{destination:?} {} {:?} {host:?}", source.insecure_skip_tls_verify, source.ca_file);
    let files = credential_files(source).map(|(flag, file)| {
        let path = std::path::absolute(file).unwrap_or_default().display().to_string();
        let key = format!("{} {path}", flag.to_lowercase());
        (path, key)
    });
    let headers = from_flags.into_iter().flat_map(|settings| {
        let redacted = settings.redacted().headers;
        let secrets = settings.headers.iter().filter(move |(name, value)| redacted.get(*name) != Some(value));
        secrets.map(|(name, _)| (format!("the header {name}"), name.to_lowercase()))
    });
    // A command always comes from this user, but a record may name its destination.
    let command = source
        .token_command
        .iter()
        .map(|command| ("the token of --prometheus-token-command".to_owned(), format!("command {command}")));
    let signature = source.sigv4.iter().map(|_| ("a signature with your AWS keys".to_owned(), "sigv4".to_owned()));
    let uses = files.chain(headers).chain(command).chain(signature).map(|(credential, key)| {
        let digest = hex_digest(format!("{route} {key:?}"), 64);
        CredentialUse { credential, destination: destination.clone(), digest }
    });
    uses.collect()
}

/// The server as the transport resolves it. The display form is not enough: it reads `https://a/@b` as host `b`.
fn destination(source: &PrometheusSource, api_server: &str) -> Option<String> {
    match (&source.url, &source.service) {
        (Some(url), _) => {
            let url = Url::parse(url).ok()?;
            Some(format!("{}{}", url.origin().ascii_serialization(), url.path().trim_end_matches('/')))
        }
        (None, Some(service)) => Some(format!("service {service}{} of {api_server}", source.path_prefix)),
        (None, None) => None,
    }
}

/// The credential files, each with the start of the flag that names it.
fn credential_files(source: &PrometheusSource) -> impl Iterator<Item = (String, &String)> {
    let fixed = [
        ("--prometheus-token-file=", &source.bearer_token_file),
        ("--prometheus-password-file=", &source.basic_password_file),
        ("--prometheus-client-certificate=", &source.client_certificate_file),
        ("--prometheus-client-key=", &source.client_key_file),
    ];
    let fixed = fixed.into_iter().filter_map(|(flag, file)| Some((flag.to_owned(), file.as_ref()?)));
    fixed.chain(source.header_files.iter().map(|(name, file)| (format!("--prometheus-header-file={name}="), file)))
}

/// The `--prometheus-*` flags that reproduce `source`, with secrets redacted.
pub(crate) fn flags(source: &PrometheusSource) -> Vec<String> {
    let url = source.url.as_deref().and_then(|url| Url::parse(url).ok()).map(|mut url| {
        // With an `@` in the path, redaction would mistake the real host for a user name.
        url.set_path(&url.path().replace('@', "%40"));
        String::from(url)
    });
    let signature = source.sigv4.as_ref().map(ToString::to_string);
    let source = PrometheusSource { url, ..source.clone() }.redacted();
    let flag = |name: &str, value: &str| format!("--prometheus-{name}={value}");
    let mut flags = Vec::new();
    if let Some(url) = &source.url {
        flags.push(flag("url", url));
    } else if let Some(service) = &source.service {
        flags.push(flag("service", &service.to_string()));
        flags.extend((source.via == ServiceTransport::PortForward).then(|| flag("via", "port-forward")));
        flags.extend((!source.path_prefix.is_empty()).then(|| flag("path", &source.path_prefix)));
    }
    flags.extend(source.basic_user.iter().map(|user| flag("user", user)));
    flags.extend(credential_files(&source).map(|(flag, file)| flag + file));
    flags.extend(source.token_command.iter().map(|_| flag("token-command", "COMMAND")));
    flags.extend(signature);
    flags.extend(source.ca_file.iter().map(|file| flag("ca-file", file)));
    flags.extend(source.insecure_skip_tls_verify.then(|| "--prometheus-insecure-skip-tls-verify".to_owned()));
    flags.extend(source.headers.iter().map(|(name, value)| flag("header", &format!("{name}={value}"))));
    flags.extend(source.labels.iter().map(|(name, value)| flag("label", &format!("{name}={value}"))));
    let names = &source.label_names;
    if !names.is_default() {
        let value = format!("namespace={},pod={},container={}", names.namespace, names.pod, names.container);
        flags.push(flag("label-names", &value));
    }
    flags
}

/// The approved uses, on disk and for the life of this process.
pub(crate) struct TrustStore {
    directory: Option<PathBuf>,
    in_memory: Mutex<BTreeSet<String>>,
}

impl TrustStore {
    pub(crate) fn new(home: Option<PathBuf>) -> Self {
        Self { directory: home.map(|home| home.join(".kube/kapr/trusted")), in_memory: Mutex::default() }
    }

    fn in_memory(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.in_memory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn contains(&self, credential_use: &CredentialUse) -> bool {
        self.in_memory().contains(&credential_use.digest)
            || self.directory.as_ref().is_some_and(|directory| directory.join(&credential_use.digest).exists())
    }

    /// Approves a use. If writing it to disk fails, it is still approved for this process.
    pub(crate) fn insert(&self, credential_use: &CredentialUse) -> io::Result<()> {
        if self.contains(credential_use) {
            return Ok(());
        }
        self.in_memory().insert(credential_use.digest.clone());
        let directory = self.directory.as_ref().ok_or_else(|| io::Error::other("no home directory"))?;
        fs::create_dir_all(directory)?;
        fs::write(directory.join(&credential_use.digest), "")
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    fn source(yaml: &str) -> PrometheusSource {
        serde_saphyr::from_str(yaml).unwrap()
    }

    #[rstest]
    #[case::same("{url: 'https://good.example/p', bearerTokenFile: /t}", true)]
    #[case::trailing_slash_and_query("{url: 'https://good.example:443/p/?dedup=true', bearerTokenFile: /t}", true)]
    #[case::other_host("{url: 'https://other.example/p', bearerTokenFile: /t}", false)]
    #[case::host_hidden_as_user("{url: 'https://other.example/@good.example/p', bearerTokenFile: /t}", false)]
    #[case::plain_http("{url: 'http://good.example/p', bearerTokenFile: /t}", false)]
    #[case::other_path("{url: 'https://good.example/q', bearerTokenFile: /t}", false)]
    #[case::other_file("{url: 'https://good.example/p', bearerTokenFile: /u}", false)]
    #[case::other_role("{url: 'https://good.example/p', headerFiles: {Referer: /t}}", false)]
    #[case::unverified("{url: 'https://good.example/p', bearerTokenFile: /t, insecureSkipTlsVerify: true}", false)]
    #[case::virtual_host("{url: 'https://good.example/p', bearerTokenFile: /t, headers: {Host: other}}", false)]
    #[case::service("{service: 'a/b:80', bearerTokenFile: /t}", false)]
    fn trust_covers_one_file_and_one_destination(#[case] recorded: &str, #[case] is_trusted: bool) {
        let home = tempfile::tempdir().unwrap();
        let open = || TrustStore::new(Some(home.path().to_owned()));
        let named = source("{url: 'https://good.example/p', bearerTokenFile: /t}");
        open().insert(&credential_uses(&named, None, "cluster")[0]).unwrap();

        assert_eq!(open().contains(&credential_uses(&source(recorded), None, "cluster")[0]), is_trusted);
    }

    #[test]
    fn a_service_of_another_cluster_is_another_destination() {
        let service = source("{service: 'a/b:80', bearerTokenFile: /t}");
        assert_ne!(credential_uses(&service, None, "one")[0].digest, credential_uses(&service, None, "two")[0].digest);
    }

    #[test]
    fn only_secret_headers_from_flags_are_credentials() {
        let used = source("{url: 'https://good.example', headers: {X-Api-Key: secret, X-Scope-OrgID: a}}");
        assert_eq!(credential_uses(&used, None, "cluster"), []);
        let uses = credential_uses(&used, Some(&used), "cluster");
        assert_eq!(uses.iter().map(|entry| &*entry.credential).collect::<Vec<_>>(), ["the header X-Api-Key"]);
    }

    #[test]
    fn the_suggested_flags_name_the_real_host_and_no_secret() {
        let used = source("{url: 'https://ann:secret@other.example/@good.example?token=secret', bearerTokenFile: /t}");
        let flags = flags(&used).join(" ");
        assert!(flags.contains("@other.example/%40good.example?token=REDACTED --prometheus-token-file=/t"), "{flags}");
        assert!(!flags.contains("secret"), "{flags}");
    }
}
