//! The global flags: kubectl's connection flags and the output flags. Parsing only, with no I/O.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use clap::builder::{OsStringValueParser, PossibleValue, PossibleValuesParser, Resettable, Str, TypedValueParser};
use clap::{ArgAction, Args, ValueHint};
use clap_complete::ArgValueCandidates;

use super::candidates;
use crate::cli::environment::working_directory;
use crate::cluster::FIELD_MANAGER;
use crate::cluster::client::connection::{ConnectOptions, Impersonation};
use crate::core::base::url::without_credentials;
use crate::core::model::suggestion::BranchArgs;
use crate::render::connection_flags::{ConnectionFlags, INSECURE_SKIP_TLS_VERIFY};
use crate::render::term::mode::{ColorFlag, ProgressFlag};
use crate::repository::git::is_in_work_tree;

/// Resets the help heading, which clap otherwise carries over, so that common flags appear under "Options".
pub(crate) const DEFAULT_HEADING: Resettable<Str> = Resettable::Reset;
/// Sorts global flags after a command's own.
const GLOBAL_DISPLAY_ORDER: usize = 100;

// kubectl's connection flags, accepted before or after the subcommand. `-h` shows only --namespace. This is not a doc
// comment, because clap would use it as the help text of the command that flattens it.
#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "Connection options")]
pub struct KubeFlags {
    /// Not a flag: set after parsing, for commands that must write nothing.
    #[arg(skip)]
    pub is_read_only: bool,
    /// The command has `-A`.
    #[arg(skip)]
    pub is_for_all_namespaces: bool,
    /// How it reads its branch.
    #[arg(skip)]
    pub branch_args: BranchArgs,
    /// Path to the kubeconfig file to use for CLI requests
    #[arg(long, global = true, hide_short_help = true, value_name = "FILE", value_hint = ValueHint::FilePath, value_parser = path_or_empty())]
    pub kubeconfig: Option<PathBuf>,
    /// The name of the kubeconfig context to use
    #[arg(long, global = true, hide_short_help = true, value_name = "NAME", add = ArgValueCandidates::new(candidates::contexts))]
    pub context: Option<String>,
    /// The name of the kubeconfig cluster to use
    #[arg(long, global = true, hide_short_help = true, value_name = "NAME", add = ArgValueCandidates::new(candidates::clusters))]
    pub cluster: Option<String>,
    /// The name of the kubeconfig user to use
    #[arg(long, global = true, hide_short_help = true, value_name = "NAME", add = ArgValueCandidates::new(candidates::users))]
    pub user: Option<String>,
    /// The namespace, if not that of the context
    #[arg(short, long, global = true, display_order = GLOBAL_DISPLAY_ORDER, help_heading = DEFAULT_HEADING, value_name = "NAME", add = ArgValueCandidates::new(candidates::namespaces))]
    pub namespace: Option<String>,
    /// The address and port of the Kubernetes API server
    #[arg(short, long, global = true, hide_short_help = true, value_name = "URL")]
    pub server: Option<String>,
    /// Bearer token for authentication to the API server (other users of this machine can see it in the process list)
    #[arg(long, global = true, hide_short_help = true, value_name = "TOKEN")]
    pub token: Option<Token>,
    /// Path to a cert file for the certificate authority
    #[arg(long, global = true, hide_short_help = true, value_name = "FILE", value_hint = ValueHint::FilePath, value_parser = path_or_empty())]
    pub certificate_authority: Option<PathBuf>,
    /// Path to a client certificate file for TLS
    #[arg(long, global = true, hide_short_help = true, value_name = "FILE", value_hint = ValueHint::FilePath, value_parser = path_or_empty())]
    pub client_certificate: Option<PathBuf>,
    /// Path to a client key file for TLS
    #[arg(long, global = true, hide_short_help = true, value_name = "FILE", value_hint = ValueHint::FilePath, value_parser = path_or_empty())]
    pub client_key: Option<PathBuf>,
    /// If true, the server's certificate will not be checked for validity. This will make your HTTPS connections
    /// insecure
    #[arg(long, global = true, hide_short_help = true, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = go_boolean())]
    pub insecure_skip_tls_verify: Option<bool>,
    /// Server name to use for server certificate validation. If it is not provided, the hostname used to contact the
    /// server is used
    #[arg(long, global = true, hide_short_help = true, value_name = "NAME")]
    pub tls_server_name: Option<String>,
    /// Username to impersonate for the operation. User could be a regular user or a service account in a namespace
    #[arg(long = "as", global = true, hide_short_help = true, value_name = "USER")]
    pub as_user: Option<String>,
    /// Group to impersonate for the operation, this flag can be repeated to specify multiple groups
    #[arg(long = "as-group", global = true, hide_short_help = true, value_name = "GROUP", action = ArgAction::Append)]
    pub as_groups: Vec<String>,
    /// UID to impersonate for the operation
    #[arg(long, global = true, hide_short_help = true, value_name = "UID")]
    pub as_uid: Option<String>,
    /// User extras to impersonate for the operation, this flag can be repeated to specify multiple values for the
    /// same key
    #[arg(long = "as-user-extra", global = true, hide_short_help = true, value_name = "KEY=VALUE", value_parser = user_extra)]
    pub as_user_extras: Vec<(String, String)>,
    /// The length of time to wait before giving up on a single server request. Non-zero values should contain a
    /// corresponding time unit (e.g. 1s, 2m, 3h). A value of zero means don't timeout requests
    #[arg(long, global = true, hide_short_help = true, value_name = "DURATION", default_value = "30s")]
    pub request_timeout: RequestTimeout,
    /// If true, opt-out of response compression for all requests to the server
    #[arg(long, global = true, hide_short_help = true, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = go_boolean())]
    pub disable_compression: Option<bool>,
    /// Name of the manager used to track field ownership. By default, writes to workloads use `kapr`
    #[arg(long, global = true, hide_short_help = true, value_name = "NAME", default_value = FIELD_MANAGER)]
    pub field_manager: String,
}

/// clap's own parser refuses `--kubeconfig="$UNSET"`, which kubectl accepts.
fn path_or_empty() -> impl TypedValueParser<Value = PathBuf> {
    OsStringValueParser::new().map(PathBuf::from)
}

/// The spellings of Go's `strconv.ParseBool`.
fn go_boolean() -> impl TypedValueParser<Value = bool> {
    let values = [
        PossibleValue::new("true").aliases(["1", "t", "T", "True", "TRUE"]),
        PossibleValue::new("false").aliases(["0", "f", "F", "False", "FALSE"]),
    ];
    PossibleValuesParser::new(values).map(|text| text.starts_with(['1', 't', 'T']))
}

impl KubeFlags {
    /// Converts the flags. As in kubectl, an empty string counts as unset.
    pub fn connect_options(&self) -> ConnectOptions {
        let text = |value: &Option<String>| value.clone().filter(|text| !text.is_empty());
        let path = |value: &Option<PathBuf>| value.clone().filter(|path| !path.as_os_str().is_empty());
        ConnectOptions {
            kubeconfig: path(&self.kubeconfig),
            context: text(&self.context),
            cluster: text(&self.cluster),
            user: text(&self.user),
            namespace: text(&self.namespace),
            server: text(&self.server),
            token: self.token.as_ref().map(|token| token.0.clone()).filter(|token| !token.is_empty()),
            certificate_authority: path(&self.certificate_authority),
            client_certificate: path(&self.client_certificate),
            client_key: path(&self.client_key),
            insecure_skip_tls_verify: self.insecure_skip_tls_verify,
            tls_server_name: text(&self.tls_server_name),
            impersonate: Impersonation {
                user: text(&self.as_user),
                groups: self.as_groups.clone(),
                uid: text(&self.as_uid),
                extras: self.as_user_extras.clone(),
            },
            request_timeout: self.request_timeout.0,
            disable_compression: self.disable_compression,
        }
    }

    /// The flags to repeat in suggested commands: those that select the cluster and the user, without credentials in
    /// the server's URL. The token becomes a placeholder: without one, the pasted command would send the kubeconfig's
    /// credentials to `--server`.
    pub(crate) fn connection_flags(&self) -> ConnectionFlags {
        let options = self.connect_options();
        let path = |path: Option<PathBuf>| path.map(|path| path.to_string_lossy().into_owned());
        let Impersonation { user, groups, uid, extras } = options.impersonate;
        let single_valued = [
            ("--kubeconfig", path(options.kubeconfig)),
            ("--cluster", options.cluster),
            ("--user", options.user),
            ("--server", options.server.as_deref().map(without_credentials)),
            ("--token", options.token.map(|_| "TOKEN".to_owned())),
            ("--certificate-authority", path(options.certificate_authority)),
            ("--client-certificate", path(options.client_certificate)),
            ("--client-key", path(options.client_key)),
            (INSECURE_SKIP_TLS_VERIFY, options.insecure_skip_tls_verify.map(|is_set| is_set.to_string())),
            ("--tls-server-name", options.tls_server_name),
            ("--as", user),
            ("--as-uid", uid),
        ];
        let mut flags = single_valued.into_iter().filter_map(|(flag, value)| Some((flag, value?))).collect::<Vec<_>>();
        flags.extend(groups.into_iter().map(|group| ("--as-group", group)));
        flags.extend(extras.into_iter().map(|(key, value)| ("--as-user-extra", format!("{key}={value}"))));
        ConnectionFlags::new(options.context, flags)
            .in_namespace(self.namespace.clone())
            .with_branch(BranchArgs { all_namespaces: self.is_for_all_namespaces, ..self.branch_args.clone() })
            .lacking_repository(!is_in_work_tree(&working_directory()))
            .omitting(super::prometheus::flags_of_variables())
    }
}

// The output flags, accepted before or after the subcommand.
#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "Output options")]
pub struct OutputFlags {
    /// Output format. One of: (table, wide, json, yaml, name, jsonpath=TEMPLATE)
    #[arg(short, long, global = true, display_order = GLOBAL_DISPLAY_ORDER, help_heading = DEFAULT_HEADING, hide_default_value = true, value_name = "FORMAT", default_value = "table")]
    pub output: OutputFormat,
    /// Omit the header row of lists
    #[arg(long, global = true, hide_short_help = true)]
    pub no_headers: bool,
    /// When to use colours
    #[arg(long, global = true, hide_short_help = true, value_name = "WHEN", value_parser = choice(ColorFlag::ALL), default_value = "auto")]
    pub color: ColorFlag,
    /// How to show progress on stderr
    #[arg(long, global = true, hide_short_help = true, value_name = "MODE", value_parser = choice(ProgressFlag::ALL), default_value = "auto")]
    pub progress: ProgressFlag,
    /// Number for the log level verbosity: -v, -vv or -v N; 6 and above logs each request
    #[arg(
        short = 'v',
        long = "v",
        global = true,
        hide_short_help = true,
        value_name = "N",
        action = ArgAction::Append,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "1"
    )]
    pub verbosity: Vec<u8>,
}

impl OutputFlags {
    /// Applies `--no-headers` to a rendered table.
    pub(crate) fn apply_no_headers(&self, table: String) -> String {
        if self.no_headers { table.split_inclusive('\n').skip(1).collect() } else { table }
    }

    /// The verbosity: `-v` counts 1, `-vv` 2, `-v=6` 6.
    pub(crate) fn verbosity_level(&self) -> u8 {
        self.verbosity.iter().fold(0, |sum, each| sum.saturating_add(*each))
    }
}

/// A parser that maps each possible value to a `T`.
pub(crate) fn choice<T: Copy + Send + Sync + 'static>(
    choices: impl IntoIterator<Item = (impl Into<PossibleValue>, T)>,
) -> impl TypedValueParser<Value = T> {
    let choices = choices.into_iter().map(|(name, value)| (name.into(), value)).collect::<Vec<(PossibleValue, T)>>();
    PossibleValuesParser::new(choices.iter().map(|(possible, _)| possible.clone())).map(move |given| {
        // clap has already rejected a wrong case, unless the argument allows it.
        let ignore_case = true;
        let matching = choices.iter().find(|(possible, _)| possible.matches(&given, ignore_case));
        matching.expect("clap accepts only the listed values").1
    })
}

/// The `jsonpath` format as shown in help and errors.
pub(crate) const JSONPATH: &str = "jsonpath=TEMPLATE";

/// The value of `-o`. Each command rejects unsupported formats with `OutputFormat::expect_one_of`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum OutputFormat {
    #[default]
    Table,
    Wide,
    Json,
    Yaml,
    Name,
    /// The template after `jsonpath=`.
    JsonPath(String),
    /// Only `report` supports it.
    Html,
    Markdown,
    Csv,
}

/// kubectl's own formats.
const COMMON_FORMATS: [&str; 6] = ["table", "wide", "json", "yaml", "name", JSONPATH];

impl OutputFormat {
    /// The name used in messages.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Table => "table",
            Self::Wide => "wide",
            Self::Json => "json",
            Self::Yaml => "yaml",
            Self::Name => "name",
            Self::JsonPath(_) => JSONPATH,
            Self::Html => "html",
            Self::Markdown => "markdown",
            Self::Csv => "csv",
        }
    }

    /// Rejects the formats that only `report`, `plan` or `recommend` support.
    pub(crate) fn expect_common(&self) -> Result<(), String> {
        self.expect_one_of(&COMMON_FORMATS)
    }

    /// Rejects an unsupported format with kubectl's error message.
    pub(crate) fn expect_one_of(&self, allowed: &[&str]) -> Result<(), String> {
        if allowed.contains(&self.name()) { Ok(()) } else { Err(unknown_format(self.name(), allowed)) }
    }
}

fn unknown_format(given: &str, allowed: &[&str]) -> String {
    let allowed = allowed.join(",");
    format!("unable to match a printer suitable for the output format \"{given}\", allowed formats are: {allowed}")
}

impl FromStr for OutputFormat {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "table" | "" => Ok(Self::Table),
            "wide" => Ok(Self::Wide),
            "json" => Ok(Self::Json),
            "yaml" => Ok(Self::Yaml),
            "name" => Ok(Self::Name),
            "html" => Ok(Self::Html),
            "markdown" => Ok(Self::Markdown),
            "csv" => Ok(Self::Csv),
            other => match other.strip_prefix("jsonpath=") {
                Some(template) => Ok(Self::JsonPath(template.to_owned())),
                None => Err(unknown_format(other, &COMMON_FORMATS)),
            },
        }
    }
}

/// A bearer token; `Debug` never shows it.
#[derive(Clone)]
pub struct Token(String);

impl From<String> for Token {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(…)")
    }
}

/// One `--as-user-extra KEY=VALUE`.
fn user_extra(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err("expected KEY=VALUE".to_owned()),
    }
}

/// `--request-timeout`: `None` means no timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestTimeout(pub Option<Duration>);

impl Default for RequestTimeout {
    fn default() -> Self {
        Self(Some(ConnectOptions::DEFAULT_REQUEST_TIMEOUT))
    }
}

impl FromStr for RequestTimeout {
    type Err = String;

    /// Parses a Go duration or, as kubectl does, whole seconds. Zero means no timeout.
    fn from_str(text: &str) -> Result<Self, String> {
        let duration = match text.parse::<u64>() {
            Ok(seconds) => Duration::from_secs(seconds),
            Err(_) => humantime::parse_duration(text)
                .map_err(|_| "expected a duration with a unit, such as 10s, 2m or 1h (0 means no timeout)")?,
        };
        let duration = crate::core::record::run::policy::within_a_year(duration)?;
        Ok(Self(Some(duration).filter(|duration| !duration.is_zero())))
    }
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, Parser, Subcommand};
    use rstest::rstest;

    use super::*;
    use crate::core::model::suggestion::Suggestion;

    #[derive(Parser, Debug)]
    struct Cli {
        #[command(flatten)]
        kube: KubeFlags,
        #[command(flatten)]
        output: OutputFlags,
        #[command(subcommand)]
        verb: Verb,
    }

    #[derive(Subcommand, Debug)]
    enum Verb {
        Rollout { workload: String },
    }

    fn parse(line: &str) -> Result<Cli, clap::Error> {
        Cli::try_parse_from(std::iter::once("kapr").chain(line.split_whitespace()))
    }

    #[test]
    fn the_flag_definitions_are_valid() {
        Cli::command().debug_assert();
    }

    #[rstest]
    #[case::before("-n shop --context c -s https://a:1 rollout deploy/web")]
    #[case::after("rollout deploy/web -n shop --context c -s https://a:1")]
    #[case::around("-n shop rollout --context=c deploy/web --server=https://a:1")]
    fn flags_work_before_and_after_the_subcommand(#[case] line: &str) {
        let options = parse(line).unwrap().kube.connect_options();
        assert_eq!(options.namespace.as_deref(), Some("shop"));
        assert_eq!(options.context.as_deref(), Some("c"));
        assert_eq!(options.server.as_deref(), Some("https://a:1"));
    }

    #[rstest]
    #[case("rollout x", 0)]
    #[case("-v rollout x", 1)]
    #[case("rollout -vv x", 2)]
    #[case("rollout x -vvv", 3)]
    #[case("-v=6 rollout x", 6)]
    #[case("rollout x --v=6", 6)]
    #[case("rollout x --v", 1)]
    fn verbosity(#[case] line: &str, #[case] level: u8) {
        assert_eq!(parse(line).unwrap().output.verbosity_level(), level);
    }

    #[rstest]
    #[case("0", None)]
    #[case("0s", None)]
    #[case("45", Some(45_000))]
    #[case("1s", Some(1000))]
    #[case("1m30s", Some(90_000))]
    #[case("500ms", Some(500))]
    fn request_timeouts(#[case] text: &str, #[case] milliseconds: Option<u64>) {
        let parsed: RequestTimeout = text.parse().unwrap();
        assert_eq!(parsed.0, milliseconds.map(Duration::from_millis));
    }

    #[test]
    fn an_invalid_request_timeout_shows_the_expected_syntax() {
        let error = parse("rollout x --request-timeout=soon").unwrap_err().to_string();
        assert!(error.contains("expected a duration with a unit"), "{error}");
    }

    #[rstest]
    #[case("rollout x", None)]
    #[case("rollout x --insecure-skip-tls-verify", Some(true))]
    #[case("--insecure-skip-tls-verify=false rollout x", Some(false))]
    fn booleans_take_kubectls_forms(#[case] line: &str, #[case] value: Option<bool>) {
        assert_eq!(parse(line).unwrap().kube.insecure_skip_tls_verify, value);
    }

    #[test]
    fn impersonation_flags_can_be_repeated() {
        let line = "--as bob --as-group a rollout x --as-uid 7";
        let options = parse(line).unwrap().kube.connect_options();
        assert_eq!(options.impersonate.user.as_deref(), Some("bob"));
        assert_eq!(options.impersonate.groups, ["a"]);
        assert_eq!(options.impersonate.uid.as_deref(), Some("7"));
        let line = "rollout x --as-group=a --as-group=b --as-user-extra k=v --as-user-extra k=w=x";
        let options = parse(line).unwrap().kube.connect_options();
        assert_eq!(options.impersonate.groups, ["a", "b"]);
        let pair = |key: &str, value: &str| (key.to_owned(), value.to_owned());
        assert_eq!(options.impersonate.extras, [pair("k", "v"), pair("k", "w=x")]);
        assert!(parse("rollout x --as-user-extra novalue").is_err());
    }

    #[test]
    fn an_unknown_output_lists_the_allowed_ones() {
        let error = parse("rollout x -o xml").unwrap_err().to_string();
        assert!(error.contains("allowed formats are: table,wide,json,yaml,name,jsonpath=TEMPLATE"), "{error}");
        assert_eq!(parse("rollout x -ojson").unwrap().output.output, OutputFormat::Json);
        assert_eq!(
            parse("rollout x -o jsonpath={.kind}").unwrap().output.output,
            OutputFormat::JsonPath("{.kind}".to_owned())
        );
        assert!(OutputFormat::Name.expect_one_of(&["table", "json"]).is_err());
    }

    #[test]
    fn a_token_is_not_in_debug_output() {
        let cli = parse("rollout x --token s3cret").unwrap();
        assert!(!format!("{cli:?} {:?}", cli.kube.connect_options()).contains("s3cret"));
        assert_eq!(cli.kube.connect_options().token.as_deref(), Some("s3cret"));
    }

    #[test]
    fn suggested_commands_repeat_no_secret() {
        let line =
            "rollout x --token s3cret -s https://ann:s3cret@api/?key=s3cret --as bob --as-group a --user= -n shop";
        let flags = parse(line).unwrap().kube.connection_flags();
        assert_eq!(
            flags.show(Suggestion::kubectl("get").operand("pods")),
            "kubectl get --server https://api/ --token TOKEN --as bob --as-group a pods"
        );
    }

    #[test]
    fn defaults() {
        let cli = parse("rollout x").unwrap();
        assert_eq!(cli.kube.request_timeout.0, Some(Duration::from_secs(30)));
        assert_eq!(cli.kube.field_manager, "kubectl-kapr");
        assert_eq!(cli.output.output, OutputFormat::Table);
    }
}
