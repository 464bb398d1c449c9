//! Warnings about pods whose replacement no present node accepts. They refuse nothing, because an autoscaler may add one.

use std::collections::BTreeMap;

use super::loss_warnings::format_pod_names;
use super::responders::FailureFlag;
use super::selection::SelectedPods;
use super::{EvictArgs, ModeFlag};
use crate::core::eviction::command::EvictCommand;
use crate::core::eviction::objects::TargetPod;
use crate::core::eviction::places::{Obstacle, Place};
use crate::core::eviction::verdict::Movement;
use crate::core::model::suggestion::{Hint, hint};
use crate::render::term::text::plural;

pub(super) fn warnings(args: &EvictArgs, namespace: &str, selected: &SelectedPods) -> Vec<Hint> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for (pod, verdict) in selected.with_verdicts() {
        let Some(place) = &verdict.place else { continue };
        let is_waiting = verdict.movement == Movement::ReplacedFirst && matches!(place, Place::Nowhere(_));
        groups.entry((place, is_waiting)).or_default().push(pod);
    }

    let mut warnings = Vec::new();
    for ((place, is_waiting), pods) in groups {
        let names = format_pod_names(&pods);
        match place {
            Place::Found => {}
            Place::NotChecked => {
                warnings.push(format!("Not checked: whether a node accepts the replacement of {names}.").into());
            }
            Place::Nowhere(obstacles) => {
                let finding = format!("No node accepts the replacement of {names} ({}).", describe(obstacles));
                let effect = if is_waiting { wait(args, namespace, &pods) } else { STAYS_PENDING.into() };
                warnings.push(hint![finding, " ", effect]);
            }
        }
    }
    warnings
}

const STAYS_PENDING: &str = "It will stay Pending until you or an autoscaler add one.";

fn describe(obstacles: &BTreeMap<Obstacle, usize>) -> String {
    let parts = obstacles.iter().map(|(obstacle, nodes)| format!("{} {obstacle}", plural(*nodes, "node")));
    parts.collect::<Vec<_>>().join("; ")
}

fn wait(args: &EvictArgs, namespace: &str, pods: &[&TargetPod]) -> Hint {
    let command = EvictCommand {
        surge: None,
        uses_eviction_api: args.mode == ModeFlag::Api,
        stops_on_responder_failure: args.on_responder_failure == Some(FailureFlag::Stop),
    };
    let evict = command.for_pods(namespace, pods.iter().map(|pod| &*pod.target.name));
    hint!["kapr waits for a new node. To evict without one, first run: ", evict]
}
