//! `KubeStore`, which keeps the record in a ConfigMap, and the metadata and error classification shared with the Lease.
//! Both objects live in the workload's namespace and are garbage-collected with the workload, which owns them. Writes
//! are compare-and-swap on the resourceVersion.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::future::OptionFuture;
use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::Api;
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use kube::runtime::watcher::Config;
use serde_json::{Value, json};

use super::{LeaseClaim, ListedRecord, RecordOwner, Store, StoreError, StoredRecord, Version, encoding, lease};
use crate::cluster::cache::reflector::Reflector;
use crate::cluster::cache::ttl_cache::TtlCache;
use crate::cluster::client::connection::Connection;
use crate::cluster::error_class::ApiErrorClass;
use crate::cluster::errors;
use crate::core::base::digest::{MAX_NAME_LEN, fit_object_name};
use crate::core::model::recommendation::is_valid_name;
use crate::core::model::workload::{WorkloadKind, WorkloadRef};
use crate::core::record::journal::{Append, CompactedHistory, Record};
use crate::core::record::lease::LeaseView;

/// Set on every kapr object, so that `status -A` needs only one list.
const MANAGED_BY: (&str, &str) = ("app.kubernetes.io/managed-by", "kubectl-kapr");
const KIND_LABEL: &str = "kapr.dev/workload-kind";
const NAME_ANNOTATION: &str = "kapr.dev/workload-name";
pub(super) const UID_ANNOTATION: &str = "kapr.dev/workload-uid";

/// How long a successful health probe is shared between the runs of this process.
const PROBE_TTL: Duration = Duration::from_secs(1);

/// The kube implementation of [`Store`].
#[derive(Clone)]
pub struct KubeStore {
    pub(super) read: kube::Client,
    shortcut: kube::Client,
    pub(super) write: kube::Client,
    pub(super) connection: Connection,
    pub(super) field_manager: String,
    /// The time for leases.
    pub(super) now: Arc<dyn Fn() -> Timestamp + Send + Sync>,
    /// Record caches by namespace, for fleets.
    caches: Arc<Mutex<BTreeMap<String, Arc<Reflector<ConfigMap>>>>>,
    /// The last successful probe. It has no key, because a probe for any workload counts for all.
    probe_cache: Arc<TtlCache<(), ()>>,
}

impl KubeStore {
    pub fn new(connection: &Connection, field_manager: &str) -> Self {
        Self {
            read: connection.read.clone(),
            shortcut: connection.shortcut.clone(),
            write: connection.write.clone(),
            connection: connection.clone(),
            field_manager: field_manager.to_owned(),
            now: Arc::new(Timestamp::now),
            caches: Arc::default(),
            probe_cache: Arc::default(),
        }
    }

    /// Replaces the system clock.
    #[must_use]
    pub(crate) fn with_clock(self, now: impl Fn() -> Timestamp + Send + Sync + 'static) -> Self {
        Self { now: Arc::new(now), ..self }
    }

    /// A store for the same cluster, whose informers are its own.
    pub(crate) fn without_informers(&self) -> Self {
        Self { caches: Arc::default(), ..self.clone() }
    }

    /// Starts an informer for the records of a namespace.
    pub(crate) fn start_informer(&self, namespace: &str) {
        let mut caches = self.caches.lock().unwrap_or_else(PoisonError::into_inner);
        if caches.contains_key(namespace) {
            return;
        }

        let api = Api::<ConfigMap>::namespaced(self.shortcut.clone(), namespace);
        let cache = Reflector::of(api, Config::default().labels(&record_selector()), |map| {
            let mut map = map.clone();
            map.metadata.managed_fields = None;
            Some(map)
        });
        caches.insert(namespace.to_owned(), Arc::new(cache));
    }

    /// Reads the record from the cache if there is one. A stale read is safe, because a write based on it conflicts.
    pub(crate) async fn get_cached(&self, owner: &RecordOwner) -> Result<StoredRecord, StoreError> {
        match self.cached(owner).await {
            Some(mut maps) => decode_or_empty(owner, maps.pop()),
            None => self.read(owner).await,
        }
    }

    /// The cached record, as a list of zero or one. `None` if there is no synced cache.
    async fn cached(&self, owner: &RecordOwner) -> Option<Vec<ConfigMap>> {
        let cache =
            self.caches.lock().unwrap_or_else(PoisonError::into_inner).get(&owner.workload.namespace).cloned()?;
        let name = Some(object_name(&owner.workload));
        cache.list(|map| map.metadata.name == name).await
    }

    /// The records of a namespace that differ from the `known` resource versions, which it updates.
    pub(crate) async fn changed_records(
        &self,
        namespace: &str,
        known: &mut BTreeSet<String>,
    ) -> Result<Vec<ListedRecord>, StoreError> {
        let version = |map: &ConfigMap| map.metadata.resource_version.clone().unwrap_or_default();
        let is_new = |map: &ConfigMap| !known.contains(&version(map));

        let cache = self.caches.lock().unwrap_or_else(PoisonError::into_inner).get(namespace).cloned();
        let cached = OptionFuture::from(cache.as_ref().map(|cache| cache.list(is_new))).await.flatten();
        let maps = match cached {
            Some(maps) => maps,
            None => self.list_maps(Some(namespace)).await?.into_iter().filter(is_new).collect(),
        };

        known.extend(maps.iter().map(version));
        Ok(maps.into_iter().filter_map(listed_record).collect())
    }

    async fn list_maps(&self, namespace: Option<&str>) -> Result<Vec<ConfigMap>, StoreError> {
        let api = match namespace {
            Some(namespace) => Api::<ConfigMap>::namespaced(self.read.clone(), namespace),
            None => Api::<ConfigMap>::all(self.read.clone()),
        };
        let params = ListParams::default().labels(&record_selector());
        Ok(api.list(&params).await.map_err(|e| read_error("cannot list records", &e))?.items)
    }

    fn write_api(&self, owner: &RecordOwner) -> Api<ConfigMap> {
        Api::namespaced(self.write.clone(), &owner.workload.namespace)
    }
}

/// The label selector of all records.
fn record_selector() -> String {
    format!("{}={},{KIND_LABEL}", MANAGED_BY.0, MANAGED_BY.1)
}

/// The name of the record and lease, such as `kapr-deployment-web`. A long name is truncated and gets a hash suffix.
pub(super) fn object_name(workload: &WorkloadRef) -> String {
    fit_object_name(format!("kapr-{}-{}", workload.kind.singular(), workload.name))
}

/// The metadata of the record and the lease.
pub(super) fn metadata(record_owner: &RecordOwner) -> ObjectMeta {
    let workload = &record_owner.workload;
    let owner = OwnerReference {
        api_version: workload.kind.api_version().to_owned(),
        kind: workload.kind.name().to_owned(),
        name: workload.name.clone(),
        uid: record_owner.uid.clone(),
        ..OwnerReference::default()
    };
    let pair = |key: &str, value: &str| (key.to_owned(), value.to_owned());
    ObjectMeta {
        name: Some(object_name(workload)),
        namespace: Some(workload.namespace.clone()),
        labels: Some(BTreeMap::from([pair(MANAGED_BY.0, MANAGED_BY.1), pair(KIND_LABEL, workload.kind.singular())])),
        annotations: Some(BTreeMap::from([
            pair(NAME_ANNOTATION, &workload.name),
            pair(UID_ANNOTATION, &record_owner.uid),
        ])),
        owner_references: Some(vec![owner]),
        ..ObjectMeta::default()
    }
}

impl Store for KubeStore {
    async fn read(&self, owner: &RecordOwner) -> Result<StoredRecord, StoreError> {
        decode_or_empty(owner, self.find(owner).await?)
    }

    async fn read_changed(&self, owner: &RecordOwner, known: &Version) -> Result<Option<StoredRecord>, StoreError> {
        let is_known = |map: Option<&ConfigMap>| match known {
            Version::Absent => map.is_none(),
            Version::Foreign { .. } => false,
            Version::Present { resource_version, .. } => {
                map.and_then(|map| map.metadata.resource_version.as_ref()) == Some(resource_version)
            }
        };
        // The cache may lag behind `known`, so only the server can confirm a change.
        if self.cached(owner).await.is_some_and(|maps| is_known(maps.first())) {
            return Ok(None);
        }
        let map = self.find(owner).await?;
        if is_known(map.as_ref()) { Ok(None) } else { decode_or_empty(owner, map).map(Some) }
    }

    async fn probe(&self, owner: &RecordOwner) -> Result<(), StoreError> {
        self.probe_cache
            .get_or_load((), PROBE_TTL, |()| Some(()), async { self.read_lease(owner).await.map(drop) })
            .await
    }

    async fn append(
        &self,
        owner: &RecordOwner,
        version: &Version,
        append: &Append,
        compacted: Option<&CompactedHistory>,
    ) -> Result<Version, StoreError> {
        let packed = encoding::pack(append);
        let (written, keys) = match version {
            Version::Absent | Version::Foreign { .. } => {
                let key = encoding::key(1);
                (self.create(owner, version, &key, packed, compacted).await, vec![key])
            }
            Version::Present { resource_version, keys } => {
                let key = encoding::key(keys.last().and_then(|key| encoding::sequence_number(key)).unwrap_or(0) + 1);
                let patch = patch(resource_version, &key, &packed, compacted.map(|history| (history, keys.as_slice())));
                let params = PatchParams { field_manager: Some(self.field_manager.clone()), ..PatchParams::default() };
                let name = object_name(&owner.workload);
                let response = self.write_api(owner).patch(&name, &params, &Patch::Merge(patch)).await;
                let retained = if compacted.is_some() { &[] } else { keys.as_slice() };
                (response, retained.iter().cloned().chain([key]).collect())
            }
        };
        let map = written.map_err(|e| write_error("cannot write the record", &e))?;
        Ok(Version::Present { resource_version: map.metadata.resource_version.unwrap_or_default(), keys })
    }

    async fn read_lease(&self, owner: &RecordOwner) -> Result<Option<LeaseView>, StoreError> {
        lease::read(self, owner).await
    }

    async fn acquire_lease(
        &self,
        owner: &RecordOwner,
        claim: LeaseClaim<'_>,
        holder: &str,
    ) -> Result<String, StoreError> {
        lease::acquire(self, owner, claim, holder).await
    }

    async fn release_lease(&self, owner: &RecordOwner, resource_version: &str) -> Result<(), StoreError> {
        lease::release(self, owner, resource_version).await
    }

    async fn list(&self, namespace: Option<&str>) -> Result<Vec<ListedRecord>, StoreError> {
        Ok(self.list_maps(namespace).await?.into_iter().filter_map(listed_record).collect())
    }
}

fn listed_record(map: ConfigMap) -> Option<ListedRecord> {
    let owner = record_owner_of(&map)?;
    let stored = decode_record(&owner, map);
    Some((owner, stored))
}

impl KubeStore {
    async fn find(&self, owner: &RecordOwner) -> Result<Option<ConfigMap>, StoreError> {
        // The read client retries transient errors.
        let api = Api::<ConfigMap>::namespaced(self.read.clone(), &owner.workload.namespace);
        let map = api.get_opt(&object_name(&owner.workload)).await;
        map.map_err(|e| read_error("cannot read the record", &e))
    }

    /// Writes a new record, replacing one left by a deleted workload of the same name.
    async fn create(
        &self,
        owner: &RecordOwner,
        version: &Version,
        key: &str,
        packed: Vec<u8>,
        compacted: Option<&CompactedHistory>,
    ) -> kube::Result<ConfigMap> {
        let mut data = BTreeMap::from([(key.to_owned(), ByteString(packed))]);
        data.extend(compacted.map(|history| (encoding::COMPACTED_KEY.to_owned(), ByteString(encoding::pack(history)))));
        let mut map = ConfigMap { metadata: metadata(owner), binary_data: Some(data), ..ConfigMap::default() };
        let params = PostParams { field_manager: Some(self.field_manager.clone()), ..PostParams::default() };
        let api = self.write_api(owner);
        let Version::Foreign { resource_version } = version else { return api.create(&params, &map).await };
        map.metadata.resource_version = Some(resource_version.clone());
        api.replace(&object_name(&owner.workload), &params, &map).await
    }
}

/// Builds a JSON merge patch. The resourceVersion makes it a compare-and-swap. `compacted` is a history and the keys
/// of the entries that it replaces, which `null` deletes.
fn patch(resource_version: &str, key: &str, packed: &[u8], compacted: Option<(&CompactedHistory, &[String])>) -> Value {
    let mut data = serde_json::Map::new();
    if let Some((history, keys)) = compacted {
        data.extend(keys.iter().map(|key| (key.clone(), Value::Null)));
        data.insert(encoding::COMPACTED_KEY.to_owned(), STANDARD.encode(encoding::pack(history)).into());
    }
    data.insert(key.to_owned(), STANDARD.encode(packed).into());
    json!({"metadata": {"resourceVersion": resource_version}, "binaryData": data})
}

fn record_owner_of(map: &ConfigMap) -> Option<RecordOwner> {
    let annotations = map.metadata.annotations.as_ref()?;
    let kind = WorkloadKind::parse(map.metadata.labels.as_ref()?.get(KIND_LABEL)?)?;
    let workload = WorkloadRef {
        kind,
        namespace: map.metadata.namespace.clone()?,
        name: annotations.get(NAME_ANNOTATION)?.clone(),
    };
    // Annotations can be forged, so the ConfigMap's name must match the workload that they name.
    let is_genuine = is_valid_name(&workload.name, MAX_NAME_LEN) && map.metadata.name == Some(object_name(&workload));
    let uid = annotations.get(UID_ANNOTATION)?.clone();
    is_genuine.then_some(RecordOwner { workload, uid })
}

fn decode_or_empty(owner: &RecordOwner, map: Option<ConfigMap>) -> Result<StoredRecord, StoreError> {
    let Some(map) = map else { return Ok(StoredRecord { record: Record::default(), version: Version::Absent }) };
    decode_record(owner, map)
}

fn decode_record(owner: &RecordOwner, map: ConfigMap) -> Result<StoredRecord, StoreError> {
    let resource_version = map.metadata.resource_version.clone().unwrap_or_default();
    let uid = map.metadata.annotations.as_ref().and_then(|annotations| annotations.get(UID_ANNOTATION));
    if uid.is_some_and(|uid| *uid != owner.uid) {
        return Ok(StoredRecord { record: Record::default(), version: Version::Foreign { resource_version } });
    }
    let data = map.binary_data.unwrap_or_default().into_iter().map(|(key, value)| (key, value.0)).collect();
    let (record, keys) = encoding::decode(&data).map_err(|reason| StoreError::Unreadable {
        what: format!("the record of {} (ConfigMap {})", owner.workload, object_name(&owner.workload)),
        reason: errors::one_line(&reason),
    })?;
    Ok(StoredRecord { record, version: Version::Present { resource_version, keys } })
}

/// Classifies a failed write.
pub(super) fn write_error(operation: &str, error: &kube::Error) -> StoreError {
    let (operation, reason) = (operation.to_owned(), errors::format_error(error));
    let kube::Error::Api(status) = error else { return StoreError::Unknown { operation, reason } };
    match ApiErrorClass::of(status) {
        ApiErrorClass::Unauthorized => StoreError::Forbidden { operation, reason },
        ApiErrorClass::Denied | ApiErrorClass::Invalid => StoreError::Denied { operation, reason },
        ApiErrorClass::TooLarge => StoreError::TooLarge { operation, reason },
        ApiErrorClass::NamespaceTerminating => StoreError::NamespaceTerminating { operation, reason },
        ApiErrorClass::WebhookUnavailable => StoreError::WebhookUnavailable { operation, reason },
        ApiErrorClass::Conflict | ApiErrorClass::NotFound => {
            StoreError::Conflict { reason: format!("{operation}: {reason}") }
        }
        ApiErrorClass::Retryable | ApiErrorClass::UnknownOutcome => StoreError::Unknown { operation, reason },
    }
}

/// Classifies a failed read. Reads skip admission, so a 401 or 403 always means a missing permission.
pub(super) fn read_error(operation: &str, error: &kube::Error) -> StoreError {
    let (operation, reason) = (operation.to_owned(), errors::format_error(error));
    match error {
        kube::Error::Api(status) if matches!(status.code, 401 | 403) => StoreError::Forbidden { operation, reason },
        _ => StoreError::Unknown { operation, reason },
    }
}
