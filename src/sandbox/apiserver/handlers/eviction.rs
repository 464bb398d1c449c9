//! The `pods/NAME/eviction` subresource: deletes a pod if its PDB allows it.

use std::sync::Arc;

use serde_json::{Value, json};

use super::deletes::{self, Options};
use super::reads::Reply;
use crate::sandbox::apiserver::error::StatusError;
use crate::sandbox::apiserver::registry::{BUDGETS, PODS};
use crate::sandbox::apiserver::request::ApiRequest;
use crate::sandbox::apiserver::storage::Key;
use crate::sandbox::controllers::disruption;
use crate::sandbox::object::{is_deleting, is_ready, key_of};
use crate::sandbox::state::SandboxState;

pub(crate) fn create(state: &mut SandboxState, req: &ApiRequest) -> Result<Reply, StatusError> {
    let mut options = Options::of_object(&req.object()?["deleteOptions"]);
    options.dry_run |= req.dry_run("CreateOptions")?;
    evict(state, &req.target.key(), &options)?;
    let success = json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "code": 201});
    Ok(Reply::Object { code: 201, object: Arc::new(success) })
}

pub(crate) fn evict(state: &mut SandboxState, key: &Key, options: &Options) -> Result<(), StatusError> {
    let pod = state.get(&PODS, key).ok_or_else(|| StatusError::not_found(&PODS, &key.name))?;
    options.check_preconditions(&PODS, &pod)?;
    let counts_against_budget = pod["status"]["phase"] == "Running" && !is_deleting(&pod);
    if counts_against_budget {
        consume_disruption(state, &pod, options.dry_run)?;
    }
    if !options.dry_run {
        deletes::delete_pod_gracefully(state, key, options.grace_seconds);
    }
    Ok(())
}

/// Consumes one disruption from the pod's PDB, or returns the rejection. An unready pod consumes none if the PDB's
/// `unhealthyPodEvictionPolicy` allows its eviction.
fn consume_disruption(state: &mut SandboxState, pod: &Value, dry_run: bool) -> Result<(), StatusError> {
    let budgets = disruption::budgets_of(state, pod);
    if budgets.len() > 1 {
        let message =
            "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support.";
        return Err(StatusError::new(500, "InternalError", message));
    }
    let Some(budget_key) = &budgets.first().map(|budget| key_of(budget)) else { return Ok(()) };
    // Recompute the PDB's status first, because the stored one may be stale.
    disruption::sync(state, budget_key);
    let Some(budget) = state.get(&BUDGETS, budget_key) else { return Ok(()) };
    let status = &budget["status"];
    let number = |field: &str| status[field].as_i64().unwrap_or(0);
    let policy = budget["spec"]["unhealthyPodEvictionPolicy"].as_str();
    let has_desired_healthy = number("desiredHealthy") > 0 && number("currentHealthy") >= number("desiredHealthy");
    let may_evict_unhealthy = policy == Some("AlwaysAllow") || has_desired_healthy;
    if !is_ready(pod) && may_evict_unhealthy {
        return Ok(());
    }
    if number("disruptionsAllowed") > 0 {
        if !dry_run {
            let remaining = number("disruptionsAllowed") - 1;
            state.update(&BUDGETS, budget_key, |b| b["status"]["disruptionsAllowed"] = remaining.into());
        }
        return Ok(());
    }
    let reason = format!(
        "The disruption budget {} needs {} healthy pods and has {} currently",
        budget_key.name,
        number("desiredHealthy"),
        number("currentHealthy")
    );
    let message = "Cannot evict pod as it would violate the pod's disruption budget.";
    Err(StatusError::new(429, "TooManyRequests", message).with_cause("DisruptionBudget", Some(&reason)))
}
