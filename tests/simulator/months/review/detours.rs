//! Adds to drawn months what `gate.rs` checks: edits that get no canary, and commands on the wrong or an outdated branch.

use kapr::sandbox::SeededRng;

use super::actions::{Action, Author, PodEnd};
use crate::months::steps::Layout;

pub fn insert(mut rng: SeededRng, layout: Layout, drawn: &[Action]) -> Vec<Action> {
    let mut one_in = |count| rng.below(count) == 0;
    let mut actions = Vec::new();
    // The workload whose limit the open pull request removes.
    let mut without_limit = None;
    for (index, action) in drawn.iter().enumerate() {
        let follows_edit = matches!(actions.last(), Some(Action::Edit { .. } | Action::Veto { .. }));
        let is_last = index + 1 == drawn.len();
        match *action {
            Action::Open(_, ref changes) => {
                actions.push(action.clone());
                let workload = changes[0].0;
                without_limit = one_in(4).then_some(workload);
                actions.extend(without_limit.map(Action::RemoveLimit));
                if layout.has_twins && one_in(2) {
                    actions.push(Action::EditTwin { workload, value: changes[0].1[0] });
                }
                if actions.last() != Some(action) {
                    actions.push(Action::Pull);
                }
            }
            Action::Pull if follows_edit && one_in(5) => {
                actions.extend([Action::Fetch, Action::Rollout, Action::Merge, Action::Pull]);
            }
            Action::Merge if is_last && without_limit.is_some() => {
                actions.extend(without_limit.map(Action::MergeAfterOomKill));
            }
            Action::Merge if one_in(5) => actions.extend([Action::MergeOnDeployed, Action::Merge]),
            Action::Undo(workload) if one_in(2) => actions.push(Action::UndoOnMerged(workload)),
            _ => actions.push(action.clone()),
        }
    }
    actions
}

/// Pods end before some canaries and merges. A last month may cut memory, and end with an eviction or a plain merge.
pub fn add_ended_pods(mut rng: SeededRng, drawn: Vec<Action>) -> Vec<Action> {
    let mut actions = Vec::new();
    for action in drawn {
        if matches!(action, Action::Rollout | Action::Merge) && rng.below(4) == 0 {
            actions.push(Action::EndPod(rng.pick(&[PodEnd::Succeeded, PodEnd::NodeShutdown, PodEnd::EvictedForDisk])));
        }
        actions.push(action);
    }

    if !matches!(actions.last(), Some(Action::MergeAfterOomKill(_))) {
        // Below every amount that the generator draws, and above the request.
        let cut = Action::Open(Author::Person, vec![(0, vec![(1, 66)])]);
        match rng.below(3) {
            0 => actions.extend([cut, Action::Rollout, Action::MergeAfterEviction]),
            1 => actions.extend([cut, Action::MergeByHand]),
            _ => {}
        }
    }
    actions
}
