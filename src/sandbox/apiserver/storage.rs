//! Object storage: resource versions and the watch log. It performs no validation.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use serde_json::Value;

use super::error::StatusError;
use crate::sandbox::object::key_of;

/// Identifies an object of a resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    /// Empty for cluster-scoped objects.
    pub namespace: String,
    pub name: String,
}

impl Key {
    pub(crate) fn new(namespace: &str, name: &str) -> Self {
        Self { namespace: namespace.to_owned(), name: name.to_owned() }
    }
}

/// One entry of the watch log.
#[derive(Clone, Debug)]
pub(crate) struct Change {
    pub version: u64,
    /// The object after the change. For a deletion, its last state with the deletion's resourceVersion.
    pub object: Arc<Value>,
    /// The object before the change; `None` for a creation.
    pub before: Option<Arc<Value>>,
    pub deleted: bool,
}

#[derive(Debug, Default)]
struct Table {
    objects: BTreeMap<Key, Arc<Value>>,
    log: VecDeque<Change>,
    /// The version of the newest change that was dropped from the log.
    compacted_version: u64,
}

/// All stored objects, by resource. Methods take the resource's `Kind::id` as `id`.
#[derive(Debug)]
pub(crate) struct Storage {
    tables: BTreeMap<&'static str, Table>,
    version: u64,
    /// The number of changes per resource that the watch log retains.
    log_capacity: usize,
}

impl Storage {
    pub(crate) fn new(log_capacity: usize) -> Self {
        Self { tables: BTreeMap::new(), version: 1, log_capacity }
    }

    /// The version of the newest write.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    pub(crate) fn get(&self, id: &str, key: &Key) -> Option<&Arc<Value>> {
        self.tables.get(id)?.objects.get(key)
    }

    /// Objects in order of namespace and name; `None` means every namespace.
    pub(crate) fn list(&self, id: &str, namespace: Option<&str>) -> impl Iterator<Item = &Arc<Value>> {
        let first = Key::new(namespace.unwrap_or_default(), "");
        let objects = self.tables.get(id).map(|table| table.objects.range(first..)).into_iter().flatten();
        objects.take_while(move |(key, _)| namespace.is_none_or(|ns| key.namespace == ns)).map(|(_, object)| object)
    }

    /// Objects that sort after `key`, in any namespace, for the later pages of a list.
    pub(crate) fn list_after(&self, id: &str, key: Key) -> impl Iterator<Item = &Arc<Value>> {
        let objects = self.tables.get(id).map(|table| table.objects.range((Excluded(key), Unbounded)));
        objects.into_iter().flatten().map(|(_, object)| object)
    }

    /// Stores an object with a new resourceVersion. Returns the new and the previous object.
    pub(crate) fn put(&mut self, id: &'static str, object: Value) -> (Arc<Value>, Option<Arc<Value>>) {
        let object = self.with_next_version(object);
        let before = self.tables.entry(id).or_default().objects.insert(key_of(&object), object.clone());
        self.log(id, object.clone(), before.clone(), false);
        (object, before)
    }

    /// Removes an object and returns its final state.
    pub(crate) fn remove(&mut self, id: &'static str, key: &Key) -> Option<Arc<Value>> {
        let before = self.tables.get_mut(id)?.objects.remove(key)?;
        let last = self.with_next_version((*before).clone());
        self.log(id, last.clone(), Some(before), true);
        Some(last)
    }

    fn with_next_version(&mut self, mut object: Value) -> Arc<Value> {
        self.version += 1;
        object["metadata"]["resourceVersion"] = self.version.to_string().into();
        Arc::new(object)
    }

    fn log(&mut self, id: &'static str, object: Arc<Value>, before: Option<Arc<Value>>, deleted: bool) {
        let table = self.tables.entry(id).or_default();
        table.log.push_back(Change { version: self.version, object, before, deleted });
        if table.log.len() > self.log_capacity
            && let Some(old) = table.log.pop_front()
        {
            table.compacted_version = old.version;
        }
    }

    /// Compacts the watch log. Older watches and continue tokens get 410.
    pub(crate) fn compact(&mut self) {
        for table in self.tables.values_mut() {
            table.log.clear();
            table.compacted_version = self.version;
        }
    }

    /// Returns 410 if changes after `version` have been compacted.
    pub(crate) fn check_version(&self, id: &str, version: u64) -> Result<(), StatusError> {
        match self.tables.get(id) {
            Some(table) if version < table.compacted_version => {
                Err(StatusError::expired(version, table.compacted_version))
            }
            _ => Ok(()),
        }
    }

    /// The changes of a resource after a version.
    pub(crate) fn changes_since(&self, id: &str, version: u64) -> Result<Vec<Change>, StatusError> {
        self.check_version(id, version)?;
        let Some(table) = self.tables.get(id) else { return Ok(Vec::new()) };
        let from = table.log.partition_point(|c| c.version <= version);
        Ok(table.log.range(from..).cloned().collect())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Stores the pods at resourceVersions 2, 3 and so on.
    fn storage_with_pods(log_capacity: usize, names: &[&str]) -> Storage {
        let mut storage = Storage::new(log_capacity);
        for name in names {
            storage.put("pods", json!({"metadata": {"namespace": "a", "name": name}}));
        }
        storage
    }

    #[test]
    fn all_resources_share_one_version_counter() {
        let mut storage = storage_with_pods(10, &["x"]);
        let (object, before) = storage.put("nodes", json!({"metadata": {"name": "n"}}));
        assert_eq!((object["metadata"]["resourceVersion"].as_str(), before), (Some("3"), None));
        assert_eq!(
            storage.remove("pods", &Key::new("a", "x")).map(|o| o["metadata"]["resourceVersion"].clone()),
            Some("4".into())
        );
    }

    #[test]
    fn a_version_older_than_the_watch_log_is_expired() {
        let storage = storage_with_pods(2, &["x", "y", "z"]);
        assert_eq!(storage.changes_since("pods", 1).map_err(|f| f.code).err(), Some(410));
        assert_eq!(storage.changes_since("pods", 2).map(|c| c.len()), Ok(2));
        assert_eq!(storage.changes_since("pods", 4).map(|c| c.len()), Ok(0));
    }

    #[test]
    fn objects_are_listed_by_namespace_and_after_a_key() {
        let mut storage = storage_with_pods(10, &["x", "y"]);
        storage.put("pods", json!({"metadata": {"namespace": "b", "name": "x"}}));
        assert_eq!(storage.list("pods", Some("a")).count(), 2);
        assert_eq!(storage.list("pods", None).count(), 3);
        assert_eq!(storage.list_after("pods", Key::new("a", "x")).count(), 2);
    }
}
