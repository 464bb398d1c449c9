//! How the selected pods of Deployments move under `--surge`.

use std::collections::BTreeMap;
use std::sync::Arc;

use clap::ValueEnum;
use futures::stream::{StreamExt as _, iter};

use super::EvictArgs;
use super::loss_warnings::format_pod_names;
use crate::cli::args::rollout::DryRun;
use crate::cli::session::{CONCURRENT_READS, Session};
use crate::cluster::eviction::client::KubeLifecycle;
use crate::cluster::rbac::{RbacFeature, missing_permissions, permissions_for};
use crate::core::eviction::objects::TargetPod;
use crate::core::eviction::surge::route::{Route, SurgePolicy};
use crate::engine::eviction::SurgePlan;
use crate::engine::eviction::router::Router;
use crate::error::CommandResult;

#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum SurgeFlag {
    #[value(alias = "true")]
    Required,
    Preferred,
    #[value(hide = true)]
    False,
}

impl EvictArgs {
    pub(super) fn surge_policy(&self) -> Option<SurgePolicy> {
        match self.surge? {
            SurgeFlag::Required => Some(SurgePolicy::Required),
            SurgeFlag::Preferred => Some(SurgePolicy::Preferred),
            SurgeFlag::False => None,
        }
    }
}

/// Passes over the pods of other kinds than Deployments, and those whose move has begun.
pub(super) async fn plan(
    args: &EvictArgs,
    session: &Session,
    namespace: &str,
    pods: &[&TargetPod],
) -> CommandResult<SurgePlan> {
    let policy = args.surge_policy().unwrap_or(SurgePolicy::Required);
    let router = Arc::new(Router {
        connection: session.connection.clone(),
        store: session.store.clone(),
        namespace: namespace.to_owned(),
        policy,
        emptied_nodes: args.nodes(),
        lists: tokio::sync::Mutex::default(),
    });
    let mut pods = pods.to_vec();
    pods.retain(|pod| pod.is_active() && pod.detachment.is_none() && pod.deployment().is_some());
    if pods.is_empty() {
        return Ok(SurgePlan { routes: BTreeMap::new(), router });
    }

    // With `preferred`, a rejection means downtime, of which the prompt must know.
    let asks_admission = match args.dry_run {
        DryRun::None => {
            policy == SurgePolicy::Preferred
                || (args.surge_policy().is_some() && may_be_rejected(session, namespace).await)
        }
        DryRun::Client => false,
        DryRun::Server => args.surge_policy().is_some(),
    };
    let admission = asks_admission.then(|| KubeLifecycle::new(&session.connection, &session.field_manager));
    let reader = router.reader().await?;
    let reads = pods.iter().map(|pod| router.route(&reader, pod, admission.as_ref())).collect::<Vec<_>>();
    let answers = iter(reads).buffered(CONCURRENT_READS).collect::<Vec<_>>().await;

    let mut planned = BTreeMap::new();
    for (pod, answer) in pods.iter().zip(answers) {
        planned.insert(
            pod.target.uid.clone(),
            answer.unwrap_or_else(|error| policy.without_surge(format!("it cannot be checked: {error}"))),
        );
    }
    Ok(SurgePlan { routes: planned, router })
}

/// Whether the user lacks a permission that only some clusters ask for.
async fn may_be_rejected(session: &Session, namespace: &str) -> bool {
    let mut optional = permissions_for(RbacFeature::Surge);
    optional.retain(|permission| !permission.required);
    missing_permissions(&session.connection.read, namespace, &optional).await.is_ok_and(|missing| !missing.is_empty())
}

/// Suggests the flag for those of the pods that it would move.
pub(super) async fn suggestion(
    args: &EvictArgs,
    session: &Session,
    namespace: &str,
    mut pods: Vec<&TargetPod>,
) -> Option<String> {
    let mut routes = plan(args, session, namespace, &pods).await.ok()?.routes;
    pods.retain(|pod| matches!(routes.remove(&pod.target.uid), Some(Route::Surge(_))));
    let flag = if args.node.is_empty() { "--surge" } else { "--surge=preferred" };
    (!pods.is_empty()).then(|| format!("Add {flag} to start the replacement first: {}.", format_pod_names(&pods)))
}
