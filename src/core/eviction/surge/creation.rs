//! Whether to go on waiting for a replacement that the ReplicaSet has not created, and whether an eviction would help.

use std::time::Duration;

use jiff::Timestamp;

use crate::core::base::time::{after, elapsed};
use crate::core::model::quota_message::{QuotaExcess, exceeds_quota, parse_amount};
use crate::core::model::resources::{ContainerResources, ResourceKey};
use crate::core::preflight::capacity::QuotaUsage;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// For a quota to notice that a pod is gone.
const QUOTA_GRACE: Duration = Duration::from_secs(15);

/// Parts of the API server's messages that tell of an outage, and not of a refusal.
const PASSING_FAILURES: [&str; 5] =
    ["Internal error", "Timeout", "timed out", "status unknown for quota", "Operation cannot be fulfilled"];
const OUTAGE_GRACE: Duration = Duration::from_secs(30);

/// The extra pods of the command's other moves in the namespace. They use the same quota.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum ExtraPods {
    Never,
    Earlier,
    Now,
}

#[derive(Clone, Debug, Default)]
pub(super) struct CreationWatch {
    pub next_check: Option<Timestamp>,
    awaits_quota_until: Option<Timestamp>,
}

impl CreationWatch {
    /// Whether to ask the ReplicaSet now why the replacement is missing.
    pub(super) fn is_due(&mut self, now: Timestamp) -> bool {
        let is_due = self.next_check.is_some_and(|at| at <= now);
        if is_due || self.next_check.is_none() {
            self.next_check = Some(after(now, CHECK_INTERVAL));
        }
        is_due
    }

    /// `since` is the start of the move. The ReplicaSet's backoff is about as long as it has been failing.
    pub(super) fn is_final(&mut self, failure: &str, others: ExtraPods, since: Timestamp, now: Timestamp) -> bool {
        if !exceeds_quota(failure) {
            let may_pass = PASSING_FAILURES.iter().any(|text| failure.contains(text));
            return !may_pass || elapsed(since, now) >= OUTAGE_GRACE;
        }
        if others == ExtraPods::Now || (others == ExtraPods::Earlier && self.awaits_quota_until.is_none()) {
            self.awaits_quota_until = Some(after(now, elapsed(since, now) + QUOTA_GRACE));
        }
        self.awaits_quota_until.is_none_or(|until| until <= now)
    }
}

/// Why a ReplicaSet does not create a pod.
#[derive(Clone, Debug)]
pub(crate) struct CreationFailure {
    /// That of the API server. Of several exceeded quotas, it names any one.
    pub message: String,
    /// The values of a replacement.
    pub template: ContainerResources,
    /// Empty if they cannot be read.
    pub quotas: Vec<QuotaUsage>,
}

impl CreationFailure {
    /// Whether the replacement can be created once a pod with these values is gone. That holds only for quotas of which
    /// the pod frees enough.
    pub(super) fn is_cured_by_eviction(&self, pod: &ContainerResources) -> bool {
        let Some(named) = quota_shortages(&self.message) else { return false };
        let of_quotas = self.quotas.iter().flat_map(|quota| {
            quota.hard.present().map(|(key, limited)| Shortage {
                key: Some(key),
                requested: total(&self.template, key),
                used: quota.used.get(key).unwrap_or(0),
                limited,
            })
        });
        named.into_iter().chain(of_quotas).all(|shortage| shortage.ends_without(pod))
    }
}

fn total(pod: &ContainerResources, key: ResourceKey) -> u64 {
    pod.values().filter_map(|values| values.get(key)).sum()
}

/// One resource of an exceeded quota.
struct Shortage {
    /// `None` for what a resize cannot change, such as the number of pods.
    key: Option<ResourceKey>,
    requested: u64,
    used: u64,
    limited: u64,
}

impl Shortage {
    fn ends_without(&self, pod: &ContainerResources) -> bool {
        // A pod that was resized in place may free less than its replacement needs.
        let freed = self.key.map_or(self.requested, |key| total(pod, key));
        self.used.saturating_sub(freed).saturating_add(self.requested) <= self.limited
    }
}

fn quota_shortages(failure: &str) -> Option<Vec<Shortage>> {
    let excess = QuotaExcess::parse(failure)?;
    let shortages = excess.requested.iter().map(|(&name, requested)| {
        let is_named = |key: &ResourceKey| key.path() == name || key.path().strip_prefix("requests.") == Some(name);
        Some(Shortage {
            key: ResourceKey::ALL.into_iter().find(is_named),
            requested: parse_amount(name, requested)?,
            used: parse_amount(name, excess.used.get(name)?)?,
            limited: parse_amount(name, excess.limited.get(name)?)?,
        })
    });
    shortages.collect()
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::testing::containers;

    #[rstest]
    #[case::full("requested: requests.cpu=100m, used: requests.cpu=1, limited: requests.cpu=1", true)]
    #[case::pods_and_memory("requested: memory=1Gi,pods=1, used: memory=2Gi,pods=2, limited: memory=2Gi,pods=2", true)]
    #[case::pod_was_lowered("requested: cpu=300m, used: cpu=900m, limited: cpu=1", false)]
    #[case::quota_was_lowered("requested: pods=1, used: pods=3, limited: pods=2", false)]
    #[case::no_amounts("", false)]
    fn an_eviction_must_free_enough_quota(#[case] amounts: &str, #[case] is_cured: bool) {
        let failure = format!("pods \"web-1\" is forbidden: exceeded quota: team, {amounts}");
        let pod = containers(&[("app", "requests.cpu=100m,requests.memory=1Gi")]);
        let failure = CreationFailure { message: failure, template: pod.clone(), quotas: Vec::new() };
        assert_eq!(failure.is_cured_by_eviction(&pod), is_cured);
    }

    #[rstest]
    fn a_quota_that_the_message_does_not_name_counts_too(#[values(50, 100)] hard: u64) {
        let cpu = |amount: u64| containers(&[("app", &format!("requests.cpu={amount}m"))]);
        let failure = CreationFailure {
            message: "exceeded quota: count, requested: pods=1, used: pods=1, limited: pods=1".to_owned(),
            template: cpu(100),
            quotas: vec![QuotaUsage { name: "cpu".into(), hard: cpu(hard)["app"], used: cpu(100)["app"] }],
        };
        assert_eq!(failure.is_cured_by_eviction(&cpu(100)), hard == 100);
    }
}
