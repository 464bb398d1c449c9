//! Example and property tests for `--max-unavailable`.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;
use crate::core::eviction::objects::Target;
use crate::core::eviction::tests::play;

impl Crowd {
    /// Whether `uid` may be evicted while `leaving` are in flight.
    fn may_leave(&self, uid: &PodUid, leaving: &BTreeSet<PodUid>, most: usize) -> bool {
        self.away(leaving.iter()).allows(self.takes_place(uid), most)
    }
}

fn keeper(name: &str) -> Keeper {
    Keeper::Other(name.into())
}

fn pod(number: usize, ready: bool) -> TargetPod {
    let name = format!("web-{number}");
    let target = Target { name: name.as_str().into(), uid: PodUid::new(&name) };
    TargetPod { target, keeper: Some(keeper("web")), ready, ..play::pod(&[]) }
}

fn uid(number: usize) -> PodUid {
    PodUid::new(&format!("web-{number}"))
}

fn leaving(numbers: &[usize]) -> BTreeSet<PodUid> {
    numbers.iter().map(|number| uid(*number)).collect()
}

#[test]
fn a_pod_without_a_replacement_counts_until_it_is_gone() {
    for keeper in [Some(keeper("web")), None] {
        let mut crowd = Crowd::default();
        let pods = [0, 1, 2].map(|number| TargetPod { keeper: keeper.clone(), ..pod(number, true) });
        crowd.list(&pods, |_| true);
        assert!(!crowd.may_leave(&uid(1), &leaving(&[0]), 1), "{keeper:?}");
        crowd.lose(&uid(0));
        assert_eq!(crowd.may_leave(&uid(1), &leaving(&[]), 1), keeper.is_none());
    }
}

#[test]
fn desired_replicas_override_the_peak_ready_count() {
    let mut crowd = Crowd::default();
    crowd.list(&[pod(0, true), pod(1, true), pod(2, false)], |_| true);
    assert!(crowd.may_leave(&uid(0), &leaving(&[]), 1), "the peak ready count is two");
    crowd.want(&keeper("web"), Some(4));
    assert!(!crowd.may_leave(&uid(0), &leaving(&[]), 2));
    assert!(crowd.may_leave(&uid(0), &leaving(&[]), 3));
    assert!(crowd.may_leave(&uid(2), &leaving(&[]), 1), "an unready pod is already unavailable");
    crowd.want(&keeper("web"), Some(2));
    assert!(crowd.may_leave(&uid(0), &leaving(&[]), 1), "it was scaled down");
}

#[test]
fn pods_of_other_workloads_are_ignored() {
    let mut crowd = Crowd::default();
    let stranger = TargetPod { keeper: Some(keeper("other")), ..pod(9, true) };
    crowd.list(&[pod(0, true), stranger.clone()], |chosen| *chosen == uid(0));
    crowd.see(&stranger);
    assert_eq!((crowd.ready_of(), crowd.keepers().count()), ((1, 1), 1));
}

/// A workload has a surge pod during its rollout.
#[test]
fn a_surplus_does_not_offset_another_workloads_shortage() {
    let mut crowd = Crowd::default();
    let of = |name: &str, number, ready| TargetPod { keeper: Some(keeper(name)), ..pod(number, ready) };
    crowd.list(&[of("a", 0, true), of("a", 1, true), of("b", 2, true), of("b", 3, false)], |_| true);
    crowd.want(&keeper("a"), Some(1));
    crowd.want(&keeper("b"), Some(2));
    assert_eq!(crowd.missing(), 1);
    assert!(!crowd.may_leave(&uid(2), &leaving(&[]), 1));
    crowd.want(&keeper("b"), Some(0));
    assert!(crowd.may_leave(&uid(0), &leaving(&[]), 1), "the other one was deleted");
}

#[derive(Clone, Copy, Debug)]
enum Happens {
    /// Start as many evictions as allowed.
    Asked,
    /// An evicted pod starts terminating.
    Deleted(usize),
    Gone(usize),
    /// The controller creates a missing pod.
    Created,
    Ready(usize),
}

fn happens() -> impl Strategy<Value = Happens> {
    prop_oneof![
        Just(Happens::Asked),
        (0..9usize).prop_map(Happens::Deleted),
        (0..9usize).prop_map(Happens::Gone),
        Just(Happens::Created),
        (0..9usize).prop_map(Happens::Ready),
    ]
}

/// A workload whose pods are being evicted.
struct Story {
    crowd: Crowd,
    pods: Vec<TargetPod>,
    leaving: BTreeSet<PodUid>,
    replicas: usize,
    created: usize,
}

impl Story {
    fn leaver(&self, index: usize) -> Option<usize> {
        let uid = self.leaving.iter().nth(index % self.leaving.len().max(1))?;
        self.pods.iter().position(|pod| pod.target.uid == *uid)
    }

    fn happen(&mut self, event: Happens, most: usize) {
        match event {
            Happens::Asked => {
                for pod in &self.pods {
                    let uid = &pod.target.uid;
                    if !self.leaving.contains(uid) && self.crowd.may_leave(uid, &self.leaving, most) {
                        self.leaving.insert(uid.clone());
                    }
                }
            }
            Happens::Deleted(index) => {
                if let Some(place) = self.leaver(index) {
                    self.pods[place].deleting_at = Some(jiff::Timestamp::UNIX_EPOCH);
                    self.crowd.see(&self.pods[place]);
                }
            }
            Happens::Gone(index) => {
                if let Some(place) = self.leaver(index).filter(|place| self.pods[*place].deleting_at.is_some()) {
                    let pod = self.pods.remove(place);
                    self.crowd.lose(&pod.target.uid);
                    self.leaving.remove(&pod.target.uid);
                }
            }
            Happens::Created if self.pods.len() < self.replicas => {
                self.pods.push(pod(self.created, false));
                self.created += 1;
            }
            Happens::Created => {}
            Happens::Ready(index) => {
                let count = self.pods.len().max(1);
                if let Some(pod) = self.pods.get_mut(index % count) {
                    pod.ready = true;
                    self.crowd.see(pod);
                }
            }
        }
    }

    /// Ready pods that are not being evicted.
    fn staying(&self) -> usize {
        let stays = |pod: &&TargetPod| pod.ready && !self.leaving.contains(&pod.target.uid);
        self.pods.iter().filter(stays).count()
    }
}

proptest! {
    /// From any initial state, evictions never push unavailability beyond the limit.
    #[test]
    fn max_unavailable_is_never_exceeded(
        begin in proptest::collection::vec(any::<bool>(), 1..9),
        most in 1..4usize,
        story in proptest::collection::vec(happens(), 0..80),
    ) {
        let pods = begin.iter().enumerate().map(|(number, ready)| pod(number, *ready)).collect::<Vec<_>>();
        let replicas = begin.len();
        let mut crowd = Crowd::default();
        crowd.list(&pods, |_| true);
        crowd.want(&keeper("web"), Some(replicas));
        let mut story_of = Story { crowd, pods, leaving: BTreeSet::new(), replicas, created: replicas };
        for event in story {
            let before = story_of.staying();
            story_of.happen(event, most);
            let after = story_of.staying();
            prop_assert!(after >= before.min(replicas.saturating_sub(most)), "{before} -> {after} after {event:?}");
            prop_assert!(story_of.leaving.len() <= most);
        }
    }
}
