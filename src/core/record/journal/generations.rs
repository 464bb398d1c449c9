//! The generations of a step's pods, in the form in which the record has them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::core::model::pod::PodUid;

/// `metadata.generation` by pod, compressed: nearly all pods of a workload share one value.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Generations {
    pub common: i64,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub others: BTreeMap<PodUid, i64>,
}

impl Generations {
    /// Stores the most frequent generation as `common`, and only the exceptions by pod.
    pub fn of(pods: &[(PodUid, i64)]) -> Self {
        let mut counts = BTreeMap::<i64, usize>::new();
        for (_, generation) in pods {
            *counts.entry(*generation).or_default() += 1;
        }
        let common = counts.iter().max_by_key(|(_, n)| **n).map_or(0, |(generation, _)| *generation);
        let others = pods.iter().filter(|(_, generation)| *generation != common).cloned().collect();
        Self { common, others }
    }

    pub fn get(&self, uid: &PodUid) -> i64 {
        self.others.get(uid).copied().unwrap_or(self.common)
    }

    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
