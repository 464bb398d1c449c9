//! What a workload's controller reports about it, and how a `CronJob` takes that from its Jobs.

use jiff::Timestamp;

use crate::core::model::workload::{RelatedWorkload, WorkloadView};

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Progress {
    pub created_at: Option<Timestamp>,
    /// The last write to its spec.
    pub changed_at: Option<Timestamp>,
    /// Since when a Deployment has had fewer available pods than its strategy allows.
    pub unavailable_since: Option<Timestamp>,
    /// The message of the condition `ReplicaFailure`.
    pub create_failure: Option<String>,
    /// Set for a Job. A `CronJob` has that of its most relevant Job.
    pub job: Option<JobState>,
    /// The controller of a Job.
    pub cron_job: Option<RelatedWorkload>,
    /// When a Job of a `CronJob` has last succeeded. Kubernetes may have deleted that Job.
    pub last_success: Option<Timestamp>,
    /// The `lastScheduleTime` of a `CronJob`.
    pub last_schedule: Option<Timestamp>,
    /// When its newest Job was created, which may be long after the scheduled time.
    pub last_job: Option<Timestamp>,
    /// A `CronJob` does not keep its failed Jobs for long.
    pub deletes_failed_jobs: bool,
    /// Under `concurrencyPolicy: Replace`, several Jobs in a row have not succeeded. Kubernetes keeps no trace of them.
    pub replaces_unfinished_jobs: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum JobState {
    Suspended,
    Active,
    Succeeded,
    Failed { job: String, at: Option<Timestamp>, reason: String },
}

impl WorkloadView {
    /// A `CronJob` that owns the pods of its unfinished Jobs, and of those that have failed since its last success.
    #[must_use]
    pub(crate) fn with_jobs(mut self, jobs: &[&Self]) -> Self {
        let succeeded = jobs.iter().filter(|job| job.progress.job == Some(JobState::Succeeded));
        // The time of the last success is that of its end, and an earlier Job may end after a later one.
        let last_success = succeeded.filter_map(|job| job.progress.created_at).max().or(self.progress.last_success);
        let mut open = jobs.to_vec();
        open.retain(|job| match job.progress.job {
            Some(JobState::Failed { .. }) => last_success.is_none() || job.progress.created_at > last_success,
            Some(JobState::Succeeded) => false,
            Some(JobState::Suspended | JobState::Active) | None => true,
        });
        open.sort_by_key(|job| job.progress.created_at);

        let active = open.iter().filter(|job| job.progress.job == Some(JobState::Active)).collect::<Vec<_>>();
        let failed = open.iter().rfind(|job| matches!(job.progress.job, Some(JobState::Failed { .. })));
        self.replicas = active.iter().map(|job| job.replicas).sum();
        self.progress.changed_at = active.first().and_then(|job| job.progress.created_at);
        let of_jobs = failed.or(active.first().copied()).and_then(|job| job.progress.job.clone());
        self.progress.job = of_jobs.or_else(|| self.deleted_failure(jobs));
        self.progress.last_job = jobs.iter().filter_map(|job| job.progress.created_at).max();
        self.pod_owners = open.iter().map(|job| job.uid.clone()).collect();
        self
    }

    /// The last Job of a `CronJob`, if it is gone and no success has followed its start.
    fn deleted_failure(&self, jobs: &[&Self]) -> Option<JobState> {
        let scheduled = self.progress.last_schedule.filter(|_| self.progress.deletes_failed_jobs)?;
        let has_job = jobs.iter().any(|job| job.progress.created_at >= Some(scheduled));
        (!has_job && self.progress.last_success < Some(scheduled)).then(|| JobState::Failed {
            job: format!("{}-{}", self.reference.name, scheduled.as_second() / 60),
            at: Some(scheduled),
            reason: "it was deleted without a success".to_owned(),
        })
    }
}
