//! Whether a clone has every commit that may have been deployed, and what the remote adds if it may not.

use std::fmt;
use std::sync::Arc;

use jiff::Timestamp;

use super::DeployedBranch;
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
    /// The clone may be out of date, and the remote has not said whether it is.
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

/// The deployed branch, with any downloaded history, and whether that is enough.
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
        let local = self.local_coverage(period);
        if local == Coverage::Complete {
            return self.with_coverage(local);
        }

        let history = &tools.downloads.history;
        let Some(remote_tip) = history.tip(tools, &self.root, &self.remote) else { return self.with_coverage(local) };
        let is_behind = self.ends_before(period.until) && self.cloned_tip() != Some(remote_tip);
        if local == Coverage::Unchecked && self.cloned_tip() == Some(remote_tip) {
            return self.with_coverage(Coverage::Complete);
        }

        let downloaded = self.downloaded.get_or_init(|| self.download(tools).map(Arc::new)).as_ref();
        let has_remote_tip = downloaded.is_some_and(|branch| branch.tip.as_deref() == Some(remote_tip));
        match downloaded {
            _ if is_behind && !has_remote_tip => {
                downloaded.unwrap_or(self).with_coverage(Coverage::Missing(MissingHistory::NewCommits))
            }
            Some(branch) => branch.with_coverage(branch.coverage_since(period.since)),
            None => self.with_coverage(local),
        }
    }

    fn with_coverage(self: &Arc<Self>, coverage: Coverage) -> CoveringBranch {
        CoveringBranch { branch: Arc::clone(self), coverage }
    }

    fn local_coverage(&self, period: Period) -> Coverage {
        if self.tip.is_none() {
            return Coverage::Complete;
        }
        if self.cloned_tip().is_none() {
            return *self.coverage_without_default.get_or_init(|| self.coverage_without_default_branch());
        }

        match self.coverage_since(period.since) {
            Coverage::Complete if self.ends_before(period.until) => Coverage::Unchecked,
            coverage => coverage,
        }
    }

    /// Whether the default branch had no commit from after that time at the last fetch.
    fn ends_before(&self, at: Timestamp) -> bool {
        self.cloned_tip().is_some_and(|tip| self.commit_at(at).as_deref() == Some(tip))
    }

    fn coverage_since(&self, at: Timestamp) -> Coverage {
        let is_cut_off = self.is_shallow() && !self.reaches_back_to(at);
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
        *self.is_shallow.get_or_init(|| {
            self.git(&["rev-parse", "--is-shallow-repository"]).is_some_and(|text| text.trim() == "true")
        })
    }

    /// The tip of the default branch at the last fetch.
    fn cloned_tip(&self) -> Option<&str> {
        self.remote.default_branch.as_ref().map(|default| default.commit.as_str())
    }

    fn download(&self, tools: &Tools) -> Option<Self> {
        let history = tools.downloads.history.download(tools, &self.root, &self.remote)?;
        let checkout = self.git(&["rev-parse", "--verify", self.checkout.as_deref()?])?;
        let remote_tip = history.tip.clone();
        let branch = Self {
            root: self.root.clone(),
            checkout: Some(checkout.trim().to_owned()),
            full_history: Some(history),
            ..Self::default()
        };

        // A force push may have dropped the commits that were deployed.
        let dropped =
            self.cloned_tip().filter(|own| branch.git(&["merge-base", "--is-ancestor", own, &remote_tip]).is_none());
        Some(branch.at_tip(dropped.map_or(remote_tip, str::to_owned)))
    }
}

impl fmt::Display for MissingHistory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::OldCommits => {
                "this shallow clone does not show whether another source was deployed; run `git fetch --unshallow`"
            }
            Self::NewCommits => {
                "another source may have been deployed from a commit that this clone lacks; run `git fetch --all`"
            }
            Self::DefaultBranch => {
                "another source may have been deployed from the default branch, which this clone lacks"
            }
        })
    }
}
