//! Whether a clone has every commit that may have been deployed, and what the remote adds if it may not.

use std::fmt;
use std::sync::Arc;

use jiff::Timestamp;

use super::DeployedBranch;
use super::download::FullHistory;
use crate::repository::render::tool::Tools;

/// The time in which the deployed commit was the tip of the default branch.
#[derive(Clone, Copy)]
pub(crate) struct Period {
    pub since: Timestamp,
    pub until: Timestamp,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Coverage {
    Complete,
    /// The clone has no commit from after the period, and the remote has not said whether there are newer ones.
    Unchecked,
    Missing(MissingHistory),
}

/// What a clone is known to lack.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum MissingHistory {
    OldCommits,
    NewCommits,
    DefaultBranch,
}

/// A branch with as much of a period as could be had.
pub(crate) struct CoveringBranch {
    pub branch: Arc<DeployedBranch>,
    pub coverage: Coverage,
}

impl Coverage {
    pub(crate) const fn is_missing(self) -> bool {
        matches!(self, Self::Missing(_))
    }
}

impl DeployedBranch {
    /// Asks the remote only if the clone may lack a part of the period.
    pub(crate) fn covering(self: &Arc<Self>, period: Period, tools: &Tools) -> CoveringBranch {
        let as_cloned = |coverage| CoveringBranch { branch: Arc::clone(self), coverage };
        let local = self.local_coverage(period);
        if local == Coverage::Complete {
            return as_cloned(local);
        }

        let history = &tools.downloads.history;
        let Some(tip) = history.tip(tools, &self.root, &self.remote) else { return as_cloned(local) };
        if local == Coverage::Unchecked && self.cloned_tip() == Some(tip) {
            return as_cloned(Coverage::Complete);
        }

        let download = || self.with_full_history(history.download(tools, &self.root, &self.remote)?).map(Arc::new);
        match self.downloaded.get_or_init(download) {
            Some(branch) => CoveringBranch { branch: Arc::clone(branch), coverage: branch.coverage_of_start(period) },
            None if local == Coverage::Unchecked => as_cloned(Coverage::Missing(MissingHistory::NewCommits)),
            None => as_cloned(local),
        }
    }

    fn local_coverage(&self, period: Period) -> Coverage {
        if self.tip.is_none() {
            return Coverage::Complete;
        }

        let Some(tip) = self.cloned_tip() else {
            return *self.coverage_without_default.get_or_init(|| self.coverage_without_default_branch());
        };
        match self.coverage_of_start(period) {
            Coverage::Complete if self.commit_at(period.until).as_deref() == Some(tip) => Coverage::Unchecked,
            coverage => coverage,
        }
    }

    fn coverage_of_start(&self, period: Period) -> Coverage {
        let is_cut_off = self.is_shallow() && !self.reaches_back_to(period.since);
        if is_cut_off { Coverage::Missing(MissingHistory::OldCommits) } else { Coverage::Complete }
    }

    /// A clone that fetches all branches has the default one too, but under a name that kapr does not know.
    fn coverage_without_default_branch(&self) -> Coverage {
        let remote = &self.remote.name;
        let refspecs = self.git(&["config", "--get-all", &format!("remote.{remote}.fetch")]);
        if refspecs.is_some_and(|all| !all.contains("refs/heads/*") && !all.contains("refs/*")) {
            return Coverage::Missing(MissingHistory::DefaultBranch);
        }
        if self.is_shallow() {
            return Coverage::Missing(MissingHistory::OldCommits);
        }

        let fetched = self.git(&["for-each-ref", "--count=1", &format!("refs/remotes/{remote}/")]);
        if fetched.is_some_and(|listed| !listed.is_empty()) { Coverage::Unchecked } else { Coverage::Complete }
    }

    fn is_shallow(&self) -> bool {
        let ask = || self.git(&["rev-parse", "--is-shallow-repository"]).is_some_and(|text| text.trim() == "true");
        *self.is_shallow.get_or_init(ask)
    }

    /// The tip of the default branch at the last fetch.
    fn cloned_tip(&self) -> Option<&str> {
        self.remote.default_branch.as_ref().map(|default| default.commit.as_str())
    }

    fn with_full_history(&self, history: Arc<FullHistory>) -> Option<Self> {
        let checkout = self.git(&["rev-parse", "--verify", self.checkout.as_deref()?])?;
        let remote_tip = history.tip.clone();
        let branch = Self {
            root: self.root.clone(),
            checkout: Some(checkout.trim().to_owned()),
            full_history: Some(history),
            ..Self::default()
        };

        // A force push may have dropped the commits that were deployed.
        let is_kept = |own: &&str| branch.git(&["merge-base", "--is-ancestor", own, &remote_tip]).is_some();
        let dropped = self.cloned_tip().filter(|own| !is_kept(own)).map(str::to_owned);
        Some(branch.at_tip(dropped.unwrap_or(remote_tip)))
    }
}

impl fmt::Display for MissingHistory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::OldCommits => {
                "this shallow clone does not show whether another source was deployed; run `git fetch --unshallow`"
            }
            Self::NewCommits => {
                "this clone lacks new commits, which may show that another source was deployed; run `git fetch --all`"
            }
            Self::DefaultBranch => {
                "this clone lacks the default branch, which may show that another source was deployed"
            }
        })
    }
}
