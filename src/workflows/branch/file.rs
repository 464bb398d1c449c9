//! Whether the checked-out branch has the values of a file. A plan of the file says nothing about the branch otherwise.

use super::{BranchReader, MAX_NAMES, Reading};
use crate::cli::args::git::GitArgs;
use crate::cli::session::Session;
use crate::core::base::name_list::name_list;
use crate::core::model::recommendation::Recommendation;
use crate::core::model::suggestion::{Hint, from_git, hint};
use crate::core::model::workload::{WorkloadRef, spans_namespaces};
use crate::error::{CommandResult, ErrorKind};
use crate::workflows::live_source::read_sources_ahead;

/// `None` outside a checkout, and on a branch that changes none of these workloads.
pub(crate) async fn other_values_warning(
    session: &Session,
    planned: &[&Recommendation],
) -> CommandResult<Option<Hint>> {
    let git_args = GitArgs { offline: true, ..GitArgs::default() };
    let Ok((_, reader)) = git_args.open(session).await else { return Ok(None) };
    let different = match Box::pin(reader.with_other_values(session, planned)).await {
        Err(error) if matches!(error.kind, ErrorKind::Stopped(_)) => return Err(error),
        different => different.unwrap_or_default(),
    };
    let Some(first) = different.first() else { return Ok(None) };

    let has_namespaces = spans_namespaces(planned.iter().map(|one| &one.workload));
    let names = name_list(different.iter().map(|workload| workload.label(has_namespaces)), MAX_NAMES);
    let plan = from_git("plan", &first.namespace);
    let plan = if has_namespaces { plan.in_all_namespaces() } else { plan };
    Ok(Some(hint![
        format!(
            "this plan describes the file, and the checked-out branch has other values for {names}; to plan the branch: "
        ),
        plan
    ]))
}

impl BranchReader {
    async fn with_other_values(
        &self,
        session: &Session,
        planned: &[&Recommendation],
    ) -> CommandResult<Vec<WorkloadRef>> {
        if self.default_deployed().await?.is_none_or(|deployed| deployed.with_resources.is_empty()) {
            return Ok(Vec::new());
        }
        read_sources_ahead(session, planned.iter().map(|one| &one.workload)).await;

        let mut changes_any = false;
        let mut different = Vec::new();
        for recommendation in planned {
            let Reading::Read(source) = Box::pin(self.read(&recommendation.workload, true)).await? else { continue };
            let head = source.values.defaulted().head;
            changes_any |= source.values.has_changes();
            let mut values = recommendation.containers().settings();
            if values.any(|value| head.contains_key(&value.slot.container) && !head.gives(&value)) {
                different.push(recommendation.workload.clone());
            }
        }
        Ok(if changes_any { different } else { Vec::new() })
    }
}
