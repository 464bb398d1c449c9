//! A cache for results that are slow to get, shared by the threads that render.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

#[derive(Debug)]
pub(crate) struct Memo<K, V> {
    entries: Mutex<BTreeMap<K, Arc<OnceLock<V>>>>,
}

impl<K, V> Default for Memo<K, V> {
    fn default() -> Self {
        Self { entries: Mutex::default() }
    }
}

impl<K: Ord, V: Clone> Memo<K, V> {
    /// A thread that asks for a key waits while another one computes it. Other keys are not blocked.
    pub(crate) fn get_or_compute(&self, key: K, compute: impl FnOnce() -> V) -> V {
        let entry = self.lock().entry(key).or_default().clone();
        entry.get_or_init(compute).clone()
    }

    pub(crate) fn remove(&self, key: &K) {
        self.lock().remove(key);
    }

    pub(crate) fn retain(&self, stays: impl Fn(&V) -> bool) {
        self.lock().retain(|_, entry| entry.get().is_none_or(&stays));
    }

    pub(crate) fn len(&self) -> usize {
        self.lock().len()
    }

    /// Starts afresh if there are more entries.
    pub(crate) fn limit_to(&self, entries: usize) {
        if self.len() > entries {
            self.clear();
        }
    }

    pub(crate) fn clear(&self) {
        self.lock().clear();
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<K, Arc<OnceLock<V>>>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
