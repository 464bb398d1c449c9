//! What a workload's controller reports about it, and how a `CronJob` takes that from its Jobs.

use jiff::Timestamp;

use super::workload::{RelatedWorkload, WorkloadView};

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Progress {
    pub created_at: Option<Timestamp>,
    /// The last write to anything but its status.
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
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum JobState {
    Suspended,
    Active,
    Succeeded,
    Failed { job: String, at: Option<Timestamp>, reason: String },
}

impl WorkloadView {
    /// A `CronJob` that owns the pods of its unfinished Jobs, and of the failed ones that no later Job has mended.
    #[must_use]
    pub(crate) fn with_jobs(mut self, jobs: &[&Self]) -> Self {
        let succeeded = jobs.iter().filter(|job| job.progress.job == Some(JobState::Succeeded));
        let mended_until =
            succeeded.map(|job| job.progress.created_at).chain([self.progress.last_success]).max().flatten();
        let mut open = jobs.to_vec();
        open.retain(|job| match job.progress.job {
            Some(JobState::Failed { .. }) => mended_until.is_none() || job.progress.created_at > mended_until,
            Some(JobState::Succeeded) => false,
            Some(JobState::Suspended | JobState::Active) | None => true,
        });
        open.sort_by_key(|job| job.progress.created_at);

        let active = open.iter().filter(|job| job.progress.job == Some(JobState::Active)).collect::<Vec<_>>();
        let failed = open.iter().rfind(|job| matches!(job.progress.job, Some(JobState::Failed { .. })));
        self.replicas = active.iter().map(|job| job.replicas).sum();
        self.progress.changed_at = active.first().and_then(|job| job.progress.created_at);
        self.progress.job = failed.or(active.first().copied()).and_then(|job| job.progress.job.clone());
        self.pod_owners = open.iter().map(|job| job.uid.clone()).collect();
        self
    }
}
