//! Best-effort reads that locate a workload's source: Argo CD and Flux objects, Helm's release Secret, and the cluster
//! ID. A missing permission or kind is not an error, because the repository usually has the same information.

use std::io::Read as _;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flate2::read::GzDecoder;
use k8s_openapi::api::core::v1::{Namespace, Secret};
use kube::Api;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, ListParams, TypeMeta};
use serde_json::{Value, json};

use super::ClusterError;
use super::client::connection::Connection;
use crate::cluster::cache::list_watch::each_item;
use crate::core::model::workload::managed_by::ReleaseValues;
use crate::core::rollout::adopt::chart_keys::{InstalledRelease, RenderedObject};

/// The largest decompressed release that is read.
const MAX_RELEASE_BYTES: u64 = 64 << 20;

/// A release Secret may have a megabyte.
const RELEASES_PER_PAGE: u32 = 50;
const OWNERS_PER_PAGE: u32 = 100;

/// The objects of a kind in all namespaces, with only their `spec`. None if they cannot be listed.
pub(crate) async fn list_specs(connection: &Connection, [group, version, kind]: [&str; 3]) -> Vec<Value> {
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind));
    let api = Api::<DynamicObject>::all_with(connection.read.clone(), &resource);

    let mut specs = Vec::new();
    let keep = |mut object: DynamicObject| specs.push(json!({"spec": object.data["spec"].take()}));
    let _ = each_item(&api, ListParams::default().limit(OWNERS_PER_PAGE), keep).await;
    specs
}

/// A custom resource as JSON. If `namespace` is `None`, it is looked up in the `argocd` namespace, then in all.
pub(crate) async fn get_custom_resource(
    connection: &Connection,
    [group, version, kind]: [&str; 3],
    namespace: Option<&str>,
    name: &str,
) -> Result<Option<Value>, ClusterError> {
    let (client, resource) = (&connection.read, ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind)));
    let api = Api::<DynamicObject>::namespaced_with(client.clone(), namespace.unwrap_or("argocd"), &resource);
    let operation = format!("cannot read {kind} {name}");
    let mut object = if_available(api.get(name).await, &operation)?;
    if object.is_none() && namespace.is_none() {
        let by_name = ListParams::default().fields(&format!("metadata.name={name}"));
        let listed = Api::<DynamicObject>::all_with(client.clone(), &resource).list(&by_name).await;
        let mut found = if_available(listed, &operation)?.map_or_default(|list| list.items);
        // Only a unique match is used.
        object = found.pop().filter(|_| found.is_empty());
    }
    Ok(object.map(|object| {
        json!(DynamicObject {
            types: Some(TypeMeta { api_version: resource.api_version, kind: resource.kind }),
            ..object
        })
    }))
}

/// `None` without the object, its kind or the permission.
fn if_available<T>(response: kube::Result<T>, operation: &str) -> Result<Option<T>, ClusterError> {
    match response {
        Err(kube::Error::Api(status)) if matches!(status.code, 403 | 404) => Ok(None),
        response => response.map(Some).map_err(|error| ClusterError::of(operation, &error)),
    }
}

/// The chart and values of a deployed Helm release. They may contain secrets: never show or store them.
pub(crate) async fn helm_release(connection: &Connection, namespace: &str, name: &str) -> Option<Value> {
    let mut release = deployed_release(&connection.read, namespace, name).await?;
    let chart = release.get_mut("chart")?.take();
    // A reader of a branch removes values from `config`, but never from this.
    let installed = json!({
        "name": name,
        "namespace": release["namespace"],
        "values": release["config"],
        "manifest": release["manifest"],
    });

    let deployed_at = &release["info"]["last_deployed"];
    Some(json!({"config": release["config"], "deployedAt": deployed_at, "chart": chart, "installed": installed}))
}

#[derive(Clone, Default)]
pub(crate) struct InstalledReleases {
    pub releases: Arc<[ReleaseValues]>,
    is_whole_cluster: bool,
}

/// The deployed releases of the cluster, or else of this namespace. `earlier` is the result for another namespace.
pub(crate) async fn release_values(
    connection: &Connection,
    namespace: &str,
    earlier: Option<&InstalledReleases>,
) -> InstalledReleases {
    let client = &connection.read;
    if let Some(earlier) = earlier.filter(|earlier| earlier.is_whole_cluster) {
        return earlier.clone();
    }
    if earlier.is_none()
        && let Ok(releases) = list_release_values(&Api::all(client.clone())).await
    {
        return InstalledReleases { releases: releases.into(), is_whole_cluster: true };
    }

    let releases = list_release_values(&Api::namespaced(client.clone(), namespace)).await.unwrap_or_default();
    InstalledReleases { releases: releases.into(), is_whole_cluster: false }
}

async fn list_release_values(api: &Api<Secret>) -> kube::Result<Vec<ReleaseValues>> {
    #[derive(serde::Deserialize, Default)]
    #[serde(default)]
    struct Release {
        name: String,
        namespace: String,
        config: Value,
        manifest: String,
        info: Value,
        chart: Chart,
    }

    #[derive(serde::Deserialize, Default)]
    #[serde(default)]
    struct Chart {
        metadata: Value,
    }

    let mut releases = Vec::new();
    let mut page = ListParams::default().labels("owner=helm,status=deployed").limit(RELEASES_PER_PAGE);
    loop {
        let list = api.list(&page).await?;
        releases.extend(list.items.into_iter().filter_map(decode::<Release>).map(|release| ReleaseValues {
            has_owner: release.manifest.contains("helm.toolkit.fluxcd.io/name"),
            name: release.name,
            namespace: release.namespace,
            chart: release.chart.metadata["name"].as_str().unwrap_or_default().to_owned(),
            values: release.config,
            deployed_at: release.info["last_deployed"].as_str().and_then(|time| time.parse().ok()),
        }));

        page.continue_token = list.metadata.continue_.filter(|token| !token.is_empty());
        if page.continue_token.is_none() {
            return Ok(releases);
        }
    }
}

/// A deployed Helm release with what it has rendered. It may contain secrets: never show or store it.
pub(crate) async fn installed_release(client: &kube::Client, namespace: &str, name: &str) -> Option<InstalledRelease> {
    let release = deployed_release(client, namespace, name).await?;
    let files = release["chart"]["templates"].as_array().into_iter().flatten();
    let templates = files.filter_map(|file| {
        let text = STANDARD.decode(file["data"].as_str()?).ok()?;
        Some((file["name"].as_str()?.to_owned(), String::from_utf8_lossy(&text).into_owned()))
    });

    Some(InstalledRelease {
        namespace: namespace.to_owned(),
        default_values: release["chart"]["values"].clone(),
        user_values: release["config"].clone(),
        templates: templates.collect(),
        objects: release["manifest"].as_str()?.split("\n---").filter_map(rendered_object).collect(),
    })
}

/// Helm starts each document with `# Source: CHART/PATH`.
fn rendered_object(document: &str) -> Option<RenderedObject> {
    let comment = document.lines().find_map(|line| line.strip_prefix("# Source: "));
    let (_chart, path) = comment.and_then(|source| source.split_once('/')).unwrap_or_default();
    Some(RenderedObject {
        source: path.to_owned(),
        manifest: crate::yaml::to_json(document, &serde_saphyr::options! {})?,
    })
}

async fn deployed_release(client: &kube::Client, namespace: &str, name: &str) -> Option<Value> {
    let deployed = ListParams::default().labels(&format!("owner=helm,name={name},status=deployed"));
    let secrets = Api::<Secret>::namespaced(client.clone(), namespace).list(&deployed).await.ok()?;
    let revision = |secret: &Secret| secret.metadata.labels.as_ref()?.get("version")?.parse::<u64>().ok();
    decode(secrets.items.into_iter().max_by_key(revision)?)
}

fn decode<T: serde::de::DeserializeOwned>(secret: Secret) -> Option<T> {
    // Helm adds its own base64 layer inside the Secret's data.
    let compressed = STANDARD.decode(&secret.data?.get("release")?.0).ok()?;
    let mut text = String::new();
    GzDecoder::new(compressed.as_slice()).take(MAX_RELEASE_BYTES).read_to_string(&mut text).ok()?;
    serde_json::from_str(&text).ok()
}

/// The UID of the `kube-system` namespace, which is the conventional ID of a cluster.
pub(crate) async fn cluster_id(connection: &Connection) -> Option<String> {
    namespace_uid(connection, "kube-system").await
}

pub(crate) async fn namespace_uid(connection: &Connection, name: &str) -> Option<String> {
    Api::<Namespace>::all(connection.read.clone()).get_opt(name).await.ok()??.metadata.uid
}
