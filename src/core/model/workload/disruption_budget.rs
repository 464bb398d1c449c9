//! What the disruption budgets of a workload allow.

/// The disruptions that the pods' `PodDisruptionBudget`s allow. Read only for resizes that restart a container.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DisruptionBudget {
    /// Not read yet, or stale.
    Unknown,
    /// No PDB selects the pods.
    Unlimited,
    /// Reading PDBs is forbidden, with the server's message.
    Unreadable { message: String },
    /// The PDB can never allow a disruption, because the pods' owner has no replica count. `message` comes from the
    /// PDB's status.
    AlwaysBlocks { name: String, message: String },
    /// The strictest PDB allows this many more disruptions.
    Limited { name: String, allowed: usize },
}

impl DisruptionBudget {
    /// Why a restart will never be allowed, if that is the case.
    pub(crate) fn permanent_block(&self) -> Option<String> {
        match self {
            Self::Unreadable { message } => Some(format!("its PodDisruptionBudgets cannot be read: {message}")),
            Self::AlwaysBlocks { name, message } => {
                let remedy = sync_remedy(message).map_or_else(String::new, |remedy| format!("; {remedy}"));
                Some(format!("PodDisruptionBudget {name} never allows a disruption: {message}{remedy}"))
            }
            Self::Unknown | Self::Unlimited | Self::Limited { .. } => None,
        }
    }
}

/// What ends this error of the disruption controller. It needs the replicas of each selected pod's owner, unless
/// `minAvailable` is an integer.
pub(crate) fn sync_remedy(error: &str) -> Option<&'static str> {
    let owner = error.strip_suffix(" does not implement the scale subresource")?;
    // With an integer, the pod of a Job would count as a healthy pod of the service.
    let is_job = owner.rsplit(' ').next() == Some("jobs.batch");
    Some(if is_job {
        "narrow its selector, so that it selects no pod of a Job"
    } else {
        "set minAvailable to an integer"
    })
}
