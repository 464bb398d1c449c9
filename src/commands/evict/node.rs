//! `evict --node`: the pods of cordoned nodes, by namespace.

use std::collections::{BTreeMap, BTreeSet};

use super::selection::{SelectedPods, parse_arguments, replacement_warnings_by_owner};
use super::{DryRun, EvictArgs};
use crate::cli::args::selector;
use crate::cli::session::Session;
use crate::cluster::KubeLifecycle;
use crate::cluster::eviction::nodes::{self, NamespacedPod};
use crate::core::eviction::selection;
use crate::core::model::recommendation::is_valid_name;
use crate::core::model::suggestion::{Suggestion, hint};
use crate::error::{CommandError, CommandResult};

impl EvictArgs {
    pub(super) fn nodes(&self) -> Vec<String> {
        self.node.iter().cloned().collect::<BTreeSet<_>>().into_iter().collect()
    }
}

/// Has at least one namespace, so that an empty node gets a result too.
pub(super) async fn select_pods(
    args: &EvictArgs,
    session: &Session,
    lifecycle: &KubeLifecycle,
) -> CommandResult<BTreeMap<String, SelectedPods>> {
    let default_namespace = &session.connection.namespace;
    let (names, workloads) = parse_arguments(&args.pods_or_workload, default_namespace)?;
    if !workloads.is_empty() {
        return Err(CommandError::usage("--node takes no workload: narrow it with -n or -l"));
    }
    if let Some(selector) = &args.selector {
        selector::validate(lifecycle, default_namespace, selector).await?;
    }
    let labels = args.selector.as_deref().unwrap_or_default();
    let node_names = args.nodes();
    let description = format!("{} {}", if node_names.len() == 1 { "node" } else { "nodes" }, node_names.join(", "));
    let mut on_node = Vec::new();
    for node in &node_names {
        require_cordon(args, node, session).await?;
        on_node.extend(
            nodes::pods_on(&session.connection.read, node, session.connection_flags.namespace(), labels).await?,
        );
    }
    on_node.retain(|one| !selection::stays_on_node(&one.pod));
    for name in &names {
        match on_node.iter().filter(|one| *one.pod.target.name == **name).count() {
            0 => {
                return Err(CommandError::refused(format!(
                    "pod {name} is not among the pods to evict from {description}"
                )));
            }
            1 => {}
            _ => return Err(CommandError::usage(format!("several namespaces have a pod {name}: choose one with -n"))),
        }
    }

    let mut by_namespace = BTreeMap::<_, Vec<_>>::new();
    for NamespacedPod { namespace, pod } in on_node {
        by_namespace.entry(namespace).or_default().push(pod);
    }
    if by_namespace.is_empty() {
        by_namespace.insert(default_namespace.clone(), Vec::new());
    }

    let mut selections = BTreeMap::new();
    for (namespace, pods) in by_namespace {
        let targets = selection::all(&pods);
        let warnings = replacement_warnings_by_owner(session, &pods, &targets).await;
        let named = targets.iter().filter(|target| names.iter().any(|name| **name == *target.name));
        let named = named.map(|target| target.uid.clone()).collect();
        selections.insert(
            namespace,
            SelectedPods { named, ..SelectedPods::new(targets, pods, description.clone(), warnings) },
        );
    }
    Ok(selections)
}

async fn require_cordon(args: &EvictArgs, node: &str, session: &Session) -> CommandResult<()> {
    if !is_valid_name(node, 253) {
        return Err(CommandError::usage(format!("{node:?} is not a valid node name")));
    }
    match nodes::is_cordoned(&session.connection.read, node).await? {
        Some(true) => Ok(()),
        Some(false) if args.dry_run != DryRun::None => {
            session.warn(&[format!("node {node} is schedulable: cordon it before the eviction")]);
            Ok(())
        }
        Some(false) => {
            Err(CommandError::refused(format!("node {node} is schedulable, so the replacements could land on it"))
                .hint(hint!["first run: ", Suggestion::kubectl("cordon").operand(node)]))
        }
        None => {
            Err(CommandError::refused(format!("node {node} not found"))
                .hint(Suggestion::kubectl("get").operand("nodes")))
        }
    }
}
