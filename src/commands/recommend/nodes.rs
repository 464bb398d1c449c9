//! Reads as much about the nodes as the output shows.

use super::RecommendArgs;
use crate::cli::args::global::OutputFormat;
use crate::cli::session::Session;
use crate::core::recommend::pools::PodChanges;
use crate::core::recommend::{Candidate, NodeFill, WorkloadRecommendation};
use crate::render::pools::Pools;

#[derive(Default)]
pub(super) struct Nodes {
    pub fill: Option<NodeFill>,
    pub pools: Option<Pools>,
}

impl Nodes {
    /// `workloads` is in the order of the `candidates`.
    pub(super) async fn read(
        args: &RecommendArgs,
        session: &Session,
        candidates: &[Candidate],
        workloads: &[WorkloadRecommendation],
    ) -> Self {
        use OutputFormat::{Csv, Markdown, Table, Wide, Yaml};
        let format = &session.output.output;
        let shows_pools =
            args.selection.all_namespaces || args.prices.prices().is_some() || matches!(format, Wide | Markdown);
        let is_json = !matches!(format, Table | Wide | Markdown | Yaml | Csv);

        let mut changes = PodChanges::default();
        for (candidate, workload) in candidates.iter().zip(workloads).filter(|_| shows_pools) {
            changes.add_recommendation(candidate, workload);
        }

        let mut nodes = Self::default();
        if !changes.is_empty() {
            match session.cluster.placements().await {
                Ok(all) => nodes = Self { fill: all.fill(&changes), pools: Some(Pools::Read(all.pools(&changes))) },
                Err(error) => nodes.pools = Some(Pools::Unreadable(error.to_string())),
            }
        }
        if is_json && nodes.fill.is_none() {
            nodes.fill = session.preflight().node_fill(candidates).await;
        }
        nodes
    }
}
