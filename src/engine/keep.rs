//! Installation and removal of admission policies: read the state, let `core` decide, write, and verify with a dry run.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::Instant;

use crate::cluster::ClusterError;
use crate::cluster::policies::{Policies, Refused};
use crate::core::persist::{self, Blocks, Decision, Draft, Form, Installed, Kept, Order, Probe, Role, Template};
use crate::core::workload::WorkloadRef;

/// Timeout for a policy change to take effect. One API server needs 0.2 to 1.8 s (measured on 1.37), and replicas do
/// not switch together.
const PATIENCE: Duration = Duration::from_secs(30);

const PROBE_EVERY: Duration = Duration::from_millis(200);

/// Consecutive matching probes required, since one address may front several API servers.
const IN_A_ROW: u32 = 3;

/// Delay before retrying a request with an unknown outcome.
const RETRY: Duration = Duration::from_secs(2);

/// Installs the policies for a persistence request.
pub async fn keep(policies: &dyn Policies, order: &Order) -> Kept {
    let until = Instant::now() + PATIENCE;
    loop {
        match attempt(policies, order).await {
            Ok(kept) => return kept,
            // Every write is idempotent.
            Err(ClusterError::Unknown { .. }) if Instant::now() < until => tokio::time::sleep(RETRY).await,
            Err(error) => return fail(policies, order, error.to_string()).await,
        }
    }
}

async fn attempt(policies: &dyn Policies, order: &Order) -> Result<Kept, ClusterError> {
    let workload = &order.workload;
    let (template, installed) = futures::try_join!(policies.template(workload), policies.installed(Some(workload)))?;
    let Some(template) = template.filter(|template| template.uid == order.uid) else {
        return Ok(Kept::Failed { message: format!("{workload} is gone"), left: false });
    };
    let new_pod = match (order.mode, order.owners.first()) {
        (persist::Persist::Pods, Some(owner)) => match policies.born(workload, owner, None).await? {
            Ok(pod) => Some(pod),
            Err(Refused(message)) => return Ok(fail(policies, order, message).await),
        },
        _ => None,
    };
    let drafts = match persist::decide(order, &template, new_pod.as_ref(), &installed) {
        Decision::Carried => return Ok(Kept::Carried),
        Decision::Refused(message) => return Ok(fail(policies, order, message).await),
        Decision::Write { drafts } => drafts,
    };
    for draft in &drafts {
        if let Err(Refused(message)) = policies.put(draft).await? {
            return Ok(fail(policies, order, message).await);
        }
    }
    for draft in &drafts {
        if let Err(Refused(message)) = prove(policies, workload, draft).await? {
            return Ok(fail(policies, order, message).await);
        }
    }
    let carried = drafts.iter().any(|draft| draft.form == Form::Template && template.carries(&draft.blocks.want));
    Ok(if carried { Kept::Carried } else { Kept::Waiting })
}

/// Cleans up after a failure, because an unverified policy might become active later.
async fn fail(policies: &dyn Policies, order: &Order, message: String) -> Kept {
    match clear_waiting(policies, &order.workload, None).await {
        Ok(_) => Kept::Failed { message, left: false },
        Err(error) => Kept::Failed { message: format!("{message}; cleanup also failed: {error}"), left: true },
    }
}

/// Waits until dry runs show the policy's effect.
async fn prove(
    policies: &dyn Policies,
    workload: &WorkloadRef,
    draft: &Draft,
) -> Result<Result<(), Refused>, ClusterError> {
    let want = &draft.blocks.want;
    match (draft.form, draft.owners.first()) {
        (Form::Warning, _) | (Form::Pods, None) => Ok(Ok(())),
        (Form::Template, _) => {
            let ask = || probe(policies, workload, &draft.blocks);
            until_seen(ask, |answer| persist::shows_want(answer, want, &draft.revision)).await
        }
        (Form::Pods, Some(owner)) => {
            until_seen(|| policies.born(workload, owner, None), |answer| answer.carries(want)).await
        }
    }
}

type Asking<'a> = BoxFuture<'a, Result<Result<Template, Refused>, ClusterError>>;

fn probe<'a>(policies: &'a dyn Policies, workload: &'a WorkloadRef, blocks: &'a Blocks) -> Asking<'a> {
    Box::pin(async move {
        let Some(template) = policies.template(workload).await? else {
            return Ok(Err(Refused(format!("{workload} is gone"))));
        };
        policies.probe(workload, &Probe::new(&template, &blocks.base())).await
    })
}

/// Probes until the responses satisfy `shows`. Returns `Refused` on timeout.
async fn until_seen<'a>(
    ask: impl Fn() -> Asking<'a>,
    shows: impl Fn(&Template) -> bool,
) -> Result<Result<(), Refused>, ClusterError> {
    let until = Instant::now() + PATIENCE;
    let mut seen = 0;
    loop {
        match ask().await? {
            Ok(answer) if shows(&answer) => seen += 1,
            Ok(_) => seen = 0,
            Err(refused) => return Ok(Err(refused)),
        }
        if seen >= IN_A_ROW {
            return Ok(Ok(()));
        }
        if Instant::now() >= until {
            let message = format!("dry runs did not show the change within {}s", PATIENCE.as_secs());
            return Ok(Err(Refused(message)));
        }
        if seen == 0 {
            tokio::time::sleep(PROBE_EVERY).await;
        }
    }
}

/// A workload's policies. Without read permission, assumes there are none unless a dry run shows one.
pub async fn expect_sight(
    policies: &dyn Policies,
    workload: &WorkloadRef,
    recorded: Option<&str>,
) -> Result<Vec<Installed>, ClusterError> {
    match policies.installed(Some(workload)).await {
        Err(ClusterError::Forbidden { .. }) => unseen(policies, workload, recorded).await.map(|()| Vec::new()),
        answer => answer,
    }
}

/// Removes the policy of a pending revision and returns that revision. Values already in the template stay held.
/// `recorded` is the pending revision according to the record.
pub async fn clear_waiting(
    policies: &dyn Policies,
    workload: &WorkloadRef,
    recorded: Option<&str>,
) -> Result<Option<String>, ClusterError> {
    let installed = expect_sight(policies, workload, recorded).await?;
    if installed.is_empty() {
        return Ok(None);
    }
    let template = policies.template(workload).await?;
    // The next `kubectl rollout undo` drops the opt-out, which would reactivate the policy.
    let waits = |policy: &&Installed| {
        matches!(Role::of(policy, template.as_ref()), Role::Waiting | Role::Serving | Role::OptedOut)
    };
    let Some(waiting) = installed.iter().find(waits) else { return Ok(None) };
    if waiting.form == Form::Pods {
        // The template policy sorts first, so if there is one, it only holds existing values and can stay.
        policies.remove(Form::Pods, &waiting.name).await?;
        return Ok(Some(waiting.revision.clone()));
    }
    let held = template.as_ref().filter(|template| !template.opted_out);
    let earlier = held.and_then(|template| persist::keeping(waiting, template));
    let Some(earlier) = earlier else {
        clear(policies, workload).await?;
        return Ok(Some(waiting.revision.clone()));
    };
    // Keep holding the earlier revision, or the old manifest would revert it.
    for policy in installed.iter().filter(|policy| policy.form != Form::Template) {
        policies.remove(policy.form, &policy.name).await?;
    }
    let written = match policies.put(&earlier).await? {
        Ok(()) => prove(policies, workload, &earlier).await?,
        refused => refused,
    };
    match written {
        Ok(()) => Ok(Some(waiting.revision.clone())),
        Err(Refused(reason)) => {
            let operation = format!("cannot restore the previous admission policy of {workload}");
            Err(ClusterError::Unknown { operation, reason })
        }
    }
}

/// Fails if a policy is pending. Uses a dry run, for users who cannot read policies.
async fn unseen(policies: &dyn Policies, workload: &WorkloadRef, recorded: Option<&str>) -> Result<(), ClusterError> {
    let Some(template) = policies.template(workload).await? else { return Ok(()) };
    let answer = policies.probe(workload, &Probe::new(&template, &BTreeMap::new())).await;
    let revision = match answer {
        Ok(Ok(answer)) => answer.revision.filter(|revision| template.revision.as_ref() != Some(revision)),
        // The dry run failed, so trust the record.
        Ok(Err(_)) | Err(_) => recorded.map(str::to_owned),
    };
    let Some(revision) = revision else { return Ok(()) };
    let name = persist::name_of(Form::Template, workload);
    Err(ClusterError::Forbidden {
        operation: format!("the admission policy for pending revision {revision} of {workload} must be removed first"),
        reason: format!("an administrator can remove it: kubectl delete mutatingadmissionpolicybinding {name}"),
    })
}

/// The revision that a template update would write now, according to a dry run. `None` if there is none or the dry run
/// failed.
pub async fn next_change(policies: &dyn Policies, workload: &WorkloadRef, template: &Template) -> Option<String> {
    let answer = policies.probe(workload, &Probe::new(template, &BTreeMap::new())).await.ok()?.ok()?;
    answer.revision.filter(|revision| template.revision.as_ref() != Some(revision))
}

/// Removes all of a workload's policies, verifies with a dry run that none is active, and returns them.
pub async fn clear(policies: &dyn Policies, workload: &WorkloadRef) -> Result<Vec<Installed>, ClusterError> {
    let installed = policies.installed(Some(workload)).await?;
    for policy in &installed {
        policies.remove(policy.form, &policy.name).await?;
    }
    let acted = installed.iter().find(|policy| policy.form == Form::Template && policy.bound);
    if let Some(blocks) = acted.and_then(|policy| policy.blocks.as_ref())
        && policies.template(workload).await?.is_some()
    {
        let base = blocks.base();
        let seen =
            until_seen(|| probe(policies, workload, blocks), |answer| persist::shows_base(answer, &base)).await?;
        if let Err(Refused(reason)) = seen {
            let operation = format!("cannot verify removal of the admission policy of {workload}");
            return Err(ClusterError::Unknown { operation, reason });
        }
    }
    Ok(installed)
}

#[cfg(test)]
#[path = "keep_tests.rs"]
mod tests;
