//! Example and property tests for `--max-unavailable`.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;
use crate::core::eviction::owner::OwnerView;
use crate::core::eviction::tests::harness;
use crate::core::model::pod::Target;

impl Availability {
    fn set_desired(&mut self, controller: &ControllerRef, replicas: Option<usize>) {
        self.set_state(controller, OwnerState::Found(OwnerView { replicas, ..OwnerView::default() }));
    }

    /// Whether `uid` may be evicted while `evicting` are in flight.
    fn may_evict(&self, uid: &PodUid, evicting: &BTreeSet<PodUid>, max_unavailable: usize) -> bool {
        self.unavailable(evicting.iter()).allows(self.reduces_availability(uid), max_unavailable)
    }
}

fn controller(name: &str) -> ControllerRef {
    ControllerRef::Other(name.into())
}

fn pod(number: usize, ready: bool) -> TargetPod {
    let name = format!("web-{number}");
    let target = Target { name: name.as_str().into(), uid: PodUid::new(&name) };
    TargetPod { target, controller: Some(controller("web")), ready, ..harness::pod(&[]) }
}

fn uid(number: usize) -> PodUid {
    PodUid::new(&format!("web-{number}"))
}

fn evicting(numbers: &[usize]) -> BTreeSet<PodUid> {
    numbers.iter().map(|number| uid(*number)).collect()
}

#[test]
fn a_pod_that_is_gone_still_counts_only_if_it_has_a_controller() {
    for controller in [Some(controller("web")), None] {
        let mut availability = Availability::default();
        let pods = [0, 1, 2].map(|number| TargetPod { controller: controller.clone(), ..pod(number, true) });
        availability.replace(&pods, |_| true);
        assert!(!availability.may_evict(&uid(1), &evicting(&[0]), 1), "{controller:?}");
        availability.remove(&uid(0));
        // A controller's pod still counts as missing until its replacement is ready.
        assert_eq!(availability.may_evict(&uid(1), &evicting(&[]), 1), controller.is_none());
    }
}

#[test]
fn desired_replicas_override_the_count_of_live_pods() {
    let mut availability = Availability::default();
    availability.replace(&[pod(0, true), pod(1, true), pod(2, false)], |_| true);
    assert!(!availability.may_evict(&uid(0), &evicting(&[]), 1), "one of three live pods is unready");
    availability.set_desired(&controller("web"), Some(4));
    assert!(!availability.may_evict(&uid(0), &evicting(&[]), 2));
    assert!(availability.may_evict(&uid(0), &evicting(&[]), 3));
    assert!(availability.may_evict(&uid(2), &evicting(&[]), 1), "an unready pod is already unavailable");
    availability.set_desired(&controller("web"), Some(2));
    assert!(availability.may_evict(&uid(0), &evicting(&[]), 1), "the workload was scaled down");
}

#[test]
fn pods_of_other_workloads_are_ignored() {
    let mut availability = Availability::default();
    let unrelated = TargetPod { controller: Some(controller("other")), ..pod(9, true) };
    availability.replace(&[pod(0, true), unrelated.clone()], |candidate| *candidate == uid(0));
    availability.update(&unrelated);
    assert_eq!((availability.ready_and_expected(), availability.controllers().count()), ((1, 1), 1));
}

/// The surplus is a surge pod of a rolling update.
#[test]
fn a_surplus_does_not_offset_another_workloads_shortage() {
    let mut availability = Availability::default();
    let pod_of = |name: &str, number, ready| TargetPod { controller: Some(controller(name)), ..pod(number, ready) };
    availability
        .replace(&[pod_of("a", 0, true), pod_of("a", 1, true), pod_of("b", 2, true), pod_of("b", 3, false)], |_| true);
    availability.set_desired(&controller("a"), Some(1));
    availability.set_desired(&controller("b"), Some(2));
    assert_eq!(availability.missing(), 1);
    assert!(!availability.may_evict(&uid(2), &evicting(&[]), 1));
    availability.set_desired(&controller("b"), Some(0));
    assert!(availability.may_evict(&uid(0), &evicting(&[]), 1), "workload b was scaled to zero");
}

#[test]
fn a_replacement_counts_after_min_ready_seconds() {
    let at = |second| Timestamp::from_second(second).unwrap();
    let mut availability = Availability::default();
    availability.replace(&[pod(0, true), TargetPod { ready_since: Some(at(100)), ..pod(1, true) }], |_| true);
    let view = OwnerView { replicas: Some(2), min_ready: Duration::from_secs(20), ..OwnerView::default() };
    availability.set_state(&controller("web"), OwnerState::Found(view));
    availability.advance(at(120));
    assert_eq!((availability.missing(), availability.next_change()), (1, Some(at(121))));
    availability.advance(at(121));
    assert_eq!((availability.missing(), availability.next_change()), (0, None));
}

#[test]
fn a_deleted_owner_is_protected_while_it_has_pods() {
    let mut availability = Availability::default();
    availability.replace(&[pod(0, true), pod(1, true)], |_| true);
    availability.set_state(&controller("web"), OwnerState::Gone);
    availability.update(&TargetPod { controller: None, ..pod(1, true) });
    availability.remove(&uid(0));
    assert_eq!((availability.missing(), availability.unreplaced().0), (1, 1));
    availability.remove(&uid(1));
    assert_eq!((availability.missing(), availability.unreplaced().0), (0, 0));
}

#[test]
fn a_terminating_pod_stands_for_its_replacement_if_the_count_is_unknown() {
    let mut availability = Availability::default();
    let terminating = TargetPod { deleting_at: Some(Timestamp::UNIX_EPOCH), ..pod(1, true) };
    availability.replace(&[pod(0, true), terminating], |_| true);
    availability.remove(&uid(1));
    assert!(!availability.may_evict(&uid(0), &evicting(&[]), 1));
}

#[test]
fn a_relabeled_pod_is_no_replica() {
    let mut availability = Availability::default();
    availability.replace(&[pod(0, true), pod(1, true)], |_| true);
    availability.set_desired(&controller("web"), Some(2));
    availability.update(&TargetPod { controller: None, ..pod(1, true) });
    assert!(!availability.may_evict(&uid(0), &evicting(&[]), 1));
}

#[test]
fn a_known_controller_may_wait_for_a_pod_before_it_creates_the_next() {
    let terminating = TargetPod { deleting_at: Some(Timestamp::UNIX_EPOCH), ..pod(0, true) };
    for (pod, unreplaced) in [(pod(0, false), 0), (terminating, 0), (pod(0, true), 1)] {
        let mut availability = Availability::default();
        availability.replace(&[pod], |_| true);
        availability.set_desired(&controller("web"), Some(2));
        assert_eq!(availability.unreplaced().0, unreplaced);
    }
}

#[derive(Clone, Copy, Debug)]
enum AvailabilityEvent {
    /// Start as many evictions as allowed.
    EvictionsStarted,
    /// The nth evicted pod starts terminating. Indexes wrap around.
    Deleted(usize),
    /// The nth evicted pod is removed, if it is terminating.
    Gone(usize),
    /// The controller creates a missing pod.
    Created,
    /// The nth pod becomes ready.
    Ready(usize),
}

fn any_event() -> impl Strategy<Value = AvailabilityEvent> {
    prop_oneof![
        Just(AvailabilityEvent::EvictionsStarted),
        (0..9usize).prop_map(AvailabilityEvent::Deleted),
        (0..9usize).prop_map(AvailabilityEvent::Gone),
        Just(AvailabilityEvent::Created),
        (0..9usize).prop_map(AvailabilityEvent::Ready),
    ]
}

/// A workload whose pods are being evicted.
struct AvailabilityModel {
    availability: Availability,
    pods: Vec<TargetPod>,
    evicting: BTreeSet<PodUid>,
    replicas: usize,
    next_pod_number: usize,
}

impl AvailabilityModel {
    /// The position in `pods` of the nth pod that is being evicted.
    fn position_of_evicting(&self, index: usize) -> Option<usize> {
        let uid = self.evicting.iter().nth(index % self.evicting.len().max(1))?;
        self.pods.iter().position(|pod| pod.target.uid == *uid)
    }

    fn apply(&mut self, event: AvailabilityEvent, max_unavailable: usize) {
        match event {
            AvailabilityEvent::EvictionsStarted => {
                for pod in &self.pods {
                    let uid = &pod.target.uid;
                    if !self.evicting.contains(uid) && self.availability.may_evict(uid, &self.evicting, max_unavailable)
                    {
                        self.evicting.insert(uid.clone());
                    }
                }
            }
            AvailabilityEvent::Deleted(index) => {
                if let Some(position) = self.position_of_evicting(index) {
                    self.pods[position].deleting_at = Some(jiff::Timestamp::UNIX_EPOCH);
                    self.availability.update(&self.pods[position]);
                }
            }
            AvailabilityEvent::Gone(index) => {
                if let Some(position) =
                    self.position_of_evicting(index).filter(|position| self.pods[*position].deleting_at.is_some())
                {
                    let pod = self.pods.remove(position);
                    self.availability.remove(&pod.target.uid);
                    self.evicting.remove(&pod.target.uid);
                }
            }
            AvailabilityEvent::Created if self.pods.len() < self.replicas => {
                self.pods.push(pod(self.next_pod_number, false));
                self.next_pod_number += 1;
            }
            AvailabilityEvent::Created => {}
            AvailabilityEvent::Ready(index) => {
                let count = self.pods.len().max(1);
                if let Some(pod) = self.pods.get_mut(index % count) {
                    pod.ready = true;
                    self.availability.update(pod);
                }
            }
        }
    }

    /// Ready pods that are not being evicted.
    fn available_pods(&self) -> usize {
        let is_available = |pod: &&TargetPod| pod.ready && !self.evicting.contains(&pod.target.uid);
        self.pods.iter().filter(is_available).count()
    }
}

proptest! {
    /// From any initial state, evictions never push unavailability beyond the limit.
    #[test]
    fn max_unavailable_is_never_exceeded(
        readiness in proptest::collection::vec(any::<bool>(), 1..9),
        max_unavailable in 1..4usize,
        events in proptest::collection::vec(any_event(), 0..80),
    ) {
        let pods = readiness.iter().enumerate().map(|(number, ready)| pod(number, *ready)).collect::<Vec<_>>();
        let replicas = readiness.len();
        let mut availability = Availability::default();
        availability.replace(&pods, |_| true);
        availability.set_desired(&controller("web"), Some(replicas));
        let evicting = BTreeSet::new();
        let mut model = AvailabilityModel { availability, pods, evicting, replicas, next_pod_number: replicas };
        for event in events {
            let before = model.available_pods();
            model.apply(event, max_unavailable);
            let after = model.available_pods();
            let min_available = before.min(replicas.saturating_sub(max_unavailable));
            prop_assert!(after >= min_available, "{before} -> {after} after {event:?}");
            prop_assert!(model.evicting.len() <= max_unavailable);
        }
    }
}
