//! The cache of a workload and its pods, from which observations are built.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;

use crate::cluster::WatchEvent;
use crate::core::model::pod::{PodUid, PodView};
use crate::core::model::workload::WorkloadView;
use crate::core::rollout::observation::ObservedWorkload;

/// The workload, its pods, and the health of the pod watch.
#[derive(Debug)]
pub(super) struct PodCache {
    workload_uid: String,
    pub workload: ObservedWorkload,
    /// The pods that the workload owns.
    pub pods: BTreeMap<PodUid, PodView>,
    /// Pods added, changed or deleted since the last reconcile; `None` means all.
    changed: Option<BTreeSet<PodUid>>,
    /// Pods that match the selector but whose owner is not known yet, for example a new ReplicaSet's pods.
    unowned: BTreeMap<PodUid, PodView>,
    /// A pod was added to `unowned` since the workload was last read.
    pub has_new_unowned: bool,
    /// Ready pods that were deleted or became unready since this counter was last reset.
    pub disruptions: usize,
    /// Since when the watch has been disconnected, and why.
    pub outage: Option<(Timestamp, String)>,
    /// The first complete list has arrived.
    pub listed: bool,
    /// The error that permanently ended the watch.
    pub forbidden: Option<String>,
}

impl PodCache {
    pub(super) fn new(workload: WorkloadView) -> Self {
        Self {
            workload_uid: workload.uid.clone(),
            workload: ObservedWorkload::Present(Box::new(workload)),
            pods: BTreeMap::new(),
            changed: None,
            unowned: BTreeMap::new(),
            has_new_unowned: false,
            disruptions: 0,
            outage: None,
            listed: false,
            forbidden: None,
        }
    }

    pub(super) fn apply(&mut self, change: WatchEvent, now: Timestamp) {
        match change {
            WatchEvent::Listed(pods) => {
                let mut cached_pods = std::mem::take(&mut self.pods);
                self.unowned.clear();
                self.changed = None;
                for pod in pods {
                    // A patch response may be newer than the list.
                    let cached = cached_pods.remove(&pod.uid);
                    let was_owned = cached.is_some();
                    let pod = cached.filter(|cached| pod.is_older_than(cached)).unwrap_or(pod);
                    // Ownership cannot be resolved once the workload is deleted, so keep the pods that were known.
                    if was_owned && matches!(self.workload, ObservedWorkload::Gone(_)) {
                        self.pods.insert(pod.uid.clone(), pod);
                    } else {
                        self.upsert(pod);
                    }
                }
                self.listed = true;
            }
            WatchEvent::Applied(pod) => self.upsert(pod),
            WatchEvent::Deleted(uid) => {
                let uid = PodUid(uid);
                self.remove(&uid);
                self.unowned.remove(&uid);
            }
            WatchEvent::Disconnected(message) => {
                self.outage.get_or_insert((now, message));
            }
            WatchEvent::Connected => self.outage = None,
            WatchEvent::Forbidden(message) => self.forbidden = Some(message),
        }
    }

    /// Stores a pod unless a newer version is cached.
    pub(super) fn upsert(&mut self, pod: PodView) {
        let owned = match &self.workload {
            ObservedWorkload::Present(workload) => workload.owns(&pod),
            ObservedWorkload::Gone(_) => self.pods.contains_key(&pod.uid),
        };
        if owned {
            self.mark_changed(&pod.uid);
        }
        let map = if owned { &mut self.pods } else { &mut self.unowned };
        match map.get(&pod.uid) {
            Some(cached) if pod.is_older_than(cached) => {}
            cached => {
                let became_unready =
                    owned && cached.is_some_and(PodView::is_ready) && (!pod.is_live() || !pod.is_ready());
                self.disruptions += usize::from(became_unready);
                self.has_new_unowned |= cached.is_none() && !owned;
                map.insert(pod.uid.clone(), pod);
            }
        }
    }

    /// Stores the result of a GET by name. The pod may have been deleted or recreated.
    pub(super) fn apply_get(&mut self, uid: &PodUid, pod: Option<PodView>) {
        match pod {
            Some(pod) if pod.uid == *uid => self.upsert(pod),
            Some(_) | None => self.remove(uid),
        }
    }

    fn remove(&mut self, uid: &PodUid) {
        self.disruptions += usize::from(self.pods.remove(uid).is_some_and(|pod| pod.is_ready() && pod.is_live()));
        self.mark_changed(uid);
    }

    fn mark_changed(&mut self, uid: &PodUid) {
        if let Some(changed) = &mut self.changed {
            changed.insert(uid.clone());
        }
    }

    /// Whether the pod was added, changed or deleted since the last reconcile.
    pub(super) fn has_changed(&self, uid: &PodUid) -> bool {
        self.changed.as_ref().is_none_or(|changed| changed.contains(uid))
    }

    /// Takes the set of changed pods for the next reconcile.
    pub(super) fn take_changed(&mut self) -> Option<BTreeSet<PodUid>> {
        self.changed.replace(BTreeSet::new())
    }

    /// The workload, unless it is gone.
    pub(super) fn known_workload(&self) -> Option<WorkloadView> {
        match &self.workload {
            ObservedWorkload::Present(workload) => Some((**workload).clone()),
            ObservedWorkload::Gone(_) => None,
        }
    }

    /// Updates the workload, and moves pods whose owners are now known out of `unowned`.
    pub(super) fn update_workload(&mut self, observed: Option<WorkloadView>) {
        let gone = |reason: &str| ObservedWorkload::Gone(reason.to_owned());
        let observed = match observed {
            None => gone("the workload was deleted"),
            Some(workload) if workload.uid != self.workload_uid => gone("the workload was deleted and recreated"),
            Some(workload) if workload.terminating => gone("the workload is being deleted"),
            Some(mut workload) => {
                // Conflicting controllers are loaded only once, before the run.
                if let ObservedWorkload::Present(known) = &self.workload {
                    workload.conflicting_controllers.clone_from(&known.conflicting_controllers);
                }
                ObservedWorkload::Present(Box::new(workload))
            }
        };
        if observed != self.workload {
            (self.workload, self.changed) = (observed, None);
        }
        for (_, pod) in std::mem::take(&mut self.unowned) {
            self.upsert(pod);
        }
        self.has_new_unowned = false;
    }
}
