//! Persistence of validated values, by adoption or with admission policies.
//!
//! Both use the modes and outcomes defined here, the template's resource blocks, and the detection of the tool or
//! operator that manages a workload. Adoption itself is in `core::rollout::adopt`.
//!
//! The rest of this module renders the policies and interprets their state. They write the values into the pod template
//! at its next update, without an in-cluster component. Their text is constant and tested on real API servers
//! (docs/guides/persistence.md): only names, the workload UID, the revision and the resource blocks are substituted.

mod block;
mod cel;
pub(crate) mod defaulting;
mod injected;
mod manifest;
pub(crate) mod notes;
mod policy_blocks;
mod preconditions;
mod probe;
mod request;
mod role;
mod template;

pub(crate) use self::injected::drop_injected;
pub use self::manifest::PolicyManifest;
pub(crate) use self::manifest::{InstalledPolicy, PolicyType, binding_manifest, policy_name};
pub(crate) use self::policy_blocks::PolicyBlocks;
pub(crate) use self::preconditions::{PersistRefusal, check_can_clear};
pub use self::request::{PersistDecision, PersistRequest, decide};
pub(crate) use self::request::{earlier_revision_policy, unsupported_reason};
pub(crate) use block::{ResourceBlock, ResourceBlocks};
pub use probe::Probe;
pub(crate) use role::PolicyRole;
pub use template::TemplateResources;

use serde::{Deserialize, Serialize};

use crate::core::model::suggestion::Hint;

/// Template annotation, set by the policy: the revision whose values all managed containers have.
pub(crate) const REVISION: &str = "kapr.dev/revision";
/// Template annotation, set by the policy: see [`TemplateResources::override_mark`].
const OVERRIDDEN: &str = "kapr.dev/overridden";
/// Annotation whose value `off` disables the template and warning policies if it is on the workload, and the pod policy
/// if it is on the pod template.
pub(crate) const OPT_OUT: &str = "kapr.dev/persist";

/// Whether this minor version of Kubernetes enables `MutatingAdmissionPolicy` by default.
pub(crate) const fn supports_policies(server_minor: u32) -> bool {
    server_minor >= 36
}

/// How a validated recommendation is persisted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum Persist {
    /// Only the running pods have the values.
    #[default]
    #[serde(rename = "none")]
    None,
    /// The next update of the pod template also writes the values.
    AdmissionOnNextPodTemplateChange,
    /// Like `AdmissionOnNextPodTemplateChange`, but new pods also get the values until the template is updated.
    #[serde(rename = "pods")]
    Pods,
    /// The template is updated immediately, without replacing pods.
    #[serde(rename = "adopt")]
    Adopt,
}

/// The result of a persistence request.
#[derive(Clone, PartialEq, Debug)]
pub enum PersistOutcome {
    /// The policies are verified to be active: the next template update writes the values.
    Pending,
    /// The template has the values.
    InTemplate,
    /// Persistence failed. `policy_may_remain` is set if the objects already written could not be removed.
    Failed { message: Hint, policy_may_remain: bool },
}

impl Persist {
    pub const fn is_none(&self) -> bool {
        matches!(self, Self::None)
    }

    /// The value of `--persist`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::AdmissionOnNextPodTemplateChange => "AdmissionOnNextPodTemplateChange",
            Self::Pods => "pods",
            Self::Adopt => "adopt",
        }
    }
}
