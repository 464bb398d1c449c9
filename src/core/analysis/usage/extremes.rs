//! What a container has needed at most, by which a lower limit is judged.

use std::collections::BTreeMap;

/// The maps are by pod, including those that are gone. They are empty unless their figure was asked for.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Extremes {
    /// The highest, in bytes.
    pub working_sets: BTreeMap<Box<str>, u64>,
    /// The part of that which is known not to be page cache. It is all of it if the store cannot tell.
    pub uncached: BTreeMap<Box<str>, u64>,
    /// Whether `uncached` includes shared memory and `tmpfs`, which the kernel counts as cache but cannot reclaim.
    pub knows_shared_memory: bool,
    /// The highest memory limit at which the container or one of its processes was OOM-killed.
    pub killed_limit: Option<u64>,
    /// The mean of the last five minutes, in millicores.
    pub cpu: BTreeMap<Box<str>, u64>,
}

impl Extremes {
    /// Unless the store tells their files from page cache, memory-backed volumes of this `size` are assumed to be full.
    pub(crate) fn add_memory_volumes(&mut self, size: u64) {
        for (pod, uncached) in self.uncached.iter_mut().filter(|_| !self.knows_shared_memory) {
            *uncached = uncached.saturating_add(size).min(self.working_sets.get(pod).copied().unwrap_or(u64::MAX));
        }
    }

    /// The page cache in the highest working set of a pod, as far as it is known.
    pub(crate) fn page_cache(&self, pod: &str) -> u64 {
        let both = self.working_sets.get(pod).zip(self.uncached.get(pod));
        both.map_or(0, |(working_set, uncached)| working_set.saturating_sub(*uncached))
    }

    /// The pod that has needed the most memory, and that amount.
    pub(crate) fn peak(&self) -> Option<(&str, u64)> {
        let needed = self.working_sets.iter().map(|(pod, bytes)| (&**pod, bytes - self.page_cache(pod)));
        needed.max_by_key(|(_, bytes)| *bytes)
    }
}
