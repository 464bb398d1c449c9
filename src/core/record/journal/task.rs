//! What a run was started for.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::core::model::pod::PodUid;
use crate::core::model::resources::ContainerResources;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum RunTask {
    #[default]
    Rollout,
    /// It has no steps, and only takes its target into the template.
    Adoption {
        /// The pods that keep rolled-back values, or a hotfix, until they are replaced.
        stuck_pods: BTreeSet<PodUid>,
    },
    /// Its target is a change that the run before it has not made, and it begins with its rollback.
    Undo {
        /// The run that has made the change. `None` for a release.
        of_run: Option<u32>,
        /// What the containers had before the change.
        before: ContainerResources,
        /// With `--to-run`. It then also takes back the amounts of the runs between.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        to_run: Option<u32>,
    },
}

impl RunTask {
    pub(crate) const fn is_rollout(&self) -> bool {
        matches!(self, Self::Rollout)
    }

    pub(crate) const fn is_adoption(&self) -> bool {
        matches!(self, Self::Adoption { .. })
    }

    pub(crate) fn is_stuck(&self, pod: &PodUid) -> bool {
        matches!(self, Self::Adoption { stuck_pods } if stuck_pods.contains(pod))
    }

    pub(crate) const fn returns_to(&self) -> Option<u32> {
        if let Self::Undo { to_run, .. } = self { *to_run } else { None }
    }

    /// What an undo restores.
    pub(crate) const fn before(&self) -> Option<&ContainerResources> {
        if let Self::Undo { before, .. } = self { Some(before) } else { None }
    }
}
