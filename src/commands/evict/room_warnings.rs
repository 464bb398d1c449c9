//! Warns if the replacements of all namespaces do not fit together. It refuses nothing, because an autoscaler may add
//! nodes.

use std::collections::{BTreeMap, BTreeSet};

use super::plan::NamespacePlan;
use crate::cli::session::Session;
use crate::core::eviction::room::{Replacement, Shortage, shortage};
use crate::core::model::pod::PodUid;
use crate::core::model::resources::quantity::{Bytes, Millicores};
use crate::core::model::suggestion::Hint;
use crate::core::recommend::pools::{Dimension, Load, Placements};

/// The nodes that accept each pod's replacement.
type Destinations<'a> = BTreeMap<&'a PodUid, &'a BTreeSet<String>>;

pub(super) async fn warnings(session: &Session, plans: &[NamespacePlan]) -> Vec<Hint> {
    let verdicts = plans.iter().flat_map(|plan| &plan.selected.verdicts);
    let displaced = verdicts.filter(|(_, verdict)| !verdict.destinations.is_empty());
    let destinations = displaced.map(|(uid, verdict)| (uid, &verdict.destinations)).collect::<Destinations<'_>>();
    if destinations.is_empty() {
        return Vec::new();
    }

    let Ok(placements) = session.cluster.placements().await else {
        return vec!["Not checked: whether the nodes have room for the replacements.".into()];
    };
    let warning = |dimension| Some(describe(dimension, &shortage_of(dimension, &destinations, &placements)?));
    [Dimension::Cpu, Dimension::Memory, Dimension::Pods].into_iter().filter_map(warning).collect()
}

fn shortage_of(dimension: Dimension, destinations: &Destinations<'_>, placements: &Placements) -> Option<Shortage> {
    let sizes = placements.nodes.iter().map(|node| (&*node.name, node.allocatable.get(dimension)));
    let mut free_by_node = sizes.collect::<BTreeMap<_, _>>();

    let mut replacements = Vec::new();
    for pod in &placements.pods {
        let amount = Load::of(pod.requests, 1).get(dimension);
        if let Some(nodes) = destinations.get(&pod.uid) {
            replacements.push(Replacement { amount, nodes });
        } else if let Some(free) = free_by_node.get_mut(&*pod.node) {
            *free = free.saturating_sub(amount);
        }
    }
    shortage(&replacements, &free_by_node)
}

fn describe(dimension: Dimension, Shortage { needed, free }: &Shortage) -> Hint {
    let (what, [needed, free]) = match dimension {
        Dimension::Cpu => ("CPU", [needed, free].map(|amount| Millicores::new(*amount).to_string())),
        Dimension::Memory => ("of memory", [needed, free].map(|amount| Bytes::new(*amount).to_string())),
        Dimension::Pods => ("places for pods", [needed, free].map(ToString::to_string)),
    };
    format!("The replacements need {needed} {what}, and the nodes that could take them have {free} free.").into()
}
