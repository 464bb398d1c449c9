//! Workloads that are named without their type, as in `status web`.

use futures::future::join_all;

use crate::cli::args::global::{KubeFlags, OutputFlags};
use crate::cli::args::workload::is_bare_name;
use crate::cli::session::Session;
use crate::cluster::ClusterError;
use crate::cluster::resources::names;
use crate::core::model::workload::{WorkloadKind, WorkloadRef};
use crate::error::{CommandError, CommandResult};

/// Gives each name its type. Unless the cluster has all of them, the words stay as they are, and the command explains
/// them: the first may be the type of a custom resource.
pub(crate) async fn resolve(
    words: &mut Vec<String>,
    verb: &str,
    kube: &KubeFlags,
    output: &OutputFlags,
) -> CommandResult<()> {
    if words.is_empty() || !words.iter().all(|word| is_bare_name(word)) {
        return Ok(());
    }
    let Ok(session) = Session::open(kube, output, verb).await else { return Ok(()) };

    let mut resolved = Vec::new();
    for name in &*words {
        match &named(name, &session).await?[..] {
            [] => return Ok(()),
            [only] => resolved.push(only.clone()),
            several => {
                let message = format!("several workloads are named {name:?}: {}", several.join(", "));
                return Err(CommandError::usage(message).hint("write one of these in place of the name"));
            }
        }
    }
    *words = resolved;
    Ok(())
}

/// As `TYPE/NAME`. The user cannot mean a kind that they may not read.
async fn named(name: &str, session: &Session) -> Result<Vec<String>, ClusterError> {
    let namespace = &session.connection.namespace;
    let kinds = WorkloadKind::ALL.into_iter().chain([WorkloadKind::CronJob]);
    let candidates =
        kinds.map(|kind| WorkloadRef { kind, namespace: namespace.clone(), name: name.to_owned() }).collect::<Vec<_>>();
    let reads = join_all(candidates.iter().map(|candidate| names::exists(&session.connection, candidate))).await;

    let mut found = Vec::new();
    for (candidate, read) in candidates.iter().zip(reads) {
        match read {
            Ok(true) => found.push(candidate.to_string()),
            Ok(false) | Err(ClusterError::Forbidden { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(found)
}
