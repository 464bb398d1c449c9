//! What the owners of evicted pods say about their replicas.

use std::time::Duration;

use jiff::Timestamp;

/// The fields of an owner that bound an eviction.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct OwnerView {
    /// `None` for a kind that kapr does not know.
    pub replicas: Option<usize>,
    /// For a ReplicaSet with replicas, those of its Deployment or Argo Rollout, from an annotation.
    pub controller_replicas: Option<usize>,
    /// `spec.minReadySeconds`.
    pub min_ready: Duration,
    pub has_controller: bool,
    pub created_at: Option<Timestamp>,
    /// Of a Deployment, or of its ReplicaSet.
    pub revision: Option<u64>,
    /// How many more replicas a Deployment's ReplicaSets have during a release.
    pub surplus: usize,
    pub progress_deadline: Option<Duration>,
}

/// The result of reading an owner.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum OwnerState {
    #[default]
    Unreadable,
    /// Deleted, or being deleted.
    Gone,
    Found(OwnerView),
}

impl OwnerState {
    pub(crate) const fn view(self) -> Option<OwnerView> {
        match self {
            Self::Found(view) => Some(view),
            Self::Unreadable | Self::Gone => None,
        }
    }

    /// Combines a Deployment with the ReplicaSets of its pods. They stand in for it if it is unreadable or gone, and
    /// an orphaned one keeps its replicas even if another Deployment has taken the name.
    pub(crate) fn with_replica_sets(self, sets: &[Self]) -> Self {
        let found = || sets.iter().filter_map(|set| set.view());
        let min_ready = found().chain(self.view()).map(|view| view.min_ready).max().unwrap_or_default();
        let replicas = match self {
            Self::Found(deployment) => {
                let orphaned = found().filter(|set| !set.has_controller).map(|set| set.replicas);
                orphaned.chain([deployment.replicas]).sum()
            }
            _ if sets.contains(&Self::Unreadable) => return Self::Unreadable,
            _ if found().next().is_none() => return self,
            // The sum alone lacks a new ReplicaSet that has no pod yet.
            Self::Unreadable | Self::Gone => {
                let annotated =
                    found().filter(|set| set.has_controller).filter_map(|set| set.controller_replicas).max();
                annotated.max(found().map(|set| set.replicas).sum())
            }
        };
        let surplus =
            found().filter_map(|set| set.replicas).sum::<usize>().saturating_sub(replicas.unwrap_or_default());
        Self::Found(OwnerView {
            replicas,
            surplus,
            min_ready,
            has_controller: false,
            ..self.view().unwrap_or_default()
        })
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::OwnerState::{Gone, Unreadable};
    use super::*;

    fn found(replicas: usize, has_controller: bool) -> OwnerState {
        OwnerState::Found(OwnerView { replicas: Some(replicas), has_controller, ..OwnerView::default() })
    }

    #[rstest]
    #[case::surge(found(3, false), &[found(3, true), found(1, true)],
        OwnerState::Found(OwnerView { replicas: Some(3), surplus: 1, ..OwnerView::default() }))]
    #[case::orphaned(Gone, &[found(4, false)], found(4, false))]
    #[case::name_taken(found(1, false), &[found(4, false)], found(5, false))]
    #[case::only_the_sets_are_readable(Unreadable, &[found(2, true), Gone], found(2, false))]
    #[case::annotation_asks_for_more(Unreadable,
        &[OwnerState::Found(OwnerView { controller_replicas: Some(3), ..found(2, true).view().unwrap() })],
        found(3, false))]
    #[case::orphan_is_unreadable(Gone, &[Unreadable], Unreadable)]
    #[case::all_gone(Gone, &[Gone], Gone)]
    fn replica_sets_stand_in_for_their_deployment(
        #[case] deployment: OwnerState,
        #[case] sets: &[OwnerState],
        #[case] expected: OwnerState,
    ) {
        assert_eq!(deployment.with_replica_sets(sets), expected);
    }

    #[test]
    fn a_replica_set_knows_the_replicas_of_its_unreadable_deployment() {
        let old = OwnerView { controller_replicas: Some(2), ..found(1, true).view().unwrap() };
        assert_eq!(Unreadable.with_replica_sets(&[OwnerState::Found(old)]), found(2, false));
    }
}
