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
            Self::AlwaysBlocks { name, message } => Some(format!(
                "PodDisruptionBudget {name} never allows a disruption: {message}; set minAvailable to an integer"
            )),
            Self::Unknown | Self::Unlimited | Self::Limited { .. } => None,
        }
    }
}
