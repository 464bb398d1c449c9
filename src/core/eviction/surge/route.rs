//! How a Deployment's pod moves if its replacement is to start first.
//!
//! A surge runs one extra pod for a while, and takes the old pod out of its ReplicaSet. That is not safe for every
//! workload. [`SurgeFacts`] collects what could be in the way, and [`SurgeFacts::route`] decides. The dry run, the
//! prompt and the eviction all call that function, so they agree. kapr calls it again just before it detaches a pod,
//! because the facts may have changed since the prompt.
//!
//! For example, the strategy `Recreate` says that two copies of a pod must not run together. Such a pod stays where it
//! is under `--surge`, and is otherwise evicted without a surge.

use serde_json::Value;

use crate::core::eviction::budget::BudgetView;
use crate::core::eviction::budget::budget_block;
use crate::core::eviction::objects::TargetPod;
use crate::core::eviction::surge::detachment::DeploymentId;
use crate::core::model::pod::POD_TEMPLATE_HASH;

pub(crate) const HOSTNAME: &str = "kubernetes.io/hostname";

/// Which pods surge, and what becomes of one that cannot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SurgePolicy {
    /// Only the pods that would have downtime or be blocked for good. One that cannot surge is evicted, but one whose
    /// extra pod finds no room stays.
    WhereNeeded,
    /// All pods of Deployments. One that cannot surge stays.
    Required,
    /// All pods of Deployments. One that cannot surge is evicted.
    Preferred,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Route {
    Surge(DeploymentId),
    /// It serves nothing now, and no budget keeps it, so it need not wait for its replacement.
    AlreadyDown(DeploymentId),
    /// With the reason against a surge.
    Evict(String),
    Stay(String),
}

/// A required scheduling rule by which a detached pod bears on its replacement.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct PlacementRule {
    pub kind: RuleKind,
    pub topology_key: String,
    /// It counts the pods of another Deployment too.
    pub is_shared: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum RuleKind {
    Spread,
    AntiAffinity,
}

impl Route {
    /// For a pod that was to surge. It does not get downtime of which the prompt has said nothing.
    pub(crate) fn after_prompt(self, is_last_ready: bool) -> Self {
        match self {
            Self::Evict(reason) if is_last_ready => Self::Stay(reason),
            Self::Surge(_) | Self::AlreadyDown(_) | Self::Evict(_) | Self::Stay(_) => self,
        }
    }
}

impl SurgePolicy {
    pub(crate) const fn without_surge(self, reason: String) -> Route {
        match self {
            Self::Required => Route::Stay(reason),
            Self::WhereNeeded | Self::Preferred => Route::Evict(reason),
        }
    }

    /// For a pod that might surge at another time: its quota is full, or a read has failed.
    pub(crate) const fn without_surge_now(self, reason: String) -> Route {
        match self {
            Self::WhereNeeded | Self::Required => Route::Stay(reason),
            Self::Preferred => Route::Evict(reason),
        }
    }
}

pub(crate) fn stay_message(reason: &str) -> String {
    format!("it cannot surge, because {reason}")
}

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
    pub replicas: u64,
    pub rules: Vec<PlacementRule>,
    /// Its node takes no new pod.
    pub is_node_emptied: bool,
    /// The nodes to which it is pinned by name, if none of them takes a new pod.
    pub closed_pins: Option<Vec<String>>,
    /// The answer to a dry run of the write that detaches it, if that was sent and rejected.
    pub rejection: Option<String>,
}

impl SurgeFacts {
    pub(crate) fn route(&self, pod: &TargetPod, deployment: DeploymentId, policy: SurgePolicy) -> Route {
        let block = budget_block(pod, &self.budgets);
        if let Some(reason) = self.refusal().or_else(|| block.as_ref()?.reason_against_surge()) {
            return policy.without_surge(reason);
        }
        if !pod.ready && block.is_none() {
            return Route::AlreadyDown(deployment);
        }

        let misplacement = self.rules.iter().find_map(|rule| self.misplacement(rule));
        let rejection = self.rejection.as_deref().map(rejected_detachment);
        misplacement.or(rejection).map_or(Route::Surge(deployment), |reason| policy.without_surge(reason))
    }

    fn misplacement(&self, rule: &PlacementRule) -> Option<String> {
        if self.replicas <= 1 && !rule.is_shared {
            return None;
        }

        let key = &rule.topology_key;
        match rule.kind {
            RuleKind::Spread if key == HOSTNAME && self.is_node_emptied => None,
            RuleKind::Spread if rule.is_shared => {
                Some(format!("the spread over {key} that it shares with another Deployment would still count it"))
            }
            RuleKind::Spread => Some(format!(
                "its spread over {key} would still count it, and misplace its replacement; `matchLabelKeys: [{POD_TEMPLATE_HASH}]` in the constraint avoids that"
            )),
            RuleKind::AntiAffinity if key == HOSTNAME => None,
            // `matchLabelKeys` does not help here: the detached pod's own term still repels its replacement.
            RuleKind::AntiAffinity => Some(format!(
                "its anti-affinity would keep its replacement out of its {key}; a spread constraint with `matchLabelKeys: [{POD_TEMPLATE_HASH}]` would not"
            )),
        }
    }

    fn refusal(&self) -> Option<String> {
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
        if let Some(nodes) = &self.closed_pins {
            return Some(format!("it is pinned to {}, where no new pod may start", nodes.join(" and ")));
        }
        self.claims.iter().find_map(exclusive_claim)
    }
}

pub(crate) fn rejected_detachment(message: &str) -> String {
    format!("it cannot be detached: {message}")
}

fn exclusive_claim(claim: &Value) -> Option<String> {
    let mut modes = claim["spec"]["accessModes"].as_array()?.iter().filter_map(Value::as_str);
    let mode = modes.find(|mode| matches!(*mode, "ReadWriteOnce" | "ReadWriteOncePod"))?;
    Some(format!("its claim {} is {mode}", claim["metadata"]["name"].as_str().unwrap_or_default()))
}
