//! The next write of a preparation, derived from the observed state.

use super::{has_values, revision};
use crate::core::model::pod::{PodView, REVISION_HASH, TEMPLATE_GENERATION};
use crate::core::record::journal::adoption::{Adoption, Preparation};
use crate::core::rollout::adopt::step::{relabel, unexpected_change};
use crate::core::rollout::adopt::{AdoptionStep, AdoptionWait, AdoptionWrite, WorkloadSnapshot};

struct Preparing<'a> {
    adoption: &'a Adoption,
    plan: &'a Preparation,
    snapshot: &'a WorkloadSnapshot,
}

pub(crate) fn next_step(adoption: &Adoption, plan: &Preparation, snapshot: &WorkloadSnapshot) -> AdoptionStep {
    let preparing = Preparing { adoption, plan, snapshot };
    if snapshot.template_generation() != Some(plan.generation) {
        preparing.after_deploy()
    } else if plan.hash == plan.previous_hash {
        AdoptionStep::Done
    } else if adoption.is_undo {
        write_or(preparing.restore(preparing.marked_pods()), AdoptionStep::Done)
    } else {
        preparing.before_deploy()
    }
}

/// One write of each kind, for admission to judge.
pub(crate) fn dry_run_writes(
    adoption: &Adoption,
    plan: &Preparation,
    snapshot: &WorkloadSnapshot,
) -> Vec<AdoptionWrite> {
    let preparing = Preparing { adoption, plan, snapshot };
    let mark = snapshot.pods.first().map(|pod| preparing.mark(pod));
    mark.into_iter().chain(revision::create(adoption, snapshot, &plan.hash)).collect()
}

fn write_or(writes: Vec<AdoptionWrite>, next: AdoptionStep) -> AdoptionStep {
    if writes.is_empty() { next } else { AdoptionStep::Write(writes) }
}

impl Preparing<'_> {
    fn before_deploy(&self) -> AdoptionStep {
        let wrongly_marked = self.restore(self.marked_pods().filter(|pod| !has_values(self.adoption, pod)));
        if !wrongly_marked.is_empty() {
            return AdoptionStep::Write(wrongly_marked);
        }
        if self.marked_pods().next().is_none() {
            return self.mark_first_pod();
        }

        // A controller that ignores the generation may postpone the replacement, but its status shows the pod.
        if !self.snapshot.are_pods_updated() {
            return AdoptionStep::Wait(AdoptionWait::Controller);
        }

        let current = self.earlier_pods().filter(|pod| self.snapshot.current_template().matches(pod));
        let unmarked = current.filter(|pod| !self.is_marked(pod) && has_values(self.adoption, pod));
        let mut writes = unmarked.map(|pod| self.mark(pod)).collect::<Vec<_>>();
        // The controller may prune a revision whose hash no pod has, so this comes last.
        if writes.is_empty() {
            writes.extend(revision::create(self.adoption, self.snapshot, &self.plan.hash));
        }
        if writes.is_empty() { AdoptionStep::Wait(AdoptionWait::Manifest) } else { AdoptionStep::Prepare(writes) }
    }

    fn mark_first_pod(&self) -> AdoptionStep {
        let Some(uid) = &self.plan.first_pod else { return AdoptionStep::Wait(AdoptionWait::Manifest) };
        match self.snapshot.pods.iter().find(|pod| pod.uid == *uid && has_values(self.adoption, pod)) {
            Some(pod) => AdoptionStep::Prepare(vec![self.mark(pod)]),
            None => AdoptionStep::FirstPodLost,
        }
    }

    fn after_deploy(&self) -> AdoptionStep {
        let Self { adoption, plan, snapshot } = self;
        let Some(current) = snapshot.update_revision.as_ref().filter(|_| snapshot.is_observed()) else {
            return AdoptionStep::Wait(AdoptionWait::Controller);
        };
        // With their old hash, the pods would escape the rollout that takes the values back.
        if *current == plan.previous_hash {
            return AdoptionStep::NormalRollout("its template was changed and then reverted".to_owned());
        }

        let passing = self.earlier_pods().filter(|pod| pod.template_hash.as_deref() == Some(current));
        let (kept, lacking) = passing.partition::<Vec<_>, _>(|pod| has_values(adoption, pod));
        let mut writes = self.restore(lacking.into_iter());
        if *current != plan.hash {
            writes.extend(self.restore(self.marked_pods()));
            let end = unexpected_change(adoption, snapshot).map_or(AdoptionStep::HoldLost, AdoptionStep::NormalRollout);
            return write_or(writes, end);
        }

        // The new generation keeps the pods even if the revision is deleted.
        if let Some(generation) = snapshot.template_generation() {
            writes.extend(kept.into_iter().map(|pod| relabel(pod, &[(TEMPLATE_GENERATION, &generation.to_string())])));
        }
        write_or(writes, AdoptionStep::Done)
    }

    /// The pods from before the deploy. A later template's pods are the controller's business.
    fn earlier_pods(&self) -> impl Iterator<Item = &PodView> {
        self.snapshot.pods.iter().filter(|pod| pod.template_generation <= Some(self.plan.generation))
    }

    fn marked_pods(&self) -> impl Iterator<Item = &PodView> {
        self.earlier_pods().filter(|pod| self.is_marked(pod))
    }

    fn is_marked(&self, pod: &PodView) -> bool {
        self.plan.hash != self.plan.previous_hash && pod.template_hash.as_deref() == Some(&self.plan.hash)
    }

    fn mark(&self, pod: &PodView) -> AdoptionWrite {
        relabel(pod, &[(REVISION_HASH, &self.plan.hash), (TEMPLATE_GENERATION, &self.plan.generation.to_string())])
    }

    fn restore<'p>(&self, pods: impl Iterator<Item = &'p PodView>) -> Vec<AdoptionWrite> {
        pods.map(|pod| relabel(pod, &[(REVISION_HASH, &self.plan.previous_hash)])).collect()
    }
}
