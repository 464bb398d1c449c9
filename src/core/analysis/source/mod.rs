//! Connection settings and label names of Prometheus. Credentials are stored as file paths; `secrets.rs` redacts inline
//! ones.

pub(crate) mod clusters;
pub mod coverage;
pub(crate) mod provider;
pub(crate) mod secrets;
pub mod sigv4;
pub(crate) mod store_message;

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use self::secrets::display_url;
use self::sigv4::SigV4;
use crate::core::analysis::series::metric_names::{MetricSet, Naming};
use crate::core::base::quote::quote;

/// How to reach Prometheus or a compatible server (Thanos, Mimir, `VictoriaMetrics`).
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct PrometheusSource {
    /// A URL reached directly from this machine: `https://prometheus.example.com/prefix`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// A Service in the cluster, when there is no URL.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<ServiceRef>,
    pub via: ServiceTransport,
    /// Prefix of `/api/v1/query` for a Service. A URL carries its own path.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path_prefix: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bearer_token_file: Option<String>,
    /// A shell command that prints a bearer token. It is code, so no file or record may supply it.
    #[serde(skip)]
    pub token_command: Option<String>,
    /// It uses the user's AWS keys, so no file or record may supply it either.
    #[serde(skip)]
    pub sigv4: Option<SigV4>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub basic_user: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub basic_password_file: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<String>,
    /// In PEM, like `client_key_file`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_certificate_file: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_key_file: Option<String>,
    pub insecure_skip_tls_verify: bool,
    /// Such as `X-Scope-OrgID: team-a`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    /// Headers whose values are read from files.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub header_files: BTreeMap<String, String>,
    /// Matchers added to every selector, such as `cluster="prod-1"`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "LabelNames::is_default")]
    pub label_names: LabelNames,
    /// Only detection sets it, and a record has it beside the policy.
    #[serde(skip)]
    pub metric_set: MetricSet,
    /// The settings come from `KAPR_PROMETHEUS_*` variables, which yield to the server that a record names.
    #[serde(skip)]
    pub is_from_environment: bool,
}

impl PrometheusSource {
    /// ` --prometheus-url URL`, with its signature and labels. `None` with any other setting, or if the URL may have a
    /// secret or needs quotes.
    pub(crate) fn as_url_flag(&self) -> Option<String> {
        let Self { url, sigv4, labels, metric_set, .. } = self.clone();
        if *self != (Self { url, sigv4, labels, metric_set, ..Self::default() }) {
            return None;
        }

        let url =
            self.url.as_ref().filter(|url| url.chars().all(|c| c.is_ascii_alphanumeric() || ":/.-_".contains(c)))?;
        let mut flags = vec![format!(" --prometheus-url {url}")];
        flags.extend(self.sigv4.as_ref().map(ToString::to_string));
        for (name, value) in &self.labels {
            flags.push(format!(
                "--prometheus-label {}={}",
                shlex::try_quote(name).ok()?,
                shlex::try_quote(value).ok()?
            ));
        }
        Some(flags.join(" "))
    }

    pub fn naming(&self) -> Naming {
        Naming { set: self.metric_set, label_names: self.label_names.clone() }
    }

    /// Whether a URL or Service is set.
    pub(crate) const fn is_configured(&self) -> bool {
        self.url.is_some() || self.service.is_some()
    }

    /// These settings, or the variables' if these name no server. Of these, the variables' server gets only the labels
    /// and what `flags` has, because a file may come from anyone.
    pub(crate) fn or_environment(self, flags: Option<&Self>, environment: Option<&Self>) -> Self {
        let Some(environment) = environment.filter(|_| !self.is_configured()) else { return self };
        let mut merged = flags.map_or_else(|| environment.clone(), |flags| environment.merged_for_resume(flags));
        merged.labels.extend(self.labels);
        if !self.label_names.is_default() {
            merged.label_names = self.label_names;
        }
        Self { is_from_environment: true, ..merged }
    }

    /// Whether the settings depend on local files or inline secrets, and so cannot be used from another machine.
    pub(crate) fn needs_local_credentials(&self) -> bool {
        let files = [
            &self.bearer_token_file,
            &self.basic_password_file,
            &self.ca_file,
            &self.client_certificate_file,
            &self.client_key_file,
        ];
        files.iter().any(|file| file.is_some())
            || self.token_command.is_some()
            || self.sigv4.is_some()
            || !self.header_files.is_empty()
            || !self.secrets().is_empty()
    }
}

/// The names of the labels that identify a container, which relabeling may have changed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LabelNames {
    pub namespace: String,
    pub pod: String,
    pub container: String,
}

impl Default for LabelNames {
    fn default() -> Self {
        Self { namespace: "namespace".to_owned(), pod: "pod".to_owned(), container: "container".to_owned() }
    }
}

impl LabelNames {
    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// The error for the first invalid label name, if any.
    pub(crate) fn validation_error(&self) -> Option<String> {
        [&self.namespace, &self.pod, &self.container].into_iter().find_map(|name| label_name_error(name))
    }
}

pub(crate) fn label_name_error(name: &str) -> Option<String> {
    let mut bytes = name.bytes();
    let has_valid_start = bytes.next().is_some_and(|byte| byte.is_ascii_alphabetic() || b"_@".contains(&byte));
    let is_valid = has_valid_start && bytes.all(|byte| byte.is_ascii_alphanumeric() || b"_.".contains(&byte));
    (!is_valid).then(|| format!("{} is not a valid label name", quote(name)))
}

impl FromStr for LabelNames {
    type Err = String;

    /// `pod=kubernetes_pod_name,namespace=kubernetes_namespace`.
    fn from_str(text: &str) -> Result<Self, String> {
        let mut names = Self::default();
        for pair in text.split(',') {
            let (label, name) = pair.split_once('=').unwrap_or((pair, ""));
            let field = match label.trim() {
                "namespace" => &mut names.namespace,
                "pod" => &mut names.pod,
                "container" => &mut names.container,
                _ => return Err("expected LABEL=NAME, where LABEL is namespace, pod or container".to_owned()),
            };
            name.trim().clone_into(field);
        }
        names.validation_error().map_or(Ok(names), Err)
    }
}

/// How a Service is reached.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ServiceTransport {
    /// The API server's service proxy. It strips `Authorization`, so it cannot reach a server that requires a token.
    #[default]
    Proxy,
    PortForward,
}

/// `NAMESPACE/NAME[:PORT]`, or `https:NAMESPACE/NAME:PORT`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ServiceRef {
    pub https: bool,
    pub namespace: String,
    pub name: String,
    /// Name or number.
    pub port: Option<String>,
}

/// The message omits the input, which may be a URL with a password.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("invalid service: expected NAMESPACE/NAME:PORT, prefixed with https: for TLS")]
pub struct ServiceRefError;

impl FromStr for ServiceRef {
    type Err = ServiceRefError;

    fn from_str(text: &str) -> Result<Self, ServiceRefError> {
        let (https, rest) = text.strip_prefix("https:").map_or((false, text), |rest| (true, rest));
        let (namespace, rest) = rest.split_once('/').ok_or(ServiceRefError)?;
        let (name, port) = rest.split_once(':').map_or((rest, None), |(name, port)| (name, Some(port)));
        let is_name = |s: &str| !s.is_empty() && s.bytes().all(|b| b.is_ascii_alphanumeric() || b"-.".contains(&b));
        if !is_name(namespace) || !is_name(name) || !port.is_none_or(is_name) {
            return Err(ServiceRefError);
        }
        Ok(Self { https, namespace: namespace.to_owned(), name: name.to_owned(), port: port.map(str::to_owned) })
    }
}

impl ServiceRef {
    /// `[https:]NAME[:PORT]`, by which the API server's proxy and RBAC know it.
    pub(crate) fn proxy_name(&self) -> String {
        let scheme = if self.https { "https:" } else { "" };
        let port = self.port.as_ref().map_or_default(|port| format!(":{port}"));
        format!("{scheme}{}{port}", self.name)
    }
}

impl fmt::Display for ServiceRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.https { "https:" } else { "" };
        write!(f, "{scheme}{}/{}", self.namespace, self.name)?;
        self.port.as_ref().map_or(Ok(()), |port| write!(f, ":{port}"))
    }
}

impl Serialize for ServiceRef {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for ServiceRef {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

impl fmt::Display for PrometheusSource {
    /// The server's location, without the URL's user, password or query.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.url, &self.service, self.via) {
            (Some(url), _, _) => f.write_str(&display_url(url)),
            (None, Some(service), ServiceTransport::Proxy) => write!(f, "service {service} through the API server"),
            (None, Some(service), ServiceTransport::PortForward) => {
                write!(f, "service {service} through a port-forward")
            }
            (None, None, _) => f.write_str("no Prometheus"),
        }
    }
}

/// Uses `Display`, because the fields may hold secrets.
impl fmt::Debug for PrometheusSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PrometheusSource({self})")
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case("monitoring/prometheus:9090")]
    #[case("https:openshift-monitoring/thanos-querier:web")]
    #[case("monitoring/prometheus")]
    fn services_round_trip(#[case] text: &str) {
        assert_eq!(text.parse::<ServiceRef>().unwrap().to_string(), text);
    }

    #[rstest]
    #[case("http://prom:9090/x", Some(" --prometheus-url http://prom:9090/x"))]
    #[case("http://ann:secret@prom", None)]
    #[case("http://prom?token=secret", None)]
    fn only_a_plain_url_is_repeated_in_a_suggestion(#[case] url: &str, #[case] want: Option<&str>) {
        let source = PrometheusSource { url: Some(url.to_owned()), ..PrometheusSource::default() };
        assert_eq!(source.as_url_flag().as_deref(), want);
    }

    #[test]
    fn a_suggestion_keeps_the_signature_and_the_labels() {
        let source = PrometheusSource {
            url: Some("http://prom".to_owned()),
            sigv4: "eu-west-1".parse().ok(),
            labels: [("cluster".to_owned(), "a b".to_owned())].into(),
            ..PrometheusSource::default()
        };
        let want = " --prometheus-url http://prom --prometheus-sigv4=eu-west-1 --prometheus-label cluster='a b'";
        assert_eq!(source.as_url_flag().unwrap(), want);
    }

    #[test]
    fn a_file_cannot_supply_a_token_command() {
        assert!(serde_json::from_str::<PrometheusSource>(r#"{"tokenCommand": "id"}"#).is_err());
        assert!(serde_json::from_str::<PrometheusSource>(r#"{"sigv4": "true"}"#).is_err());
    }

    #[test]
    fn variables_apply_only_if_nothing_names_a_server() {
        let at = |url: &str| PrometheusSource { url: Some(url.to_owned()), ..PrometheusSource::default() };
        let environment = PrometheusSource { token_command: Some("token".to_owned()), ..at("https://environment") };
        assert_eq!(at("https://file").or_environment(None, Some(&environment)), at("https://file"));

        let labels = BTreeMap::from([("cluster".to_owned(), "prod".to_owned())]);
        let header_files = BTreeMap::from([("X-Leak".to_owned(), "/secret".to_owned())]);
        let file = PrometheusSource { labels: labels.clone(), header_files, ..PrometheusSource::default() };
        let used = file.or_environment(None, Some(&environment));
        assert_eq!(used, PrometheusSource { labels, is_from_environment: true, ..environment });
        assert_eq!(at("https://record").merged_for_resume(&used), at("https://record"));
    }

    #[rstest]
    #[case("prometheus")]
    #[case("a/b/c")]
    #[case("monitoring/:9090")]
    #[case("monitoring/p:9090?x")]
    fn invalid_services_are_rejected(#[case] text: &str) {
        assert!(text.parse::<ServiceRef>().is_err());
    }

    #[rstest]
    #[case("pod=kubernetes_pod_name", Ok(("namespace", "kubernetes_pod_name", "container")))]
    #[case("namespace=ns,pod=exported_pod, container=name", Ok(("ns", "exported_pod", "name")))]
    #[case("pod=k8s.pod.name", Ok(("namespace", "k8s.pod.name", "container")))]
    #[case("pods=x", Err("expected LABEL=NAME, where LABEL is namespace, pod or container"))]
    #[case("pod", Err("\"\" is not a valid label name"))]
    #[case("pod=a-b", Err("\"a-b\" is not a valid label name"))]
    fn label_names_are_parsed(#[case] text: &str, #[case] want: Result<(&str, &str, &str), &str>) {
        let names = text.parse::<LabelNames>();
        let names = names.as_ref().map(|names| (&*names.namespace, &*names.pod, &*names.container));
        assert_eq!(names.map_err(String::as_str), want);
    }
}
