//! A surge moves a Deployment's pod by starting its replacement first.
//!
//! | the pod is | its eviction is | next |
//! |---|---|---|
//! | in its ReplicaSet | queued | ask for its route again, and detach it, so that the ReplicaSet creates another |
//! | detached | queued | evict it once enough other pods are available; give up at the progress deadline, or if none can be created |
//! | detached | under way | give up if they no longer are |
//! | detached | given up | put it back; if its ReplicaSet would not keep it, evict it if it has been replaced |
//!
//! Each step follows from the pod, so any process can continue a move.

pub(crate) mod creation;
pub(crate) mod detachment;
mod node_wait;
pub(crate) mod pins;
pub(crate) mod route;

use std::time::Duration;

use jiff::Timestamp;

use self::creation::{CreationFailure, CreationWatch, ExtraPods};
use self::detachment::{DeploymentId, Detachment, mark_as_surplus};
use self::route::{Route, SurgePolicy, stay_message};
use super::availability::Availability;
use super::objects::TargetPod;
use super::owner::{OwnerState, OwnerView};
use super::requester::{DesiredEviction, PodEviction};
use super::write::Write;
use crate::core::base::time::elapsed;
use crate::core::model::pod::POD_TEMPLATE_HASH;

/// That of a Deployment that cannot be read.
const DEFAULT_PROGRESS_DEADLINE: Duration = Duration::from_mins(10);

/// A pod's Deployment, at one time.
#[derive(Clone, Debug, Default)]
pub(crate) struct Replicas {
    /// `None` until it has been read.
    pub deployment: Option<OwnerView>,
    /// Its pods that are ready, and other detached ones that are not being evicted.
    pub ready: usize,
    /// The same, for `minReadySeconds`.
    pub available: usize,
    /// What keeps a replacement from being available.
    pub obstacle: String,
    /// Like `ready`, with those that are not.
    pub live: usize,
    /// One of its pods finds no node.
    pub is_unschedulable: bool,
    /// Its newest pods, one for each that is detached.
    pub newest: Vec<NewPod>,
}

#[derive(Clone, Debug)]
pub(crate) struct NewPod {
    pub name: Box<str>,
    pub created_at: Timestamp,
}

/// Whose requests ask for the pod's eviction.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Requesters {
    pub kapr: bool,
    pub others: bool,
}

/// A detached pod's owners, or `None` for one that is gone.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Owners {
    pub deployment: Option<OwnerView>,
    pub replica_set: Option<OwnerView>,
}

impl Owners {
    /// A ReplicaSet that is outdated, empty or recreated would have the pod deleted at once, without an eviction.
    fn would_keep(&self, pod: &TargetPod, detachment: &Detachment) -> bool {
        let (Some(deployment), Some(set)) = (self.deployment, self.replica_set) else { return false };
        let has_same_template = [detachment.revision, set.revision].contains(&deployment.revision);
        let is_recreated = set.created_at > pod.created_at && set.created_at.is_some_and(|at| detachment.precedes(at));
        // A Deployment that is scaled to zero wants just that.
        (has_same_template && set.replicas > Some(0) && !is_recreated) || deployment.replicas == Some(0)
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum MoveStep {
    Wait,
    Write(Box<Write>),
    /// For [`PodMove::on_deadline`].
    Overdue,
    /// For [`PodMove::on_route`].
    ReadRoute,
    /// For [`PodMove::on_creation_failure`].
    ReadCreationFailure {
        replica_set: Box<str>,
    },
    /// For [`PodMove::on_owners`].
    ReadOwners {
        replica_set: Box<str>,
    },
    Evict,
}

#[derive(Clone, Debug)]
pub(crate) struct PodMove {
    pub deployment: DeploymentId,
    phase: Phase,
    was_detached: bool,
    plan: MovePlan,
    creation: CreationWatch,
    pub node_wait: node_wait::NodeWait,
    /// [`Replicas::live`] before this process detached the pod.
    pods_before: Option<usize>,
    has_replacement: bool,
    /// See [`Detachment::put_back`].
    may_block_owner: bool,
    /// The last write, until the pod's watch has caught up with it.
    unseen: Option<UnseenWrite>,
    undo: Undo,
    /// The replacements that are marked as surplus, and the one whose write has no answer yet.
    marked: Vec<Box<str>>,
    marking: Option<Box<str>>,
    /// Why the pod was not put back.
    left_because: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    Queued,
    Started(Timestamp),
    Ended,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum MovePlan {
    /// Much may have changed since the prompt.
    Unconfirmed,
    Surge,
    /// Once the pod is in its ReplicaSet, it is evicted as any other.
    PlainEviction,
    Stay,
    /// It stays because no node has taken its replacement.
    NoNode,
    /// It stays because no replacement could be created after its eviction either.
    Irreplaceable,
}

/// The progress of a move that was given up.
#[derive(Clone, Debug)]
enum Undo {
    OwnersUnread,
    OwnersRead(Box<Owners>),
    /// The pod cannot be put back, and its eviction has had a second try.
    Retried,
}

#[derive(Clone, Debug)]
struct UnseenWrite {
    write: Write,
    /// Its precondition.
    version: Box<str>,
    is_answered: bool,
}

impl Replicas {
    /// Whether as many pods serve without the detached one as did before, or as are still wanted.
    fn have_replaced(&self, detachment: &Detachment) -> bool {
        let desired = self.deployment.and_then(|deployment| Some(deployment.replicas? + deployment.surplus));
        desired.is_some_and(|desired| self.available >= detachment.ready.min(desired))
    }

    fn progress_deadline(&self) -> Duration {
        self.deployment.and_then(|view| view.progress_deadline).unwrap_or(DEFAULT_PROGRESS_DEADLINE)
    }
}

/// Whether a running command would have evicted this detached pod by now, or put it back. A move holds no lease, so
/// nothing else shows that its command is gone. `pods` are those of its namespace.
pub(crate) fn is_stalled(pod: &TargetPod, pods: &[TargetPod], deployment: OwnerState, now: Timestamp) -> bool {
    let (Some(detachment), Some(controller)) = (&pod.detachment, &pod.controller) else { return false };

    let mut availability = Availability::default();
    availability.advance(now);
    availability.replace(pods, |uid| *uid == pod.target.uid);
    availability.set_state(controller, deployment);

    let replicas = availability.replicas_of(&pod.target.uid, |_| true);
    replicas.have_replaced(detachment) || elapsed(detachment.since, now) >= replicas.progress_deadline()
}

impl PodMove {
    pub(crate) fn new(deployment: DeploymentId) -> Self {
        Self {
            deployment,
            phase: Phase::Queued,
            was_detached: false,
            plan: MovePlan::Unconfirmed,
            creation: CreationWatch::default(),
            node_wait: node_wait::NodeWait::default(),
            pods_before: None,
            has_replacement: false,
            may_block_owner: true,
            unseen: None,
            undo: Undo::OwnersUnread,
            marked: Vec::new(),
            marking: None,
            left_because: None,
        }
    }

    pub(crate) fn start(&mut self, now: Timestamp) {
        if self.phase == Phase::Queued {
            self.phase = Phase::Started(now);
        }
    }

    pub(crate) const fn is_under_way(&self) -> bool {
        matches!(self.phase, Phase::Started(_))
    }

    pub(crate) fn is_queued(&self) -> bool {
        self.phase == Phase::Queued
    }

    /// Whether the pod stays only because a surge was required.
    pub(crate) fn is_refused(&self) -> bool {
        self.plan == MovePlan::Stay
    }

    pub(crate) fn has_found_no_node(&self) -> bool {
        self.plan == MovePlan::NoNode || self.node_wait.is_waiting()
    }

    pub(crate) fn is_irreplaceable(&self) -> bool {
        self.plan == MovePlan::Irreplaceable
    }

    /// Gives up, unless it returns another route. An eviction would not help a replacement that fails to start.
    pub(crate) fn on_deadline(
        &mut self,
        policy: SurgePolicy,
        replicas: &Replicas,
        eviction: &mut PodEviction,
        now: Timestamp,
    ) -> Option<Route> {
        let seconds = replicas.progress_deadline().as_secs();
        let reason = if self.node_wait.ends_at().is_some() {
            format!("its replacement finds no room: {}", replicas.obstacle)
        } else {
            format!("no replacement within the progress deadline of {seconds}s: {}", replicas.obstacle)
        };
        if replicas.is_unschedulable {
            if policy == SurgePolicy::Preferred && replicas.ready > 0 {
                return Some(Route::Evict(format!("it has {reason}")));
            }
            self.plan = MovePlan::NoNode;
        }
        eviction.withdraw(&reason, now);
        None
    }

    pub(crate) fn requeue_at(&self) -> Option<Timestamp> {
        let end_of_wait = self.node_wait.ends_at().filter(|_| self.is_under_way() && self.plan != MovePlan::NoNode);
        [self.creation.next_check, self.node_wait.report_at(), end_of_wait].into_iter().flatten().min()
    }

    pub(crate) fn extra_pod(&self, eviction: &PodEviction) -> ExtraPods {
        if !self.has_replacement {
            ExtraPods::Never
        } else if eviction.is_finished() {
            ExtraPods::Earlier
        } else {
            ExtraPods::Now
        }
    }

    pub(crate) fn on_route(&mut self, route: &Route, eviction: &mut PodEviction, now: Timestamp) {
        self.plan = match route {
            Route::Surge(_) => MovePlan::Surge,
            Route::AlreadyDown(_) | Route::Evict(_) => MovePlan::PlainEviction,
            Route::Stay(reason) => {
                eviction.withdraw(&stay_message(reason), now);
                MovePlan::Stay
            }
        };
    }

    /// Gives up if the failure is final. Returns the reason to do without a surge if an eviction would end the failure.
    pub(crate) fn on_creation_failure(
        &mut self,
        failure: &CreationFailure,
        others: ExtraPods,
        pod: &TargetPod,
        eviction: &mut PodEviction,
        now: Timestamp,
    ) -> Option<String> {
        let Phase::Started(since) = self.phase else { return None };
        let message = &failure.message;
        if eviction.desired != DesiredEviction::Queued || !self.creation.is_final(message, others, since, now) {
            return None;
        }
        if failure.is_cured_by_eviction(&pod.resources) {
            return Some(format!("its replacement cannot be created: {message}"));
        }

        self.plan = MovePlan::Irreplaceable;
        eviction.withdraw(&format!("its replacement cannot be created, even after an eviction: {message}"), now);
        None
    }

    /// The last write has succeeded, or its precondition has failed. Either way, the pod has a newer version.
    pub(crate) fn on_answer(&mut self) {
        self.marked.extend(self.marking.take());
        if let Some(unseen) = &mut self.unseen {
            unseen.is_answered = true;
        }
    }

    /// The last write was rejected. Returns whether the next try differs from it.
    pub(crate) fn on_rejection(&mut self) -> bool {
        let was_put_back = self.unseen.take().is_some() && self.was_detached;
        was_put_back && std::mem::take(&mut self.may_block_owner)
    }

    pub(crate) const fn was_detached(&self) -> bool {
        self.was_detached
    }

    /// Ends the move wherever it is.
    pub(crate) fn abandon(&mut self, reason: &str) {
        self.phase = Phase::Ended;
        self.left_because = Some(reason.to_owned());
    }

    pub(crate) fn on_owners(&mut self, owners: Box<Owners>) {
        self.undo = Undo::OwnersRead(owners);
    }

    pub(crate) fn next(
        &mut self,
        eviction: &mut PodEviction,
        pod: Option<&TargetPod>,
        replicas: &Replicas,
        requesters: Requesters,
        now: Timestamp,
    ) -> MoveStep {
        let next_check = self.creation.next_check.take();
        let Phase::Started(since) = self.phase else { return MoveStep::Wait };
        let is_queued = eviction.desired == DesiredEviction::Queued;
        let Some(pod) = pod.filter(|pod| pod.is_active() && !eviction.was_accepted()) else {
            self.phase = Phase::Ended;
            return if is_queued { MoveStep::Evict } else { MoveStep::Wait };
        };

        // A write without an answer may still land. Only repeating it settles that, even after a stop.
        if let Some(unseen) = self.unseen.as_ref().filter(|unseen| unseen.version == pod.version) {
            return if unseen.is_answered { MoveStep::Wait } else { MoveStep::Write(Box::new(unseen.write.clone())) };
        }
        self.unseen = None;

        let Some(detachment) = &pod.detachment else {
            return self.detach(eviction, pod, replicas, now);
        };
        self.was_detached = true;
        let desired = replicas.deployment.and_then(|view| view.replicas).unwrap_or(usize::MAX);
        self.has_replacement = replicas.live >= self.pods_before.unwrap_or(detachment.ready).min(desired);
        // Its budget may never allow an eviction, but its ReplicaSet deletes it.
        if replicas.deployment.is_some_and(|view| view.replicas == Some(0)) {
            self.plan = MovePlan::PlainEviction;
            return self.write(detachment.put_back(pod, self.may_block_owner), pod);
        }

        let is_replaced = replicas.have_replaced(detachment);
        if is_queued {
            self.node_wait.observe(replicas.is_unschedulable && !is_replaced, now);
        }
        let is_overdue =
            elapsed(since, now) >= replicas.progress_deadline() || self.node_wait.ends_at().is_some_and(|at| at <= now);
        match eviction.desired {
            DesiredEviction::Queued if is_replaced => return MoveStep::Evict,
            DesiredEviction::Queued if self.plan == MovePlan::PlainEviction => {
                return self.undo(pod, detachment, replicas);
            }
            DesiredEviction::Queued if is_overdue => return MoveStep::Overdue,
            // An earlier process has left a request, on which the cluster may act at any time.
            DesiredEviction::Queued if requesters.kapr && replicas.deployment.is_some() => {
                eviction.withdraw(&format!("its replacement has not stayed ready: {}", replicas.obstacle), now);
            }
            DesiredEviction::Queued if !self.has_replacement => {
                return self.watch_creation(next_check, detachment, now);
            }
            DesiredEviction::Evict if !is_replaced => {
                eviction.withdraw(&format!("too few other pods have stayed ready: {}", replicas.obstacle), now);
            }
            // Putting it back would delete the replacement just before the pod itself goes.
            DesiredEviction::Finished(_) if requesters.others && is_replaced => {
                self.abandon("another request still asks for its eviction");
            }
            DesiredEviction::Finished(_) => return self.undo(pod, detachment, replicas),
            DesiredEviction::Queued | DesiredEviction::Evict | DesiredEviction::Withdraw { .. } => {}
        }
        MoveStep::Wait
    }

    fn watch_creation(&mut self, next_check: Option<Timestamp>, detachment: &Detachment, now: Timestamp) -> MoveStep {
        self.creation.next_check = next_check;
        if self.creation.is_due(now) {
            MoveStep::ReadCreationFailure { replica_set: detachment.replica_set().into() }
        } else {
            MoveStep::Wait
        }
    }

    fn detach(&mut self, eviction: &mut PodEviction, pod: &TargetPod, replicas: &Replicas, now: Timestamp) -> MoveStep {
        if self.plan == MovePlan::PlainEviction {
            self.phase = Phase::Ended;
            return MoveStep::Wait;
        }
        if eviction.desired == DesiredEviction::Queued
            && !self.was_detached
            && let Some(OwnerView { revision, .. }) = replicas.deployment
            && let Some(detachment) = Detachment::of(pod, self.deployment.clone(), revision, replicas.ready, now)
        {
            self.pods_before = Some(replicas.live);
            return if self.plan == MovePlan::Surge {
                self.write(detachment.detach(pod), pod)
            } else {
                MoveStep::ReadRoute
            };
        }

        let reason = if self.was_detached {
            "another client has ended its move"
        } else {
            "its Deployment is gone, unreadable or no longer controls it"
        };
        eviction.withdraw(reason, now);
        self.phase = Phase::Ended;
        MoveStep::Wait
    }

    fn undo(&mut self, pod: &TargetPod, detachment: &Detachment, replicas: &Replicas) -> MoveStep {
        match &self.undo {
            Undo::OwnersUnread => MoveStep::ReadOwners { replica_set: detachment.replica_set().into() },
            Undo::OwnersRead(owners) if owners.would_keep(pod, detachment) => {
                let mut replacements =
                    replicas.newest.iter().filter(|new| self.has_replacement && detachment.precedes(new.created_at));
                self.marking = replacements.find(|new| !self.marked.contains(&new.name)).map(|new| new.name.clone());
                match &self.marking {
                    Some(name) => MoveStep::Write(Box::new(mark_as_surplus(name))),
                    None => self.write(detachment.put_back(pod, self.may_block_owner), pod),
                }
            }
            Undo::OwnersRead(_) if replicas.have_replaced(detachment) => {
                self.undo = Undo::Retried;
                MoveStep::Evict
            }
            Undo::OwnersRead(_) | Undo::Retried => {
                self.abandon("its ReplicaSet has been replaced");
                MoveStep::Wait
            }
        }
    }

    fn write(&mut self, write: Write, pod: &TargetPod) -> MoveStep {
        self.unseen = Some(UnseenWrite { write: write.clone(), version: pod.version.clone(), is_answered: false });
        MoveStep::Write(Box::new(write))
    }

    /// Where a pod that was not evicted has been left. `None` if it was never detached.
    pub(crate) fn whereabouts(&self, pod: &TargetPod) -> Option<String> {
        const RERUN: &str = "run the same command again to finish the move";
        match (&pod.detachment, &self.left_because) {
            _ if self.unseen.is_some() => Some(format!("it may be detached: {RERUN}")),
            (Some(_), Some(reason)) => Some(format!("it stays detached ({reason}): {RERUN}")),
            (Some(_), None) => Some(format!("it stays detached: {RERUN}")),
            (None, _) if !self.was_detached => None,
            (None, _) if pod.is_active() && pod.labels.contains_key(POD_TEMPLATE_HASH) => {
                Some("it was put back".to_owned())
            }
            (None, _) => Some("a controller has adopted or deleted it".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests;
