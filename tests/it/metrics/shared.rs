//! What the clients of one command share.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;
use http_body_util::Full;
use hyper_util::rt::TokioIo;
use kapr::cluster::client::connection::Connection;
use kapr::core::analysis::source::PrometheusSource;
use kapr::metrics::{Metrics as _, Prometheus, PrometheusClients};
use kapr::sandbox::{Fault, PROMETHEUS_SERVICE, Phase, Sandbox, SandboxConfig};
use tokio::net::TcpListener;
use tokio::time::Instant;

const QUERY_TIME: Duration = Duration::from_secs(20);

/// Answers every query, and counts the connections.
async fn serve(listener: TcpListener, connections: Arc<AtomicUsize>) {
    let body = r#"{"status":"success","data":{"resultType":"scalar","result":[1,"1"]}}"#;
    let respond = move |_| async move { Ok::<_, Infallible>(http::Response::new(Full::new(Bytes::from(body)))) };
    while let Ok((stream, _)) = listener.accept().await {
        connections.fetch_add(1, Ordering::Relaxed);
        let server = hyper::server::conn::http1::Builder::new();
        tokio::spawn(server.serve_connection(TokioIo::new(stream), hyper::service::service_fn(respond)));
    }
}

#[tokio::test]
async fn contexts_with_their_own_labels_share_the_connections_to_a_url() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let connections = Arc::new(AtomicUsize::new(0));
    tokio::spawn(serve(listener, Arc::clone(&connections)));
    let sandbox = Sandbox::start(SandboxConfig::default()).await;
    let clients = PrometheusClients::default();
    let connect = |index: usize| {
        let name = format!("cluster-{index}");
        let mut connection = Connection::from_client(sandbox.client(), "default");
        connection.server_url = format!("https://{name}.invalid");
        connection.context = Some(name.clone());
        let labels = BTreeMap::from([("cluster".to_owned(), name)]);
        let source = PrometheusSource { url: Some(url.clone()), labels, ..PrometheusSource::default() };
        clients.connect(&source, &connection, "default").unwrap()
    };
    let runs = (0..100).map(connect).collect::<Vec<_>>();
    try_join_all(runs.iter().map(Prometheus::time)).await.unwrap();
    assert!(connections.load(Ordering::Relaxed) <= 16, "{connections:?}");
}

/// A cluster whose Prometheus takes [`QUERY_TIME`] for each query.
async fn slow_cluster(name: &str) -> Connection {
    let sandbox = Sandbox::start(SandboxConfig::default()).await;
    sandbox.apply_yaml(PROMETHEUS_SERVICE).await.unwrap();
    let delay = |phase| if matches!(phase, Phase::Before) { Fault::Delay(QUERY_TIME) } else { Fault::None };
    sandbox.intercept(Some(Arc::new(move |phase, _| delay(phase))));
    let mut connection = Connection::from_client(sandbox.client(), "default");
    connection.server_url = format!("https://{name}.invalid");
    connection
}

#[tokio::test(start_paused = true)]
async fn each_cluster_has_its_own_queue_and_waiting_is_neither_a_timeout_nor_skew() {
    let clusters = [slow_cluster("live").await, slow_cluster("staging").await];
    let service = Some("monitoring/prometheus:web".parse().unwrap());
    let source = PrometheusSource { service, ..PrometheusSource::default() };
    let clients = PrometheusClients::default();
    let runs =
        clusters.iter().cycle().take(2 * 80).map(|cluster| clients.connect(&source, cluster, "default").unwrap());
    let runs = runs.collect::<Vec<_>>();
    let started = Instant::now();
    let readings = try_join_all(runs.iter().map(Prometheus::read_clock)).await.unwrap();
    assert_eq!(started.elapsed().as_secs(), 10 * QUERY_TIME.as_secs());
    assert!(readings.iter().all(|reading| reading.round_trip.as_secs() == QUERY_TIME.as_secs()), "{readings:?}");
}
