//! Whether evictions fail a Job.

/// The fields of a Job that decide when it fails.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent fields of the Job")]
pub(crate) struct JobView {
    /// `backoffLimit`, or `backoffLimitPerIndex`.
    pub backoff_limit: i64,
    /// Pods that have failed.
    pub failed: i64,
    /// The limit applies per index, and each index has one pod.
    pub per_index: bool,
    /// Its `podFailurePolicy` ignores disruptions.
    pub ignores_disruptions: bool,
    /// Its `podFailurePolicy` has a `FailJob` rule for disruptions.
    pub fails_on_disruption: bool,
    /// An earlier `FailJob` rule depends on exit codes, which kapr cannot predict.
    pub may_fail_on_exit: bool,
}

impl JobView {
    /// For a pod whose index has failed this often.
    pub(crate) const fn for_index(self, failures: i64) -> Self {
        if self.per_index { Self { failed: failures, ..self } } else { self }
    }

    /// Whether evicting this many pods fails the Job. Each evicted pod counts as a failure.
    pub(crate) const fn fails_if_evicting(&self, pods: i64) -> bool {
        let new_failures = if self.per_index && pods > 1 { 1 } else { pods };
        self.fails_on_disruption || (!self.ignores_disruptions && self.failed + new_failures > self.backoff_limit)
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case::none_to_spare(0, 0, 1, true)]
    #[case::one_to_spare(1, 0, 1, false)]
    #[case::two_evictions_exceed_the_limit(1, 0, 2, true)]
    #[case::limit_already_reached(6, 6, 1, true)]
    fn a_job_fails_when_it_exceeds_its_backoff_limit(
        #[case] backoff_limit: i64,
        #[case] failed: i64,
        #[case] pods: i64,
        #[case] expected: bool,
    ) {
        let job = JobView { backoff_limit, failed, ..JobView::default() };
        assert_eq!(job.fails_if_evicting(pods), expected);
        assert!(!JobView { ignores_disruptions: true, ..job }.fails_if_evicting(pods));
    }

    #[test]
    fn an_indexed_job_has_a_limit_per_index() {
        assert!(!JobView { backoff_limit: 1, per_index: true, ..JobView::default() }.fails_if_evicting(5));
        assert!(JobView { backoff_limit: 1, per_index: true, ..JobView::default() }.for_index(1).fails_if_evicting(1));
        assert!(JobView { per_index: true, ..JobView::default() }.fails_if_evicting(5));
    }
}
