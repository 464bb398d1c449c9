//! Where HEAD stands between the deployed branch and its own upstream, as far as the clone has fetched them.
//!
//! | state | meaning | consequence |
//! |---|---|---|
//! | `Ahead` | a merge would change the deployed branch | |
//! | `OnDeployedBranch` | also at its tip, if HEAD is detached or tracks it | with nothing to hold, `adopt` names the values that wait on a branch, and asks first |
//! | `BehindUpstream`, `Diverged` | the pushed branch has commits that HEAD lacks | `rollout` warns, and refuses values that they replace |
//! | `Merged` | a merge would change no file, as after a squash merge | an undo needs a new branch, so `commit` and `adopt` refuse it |

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Checkout {
    OnDeployedBranch {
        is_pushed: bool,
    },
    /// A merge would change the deployed branch.
    Ahead {
        is_pushed: bool,
    },
    BehindUpstream,
    /// HEAD and its upstream each have commits that the other lacks.
    Diverged,
    /// A merge would change no file, as after a squash merge.
    Merged {
        is_pushed: bool,
    },
}

/// The pushed branch, compared with HEAD.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Upstream {
    Same,
    /// It does not exist, is an ancestor, or is a version that the user has rewritten.
    Outdated,
    Newer,
    Diverged,
}

impl Default for Checkout {
    fn default() -> Self {
        Self::Ahead { is_pushed: true }
    }
}

impl Checkout {
    pub(crate) fn of(upstream: Upstream, is_deployed_branch: bool, merges_nothing: bool) -> Self {
        let is_pushed = upstream == Upstream::Same;
        match upstream {
            _ if is_deployed_branch => Self::OnDeployedBranch { is_pushed },
            Upstream::Newer => Self::BehindUpstream,
            Upstream::Diverged => Self::Diverged,
            Upstream::Same | Upstream::Outdated if merges_nothing => Self::Merged { is_pushed },
            Upstream::Same | Upstream::Outdated => Self::Ahead { is_pushed },
        }
    }

    /// Whether a forge would merge the commit that was read.
    pub(crate) const fn is_pushed(self) -> bool {
        match self {
            Self::OnDeployedBranch { is_pushed } | Self::Ahead { is_pushed } | Self::Merged { is_pushed } => is_pushed,
            Self::BehindUpstream | Self::Diverged => false,
        }
    }

    pub(crate) const fn is_deployed_branch(self) -> bool {
        matches!(self, Self::OnDeployedBranch { .. })
    }

    pub(crate) const fn has_newer_upstream(self) -> bool {
        matches!(self, Self::BehindUpstream | Self::Diverged)
    }

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::OnDeployedBranch { .. } => "OnDeployedBranch",
            Self::Ahead { .. } => "Ahead",
            Self::BehindUpstream => "BehindUpstream",
            Self::Diverged => "Diverged",
            Self::Merged { .. } => "Merged",
        }
    }
}
