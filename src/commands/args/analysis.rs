//! Analysis and Prometheus flags.

use std::ffi::OsStr;
use std::time::Duration;

use clap::builder::{PossibleValue, TypedValueParser};
use clap::error::ErrorKind;
use clap::{Arg, Args, Command};

use super::global::{DEFAULT_HEADING, choice};
use crate::core::analysis::decimal::Decimal;
use crate::core::analysis::policy::{
    Aggregation, AnalysisPatch, ControlMode, EvaluatorSpec, OnInconclusive, PromqlCheck,
};
use crate::core::analysis::source::{LabelNames, PrometheusSource, ServiceRef, ServiceTransport};
use crate::core::run::policy::{parse_duration, parse_timeout};

// Each flag is a field of `spec.policy.analysis` in the recommendation file.
#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "Analysis options")]
pub struct AnalysisFlags {
    /// Analyze each step with metrics: auto, or evaluators
    ///
    /// Comma-separated evaluators to run after each pause: cpu-throttling, cpu-pressure, memory-headroom, latency,
    /// errors, restarts. auto selects them from the change and the available metrics. Add a threshold after a colon,
    /// such as memory-headroom:0.9 or latency:250ms.
    #[arg(long, help_heading = DEFAULT_HEADING, value_name = "NAMES", value_delimiter = ',')]
    pub analyze: Option<Vec<EvaluatorSpec>>,
    /// Custom query that fails above or below a value: NAME>VALUE=QUERY or NAME<VALUE=QUERY
    #[arg(long, value_name = "NAME>VALUE=QUERY", value_parser = parse_promql)]
    pub promql: Vec<PromqlCheck>,
    /// Length of the measurement window [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = parse_timeout)]
    pub lookback: Option<Duration>,
    /// Maximum age of the kubelet's counters when scraped [default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub collection_lag: Option<Duration>,
    /// Share of throttled periods above which a pod can fail [default: 0.25]
    #[arg(long, value_name = "VALUE")]
    pub threshold: Option<Decimal>,
    /// How far a pod must exceed the control group to fail [default: 0.15 for `AnyPod`, 0.10 otherwise]
    #[arg(long, value_name = "VALUE")]
    pub margin: Option<Decimal>,
    /// How to combine pod values into a verdict [default: `AnyPod`]
    #[arg(long, value_name = "RULE", value_parser = aggregation(), ignore_case = true)]
    pub aggregation: Option<Aggregation>,
    /// With `PercentageOfPods`, fail the step if more than this percentage of pods fails [default: 20]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=100))]
    pub percent: Option<u8>,
    /// What to compare canary pods with [default: auto]
    #[arg(long, value_name = "GROUP", value_parser = control_mode())]
    pub control: Option<ControlMode>,
    /// Failed measurements in non-overlapping windows needed to fail a step [default: 2]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=5))]
    pub looks: Option<u8>,
    /// Action when the analysis is inconclusive [default: hold]
    #[arg(long, value_name = "ACTION", value_parser = on_inconclusive())]
    pub on_inconclusive: Option<OnInconclusive>,
    /// How long to retry an inconclusive analysis [default: 10m]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub analysis_timeout: Option<Duration>,
    #[command(flatten)]
    pub prometheus: PrometheusFlags,
}

/// Prometheus connection flags.
#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "Prometheus options")]
#[expect(clippy::struct_field_names, reason = "clap derives the flag names from the fields")]
pub struct PrometheusFlags {
    /// URL of Prometheus or a compatible server [default: discovered in the cluster]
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
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_pair)]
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

fn aggregation() -> impl TypedValueParser<Value = Aggregation> {
    choice([
        ("AnyPod", Aggregation::AnyPod),
        ("PercentageOfPods", Aggregation::PercentageOfPods),
        ("Average", Aggregation::Average),
    ])
}

fn control_mode() -> impl TypedValueParser<Value = ControlMode> {
    let auto = "Pods not yet resized, and each pod's own baseline";
    choice([
        (PossibleValue::new("auto").help(auto), ControlMode::Auto),
        (PossibleValue::new("none").help("Use only the threshold"), ControlMode::None),
    ])
}

fn on_inconclusive() -> impl TypedValueParser<Value = OnInconclusive> {
    choice([
        (PossibleValue::new("hold").help("Stop the run with exit code 11"), OnInconclusive::Hold),
        (PossibleValue::new("rollback").help("Roll back without denying the revision"), OnInconclusive::Rollback),
        (PossibleValue::new("continue").help("Continue as if the analysis had passed"), OnInconclusive::Continue),
    ])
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

fn parse_promql(text: &str) -> Result<PromqlCheck, String> {
    let expected_syntax = "expected NAME>VALUE=QUERY or NAME<VALUE=QUERY, such as 'errors>0.01=sum(rate(…[$window]))'";
    let operator_index = text.find(['<', '>']).ok_or(expected_syntax)?;
    let (name, rest) = (&text[..operator_index], &text[operator_index + 1..]);
    let (threshold, query) = rest.split_once('=').ok_or(expected_syntax)?;
    if name.is_empty() || query.trim().is_empty() {
        return Err(expected_syntax.to_owned());
    }
    let threshold = threshold.trim().parse::<Decimal>().map_err(|error| error.to_string())?;
    let above = text[operator_index..].starts_with('>').then_some(threshold);
    let below = above.is_none().then_some(threshold);
    Ok(PromqlCheck { name: name.trim().to_owned(), query: query.trim().to_owned(), above, below })
}

impl AnalysisFlags {
    /// `None` if no flag was given.
    pub fn patch(&self) -> Option<AnalysisPatch> {
        let mut evaluators = self.analyze.clone();
        let has_promql = !self.promql.is_empty();
        // `--promql` implies the promql evaluator.
        if has_promql && !evaluators.iter().flatten().any(|selected| selected.name == "promql") {
            evaluators.get_or_insert_default().push(EvaluatorSpec { name: "promql".to_owned(), threshold: None });
        }
        let patch = AnalysisPatch {
            evaluators,
            lookback: self.lookback,
            collection_lag: self.collection_lag,
            threshold: self.threshold,
            margin: self.margin,
            aggregation: self.aggregation,
            percent: self.percent,
            control: self.control,
            looks: self.looks,
            on_inconclusive: self.on_inconclusive,
            analysis_timeout: self.analysis_timeout,
            promql: has_promql.then(|| self.promql.clone()),
            prometheus: self.prometheus.source(),
        };
        (patch != AnalysisPatch::default()).then_some(patch)
    }
}

impl PrometheusFlags {
    /// `None` if no flag was given.
    pub fn source(&self) -> Option<PrometheusSource> {
        let source = PrometheusSource {
            url: self.prometheus_url.clone(),
            service: self.prometheus_service.clone(),
            via: self.prometheus_via.unwrap_or_default(),
            path_prefix: self.prometheus_path.clone().unwrap_or_default(),
            bearer_token_file: self.prometheus_token_file.clone(),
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
        };
        (source != PrometheusSource::default()).then_some(source)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn promql_flags_parse_into_name_threshold_and_query() {
        let check = parse_promql("errors>0.01=sum(rate(x{a=\"b\"}[$window]))").unwrap();
        assert_eq!((check.name.as_str(), check.above, check.below), ("errors", Some(Decimal::percent(1)), None));
        assert_eq!(check.query, "sum(rate(x{a=\"b\"}[$window]))");
        let check = parse_promql("hits<0.9=q").unwrap();
        assert_eq!((check.above, check.below), (None, Some(Decimal::percent(90))));
        for bad in ["", "errors", "errors>1", "errors>x=q", ">1=q", "errors>1= "] {
            assert!(parse_promql(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn promql_implies_its_evaluator_and_no_flags_give_no_patch() {
        assert_eq!(AnalysisFlags::default().patch(), None);
        let flags = AnalysisFlags { promql: vec![parse_promql("e>1=q").unwrap()], ..AnalysisFlags::default() };
        let patch = flags.patch().unwrap();
        assert_eq!(patch.evaluators.unwrap()[0].name, "promql");
    }
}
