//! Prometheus flags, and the `KAPR_PROMETHEUS_*` variables that stand for them.

use std::ffi::{OsStr, OsString};

use clap::builder::{PossibleValue, TypedValueParser};
use clap::error::ErrorKind;
use clap::{Arg, ArgAction, Args, Command, FromArgMatches as _};

use super::global::choice;
use crate::cli::environment;
use crate::core::analysis::source::sigv4::SigV4;
use crate::core::analysis::source::{LabelNames, PrometheusSource, ServiceRef, ServiceTransport, label_name_error};
use crate::error::{CommandError, CommandResult};

/// Prometheus connection flags.
#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "Prometheus options")]
#[expect(clippy::struct_field_names, reason = "clap derives the flag names from the fields")]
pub struct PrometheusFlags {
    /// URL of Prometheus or a compatible server [default: discovered in the cluster]
    ///
    /// Each Prometheus flag has an environment variable, such as `KAPR_PROMETHEUS_URL`. The variables apply as a set
    /// if no flag, file or record names a server.
    #[arg(long, value_name = "URL", conflicts_with = "prometheus_service")]
    pub prometheus_url: Option<String>,
    /// In-cluster Service as NAMESPACE/NAME:PORT, prefixed with https: for TLS
    #[arg(long, value_name = "SERVICE", value_parser = SERVICE_PARSER)]
    pub prometheus_service: Option<ServiceRef>,
    /// How to reach the Service [default: proxy]
    #[arg(long, value_name = "TRANSPORT", value_parser = service_transport(), requires = "prometheus_service")]
    pub prometheus_via: Option<ServiceTransport>,
    /// Path prefix of /api/v1/query on the Service
    #[arg(long, value_name = "PATH", requires = "prometheus_service")]
    pub prometheus_path: Option<String>,
    /// File with a bearer token, reread for each request
    #[arg(long, value_name = "FILE")]
    pub prometheus_token_file: Option<String>,
    /// Shell command that prints a bearer token, run again when the token expires; never stored with a run
    #[arg(long, value_name = "COMMAND", conflicts_with_all = ["prometheus_token_file", "prometheus_user"])]
    pub prometheus_token_command: Option<String>,
    /// Sign requests for Amazon's stores; the region and service default from the URL; never stored with a run
    ///
    /// The keys come from the `AWS_*` variables, or else from `aws configure export-credentials`.
    #[arg(
        long,
        value_name = "REGION[/SERVICE]",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true",
        conflicts_with_all = ["prometheus_service", "prometheus_token_file", "prometheus_token_command", "prometheus_user"]
    )]
    pub prometheus_sigv4: Option<SigV4>,
    /// Username for basic authentication
    #[arg(long, value_name = "USER", requires = "prometheus_password_file")]
    pub prometheus_user: Option<String>,
    /// File with the password for basic authentication
    #[arg(long, value_name = "FILE", requires = "prometheus_user")]
    pub prometheus_password_file: Option<String>,
    /// File with the CA certificate of Prometheus
    #[arg(long, value_name = "FILE")]
    pub prometheus_ca_file: Option<String>,
    /// File with a PEM client certificate
    #[arg(long, value_name = "FILE", requires = "prometheus_client_key")]
    pub prometheus_client_certificate: Option<String>,
    /// File with the PEM key of the client certificate
    #[arg(long, value_name = "FILE", requires = "prometheus_client_certificate")]
    pub prometheus_client_key: Option<String>,
    /// Do not verify the certificate of Prometheus
    #[arg(long)]
    pub prometheus_insecure_skip_tls_verify: bool,
    /// Header to send with each request, such as X-Scope-OrgID=team-a; for secrets, use --prometheus-header-file
    #[arg(long, value_name = "NAME=VALUE", value_parser = HEADER_PARSER)]
    pub prometheus_header: Vec<(String, String)>,
    /// Header whose value is reread from a file for each request; may be repeated
    #[arg(long, value_name = "NAME=FILE", value_parser = parse_pair)]
    pub prometheus_header_file: Vec<(String, String)>,
    /// Label matcher to add to every query, such as cluster=prod-1
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_label)]
    pub prometheus_label: Vec<(String, String)>,
    /// Names of the namespace, pod and container labels after relabeling, such as `pod=kubernetes_pod_name`
    #[arg(long, value_name = "LABEL=NAME[,LABEL=NAME]")]
    pub prometheus_label_names: Option<LabelNames>,
}

/// A value parser whose errors omit the input, which may contain a secret. clap's own errors would echo it.
#[derive(Clone, Copy, Debug)]
struct NoEchoParser<T> {
    parse: fn(&str) -> Option<T>,
    error_message: &'static str,
}

/// Accepts `NAME=VALUE`, and `NAME: VALUE` as curl does.
const HEADER_PARSER: NoEchoParser<(String, String)> = NoEchoParser {
    parse: |text| {
        let (name, value) = text.split_once(['=', ':'])?;
        Some((name.trim().to_owned(), value.trim().to_owned())).filter(|(name, _)| !name.is_empty())
    },
    error_message: "--prometheus-header: expected NAME=VALUE\n",
};

const SERVICE_PARSER: NoEchoParser<ServiceRef> = NoEchoParser {
    parse: |text| text.parse().ok(),
    error_message: "--prometheus-service: expected NAMESPACE/NAME:PORT, prefixed with https: for TLS\n",
};

impl<T: Clone + Send + Sync + 'static> TypedValueParser for NoEchoParser<T> {
    type Value = T;

    fn parse_ref(&self, command: &Command, _: Option<&Arg>, value: &OsStr) -> Result<T, clap::Error> {
        let parsed = value.to_str().and_then(self.parse);
        parsed.ok_or_else(|| clap::Error::raw(ErrorKind::ValueValidation, self.error_message).with_cmd(command))
    }
}

fn service_transport() -> impl TypedValueParser<Value = ServiceTransport> {
    let port_forward = "Through a port-forward to a pod of the Service";
    choice([
        (PossibleValue::new("proxy").help("Through the API server proxy"), ServiceTransport::Proxy),
        (PossibleValue::new("port-forward").help(port_forward), ServiceTransport::PortForward),
    ])
}

fn parse_pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err("expected NAME=VALUE".to_owned()),
    }
}

fn parse_label(text: &str) -> Result<(String, String), String> {
    let (name, value) = parse_pair(text)?;
    label_name_error(&name).map_or(Ok((name, value)), Err)
}

impl PrometheusFlags {
    /// The flags for a suggested command. A path may be a secret, unless the server asks for a signature.
    pub(crate) fn repeated(&self) -> Option<String> {
        let url = self.prometheus_url.as_ref()?;
        let has_only_host = url.trim_end_matches('/').matches('/').count() == 2;
        self.source()?.as_url_flag().filter(|_| has_only_host || self.prometheus_sigv4.is_some())
    }

    /// `None` if no flag was given.
    pub fn source(&self) -> Option<PrometheusSource> {
        let source = PrometheusSource {
            url: self.prometheus_url.clone(),
            service: self.prometheus_service.clone(),
            via: self.prometheus_via.unwrap_or_default(),
            path_prefix: self.prometheus_path.clone().unwrap_or_default(),
            bearer_token_file: self.prometheus_token_file.clone(),
            token_command: self.prometheus_token_command.clone(),
            sigv4: self.prometheus_sigv4.clone(),
            basic_user: self.prometheus_user.clone(),
            basic_password_file: self.prometheus_password_file.clone(),
            ca_file: self.prometheus_ca_file.clone(),
            client_certificate_file: self.prometheus_client_certificate.clone(),
            client_key_file: self.prometheus_client_key.clone(),
            insecure_skip_tls_verify: self.prometheus_insecure_skip_tls_verify,
            headers: self.prometheus_header.iter().cloned().collect(),
            header_files: self.prometheus_header_file.iter().cloned().collect(),
            labels: self.prometheus_label.iter().cloned().collect(),
            label_names: self.prometheus_label_names.clone().unwrap_or_default(),
            ..PrometheusSource::default()
        };
        (source != PrometheusSource::default()).then_some(source)
    }

    /// `named` is the result of these flags and of any file. If it names no server, the variables apply.
    pub(crate) fn or_variables(&self, named: PrometheusSource) -> CommandResult<PrometheusSource> {
        if named.is_configured() {
            return Ok(named);
        }
        let variables = read_variables(|name| environment::current().variable(name))?;
        Ok(named.or_environment(self.source().as_ref(), variables.as_ref()))
    }

    /// The settings to merge into the `recorded` ones. The variables count only if they name the same server.
    pub(crate) fn for_resume(&self, recorded: &PrometheusSource) -> CommandResult<Option<PrometheusSource>> {
        let resolved = self.resolve()?;
        let is_same_server = resolved.is_from_environment && resolved.to_string() == recorded.to_string();
        Ok(if is_same_server { Some(resolved) } else { self.source() })
    }

    /// The settings of these flags, or of the variables.
    pub(crate) fn resolve(&self) -> CommandResult<PrometheusSource> {
        self.or_variables(self.source().unwrap_or_default())
    }
}

/// The flags that the variables stand for, in the form in which a suggested command would have them.
pub(super) fn flags_of_variables() -> Option<String> {
    read_variables(|name| environment::current().variable(name)).ok()??.as_url_flag()
}

/// The variable for a flag: `KAPR_PROMETHEUS_URL` for `prometheus-url`.
fn variable_name(flag: &str) -> String {
    format!("KAPR_{}", flag.to_uppercase().replace('-', "_"))
}

/// Parses the variables as the flags that they stand for. A flag that may be repeated takes one value per line.
fn read_variables(variable: impl Fn(&str) -> Option<OsString>) -> CommandResult<Option<PrometheusSource>> {
    let command = PrometheusFlags::augment_args(Command::new("kapr").no_binary_name(true));
    let mut words = Vec::new();
    for argument in command.get_arguments() {
        let Some(flag) = argument.get_long() else { continue };
        let name = variable_name(flag);
        let value = variable(&name).unwrap_or_default().to_string_lossy().trim().to_owned();
        let is_switch = matches!(argument.get_action(), ArgAction::SetTrue) || argument.is_require_equals_set();
        match (argument.get_action(), value.as_str()) {
            (_, "") => {}
            (_, "false" | "0") if is_switch => {}
            (_, "true" | "1") if is_switch => words.push(format!("--{flag}")),
            (ArgAction::SetTrue, _) => return Err(CommandError::usage(format!("{name}: expected true or false"))),
            (ArgAction::Append, _) => words.extend(value.lines().map(|line| format!("--{flag}={}", line.trim()))),
            _ => words.push(format!("--{flag}={value}")),
        }
    }
    let flags = command.try_get_matches_from(words).and_then(|matches| PrometheusFlags::from_arg_matches(&matches));
    let flags = flags.map_err(|error| {
        let text = error.to_string();
        let lines = text.lines().take_while(|line| !line.is_empty()).map(str::trim).collect::<Vec<_>>().join(" ");
        CommandError::usage(format!("invalid KAPR_PROMETHEUS_* variables: {}", lines.trim_start_matches("error: ")))
    })?;
    Ok(flags.source())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(variables: &[(&str, &str)]) -> CommandResult<Option<PrometheusSource>> {
        read_variables(|name| variables.iter().find(|(known, _)| *known == name).map(|(_, value)| value.into()))
    }

    #[test]
    fn variables_are_parsed_as_their_flags() {
        assert_eq!(read(&[("KAPR_PROMETHEUS_URL", "")]).unwrap(), None);
        let source = read(&[
            ("KAPR_PROMETHEUS_URL", "https://p.example"),
            ("KAPR_PROMETHEUS_TOKEN_COMMAND", "print-token --now"),
            ("KAPR_PROMETHEUS_LABEL", "cluster=prod\nzone=a"),
            ("KAPR_PROMETHEUS_INSECURE_SKIP_TLS_VERIFY", "true"),
        ]);
        let source = source.unwrap().unwrap();
        assert_eq!(
            (source.url.as_deref(), source.token_command.as_deref()),
            (Some("https://p.example"), Some("print-token --now"))
        );
        assert_eq!((source.labels.len(), source.insecure_skip_tls_verify), (2, true));
    }

    #[test]
    fn variables_have_the_rules_of_their_flags() {
        assert!(read(&[("KAPR_PROMETHEUS_URL", "https://p.example"), ("KAPR_PROMETHEUS_SERVICE", "a/b:80")]).is_err());
        assert!(read(&[("KAPR_PROMETHEUS_INSECURE_SKIP_TLS_VERIFY", "maybe")]).is_err());
        assert!(read(&[("KAPR_PROMETHEUS_LABEL", r#"a"b=x"#)]).is_err());
        assert!(read(&[("KAPR_PROMETHEUS_LABEL", r#"k8s.cluster.name=a"b"#)]).is_ok());
    }
}
