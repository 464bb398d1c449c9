//! Warnings about pods that go although no present node is known to accept their replacement.

use std::collections::BTreeMap;

use super::loss_warnings::format_pod_names;
use super::selection::SelectedPods;
use super::{EvictArgs, ModeFlag};
use crate::core::eviction::command::EvictCommand;
use crate::core::eviction::danger::Danger;
use crate::core::eviction::objects::TargetPod;
use crate::core::eviction::places::Place;
use crate::core::eviction::verdict::Movement;
use crate::core::model::suggestion::{Hint, hint};

pub(super) fn warnings(args: &EvictArgs, namespace: &str, selected: &SelectedPods) -> Vec<Hint> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for (pod, verdict) in selected.with_verdicts() {
        let Some(place) = &verdict.place else { continue };
        let is_waiting = verdict.movement == Movement::ReplacedFirst && matches!(place, Place::Nowhere(_));
        let is_known_danger = verdict.dangers.iter().any(|danger| matches!(danger, Danger::NoNode(_)));
        if is_known_danger && !is_waiting {
            continue;
        }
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
                let finding = format!("No node accepts the replacement of {names} ({obstacles}).");
                let effect = if is_waiting { wait(args, namespace, &pods) } else { STAYS_PENDING.into() };
                warnings.push(hint![finding, " ", effect]);
            }
        }
    }
    warnings
}

const STAYS_PENDING: &str = "It will stay Pending until the node autoscaler adds one.";

fn wait(args: &EvictArgs, namespace: &str, pods: &[&TargetPod]) -> Hint {
    let command = EvictCommand {
        surge: None,
        uses_eviction_api: args.mode == ModeFlag::Api,
        on_responder_failure: args.on_responder_failure.into(),
    };
    let evict = command.for_pods(namespace, pods.iter().map(|pod| &*pod.target.name));
    hint!["kapr waits for a new node. To evict without one, first run: ", evict]
}
