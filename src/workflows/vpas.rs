//! Loads `--from vpa` and `--from vpa/NAME`, with the same parser as for files.

use std::collections::BTreeMap;

use super::selection::{Listed, list_selected, scope_name};
use crate::cli::args::selection::{SelectionArgs, VPA_TYPES};
use crate::cli::session::Session;
use crate::cluster::ClusterError;
use crate::cluster::resources::workloads::{Vpa, list_vpas};
use crate::core::base::digest::MAX_NAME_LEN;
use crate::core::model::recommendation::is_valid_name;
use crate::core::model::suggestion::{Suggestion, hint};
use crate::core::model::workload::WorkloadRef;
use crate::error::{CommandError, CommandResult};
use crate::source::{LoadedRecommendation, document};

/// What `--from vpa` has found.
pub(super) struct OwnVpas {
    pub listed: Listed<LoadedRecommendation>,
    /// Why each of the other VPAs gives no values.
    pub unusable: Vec<CommandError>,
}

pub(super) async fn load_named(
    from: &str,
    namespace: &str,
    session: Option<&Session>,
) -> CommandResult<Vec<LoadedRecommendation>> {
    let vpa = from.split_once('/').filter(|(kind, name)| VPA_TYPES.contains(kind) && is_valid_name(name, MAX_NAME_LEN));
    let Some((_, name)) = vpa else {
        return Err(CommandError::usage(format!("invalid --from {from:?}: expected git, vpa or vpa/NAME")));
    };
    let session = session.ok_or_else(|| no_cluster(Suggestion::list("vpa", namespace).operand(name)))?;

    let text = session.cluster.vpa(namespace, name).await.map_err(unreadable)?;
    let text = text.ok_or_else(|| {
        CommandError::refused(format!("VerticalPodAutoscaler {name:?} not found in namespace {namespace:?}"))
            .hint(Suggestion::list("vpa", namespace))
    })?;
    parse(name, &text, namespace)
}

/// The VPAs of the `chosen` workloads, or all of the scope if none is chosen.
pub(super) async fn load_own(
    args: &SelectionArgs,
    chosen: &[WorkloadRef],
    session: &Session,
) -> CommandResult<OwnVpas> {
    let list = async |namespace: Option<&str>| list_vpas(&session.connection.read, namespace).await.map_err(unreadable);
    let Listed { items, unread } = list_selected(args, session, list).await?;
    if items.is_empty() {
        let message = format!("there is no VerticalPodAutoscaler in {}", scope_name(args, session));
        return Err(CommandError::refused(message).hint("pass a file with -f, or values with --set"));
    }

    let mut by_target = BTreeMap::<_, Vec<&Vpa>>::new();
    for vpa in items.iter().filter(|vpa| chosen.is_empty() || chosen.iter().any(|workload| vpa.targets(workload))) {
        by_target.entry((&vpa.namespace, &vpa.target_kind, &vpa.target_name)).or_default().push(vpa);
    }
    let mut found = OwnVpas { listed: Listed { items: Vec::new(), unread }, unusable: Vec::new() };
    for vpas in by_target.into_values() {
        match parse_only(&vpas) {
            Ok(loaded) => found.listed.items.extend(loaded),
            Err(error) => found.unusable.push(error),
        }
    }

    let without_vpa = chosen.iter().filter(|workload| !items.iter().any(|vpa| vpa.targets(workload)));
    found.unusable.extend(without_vpa.map(|workload| {
        CommandError::refused(format!("{workload} in {} has no VerticalPodAutoscaler", workload.namespace))
            .hint(Suggestion::list("vpa", &workload.namespace))
    }));
    Ok(found)
}

/// `vpas` have the same target.
fn parse_only(vpas: &[&Vpa]) -> CommandResult<Vec<LoadedRecommendation>> {
    let Vpa { namespace, name, text, target_kind, target_name } = vpas[0];
    if vpas.len() > 1 {
        let names = vpas.iter().map(|vpa| format!("vpa/{}", vpa.name)).collect::<Vec<_>>().join(", ");
        let message = format!("{target_kind} {target_name} in {namespace} has several VerticalPodAutoscalers: {names}");
        return Err(CommandError::refused(message).hint("choose one with --from vpa/NAME"));
    }
    parse(name, text, namespace).map_err(|error| error.in_namespace(namespace))
}

fn parse(name: &str, text: &str, namespace: &str) -> CommandResult<Vec<LoadedRecommendation>> {
    // The user never sees the VPA's JSON, so errors omit the line and column.
    let refused = |reason: &str| CommandError::refused(format!("vpa/{name}: {reason}"));
    let parsed = document::read(&format!("vpa/{name}"), text, namespace);
    let parsed = parsed.map_err(|diagnostic| refused(diagnostic.message()))?;
    match parsed.unusable.first() {
        Some(unusable) => Err(refused(&unusable.error.text)),
        None => Ok(parsed.recommendations),
    }
}

pub(super) fn no_cluster(get: Suggestion) -> CommandError {
    CommandError::usage("--from cannot be used, because this command does not read the cluster").hint(hint![
        "save `",
        get.with_flags(" -o yaml"),
        "` to a file and pass it with -f"
    ])
}

fn unreadable(error: ClusterError) -> CommandError {
    CommandError::from(error).hint("if there is no VerticalPodAutoscaler, pass a file with -f, or values with --set")
}
