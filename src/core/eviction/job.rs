//! The effect of evictions on a Job's backoff limit.

/// The fields of a Job that decide when it fails.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct JobView {
    /// `backoffLimit`, or `backoffLimitPerIndex`.
    pub bears: i64,
    /// Pods that have failed.
    pub failed: i64,
    /// The limit applies per index, and each index has one pod.
    pub by_index: bool,
    /// Its `podFailurePolicy` ignores disruptions.
    pub forgives: bool,
}

impl JobView {
    /// Whether evicting this many pods fails the Job. Each evicted pod counts as a failure.
    pub const fn ends_without(&self, pods: i64) -> bool {
        let pods = if self.by_index && pods > 1 { 1 } else { pods };
        !self.forgives && self.failed + pods > self.bears
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case::none_to_spare(0, 0, 1, true)]
    #[case::one_to_spare(1, 0, 1, false)]
    #[case::two_of_it_leave(1, 0, 2, true)]
    #[case::the_last_one_was_used(6, 6, 1, true)]
    fn a_job_fails_when_it_exceeds_its_backoff_limit(
        #[case] bears: i64,
        #[case] failed: i64,
        #[case] pods: i64,
        #[case] ends: bool,
    ) {
        let job = JobView { bears, failed, ..JobView::default() };
        assert_eq!(job.ends_without(pods), ends);
        assert!(!JobView { forgives: true, ..job }.ends_without(pods));
    }

    #[test]
    fn an_indexed_job_has_a_limit_per_index() {
        assert!(!JobView { bears: 1, by_index: true, ..JobView::default() }.ends_without(5));
        assert!(JobView { by_index: true, ..JobView::default() }.ends_without(5));
    }
}
