//! How the selected pods of Deployments move: which of them surge, and which cannot.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use clap::ValueEnum;
use futures::stream::{StreamExt as _, iter};

use super::EvictArgs;
use super::loss_warnings::causing_downtime;
use super::verdicts::FactReader;
use crate::cli::args::rollout::DryRun;
use crate::cli::session::{CONCURRENT_READS, Session};
use crate::cluster::ClusterError;
use crate::cluster::eviction::client::KubeLifecycle;
use crate::cluster::rbac::{Permission, RbacFeature, missing_permissions, permissions_for};
use crate::core::eviction::budget::{BudgetBlock, budget_block};
use crate::core::eviction::objects::TargetPod;
use crate::core::eviction::surge::route::{Route, SurgePolicy};
use crate::core::model::pod::PodUid;
use crate::core::preflight::PermissionPurpose;
use crate::engine::EngineError;
use crate::engine::eviction::SurgePlan;
use crate::engine::eviction::router::Router;
use crate::error::CommandResult;
use crate::store::StoreError;

#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum SurgeFlag {
    #[value(alias = "true")]
    Required,
    Preferred,
    False,
}

impl EvictArgs {
    pub(super) fn surge_policy(&self) -> Option<SurgePolicy> {
        match self.surge {
            None => Some(SurgePolicy::WhereNeeded),
            Some(SurgeFlag::Required) => Some(SurgePolicy::Required),
            Some(SurgeFlag::Preferred) => Some(SurgePolicy::Preferred),
            Some(SurgeFlag::False) => None,
        }
    }

    /// Whether every pod of a Deployment is to surge.
    pub(super) fn asks_for_surge(&self) -> bool {
        matches!(self.surge, Some(SurgeFlag::Required | SurgeFlag::Preferred))
    }
}

/// Passes over the pods of other kinds than Deployments, and those whose move has begun.
pub(super) async fn plan(
    args: &EvictArgs,
    session: &Session,
    reader: &FactReader<'_>,
    selected: &[TargetPod],
) -> CommandResult<Option<SurgePlan>> {
    let Some(policy) = args.surge_policy() else { return Ok(None) };
    let namespace = reader.namespace;
    let router = Arc::new(Router {
        connection: session.connection.clone(),
        store: session.store.clone(),
        namespace: namespace.to_owned(),
        policy,
        emptied_nodes: args.nodes(),
        lists: tokio::sync::Mutex::default(),
    });

    let mut pods = selected.iter().filter(|pod| pod.deployment().is_some()).collect::<Vec<_>>();
    let mut required = permissions_for(RbacFeature::Surge);
    required.retain(|permission| permission.required);
    if args.asks_for_surge() && !pods.is_empty() {
        session.preflight().require_permissions(namespace, &required, PermissionPurpose::Run).await?;
    }

    pods.retain(|pod| pod.is_active() && pod.detachment.is_none());
    if policy == SurgePolicy::WhereNeeded && !pods.is_empty() {
        let needing = needing_surge(reader, selected, args.max_unavailable()).await;
        pods.retain(|pod| needing.contains(&pod.target.uid));
    }

    let routes =
        if pods.is_empty() { BTreeMap::new() } else { routes(args, session, &router, &pods, &required).await? };
    Ok(Some(SurgePlan { routes, router }))
}

/// The pods whose plain eviction would cause downtime, or would be allowed only beside an extra pod.
async fn needing_surge<'a>(
    reader: &FactReader<'_>,
    selected: &'a [TargetPod],
    max_unavailable: usize,
) -> BTreeSet<&'a PodUid> {
    let (last_ready, budgets) = tokio::join!(causing_downtime(reader, selected, max_unavailable), reader.budgets());
    let blocked = selected.iter().filter(|pod| {
        let covering = budgets.map_or_default(|budgets| budgets.covering(&pod.labels));
        let block = budget_block(pod, &covering).filter(|block| block.reason_against_surge().is_none());
        matches!(block, Some(BudgetBlock::AlwaysBlocks(_)))
    });
    blocked.chain(last_ready).map(|pod| &pod.target.uid).collect()
}

async fn routes(
    args: &EvictArgs,
    session: &Session,
    router: &Router,
    pods: &[&TargetPod],
    required: &[Permission],
) -> CommandResult<BTreeMap<PodUid, Route>> {
    let (namespace, policy) = (&router.namespace, router.policy);
    if policy == SurgePolicy::WhereNeeded
        && let Some(missing) = missing_permissions(&session.connection.read, namespace, required).await?.first()
    {
        let route = policy.without_surge(format!("you may not {missing}, which the role kapr-surge allows"));
        return Ok(pods.iter().map(|pod| (pod.target.uid.clone(), route.clone())).collect());
    }

    // A rejection may mean downtime, of which the prompt must know.
    let asks_admission = match args.dry_run {
        DryRun::None => policy != SurgePolicy::Required || may_be_rejected(session, namespace).await,
        DryRun::Client => false,
        DryRun::Server => true,
    };
    let admission = asks_admission.then(|| KubeLifecycle::new(&session.connection, &session.field_manager));
    let reader = match router.reader().await {
        Err(error) if policy == SurgePolicy::WhereNeeded => {
            let route = unchecked(policy, &error.into());
            return Ok(pods.iter().map(|pod| (pod.target.uid.clone(), route.clone())).collect());
        }
        reader => reader?,
    };
    let reads = pods.iter().map(|pod| router.route(&reader, pod, admission.as_ref())).collect::<Vec<_>>();
    let answers = iter(reads).buffered(CONCURRENT_READS).collect::<Vec<_>>().await;

    let mut planned = BTreeMap::new();
    for (pod, answer) in pods.iter().zip(answers) {
        planned.insert(pod.target.uid.clone(), answer.unwrap_or_else(|error| unchecked(policy, &error)));
    }
    Ok(planned)
}

/// A missing permission is final, but another failure may pass.
fn unchecked(policy: SurgePolicy, error: &EngineError) -> Route {
    let reason = format!("it cannot be checked: {error}");
    match error {
        EngineError::Cluster(ClusterError::Forbidden { .. }) | EngineError::Store(StoreError::Forbidden { .. }) => {
            policy.without_surge(reason)
        }
        EngineError::Cluster(_) | EngineError::Store(_) => policy.without_surge_now(reason),
    }
}

/// Whether the user lacks a permission that only some clusters ask for.
async fn may_be_rejected(session: &Session, namespace: &str) -> bool {
    let mut optional = permissions_for(RbacFeature::Surge);
    optional.retain(|permission| !permission.required);
    missing_permissions(&session.connection.read, namespace, &optional).await.is_ok_and(|missing| !missing.is_empty())
}
