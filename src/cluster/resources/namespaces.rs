//! kapr's annotations of a namespace.

use k8s_openapi::api::core::v1::Namespace;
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
