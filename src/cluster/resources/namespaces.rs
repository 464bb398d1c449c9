//! The namespaces, and kapr's annotations of them.

use k8s_openapi::api::core::v1::Namespace;
use kube::api::ListParams;
use kube::{Api, Client};

use super::workloads::team_annotations;
use crate::cluster::ClusterError;
use crate::core::model::team_settings::{Holder, TeamAnnotations};

pub(crate) async fn annotations(client: &Client, name: &str) -> Result<TeamAnnotations, ClusterError> {
    let namespace = Api::<Namespace>::all(client.clone()).get_opt(name).await;
    let operation = format!("cannot read the annotations of namespace {name}");
    let namespace = namespace.map_err(|error| ClusterError::of(operation, &error))?.unwrap_or_default();
    Ok(team_annotations(Holder::Namespace, &namespace.metadata))
}

/// False if the namespace cannot be read.
pub(crate) async fn is_terminating(client: &Client, name: &str) -> bool {
    let namespace = Api::<Namespace>::all(client.clone()).get(name).await;
    namespace.is_ok_and(|namespace| namespace.metadata.deletion_timestamp.is_some())
}

/// `None` if the user may not list them.
pub(crate) async fn list(client: &Client) -> Result<Option<Vec<String>>, ClusterError> {
    let listed = Api::<Namespace>::all(client.clone()).list_metadata(&ListParams::default()).await;
    match listed.map_err(|error| ClusterError::of("cannot list namespaces", &error)) {
        Err(ClusterError::Forbidden { .. }) => Ok(None),
        listed => Ok(Some(listed?.items.into_iter().filter_map(|item| item.metadata.name).collect())),
    }
}
