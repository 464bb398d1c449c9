//! Storage of the record in a ConfigMap. Like the Lease, it lives in the workload's namespace and is owned by the
//! workload, so it is garbage-collected with it. Writes are compare-and-swap on the resourceVersion.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::Api;
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use kube::runtime::watcher::Config;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::{Claim, Listed, Store, StoreError, Stored, Subject, Version, encoding, lease};
use crate::cluster::answer::Meaning;
use crate::cluster::connect::Connection;
use crate::cluster::explain;
use crate::cluster::recent::Recent;
use crate::cluster::watched::Watched;
use crate::core::journal::{Append, Folded, Record};
use crate::core::lock::LeaseView;
use crate::core::recommendation::is_name;
use crate::core::workload::{WorkloadKind, WorkloadRef};

/// Set on every kapr object, so that `status -A` needs only one list.
const MANAGED_BY: (&str, &str) = ("app.kubernetes.io/managed-by", "kubectl-kapr");
const KIND: &str = "kapr.dev/workload-kind";
const NAME: &str = "kapr.dev/workload-name";
pub(super) const UID: &str = "kapr.dev/workload-uid";

/// How long a successful health probe is shared between the runs of this process.
const LIVES_FOR: Duration = Duration::from_secs(1);

/// The kube implementation of [`Store`].
#[derive(Clone)]
pub struct KubeStore {
    pub(super) read: kube::Client,
    pub(super) write: kube::Client,
    pub(super) field_manager: String,
    /// Record caches by namespace, for fleets.
    watched: Arc<Mutex<BTreeMap<String, Arc<Watched<ConfigMap>>>>>,
    life: Arc<Recent<(), ()>>,
}

impl KubeStore {
    pub fn new(connection: &Connection, field_manager: &str) -> Self {
        Self {
            read: connection.read.clone(),
            write: connection.write.clone(),
            field_manager: field_manager.to_owned(),
            watched: Arc::default(),
            life: Arc::default(),
        }
    }

    /// Starts an informer for the records of a namespace.
    pub fn gather(&self, namespace: &str) {
        let api = Api::<ConfigMap>::namespaced(self.read.clone(), namespace);
        let watched = Watched::of(api, Config::default().labels(&records()), |map| {
            let mut map = map.clone();
            map.metadata.managed_fields = None;
            Some(map)
        });
        self.watched.lock().unwrap_or_else(PoisonError::into_inner).insert(namespace.to_owned(), Arc::new(watched));
    }

    /// Reads the record from the cache if there is one. A stale read is safe, because a write based on it conflicts.
    pub async fn glance(&self, subject: &Subject) -> Result<Stored, StoreError> {
        match self.seen(subject).await {
            Some(mut maps) => stored_or_none(subject, maps.pop()),
            None => self.read(subject).await,
        }
    }

    /// The cached record, as a list of zero or one. `None` if there is no synced cache.
    async fn seen(&self, subject: &Subject) -> Option<Vec<ConfigMap>> {
        let watched =
            self.watched.lock().unwrap_or_else(PoisonError::into_inner).get(&subject.workload.namespace).cloned()?;
        let name = Some(object_name(&subject.workload));
        watched.all(|map| map.metadata.name == name).await
    }

    fn api(&self, subject: &Subject) -> Api<ConfigMap> {
        Api::namespaced(self.write.clone(), &subject.workload.namespace)
    }

    /// Uses the read client, which retries transient errors.
    fn read_api(&self, subject: &Subject) -> Api<ConfigMap> {
        Api::namespaced(self.read.clone(), &subject.workload.namespace)
    }
}

/// The label selector of all records.
fn records() -> String {
    format!("{}={},{KIND}", MANAGED_BY.0, MANAGED_BY.1)
}

/// The name of the record and lease, such as `kapr-deployment-web`. A long name is truncated and gets a hash suffix.
pub(super) fn object_name(workload: &WorkloadRef) -> String {
    const MOST: usize = 253;
    let name = format!("kapr-{}-{}", workload.kind.singular(), workload.name);
    if name.len() <= MOST {
        return name;
    }
    let digest = Sha256::digest(name.as_bytes());
    let tail = format!("-{:02x}{:02x}{:02x}{:02x}", digest[0], digest[1], digest[2], digest[3]);
    format!("{}{tail}", name[..MOST - tail.len()].trim_end_matches(['-', '.']))
}

/// The metadata of the record and the lease.
pub(super) fn metadata(subject: &Subject) -> ObjectMeta {
    let workload = &subject.workload;
    let owner = OwnerReference {
        api_version: workload.kind.api_version().to_owned(),
        kind: workload.kind.name().to_owned(),
        name: workload.name.clone(),
        uid: subject.uid.clone(),
        ..OwnerReference::default()
    };
    let label = |key: &str, value: &str| (key.to_owned(), value.to_owned());
    ObjectMeta {
        name: Some(object_name(workload)),
        namespace: Some(workload.namespace.clone()),
        labels: Some(BTreeMap::from([label(MANAGED_BY.0, MANAGED_BY.1), label(KIND, workload.kind.singular())])),
        annotations: Some(BTreeMap::from([label(NAME, &workload.name), label(UID, &subject.uid)])),
        owner_references: Some(vec![owner]),
        ..ObjectMeta::default()
    }
}

impl Store for KubeStore {
    async fn read(&self, subject: &Subject) -> Result<Stored, StoreError> {
        stored_or_none(subject, self.find(subject).await?)
    }

    async fn read_changed(&self, subject: &Subject, known: &Version) -> Result<Option<Stored>, StoreError> {
        let is_known = |found: Option<&ConfigMap>| match known {
            Version::Absent => found.is_none(),
            Version::Foreign { .. } => false,
            Version::Present { resource_version, .. } => {
                found.and_then(|map| map.metadata.resource_version.as_ref()) == Some(resource_version)
            }
        };
        // The cache may lag behind `known`, so only the server can confirm a change.
        if self.seen(subject).await.is_some_and(|maps| is_known(maps.first())) {
            return Ok(None);
        }
        let found = self.find(subject).await?;
        if is_known(found.as_ref()) { Ok(None) } else { stored_or_none(subject, found).map(Some) }
    }

    async fn sign_of_life(&self, subject: &Subject) -> Result<(), StoreError> {
        self.life.ask((), LIVES_FOR, |()| Some(()), async { self.read_lease(subject).await.map(drop) }).await
    }

    async fn append(
        &self,
        subject: &Subject,
        version: &Version,
        append: &Append,
        fold: Option<&Folded>,
    ) -> Result<Version, StoreError> {
        let packed = encoding::pack(append);
        let (written, keys) = match version {
            Version::Absent => {
                let key = encoding::key(1);
                (self.create(subject, &key, packed, fold, None).await, vec![key])
            }
            Version::Foreign { resource_version } => {
                let key = encoding::key(1);
                (self.create(subject, &key, packed, fold, Some(resource_version)).await, vec![key])
            }
            Version::Present { resource_version, keys } => {
                let key = encoding::key(keys.last().and_then(|key| encoding::number(key)).unwrap_or(0) + 1);
                let patch = patch(resource_version, &key, &packed, fold.map(|folded| (folded, keys.as_slice())));
                let params = PatchParams { field_manager: Some(self.field_manager.clone()), ..PatchParams::default() };
                let name = object_name(&subject.workload);
                let answer = self.api(subject).patch(&name, &params, &Patch::Merge(patch)).await;
                let kept = if fold.is_some() { &[] } else { keys.as_slice() };
                (answer, kept.iter().cloned().chain([key]).collect())
            }
        };
        let map = written.map_err(|e| unwritten("cannot write the record", &e))?;
        Ok(Version::Present { resource_version: map.metadata.resource_version.unwrap_or_default(), keys })
    }

    async fn read_lease(&self, subject: &Subject) -> Result<Option<LeaseView>, StoreError> {
        lease::read(self, subject).await
    }

    async fn hold_lease(&self, subject: &Subject, claim: Claim<'_>, holder: &str) -> Result<String, StoreError> {
        lease::hold(self, subject, claim, holder).await
    }

    async fn release_lease(&self, subject: &Subject, seen: &str) -> Result<(), StoreError> {
        lease::release(self, subject, seen).await
    }

    async fn list(&self, namespace: Option<&str>) -> Result<Vec<Listed>, StoreError> {
        let api = match namespace {
            Some(namespace) => Api::<ConfigMap>::namespaced(self.read.clone(), namespace),
            None => Api::<ConfigMap>::all(self.read.clone()),
        };
        let params = ListParams::default().labels(&records());
        let maps = api.list(&params).await.map_err(|e| unread("cannot list records", &e))?.items;
        Ok(maps
            .into_iter()
            .filter_map(|map| {
                let subject = subject_of(&map)?;
                let stored = stored(&subject, map);
                Some((subject, stored))
            })
            .collect())
    }
}

impl KubeStore {
    async fn find(&self, subject: &Subject) -> Result<Option<ConfigMap>, StoreError> {
        let found = self.read_api(subject).get_opt(&object_name(&subject.workload)).await;
        found.map_err(|e| unread("cannot read the record", &e))
    }

    async fn create(
        &self,
        subject: &Subject,
        key: &str,
        packed: Vec<u8>,
        fold: Option<&Folded>,
        replaces: Option<&str>,
    ) -> kube::Result<ConfigMap> {
        let mut data = BTreeMap::from([(key.to_owned(), ByteString(packed))]);
        data.extend(fold.map(|folded| (encoding::FOLDED.to_owned(), ByteString(encoding::pack(folded)))));
        let mut map = ConfigMap { metadata: metadata(subject), binary_data: Some(data), ..ConfigMap::default() };
        let params = PostParams { field_manager: Some(self.field_manager.clone()), ..PostParams::default() };
        match replaces {
            None => self.api(subject).create(&params, &map).await,
            Some(resource_version) => {
                map.metadata.resource_version = Some(resource_version.to_owned());
                self.api(subject).replace(&object_name(&subject.workload), &params, &map).await
            }
        }
    }
}

/// Builds a JSON merge patch. The resourceVersion makes it a compare-and-swap, and `null` deletes compacted entries.
fn patch(resource_version: &str, key: &str, packed: &[u8], fold: Option<(&Folded, &[String])>) -> Value {
    let mut data = serde_json::Map::new();
    if let Some((folded, keys)) = fold {
        data.extend(keys.iter().map(|key| (key.clone(), Value::Null)));
        data.insert(encoding::FOLDED.to_owned(), STANDARD.encode(encoding::pack(folded)).into());
    }
    data.insert(key.to_owned(), STANDARD.encode(packed).into());
    json!({"metadata": {"resourceVersion": resource_version}, "binaryData": data})
}

fn subject_of(map: &ConfigMap) -> Option<Subject> {
    let annotations = map.metadata.annotations.as_ref()?;
    let kind = WorkloadKind::parse(map.metadata.labels.as_ref()?.get(KIND)?)?;
    let workload =
        WorkloadRef { kind, namespace: map.metadata.namespace.clone()?, name: annotations.get(NAME)?.clone() };
    // Annotations can be forged, so the ConfigMap's name must match the workload that they name.
    let genuine = is_name(&workload.name, 253) && map.metadata.name == Some(object_name(&workload));
    genuine.then(|| annotations.get(UID).cloned().map(|uid| Subject { workload, uid }))?
}

fn stored_or_none(subject: &Subject, map: Option<ConfigMap>) -> Result<Stored, StoreError> {
    map.map_or(Ok(Stored { record: Record::default(), version: Version::Absent }), |map| stored(subject, map))
}

fn stored(subject: &Subject, map: ConfigMap) -> Result<Stored, StoreError> {
    let resource_version = map.metadata.resource_version.clone().unwrap_or_default();
    let uid = map.metadata.annotations.as_ref().and_then(|annotations| annotations.get(UID));
    if uid.is_some_and(|uid| *uid != subject.uid) {
        return Ok(Stored { record: Record::default(), version: Version::Foreign { resource_version } });
    }
    let data = map.binary_data.unwrap_or_default().into_iter().map(|(key, value)| (key, value.0)).collect();
    let (record, keys) = encoding::decode(&data).map_err(|reason| StoreError::Unreadable {
        what: format!("the record of {} (ConfigMap {})", subject.workload, object_name(&subject.workload)),
        reason: explain::one_line(&reason),
    })?;
    Ok(Stored { record, version: Version::Present { resource_version, keys } })
}

/// Classifies a failed write.
pub(super) fn unwritten(operation: &str, error: &kube::Error) -> StoreError {
    let (operation, reason) = (operation.to_owned(), explain::explain(error));
    let kube::Error::Api(status) = error else { return StoreError::Unknown { operation, reason } };
    match Meaning::of(status) {
        Meaning::NoRight => StoreError::Forbidden { operation, reason },
        Meaning::Denied | Meaning::Invalid => StoreError::Denied { operation, reason },
        Meaning::TooLarge => StoreError::TooLarge { operation, reason },
        Meaning::NamespaceEnds => StoreError::NamespaceEnds { operation, reason },
        Meaning::WebhookSilent => StoreError::WebhookSilent { operation, reason },
        Meaning::Conflict | Meaning::Gone => StoreError::Conflict { what: reason },
        Meaning::Busy | Meaning::Lost => StoreError::Unknown { operation, reason },
    }
}

/// Classifies a failed read. Reads skip admission, so a 401 or 403 always means a missing permission.
pub(super) fn unread(operation: &str, error: &kube::Error) -> StoreError {
    let (operation, reason) = (operation.to_owned(), explain::explain(error));
    match error {
        kube::Error::Api(status) if matches!(status.code, 401 | 403) => StoreError::Forbidden { operation, reason },
        _ => StoreError::Unknown { operation, reason },
    }
}
