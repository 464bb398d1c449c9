//! Finds the workload of a pod that the user has named.

use crate::cli::args::pod::NamedPods;
use crate::cli::args::selection::SelectionArgs;
use crate::cli::args::workload::{parse, parse_all};
use crate::cli::session::Session;
use crate::cluster::resources::owners::{self, PodOwner};
use crate::core::model::suggestion::{Suggestion, hint};
use crate::core::model::workload::WorkloadRef;
use crate::error::{CommandError, CommandResult};

pub(crate) async fn workload_of(session: &Session, namespace: &str, pod: &str) -> CommandResult<WorkloadRef> {
    match owners::of_pod(&session.connection.read, namespace, pod).await? {
        Some(PodOwner::Workload(workload)) => Ok(workload),
        Some(PodOwner::Unsupported { kind, name }) => {
            Err(CommandError::refused(format!("pod/{pod} belongs to {kind} {name}, which kapr cannot resize")))
        }
        Some(PodOwner::NoController) => {
            Err(CommandError::refused(format!("pod/{pod} has no controller, so it belongs to no workload")))
        }
        None => Err(CommandError::refused(format!("pod/{pod} not found in namespace {namespace}"))
            .hint(hint!["it may have been replaced; to list the pods: ", Suggestion::list("pods", namespace)])),
    }
}

/// The one named workload, if there is a name. A pod stands for its workload.
pub(crate) async fn workload_to_show(args: &SelectionArgs, session: &Session) -> CommandResult<Option<WorkloadRef>> {
    let namespace = &session.connection.namespace;
    if args.workload.is_empty() {
        return Ok(None);
    }
    if parse_all(&args.workload, namespace).is_ok_and(|named| named.len() > 1) {
        return Err(CommandError::usage("only one workload may be named").hint("without a name, all are shown"));
    }

    let resolved = parse(&args.workload, namespace);
    if let Err(refusal) = &resolved
        && let Some(pods) = refusal.error.downcast_ref::<NamedPods>()
    {
        return Box::pin(workload_of(session, namespace, &pods.first)).await.map(Some);
    }
    resolved.map(Some)
}
