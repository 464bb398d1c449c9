//! Execution of one round of analysis queries.

use futures::future::join_all;

use crate::core::analysis::evaluator::QuerySet;
use crate::core::analysis::series::QueryResult;
use crate::core::rollout::observation::{CompletedQuery, QueryFailure};
use crate::metrics::Metrics;

/// Runs the queries concurrently and returns the results in the same order.
pub(crate) async fn measure(metrics: Option<&dyn Metrics>, query_sets: Vec<QuerySet>) -> Vec<CompletedQuery> {
    join_all(query_sets.into_iter().map(|query_set| run_query_set(metrics, query_set))).await
}

async fn run_query_set(metrics: Option<&dyn Metrics>, query_set: QuerySet) -> CompletedQuery {
    // An evaluator without queries reads only pod status, so it needs no Prometheus.
    if query_set.queries.is_empty() {
        return CompletedQuery { query_set, response: Ok(QueryResult::default()) };
    }
    let Some(metrics) = metrics else {
        let message = "no Prometheus specified: use --prometheus-url or --prometheus-service".to_owned();
        return CompletedQuery { query_set, response: Err(QueryFailure { message, is_permanent: true }) };
    };
    let response = metrics.query_all(&query_set.queries, query_set.at).await;
    let response =
        response.map_err(|error| QueryFailure { is_permanent: error.is_permanent(), message: error.to_string() });
    CompletedQuery { query_set, response }
}
