//! `kubectl kapr check`: read-only checks of a rollout's prerequisites.

mod grant;
mod metrics;
mod permissions;

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use clap::builder::{PossibleValue, TypedValueParser};
use jiff::SignedDuration;
use serde::Serialize;
use serde_json::json;

use self::grant::Grants;
use self::metrics::metrics_group;
use self::permissions::{AccessReviews, Scope, feature_name, namespace_check};
use crate::cli::args::global::{KubeFlags, OutputFlags, choice};
use crate::cli::args::prometheus::PrometheusFlags;
use crate::cli::environment;
use crate::cli::session::Session;
use crate::cli::ui::printer::document;
use crate::cli::ui::progress;
use crate::cli::ui::streams::{stdout_columns, write_stderr};
use crate::cluster::client::connection::{Connection, Invocation};
use crate::cluster::client::middleware::{Hook, Hooks};
use crate::cluster::discovery::{ServerVersion, server_version, serves_resize};
use crate::cluster::errors::OperationError;
use crate::cluster::rbac::RbacFeature;
use crate::core::base::exit::Exit;
use crate::core::model::suggestion::{Hint, Suggestion, hint};
use crate::core::record::persist::supports_policies;
use crate::error::{CommandError, CommandResult};
use crate::render::connection_flags::ConnectionFlags;
use crate::render::term::mode::Mode;
use crate::render::term::style::Line;
use crate::render::term::text::{sanitize, wrap_hanging};

/// Check that the cluster, your permissions and this machine are ready for a rollout
///
/// Changes nothing. ✖ blocks a rollout; ‼ makes it less safe or disables a feature. Exits with 7 if there is a ✖,
/// otherwise 0.
#[derive(Args, Clone, Debug, Default)]
pub struct CheckArgs {
    /// Print only the RBAC manifests that grant the permissions a feature is missing
    ///
    /// The plain flag prints Roles for a rollout, and for the Service of Prometheus. With cluster, it prints the optional
    /// reads of all namespaces.
    #[arg(long, value_name = "FEATURE", value_parser = grant_parser(), num_args = 0..=1, require_equals = true, default_missing_value = "rollout")]
    pub grant: Option<RbacFeature>,
    /// Check the permissions in all namespaces, as needed to run other commands with -A
    #[arg(short = 'A', long)]
    pub all_namespaces: bool,
    #[command(flatten)]
    pub prometheus: PrometheusFlags,
}

/// The values of `--grant`.
fn grant_parser() -> impl TypedValueParser<Value = RbacFeature> {
    use RbacFeature::{Adopt, Cluster, Evict, Persist, ReadOwners, Rollout, Surge, VerifyStartup};
    choice(
        [Rollout, Cluster, Evict, Surge, Persist, Adopt, VerifyStartup, ReadOwners]
            .map(|feature| (PossibleValue::new(feature_name(feature)), feature)),
    )
}

/// The result of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Status {
    Pass,
    /// A rollout works, with limitations.
    Warn,
    /// A rollout would be refused.
    Fail,
}

impl Status {
    fn mark(self) -> &'static str {
        match self {
            Self::Pass => "✔",
            Self::Warn => "‼",
            Self::Fail => "✖",
        }
    }
}

/// One line of the report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Check {
    /// A stable ID for scripts and documentation.
    pub id: String,
    pub status: Status,
    pub text: String,
    /// The next step. Always set unless the check passed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hint: Option<Hint>,
}

impl Check {
    pub(crate) fn pass(id: impl Into<String>, text: impl Into<String>) -> Self {
        Self { id: id.into(), status: Status::Pass, text: text.into(), hint: None }
    }

    pub(crate) fn warn(id: impl Into<String>, text: impl Into<String>, hint: impl Into<Hint>) -> Self {
        Self { id: id.into(), status: Status::Warn, text: text.into(), hint: Some(hint.into()) }
    }

    pub(crate) fn fail(id: impl Into<String>, text: impl Into<String>, hint: impl Into<Hint>) -> Self {
        Self { id: id.into(), status: Status::Fail, text: text.into(), hint: Some(hint.into()) }
    }
}

/// A section of the report.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Group {
    pub name: &'static str,
    pub checks: Vec<Check>,
}

/// The results of all checks.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Report {
    pub kind: &'static str,
    pub success: bool,
    /// The exit code of the command.
    pub exit_code: u8,
    pub groups: Vec<Group>,
    /// RBAC manifests for the permissions that a rollout is missing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grant: Option<String>,
}

impl Report {
    fn new(groups: Vec<Group>, grant: Option<String>) -> Self {
        let success = !groups.iter().flat_map(|group| &group.checks).any(|check| check.status == Status::Fail);
        Self { kind: "Check", success, exit_code: exit_for(success).code(), groups, grant }
    }
}

fn exit_for(success: bool) -> Exit {
    if success { Exit::Done } else { Exit::Refused }
}

/// Runs the checks and prints the report.
pub(crate) async fn run(
    args: &CheckArgs,
    kube: &KubeFlags,
    output: &OutputFlags,
    out: &mut dyn Write,
) -> CommandResult {
    let mode = Session::mode_of(output);
    // Clear the progress line, because a credential plugin may prompt on the terminal.
    let on_credential_plugin: Hook<bool> = Arc::new(|_| progress::clear());
    let failures = environment::Scope::current().failures.clone();
    let hooks = Hooks { plugin: Some(on_credential_plugin), failures, ..Hooks::default() };
    let invocation = Invocation { command: "kubectl kapr check".to_owned(), hooks, ..Invocation::default() };
    let open = Connection::open(kube.connect_options(), environment::for_connections(), invocation);
    let connection = progress::during(mode, "connecting", None, open).await?;
    let scope = if args.all_namespaces { Scope::Cluster } else { Scope::Namespace(&connection.namespace) };
    let grants = Grants { connection: &connection, scope, prometheus: &args.prometheus };
    if let Some(feature) = args.grant {
        return print_grant(grants, feature, mode, &kube.connection_flags(), out).await;
    }
    let metrics =
        progress::during(mode, "checking Prometheus", None, metrics_group(&connection, &args.prometheus)).await;
    let report = progress::during(mode, "checking the cluster", None, build_report(grants, metrics)).await;
    if let Some(text) = document(&output.output, || json!(report))? {
        out.write_all(text.as_bytes())?;
    } else {
        write_table(&report, &grants.command(), &kube.connection_flags(), stdout_columns(), out)?;
    }
    Ok(exit_for(report.success))
}

async fn print_grant(
    grants: Grants<'_>,
    feature: RbacFeature,
    mode: Mode,
    flags: &ConnectionFlags,
    out: &mut dyn Write,
) -> CommandResult {
    let scope = grants.scope;
    let (manifests, exit) =
        progress::during(mode, "checking permissions", None, review_feature(grants, feature)).await?;
    if let Some(manifests) = manifests {
        out.write_all(manifests.as_bytes())?;
    } else {
        let name = feature_name(feature);
        write_stderr(&format!("No permissions are missing for {name} in {}.\n", sanitize(&scope.to_string())));
        if exit != Exit::Done {
            write_stderr(&format!("Another check failed; {}.\n", flags.show(details_hint(scope))));
        }
    }
    Ok(exit)
}

fn details_hint(scope: Scope<'_>) -> Hint {
    hint!["run `", scope.check_command(), "` for details"]
}

/// The RBAC manifests for the permissions that `feature` is missing, and the exit code of a full `check`. The metrics
/// and machine checks are skipped: they only warn, so they cannot change the exit code.
async fn review_feature(grants: Grants<'_>, feature: RbacFeature) -> CommandResult<(Option<String>, Exit)> {
    let Grants { connection, scope, .. } = grants;
    let unknown = |reason: &str| {
        CommandError::refused(format!("cannot determine the missing permissions: {reason}")).hint(details_hint(scope))
    };
    let (server, version) = server_group(connection, scope).await;
    let Some(version) = version else { return Err(unknown("the API server is not reachable")) };
    let reviews = AccessReviews::run(connection, scope, supports_policies(version.minor)).await;
    let manifests = grants.manifests(&reviews, feature).await.map_err(|reason| unknown(&reason))?;
    Ok((manifests, exit_for(Report::new(vec![server, reviews.group(scope)], None).success)))
}

/// Checks the cluster, the permissions and this machine. Includes `metrics` only if the API server is reachable.
async fn build_report(grants: Grants<'_>, metrics: Group) -> Report {
    let Grants { connection, scope, .. } = grants;
    let (server, version) = server_group(connection, scope).await;
    let Some(version) = version else { return Report::new(vec![server, machine_group(connection)], None) };
    let reviews = AccessReviews::run(connection, scope, supports_policies(version.minor)).await;
    let groups = vec![server, reviews.group(scope), metrics, machine_group(connection)];
    // A failed review is already a warning in the permissions group.
    Report::new(groups, grants.manifests(&reviews, RbacFeature::Rollout).await.unwrap_or_default())
}

/// Checks the API server. Also returns its version if it is reachable.
async fn server_group(connection: &Connection, scope: Scope<'_>) -> (Group, Option<ServerVersion>) {
    let group = |checks| Group { name: "cluster", checks };
    let version = match server_version(&connection.read).await {
        Ok(version) => version,
        Err(failure) => {
            let hint = hint![
                "check the context and the network, and that you are logged in: ",
                Suggestion::kubectl("cluster-info")
            ];
            return (group(vec![Check::fail("server-reachable", failure.to_string(), hint)]), None);
        }
    };
    let mut checks = vec![Check::pass("server-reachable", connection_summary(connection))];
    let text = format!("server version {version}");
    checks.push(if version.supports_resize() {
        Check::pass("server-version", text)
    } else {
        Check::fail("server-version", text, "resizing running pods needs Kubernetes 1.33 or newer")
    });
    if let Scope::Namespace(_) = scope {
        checks.extend(namespace_check(connection).await);
    }
    checks.push(resize_check(serves_resize(&connection.read).await));
    if !supports_policies(version.minor) {
        let text = "persisting with admission policies needs Kubernetes 1.36 or newer";
        checks.push(Check::warn(
            "server-persistence",
            text,
            "--persist=adopt, `adopt` and `commit` work on this version",
        ));
    }
    (group(checks), Some(version))
}

fn connection_summary(connection: &Connection) -> String {
    let context = connection.context.as_ref().map_or_default(|name| format!("context {name}, "));
    format!("{context}server {}, namespace {}, user {}", connection.server_url, connection.namespace, connection.user)
}

fn resize_check(served: Result<bool, OperationError>) -> Check {
    const ID: &str = "resize-served";
    match served {
        Ok(true) => Check::pass(ID, "the server supports pods/resize"),
        Ok(false) => Check::fail(
            ID,
            "the server does not support pods/resize",
            "the feature gate InPlacePodVerticalScaling must be on in the API server and on the nodes",
        ),
        Err(failure) => Check::warn(
            ID,
            failure.to_string(),
            "API discovery failed, so pods/resize support is unknown until the first resize",
        ),
    }
}

/// The largest clock skew that passes. A larger one noticeably shifts lookback windows and settle times, which are
/// tens of seconds.
const TOLERATED_SKEW: SignedDuration = SignedDuration::from_secs(5);

fn machine_group(connection: &Connection) -> Group {
    let mut checks = Vec::from_iter(connection.clock_skew().map(skew_check));
    let path = environment::current().variable("PATH").unwrap_or_default();
    checks.push(shadow_check(&shadowing_plugins(std::env::split_paths(&path))));
    Group { name: "this machine", checks }
}

/// `skew` is positive if the server's clock is ahead of this machine's.
fn skew_check(skew: SignedDuration) -> Check {
    const ID: &str = "clock-skew";
    let seconds = skew.abs().as_secs();
    if skew.abs() <= TOLERATED_SKEW {
        return Check::pass(ID, "the clocks of this machine and the server agree");
    }
    let side = if skew.is_negative() { "ahead of" } else { "behind" };
    let text = format!("the clock of this machine is {seconds} s {side} the server's");
    Check::warn(ID, text, "synchronize it (NTP); until then kapr adds the skew to every settle time")
}

/// Finds plugins that shadow a subcommand: for `kubectl kapr rollout`, kubectl tries `kubectl-kapr-rollout` first.
fn shadowing_plugins(path: impl Iterator<Item = PathBuf>) -> BTreeSet<PathBuf> {
    let entries = path.filter_map(|directory| std::fs::read_dir(directory).ok()).flatten().flatten();
    let plugins = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with("kubectl-kapr-"));
    plugins.map(|entry| entry.path()).filter(|path| is_executable(path)).collect()
}

#[cfg(unix)]
fn is_executable(path: &Path) -> bool {
    use std::os::unix::fs::PermissionsExt as _;
    std::fs::metadata(path).is_ok_and(|meta| meta.is_file() && meta.permissions().mode() & 0o111 != 0)
}

#[cfg(not(unix))]
fn is_executable(path: &Path) -> bool {
    path.is_file()
}

fn shadow_check(plugins: &BTreeSet<PathBuf>) -> Check {
    const ID: &str = "plugin-shadowed";
    if plugins.is_empty() {
        return Check::pass(ID, "no other plugin shadows a kapr subcommand");
    }
    let files: Vec<String> = plugins.iter().map(|path| path.display().to_string()).collect();
    let text = format!("kubectl runs {} instead of the kapr subcommand of that name", files.join(", "));
    Check::warn(ID, text, "remove it from PATH, or put a flag first: kubectl kapr -n NAMESPACE ...")
}

fn write_table(
    report: &Report,
    grant_command: &Suggestion,
    flags: &ConnectionFlags,
    columns: usize,
    out: &mut dyn Write,
) -> io::Result<()> {
    for group in &report.groups {
        // The group is called "rights" in JSON, where names never change.
        let heading = if group.name == "rights" { "permissions" } else { group.name };
        writeln!(out, "{heading}\n{}", "-".repeat(heading.len()))?;
        for check in &group.checks {
            let result = format!("{} {}", check.status.mark(), sanitize(&check.text));
            writeln!(out, "{}", wrap_hanging(&result, columns))?;
            if let Some(hint) = &check.hint {
                let hint = Line::from("    ").then(flags.hint_line(hint.clone())).then(format!(" [{}]", check.id));
                writeln!(out, "{}", hint.wrap(columns, false))?;
            }
        }
        writeln!(out)?;
    }
    if let Some(grant) = &report.grant {
        let command = flags.show(grant_command.clone());
        writeln!(out, "An administrator can grant the missing permissions with these manifests (`{command}`):\n")?;
        for line in grant.lines() {
            writeln!(out, "{}", sanitize(line))?;
        }
        writeln!(out)?;
    }
    writeln!(out, "{}", verdict(report))
}

fn verdict(report: &Report) -> &'static str {
    let mut checks = report.groups.iter().flat_map(|group| &group.checks);
    if !report.success {
        "A rollout would be refused."
    } else if checks.any(permissions::is_missing_for_some_rollouts) {
        "A rollout would be allowed, unless it needs one of the missing permissions."
    } else {
        "A rollout would be allowed."
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(unix)]
    #[test]
    fn only_executables_with_our_prefix_shadow() {
        let dir = tempfile::tempdir().unwrap();
        let create_file = |name: &str, mode: u32| {
            use std::os::unix::fs::PermissionsExt as _;
            let path = dir.path().join(name);
            std::fs::write(&path, "").unwrap();
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
            path
        };
        create_file("kubectl-kapr", 0o755);
        create_file("kubectl-kapr-notes", 0o644);
        create_file("kubectl-other", 0o755);
        let shadow = create_file("kubectl-kapr-rollout", 0o755);
        let path = [dir.path().to_owned(), "/no/such/folder".into()];
        let plugins = shadowing_plugins(path.into_iter());
        assert_eq!(plugins, BTreeSet::from([shadow.clone()]));
        let check = shadow_check(&plugins);
        assert_eq!(check.status, Status::Warn);
        assert!(check.text.contains(&shadow.display().to_string()));
    }

    #[test]
    fn skew_is_reported_relative_to_the_server() {
        assert_eq!(skew_check(SignedDuration::from_secs(-2)).status, Status::Pass);
        let behind = skew_check(SignedDuration::from_secs(90));
        assert_eq!(behind.status, Status::Warn);
        assert_eq!(behind.text, "the clock of this machine is 90 s behind the server's");
        let ahead = skew_check(SignedDuration::from_secs(-90));
        assert_eq!(ahead.text, "the clock of this machine is 90 s ahead of the server's");
    }

    #[test]
    fn the_table_shows_each_hint_with_its_id() {
        let checks =
            vec![Check::pass("a", "fine"), Check::warn("b", "odd", "do this"), Check::fail("c", "bad", "do that")];
        let report = Report::new(vec![Group { name: "cluster", checks }], None);
        let mut out = Vec::new();
        write_table(&report, &Suggestion::kapr("check"), &ConnectionFlags::default(), 80, &mut out).unwrap();
        insta::assert_snapshot!(String::from_utf8(out).unwrap(), @r"
        cluster
        -------
        ✔ fine
        ‼ odd
            do this [b]
        ✖ bad
            do that [c]

        A rollout would be refused.
        ");
    }
}
