//! Reads what tells the cluster's provider.

use kube::api::ListParams;
use kube::core::Request;

use crate::cluster::client::connection::Connection;
use crate::cluster::discovery::server_version;
use crate::cluster::json_api::send_json;
use crate::core::analysis::source::provider::ClusterFacts;

/// How to connect to the provider's Prometheus. It only improves a message, so failed reads are ignored.
pub(crate) async fn prometheus_hint(connection: &Connection) -> Option<String> {
    let one_node = Request::new("/api/v1/nodes").list(&ListParams::default().limit(1));
    let (nodes, version) = tokio::join!(send_json(&connection.read, one_node), server_version(&connection.read));

    let facts = ClusterFacts {
        server_url: &connection.server_url,
        context: connection.context.as_deref().unwrap_or_default(),
        version: version.as_ref().map_or("", |version| &version.git_version),
        node: &nodes.unwrap_or_default()["items"][0],
    };
    facts.connection_hint()
}
