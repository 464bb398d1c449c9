//! Choosing the pods of a step, and writing down what they have before anything is changed.
//!
//! A share is a promise: at no moment are more pods touched than the step allows, whatever happened to the ones before. A pod
//! that has gone gives its place to another one; a step whose pods go again and again ends the run.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::pod::{Asks, Pod, Stand};
use super::sum::Sum;
use crate::core::health;
use crate::core::journal::{Entry, Fate, Run, TakenPod};
use crate::core::pod::{ContainerView, PodUid, PodView};
use crate::core::resize;
use crate::core::resources::{ContainerResources, Key, Resources};
use crate::core::selection::stable_order;
use crate::core::share::Share;

/// The places of a step.
#[derive(Clone, Copy, Debug)]
pub(super) struct Places {
    /// Pods that shall be touched at the end of the step, those of the steps before included.
    pub wanted: usize,
    /// Pods that are to be taken now.
    pub missing: usize,
    /// As many pods as it may replace have gone, and one more.
    pub keeps_losing: bool,
}

impl Places {
    pub(super) fn of(run: &Run, step: usize, sum: &Sum) -> Self {
        let eligible = sum.eligible();
        let wanted = share(run, step).of(eligible);
        // A step of all pods touches whoever is there: nobody is spared by stopping. Pods that a smaller workload needs no more
        // are no loss.
        let is_whole = wanted == eligible || eligible + sum.reverted < run.started.eligible;
        let keeps_losing = !is_whole && sum.lost > wanted;
        Self { wanted, missing: wanted.saturating_sub(sum.touched()), keeps_losing }
    }
}

pub(super) fn share(run: &Run, step: usize) -> Share {
    let shares = run.started.policy.steps.shares();
    shares.get(step).or(shares.last()).copied().unwrap_or(Share::Percent(100))
}

/// Whether the last step takes everybody, a pod that comes late too.
pub(super) fn takes_all(run: &Run, sum: &Sum) -> bool {
    share(run, usize::MAX).of(sum.eligible() + 1) > sum.eligible()
}

/// The next pods to take: successors of pods that had to leave, then those that a superseded run has touched, then those of the
/// newest template, each in the stable order. So the fewest pods are disturbed, and every machine chooses the same ones.
pub(super) fn next(run: &Run, pods: &BTreeMap<PodUid, Pod>, count: usize) -> Vec<PodUid> {
    let free = pods.iter().filter(|(_, pod)| pod.stand == Stand::Free).map(|(uid, _)| uid);
    let mut order = stable_order(&run.started.workload_uid, free);
    let evicted = run.intents.values().any(|intent| intent.fate == Fate::Evicted);
    order.sort_by_key(|uid| {
        let pod = &pods[uid];
        (evicted && pod.seen.asks != Asks::Target, pod.fate != Some(Fate::Released), pod.seen.older)
    });
    order.truncate(count);
    order
}

/// The intents of pods that are taken now.
pub(super) fn taken(
    run: &Run,
    step: usize,
    wanted: usize,
    uids: &[PodUid],
    views: &BTreeMap<PodUid, PodView>,
) -> (Entry, Vec<Box<str>>) {
    let mut blocks = Vec::new();
    let mut index = BTreeMap::<Arc<ContainerResources>, usize>::new();
    let mut pods = Vec::with_capacity(uids.len());
    for view in uids.iter().filter_map(|uid| views.get(uid)) {
        let baseline = Arc::new(baseline(run, view));
        let at = *index.entry(baseline).or_insert_with_key(|block| {
            blocks.push((**block).clone());
            blocks.len() - 1
        });
        let restarts = health::restarts(view);
        pods.push(TakenPod { uid: view.uid.clone(), name: view.name.clone(), baseline: at, restarts });
    }
    let names = pods.iter().map(|pod| pod.name.clone()).collect();
    (Entry::Taken { step, wanted, blocks, pods }, names)
}

/// What a container has. Less CPU is always given, unless the whole resize is put off: a boost for its start that was just taken
/// back is not had any more.
fn had(view: &PodView, container: &ContainerView) -> Resources {
    let mut had = resize::given(container);
    for key in [Key::RequestsCpu, Key::LimitsCpu] {
        let asked = container.desired.get(key);
        if view.resize_pending.is_none() && asked.is_some() && asked < had.get(key) {
            had.set(key, asked);
        }
    }
    had.without_empty_limits()
}

/// What the pod has before this run touches it: what it asks for and was not given is not had. For a pod of a superseded run
/// that is what it had before that one, and what it has now for containers that only this run touches.
fn baseline(run: &Run, view: &PodView) -> ContainerResources {
    let has = |name: &String| Some((name.clone(), had(view, view.containers.get(name.as_str())?)));
    let mut baseline = run.started.target.keys().filter_map(has).collect::<ContainerResources>();
    if let Some(earlier) = run.intents.get(&view.uid) {
        baseline.extend(earlier.baseline.iter().map(|(name, block)| (name.clone(), *block)));
    }
    baseline
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::pod::ResizeCondition;
    use crate::core::testing::{block, pod};

    /// A pod that has `has` and asks for `asks`.
    #[rstest]
    #[case::a_boost_was_taken_back("500m", "100m", false, "100m")]
    #[case::it_has_to_wait_for_all("500m", "100m", true, "500m")]
    #[case::more_may_never_be_given("100m", "500m", false, "100m")]
    fn what_a_container_has(#[case] has: &str, #[case] asks: &str, #[case] waits: bool, #[case] want: &str) {
        let [has, asks, want] = [has, asks, want].map(|cpu| block(&format!("requests.cpu={cpu}")));
        let mut pod = pod(&[("app", "")]);
        let reason =
            ResizeCondition { reason: "Deferred".into(), message: "".into(), observed_generation: None, since: None };
        pod.resize_pending = waits.then_some(reason);
        let container = pod.containers.get_mut("app").unwrap();
        (container.desired, container.allocated, container.actual) = (asks, Some(has.requests), Some(has));
        let container = &pod.containers["app"];
        assert_eq!(had(&pod, container), want);
    }
}
