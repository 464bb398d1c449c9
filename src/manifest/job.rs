//! The manifests that the `job` command prints: an Indexed Job with one recommendation per index.

use serde_json::{Value as Json, json};

use super::export::yaml;
use crate::core::base::digest::hex_digest;
use crate::core::base::exit::Exit;

/// A Job that runs `rollout` in the cluster, once per recommendation.
#[derive(Clone, Debug)]
pub(crate) struct FleetJob<'a> {
    pub name: &'a str,
    pub namespace: &'a str,
    pub image: &'a str,
    pub parallel: usize,
    pub max_failed: usize,
    pub reason: Option<&'a str>,
    pub force: bool,
    /// The end of the last rollback of any of its workloads. A later one ends the work on its workload.
    pub known_rollback: jiff::Timestamp,
    /// Recommendation files, in execution order. The position of each is its completion index.
    pub recommendations: Vec<Json>,
}

/// The data limit of one ConfigMap. `kubectl apply` copies the object into an annotation, which must fit in 256 KiB.
const MAX_DATA_BYTES: usize = 240_000;
/// Where the pod mounts the recommendations.
const MOUNT_PATH: &str = "/fleet";
/// Retries per workload after an unexpected failure, such as a lost node.
const MAX_RETRIES: usize = 6;
/// The user and group ID of the image (release/image).
const NON_ROOT_ID: u32 = 65532;

pub(crate) const JOB_USER: &str = "job";

/// Marks all objects of one Job, in all namespaces.
pub(crate) const JOB_LABEL: &str = "kapr.dev/job";

/// Lets a retried pod recognize the run that an earlier pod of its Job started.
pub(crate) const JOB_UID_VARIABLE: &str = "KAPR_JOB_UID";

/// Has [`FleetJob::known_rollback`].
pub(crate) const KNOWN_ROLLBACK_VARIABLE: &str = "KAPR_JOB_KNOWN_ROLLBACK";

/// Exit codes after which a retry would be refused or a human must decide.
const NON_RETRYABLE_EXITS: [Exit; 7] = [
    Exit::Usage,
    Exit::RolledBack,
    Exit::RollbackIncomplete,
    Exit::Refused,
    Exit::PartiallyDone,
    Exit::Paused,
    Exit::Inconclusive,
];

impl FleetJob<'_> {
    /// The `ServiceAccount`, ConfigMaps and Job. The account's RBAC objects are not included.
    pub(crate) fn yaml(&self) -> String {
        let config_maps = self.config_maps();
        let names = config_maps.iter().map(|map| map["metadata"]["name"].clone()).collect::<Vec<_>>();
        let account = json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": self.metadata(self.name)});
        let documents = [vec![account], config_maps, vec![self.job(&names)]].concat();
        documents.iter().map(yaml).collect::<Vec<_>>().join("---\n")
    }

    /// The value of [`JOB_LABEL`]. It tells the Job from one of the same name in another namespace.
    pub(crate) fn id(&self) -> String {
        format!("{}.{}", self.name, hex_digest(self.namespace, 8))
    }

    fn metadata(&self, name: &str) -> Json {
        let labels = json!({"app.kubernetes.io/name": "kubectl-kapr", JOB_LABEL: self.id()});
        json!({"name": name, "namespace": self.namespace, "labels": labels})
    }

    /// The recommendations under the keys `INDEX.yaml`, split across ConfigMaps of at most `MAX_DATA_BYTES`.
    fn config_maps(&self) -> Vec<Json> {
        // The size in bytes and the data of each ConfigMap.
        let mut parts = vec![(0, serde_json::Map::new())];
        for (index, recommendation) in self.recommendations.iter().enumerate() {
            let (key, text) = (format!("{index}.yaml"), yaml(recommendation));
            let bytes = json!({&key: text}).to_string().len();
            if parts.last().is_some_and(|(size, _)| size + bytes > MAX_DATA_BYTES) {
                parts.push((0, serde_json::Map::new()));
            }
            if let Some((size, data)) = parts.last_mut() {
                *size += bytes;
                data.insert(key, text.into());
            }
        }
        let config_map = |(part, (_, data)): (usize, (usize, serde_json::Map<String, Json>))| {
            let name = if part == 0 { self.name.to_owned() } else { format!("{}-{part}", self.name) };
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": self.metadata(&name), "data": data})
        };
        parts.into_iter().enumerate().map(config_map).collect()
    }

    fn job(&self, config_map_names: &[Json]) -> Json {
        let job_uid = json!({"fieldRef": {"fieldPath": "metadata.labels['batch.kubernetes.io/controller-uid']"}});
        let exit_code_matcher = |exits: &[Exit]| {
            let mut codes = exits.iter().map(|exit| exit.code()).collect::<Vec<_>>();
            codes.sort_unstable();
            json!({"containerName": "kapr", "operator": "In", "values": codes})
        };
        let recommendation = format!("{MOUNT_PATH}/$(JOB_COMPLETION_INDEX).yaml");
        let mut args = vec!["rollout".to_owned(), "-f".to_owned(), recommendation, "--yes".to_owned()];
        args.extend(self.force.then(|| "--force".to_owned()));
        // Kubernetes expands `$(NAME)` in an argument, and turns `$$` into `$`.
        args.extend(self.reason.map(|reason| format!("--reason={}", reason.replace('$', "$$"))));
        let sources = config_map_names.iter().map(|name| json!({"configMap": {"name": name}})).collect::<Vec<_>>();
        json!({
            "apiVersion": "batch/v1",
            "kind": "Job",
            "metadata": self.metadata(self.name),
            "spec": {
                "completionMode": "Indexed",
                "completions": self.recommendations.len(),
                "parallelism": self.parallel,
                "backoffLimitPerIndex": MAX_RETRIES,
                "maxFailedIndexes": self.max_failed,
                "podFailurePolicy": {"rules": [
                    {"action": "FailIndex", "onExitCodes": exit_code_matcher(&NON_RETRYABLE_EXITS)},
                    // After a deletion or eviction, the next pod resumes the run.
                    {"action": "Ignore", "onExitCodes": exit_code_matcher(&[Exit::Interrupted, Exit::Terminated])},
                    {"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]},
                ]},
                "template": {
                    "metadata": {"labels": {"app.kubernetes.io/name": "kubectl-kapr"}},
                    "spec": {
                        "serviceAccountName": self.name,
                        "restartPolicy": "Never",
                        "securityContext": {
                            "runAsNonRoot": true,
                            "runAsUser": NON_ROOT_ID,
                            "runAsGroup": NON_ROOT_ID,
                            "seccompProfile": {"type": "RuntimeDefault"},
                        },
                        "containers": [{
                            "name": "kapr",
                            "image": self.image,
                            "args": args,
                            // Records name their writer as USER@HOST, and the host is the pod's name.
                            "env": [
                                {"name": "USER", "value": JOB_USER},
                                {"name": JOB_UID_VARIABLE, "valueFrom": job_uid},
                                {"name": KNOWN_ROLLBACK_VARIABLE, "value": self.known_rollback},
                            ],
                            "terminationMessagePolicy": "FallbackToLogsOnError",
                            "resources": {"requests": {"cpu": "50m", "memory": "64Mi"}, "limits": {"memory": "256Mi"}},
                            "securityContext": {
                                "allowPrivilegeEscalation": false,
                                "readOnlyRootFilesystem": true,
                                "capabilities": {"drop": ["ALL"]},
                            },
                            "volumeMounts": [{"name": "fleet", "mountPath": MOUNT_PATH, "readOnly": true}],
                        }],
                        "volumes": [{"name": "fleet", "projected": {"sources": sources}}],
                    },
                },
            },
        })
    }
}
