//! Why a pod cannot be moved with `--surge`: two copies must not run, or detaching it would do harm.

use serde_json::Value;

use crate::core::eviction::budget::BudgetView;
use crate::core::model::pod::POD_TEMPLATE_HASH;

/// What decides about one pod.
#[derive(Default)]
pub(crate) struct SurgeFacts {
    /// `spec.strategy` of its Deployment.
    pub strategy: Value,
    /// Its `PersistentVolumeClaim`s.
    pub claims: Vec<Value>,
    /// An object, as `Kind name`, whose selector tells the pod from a detached one.
    pub selected_by_hash: Option<String>,
    /// A controller, as `Kind name`, whose selector matches a detached pod.
    pub adopter: Option<String>,
    pub budgets: Vec<BudgetView>,
    pub active_run: Option<u32>,
}

impl SurgeFacts {
    pub(crate) fn refusal(&self) -> Option<String> {
        let max_surge = &self.strategy["rollingUpdate"]["maxSurge"];
        if self.strategy["type"] == "Recreate" {
            return Some("its strategy is Recreate, so two copies must not run".to_owned());
        }
        if *max_surge == 0 || *max_surge == "0%" {
            return Some("its maxSurge is 0, so no extra pod may run".to_owned());
        }
        if let Some(object) = &self.selected_by_hash {
            return Some(format!("{object} selects it by {POD_TEMPLATE_HASH}, which it would lose"));
        }
        if let Some(controller) = &self.adopter {
            return Some(format!("{controller} selects it too, and would adopt it"));
        }
        if let Some(run) = self.active_run {
            return Some(format!("run {run} is in progress on its workload"));
        }
        self.claims.iter().find_map(exclusive_claim).or_else(|| self.blocking_budget())
    }

    fn blocking_budget(&self) -> Option<String> {
        let [budget, others @ ..] = &self.budgets[..] else { return None };
        let BudgetView { name, needed, expected, .. } = budget;
        if !others.is_empty() {
            Some("it has several PodDisruptionBudgets, so it cannot be evicted".to_owned())
        } else if budget.blocks_at_any_size {
            Some(format!("PodDisruptionBudget {name} allows no eviction at any size"))
        } else if needed > expected && *expected > 0 {
            Some(format!("PodDisruptionBudget {name} needs {needed} pods of {expected}, so one more is not enough"))
        } else {
            None
        }
    }
}

fn exclusive_claim(claim: &Value) -> Option<String> {
    let mut modes = claim["spec"]["accessModes"].as_array()?.iter().filter_map(Value::as_str);
    let mode = modes.find(|mode| matches!(*mode, "ReadWriteOnce" | "ReadWriteOncePod"))?;
    Some(format!("its claim {} is {mode}", claim["metadata"]["name"].as_str().unwrap_or_default()))
}
