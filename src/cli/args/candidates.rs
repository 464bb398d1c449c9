//! Shell completion candidates from the kubeconfig and the cluster. Completion never writes, and any failure yields an
//! empty list.

use std::ffi::OsStr;
use std::time::Duration;

use clap::{Args as _, Command, FromArgMatches as _};
use clap_complete::CompletionCandidate;

use super::global::KubeFlags;
use super::workload::parse;
use crate::cli::environment;
use crate::cluster::client::connection::{ConnectOptions, Connection, Invocation};
use crate::cluster::client::environment::{Environment, PluginTerminal};
use crate::cluster::client::kubeconfig::entries::KubeconfigEntries;
use crate::cluster::client::kubeconfig::{self, MergedKubeconfig};
use crate::cluster::resources::names;
use crate::core::model::resources::ResourceKey;
use crate::core::model::workload::{WorkloadKind, WorkloadRef};

/// The names for `--context`.
pub(crate) fn contexts() -> Vec<CompletionCandidate> {
    from_kubeconfig(|loaded| loaded.contexts)
}

/// The names for `--cluster`.
pub(crate) fn clusters() -> Vec<CompletionCandidate> {
    from_kubeconfig(|loaded| loaded.clusters)
}

/// The names for `--user`.
pub(crate) fn users() -> Vec<CompletionCandidate> {
    from_kubeconfig(|loaded| loaded.users)
}

/// The names for `--namespace`.
pub(crate) fn namespaces() -> Vec<CompletionCandidate> {
    candidates(from_cluster(names::namespaces))
}

/// `deployment/web` and the like, for `TYPE/NAME`.
pub(crate) fn workloads(prefix: &OsStr) -> Vec<CompletionCandidate> {
    matching_prefix(from_cluster(names::workloads), &prefix.to_string_lossy())
}

/// Pods and workloads, for `evict`.
pub(crate) fn pods(prefix: &OsStr) -> Vec<CompletionCandidate> {
    let pods_and_workloads = async |connection: Connection| {
        let (mut pods, workloads) = tokio::join!(names::pods(connection.clone()), names::workloads(connection));
        pods.extend(workloads);
        pods
    };
    matching_prefix(from_cluster(pods_and_workloads), &prefix.to_string_lossy())
}

/// `app=`, then `app=requests.cpu=`, for `--set`.
pub(crate) fn set_values(prefix: &OsStr) -> Vec<CompletionCandidate> {
    let prefix = prefix.to_string_lossy();
    let containers = if prefix.contains('=') { Vec::new() } else { from_cluster(list_containers) };
    candidates(complete_set_value(&prefix, &containers))
}

/// The arguments that the user has typed. A completion request is `kubectl-kapr -- kubectl-kapr ARGS`.
fn typed_args(line: impl Iterator<Item = String>) -> impl Iterator<Item = String> {
    line.skip_while(|arg| arg != "--").skip(2)
}

/// The workload on the command line, as `TYPE/NAME` or `TYPE NAME`.
fn find_workload(args: &[String], namespace: &str) -> Option<WorkloadRef> {
    let parse_workload = |args: &[String]| parse(args, namespace).ok();
    args.windows(1).find_map(parse_workload).or_else(|| args.windows(2).find_map(parse_workload))
}

/// Completes a `--set` value: first a container, then each unused key.
fn complete_set_value(input: &str, containers: &[String]) -> Vec<String> {
    let keys = ResourceKey::ALL.map(ResourceKey::path);
    let begins_with_key = input.split('=').next().is_some_and(|key| keys.contains(&key));
    let container_end = if begins_with_key { None } else { input.find('=') };
    let start = input.rfind(',').or(container_end).map_or(0, |at| at + 1);
    let (finished, partial) = input.split_at(start);
    let unused_keys = keys.into_iter().filter(|key| !finished.contains(&format!("{key}=")) && key.starts_with(partial));
    let container_names =
        containers.iter().map(String::as_str).filter(|name| name.starts_with(partial)).collect::<Vec<_>>();
    let next = if container_names.is_empty() { unused_keys.collect() } else { container_names };
    next.into_iter().map(|next| format!("{finished}{next}=")).collect()
}

/// Filters names by the typed prefix. A typed alias is kept (`deploy/` completes to `deploy/web`), because shells
/// discard candidates with a different prefix.
fn matching_prefix(names: Vec<String>, prefix: &str) -> Vec<CompletionCandidate> {
    let typed_kind = prefix.split('/').next().unwrap_or_default();
    let is_alias_of = |full_kind: &str| match WorkloadKind::parse(typed_kind) {
        Some(kind) => kind.singular() == full_kind,
        None => full_kind == "pod" && ["po", "pods"].contains(&typed_kind),
    };
    // `deploy` without a slash may be the start of `deployment`.
    let is_still_typing = |full_kind: &str| full_kind.starts_with(typed_kind) && !prefix.contains('/');
    let with_typed_kind = |name: String| match name.split_once('/') {
        Some((kind, rest)) if is_alias_of(kind) && !is_still_typing(kind) => format!("{typed_kind}/{rest}"),
        _ => name,
    };
    candidates(names.into_iter().map(with_typed_kind).filter(|name| name.starts_with(prefix)).collect())
}

fn candidates(names: Vec<String>) -> Vec<CompletionCandidate> {
    names.into_iter().map(CompletionCandidate::new).collect()
}

fn from_kubeconfig(select: impl FnOnce(MergedKubeconfig) -> KubeconfigEntries) -> Vec<CompletionCandidate> {
    let loaded = kubeconfig::load(&connect_options_from(std::env::args()), &environment::for_connections());
    candidates(loaded.map_or_default(select).names().map(str::to_owned).collect())
}

/// Timeout for cluster lookups, during which the shell is blocked.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(900);

fn from_cluster<F: Future<Output = Vec<String>>>(query: impl FnOnce(Connection) -> F) -> Vec<String> {
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else { return Vec::new() };
    let lookup = async {
        let invocation = Invocation { command: "kubectl kapr completion".to_owned(), ..Invocation::default() };
        let environment = Environment { plugin_terminal: PluginTerminal::Silent, ..environment::for_connections() };
        match Connection::open(connect_options_from(std::env::args()), environment, invocation).await {
            Ok(connection) => query(connection).await,
            Err(_) => Vec::new(),
        }
    };
    let response = runtime.block_on(async { tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await });
    // Do not wait for a credential plugin that is still running.
    environment::shut_down(runtime);
    response.unwrap_or_default()
}

/// Parses the connection flags from a partial command line.
fn connect_options_from(line: impl Iterator<Item = String>) -> ConnectOptions {
    let command = KubeFlags::augment_args(Command::new("kubectl-kapr").ignore_errors(true));
    let args = only_flags_of(&command, typed_args(line));
    let flags = command
        .try_get_matches_from(std::iter::once("kubectl-kapr".to_owned()).chain(args))
        .and_then(|matches| KubeFlags::from_arg_matches(&matches));
    flags.map_or_default(|flags| flags.connect_options())
}

/// Keeps only the flags of `command` and their values, because clap stops at the first unknown flag.
fn only_flags_of(command: &Command, mut args: impl Iterator<Item = String>) -> Vec<String> {
    let mut flags = Vec::new();
    while let Some(argument) = args.next() {
        let (name, has_equals) = argument.split_once('=').map_or((argument.as_str(), false), |(name, _)| (name, true));
        let long = name.strip_prefix("--");
        let short = name.strip_prefix('-').filter(|_| long.is_none()).and_then(|rest| rest.chars().next());
        let known = command
            .get_arguments()
            .find(|arg| (long.is_some() && arg.get_long() == long) || (short.is_some() && arg.get_short() == short));
        let Some(arg) = known else { continue };
        // As in `--namespace=shop` or `-nshop`.
        let has_attached_value = has_equals || (short.is_some() && name.len() > "-n".len());
        let value = if has_attached_value || arg.is_require_equals_set() { None } else { args.next() };
        flags.push(argument);
        flags.extend(value);
    }
    flags
}

async fn list_containers(connection: Connection) -> Vec<String> {
    let args = typed_args(std::env::args()).collect::<Vec<_>>();
    let Some(workload) = find_workload(&args, &connection.namespace) else { return Vec::new() };
    names::containers(&connection, &workload).await.unwrap_or_default()
}

/// The names for `-c`.
pub(crate) fn containers() -> Vec<CompletionCandidate> {
    candidates(from_cluster(list_containers))
}

/// The names for `--node`.
pub(crate) fn nodes() -> Vec<CompletionCandidate> {
    candidates(from_cluster(names::nodes))
}

/// The names for `--analyze`.
pub(crate) fn evaluators() -> Vec<CompletionCandidate> {
    crate::core::analysis::evaluator::NAMES.map(CompletionCandidate::new).into()
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case("kubectl-kapr -- kubectl-kapr rollout --context c -n shop dep")]
    #[case("kubectl-kapr -- kubectl-kapr --context=c rollout deploy/x --steps 1 -nshop --unknown y")]
    #[case("kubectl-kapr -- kubectl-kapr --context c -n shop rollout --from vpa --user")]
    fn connection_flags_are_read_from_a_partial_line(#[case] line: &str) {
        let options = connect_options_from(line.split(' ').map(ToOwned::to_owned));
        assert_eq!(options.context.as_deref(), Some("c"), "{line}");
        assert_eq!(options.namespace.as_deref(), Some("shop"), "{line}");
    }

    #[rstest]
    #[case("", &["deployment/web", "statefulset/db", "pod/web-1"])]
    #[case("dep", &["deployment/web"])]
    #[case("deployment/w", &["deployment/web"])]
    #[case("deploy/", &["deploy/web"])]
    #[case("deployments.apps/", &["deployments.apps/web"])]
    #[case("sts", &["sts/db"])]
    #[case("po/", &["po/web-1"])]
    #[case("job/", &[])]
    fn candidates_keep_the_typed_alias(#[case] prefix: &str, #[case] want: &[&str]) {
        let names = ["deployment/web", "statefulset/db", "pod/web-1"].map(str::to_owned).to_vec();
        let offered =
            matching_prefix(names, prefix).iter().map(|candidate| candidate.get_value().to_owned()).collect::<Vec<_>>();
        assert_eq!(offered, want);
    }

    #[rstest]
    #[case("", &["app", "log"], &["app=", "log="])]
    #[case("a", &["app", "log"], &["app="])]
    #[case("", &[], &["requests.cpu=", "requests.memory=", "limits.cpu=", "limits.memory="])]
    #[case("req", &["app"], &["requests.cpu=", "requests.memory="])]
    #[case("requests.cpu=", &[], &[])]
    #[case("app=", &[], &["app=requests.cpu=", "app=requests.memory=", "app=limits.cpu=", "app=limits.memory="])]
    #[case("app=requests.cpu=250m,requests.", &[], &["app=requests.cpu=250m,requests.memory="])]
    #[case("requests.cpu=1,limits.c", &[], &["requests.cpu=1,limits.cpu="])]
    fn containers_are_offered_and_then_their_keys(
        #[case] input: &str,
        #[case] containers: &[&str],
        #[case] want: &[&str],
    ) {
        let containers = containers.iter().map(|&name| name.to_owned()).collect::<Vec<_>>();
        assert_eq!(complete_set_value(input, &containers), want);
    }

    #[rstest]
    #[case("rollout deploy/web --set", Some("deployment/web"))]
    #[case("rollout -n shop sts db --set", Some("statefulset/db"))]
    #[case("rollout --from vpa/web --set", None)]
    fn the_workload_on_the_line_is_found(#[case] line: &str, #[case] want: Option<&str>) {
        let args = line.split(' ').map(str::to_owned).collect::<Vec<_>>();
        assert_eq!(find_workload(&args, "shop").map(|workload| workload.to_string()).as_deref(), want);
    }

    #[test]
    fn an_empty_line_has_no_context() {
        assert!(connect_options_from(std::iter::once("kubectl-kapr".to_owned())).context.is_none());
    }
}
