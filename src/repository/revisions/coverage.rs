//! Whether a clone has every commit that may have been deployed, and what the remote adds if it may not.

use std::fmt;
use std::sync::Arc;

use jiff::Timestamp;

use super::DeployedBranch;
use super::download::FullHistory;
use super::last_fetch::LastFetch;
use crate::repository::git_commits::{MainRemote, PossibleUpstream, UPSTREAM};
use crate::repository::render::tool::Tools;

/// The time in which the deployed commit was the tip of the default branch.
#[derive(Clone, Copy)]
pub(crate) struct Period {
    pub since: Timestamp,
    pub until: Timestamp,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Coverage {
    Complete,
    Missing(MissingHistory),
}

/// What a clone lacks, or may lack.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum MissingHistory {
    OldCommits,
    NewCommits,
    DefaultBranch,
    /// The clone has no commit and no fetch from after the deploy, and the remote has not told its tip.
    FetchSinceDeploy,
    /// The same, but the clone may be a copy, whose files do not show when it was fetched.
    TimeOfFetch,
    /// The main remote may be a fork, and its upstream has not told its tip.
    Upstream,
    NameOfDefaultBranch {
        remote: String,
    },
}

/// The deployed branch, with any downloaded history, and whether that is enough.
pub(crate) struct CoveringBranch {
    pub branch: Arc<DeployedBranch>,
    pub coverage: Coverage,
}

impl Coverage {
    pub(crate) const fn is_missing(&self) -> bool {
        matches!(self, Self::Missing(_))
    }
}

impl DeployedBranch {
    /// Asks a remote only if the clone may lack a part of the period.
    pub(crate) fn covering(self: &Arc<Self>, period: Period, tools: &Tools) -> CoveringBranch {
        let own = self.covering_from_remote(period, tools);
        let Some(upstream) = self.remote.upstream.filter(|_| own.branch.has_no_commit_after(period.until)) else {
            return own;
        };

        let of_upstream = self.following_upstream().covering_from_remote(period, tools);
        if of_upstream.branch.is_ahead_of(&own.branch) {
            let coverage = if own.coverage.is_missing() { own.coverage } else { of_upstream.coverage };
            return CoveringBranch { branch: of_upstream.branch, coverage };
        }

        let has_answered = !of_upstream.coverage.is_missing() || of_upstream.branch.full_history.is_some();
        if has_answered || own.coverage.is_missing() || upstream == PossibleUpstream::WasBehind {
            return own;
        }
        own.branch.with_coverage(Coverage::Missing(MissingHistory::Upstream))
    }

    /// The same branch, which asks the upstream for further commits.
    fn following_upstream(&self) -> &Arc<Self> {
        self.following_upstream.get_or_init(|| {
            Arc::new(Self {
                root: self.root.clone(),
                checkout: self.checkout.clone(),
                tip: self.tip.clone(),
                remote: MainRemote { name: UPSTREAM.to_owned(), upstream: None, ..self.remote.clone() },
                contents: self.contents.clone(),
                ..Self::default()
            })
        })
    }

    fn covering_from_remote(self: &Arc<Self>, period: Period, tools: &Tools) -> CoveringBranch {
        let local = self.local_coverage(period);
        if local == Coverage::Complete {
            return self.with_coverage(local);
        }

        let may_only_be_behind = local == Coverage::Missing(MissingHistory::FetchSinceDeploy);
        let Some(remote_tip) = tools.downloads.history.tip(tools, &self.root, &self.remote) else {
            return if may_only_be_behind { self.as_last_fetched(period) } else { self.with_coverage(local) };
        };

        let is_behind = self.ends_before(period.until) && self.cloned_tip() != Some(&remote_tip);
        if may_only_be_behind && !is_behind {
            return self.with_coverage(Coverage::Complete);
        }

        let downloaded = self.downloaded.get_or_init(|| self.download(tools).map(Arc::new)).as_ref();
        let has_remote_tip = downloaded.is_some_and(|branch| branch.tip.as_ref() == Some(&remote_tip));
        match downloaded {
            _ if is_behind && !has_remote_tip => {
                downloaded.unwrap_or(self).with_coverage(Coverage::Missing(MissingHistory::NewCommits))
            }
            Some(branch) => branch.with_coverage(branch.coverage_since(period.since)),
            None => self.with_coverage(local),
        }
    }

    /// A fetch after the deploy stands in for an answer of the remote.
    fn as_last_fetched(self: &Arc<Self>, period: Period) -> CoveringBranch {
        let tips = match self.last_fetch(period.until) {
            LastFetch::Later(tips) => tips,
            LastFetch::Earlier => return self.with_coverage(Coverage::Missing(MissingHistory::FetchSinceDeploy)),
            LastFetch::Undated => return self.with_coverage(Coverage::Missing(MissingHistory::TimeOfFetch)),
        };
        if tips.iter().any(|tip| self.cloned_tip() == Some(tip)) {
            return self.with_coverage(Coverage::Complete);
        }

        // The clone tracks the default branch of a fork, and has fetched further commits from its upstream. All of the
        // tips are from after the deploy, so any one of them contains the deployed commit.
        let tip = &tips[0];
        let fetched = self.fetched.get_or_compute(tip.clone(), || self.extended_to(tip.clone(), None).map(Arc::new));
        match fetched.filter(|branch| branch.tip.as_ref() == Some(tip)) {
            Some(branch) => branch.with_coverage(branch.coverage_since(period.since)),
            None => self.with_coverage(Coverage::Missing(MissingHistory::NewCommits)),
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
            return self.coverage_without_default.get_or_init(|| self.coverage_without_default_branch()).clone();
        }

        match self.coverage_since(period.since) {
            Coverage::Complete if self.ends_before(period.until) => Coverage::Missing(MissingHistory::FetchSinceDeploy),
            coverage => coverage,
        }
    }

    /// Whether the default branch had no commit from after that time at the last fetch.
    fn ends_before(&self, at: Timestamp) -> bool {
        self.cloned_tip().is_some_and(|tip| self.commit_at(at).as_deref() == Some(tip))
    }

    /// Unlike [`Self::ends_before`], this counts downloaded commits too.
    fn has_no_commit_after(&self, at: Timestamp) -> bool {
        self.commit_at(at) == self.tip
    }

    fn is_ahead_of(&self, other: &Self) -> bool {
        let Some((tip, other_tip)) = self.tip.as_ref().zip(other.tip.as_ref()) else { return false };
        if tip == other_tip {
            return false;
        }

        let arguments = ["merge-base", "--is-ancestor", other_tip, tip];
        self.ancestors.get_or_compute(other_tip.clone(), || self.git(&arguments).is_some())
    }

    fn coverage_since(&self, at: Timestamp) -> Coverage {
        let is_cut_off = self.is_shallow() && !self.reaches_back_to(at);
        if is_cut_off { Coverage::Missing(MissingHistory::OldCommits) } else { Coverage::Complete }
    }

    /// A clone that fetches all branches has the default one too, but under a name that kapr does not know.
    fn coverage_without_default_branch(&self) -> Coverage {
        let remote = &self.remote.name;
        let has_remote = self.configured_url().is_some();
        let refspecs = self.git(&["config", "--get-all", &format!("remote.{remote}.fetch")]).unwrap_or_default();
        if has_remote && !refspecs.contains("refs/heads/*:refs/remotes/") {
            return Coverage::Missing(MissingHistory::DefaultBranch);
        }
        if self.is_shallow() {
            return Coverage::Missing(MissingHistory::OldCommits);
        }

        let fetched = self.git(&["for-each-ref", "--count=1", &format!("refs/remotes/{remote}/")]);
        if fetched.is_some_and(|listed| !listed.is_empty()) {
            return Coverage::Missing(MissingHistory::NameOfDefaultBranch { remote: remote.clone() });
        }

        // A fetch of only a pull request or a commit creates no remote-tracking branch. Without any fetch, the
        // repository was created here.
        if self.has_fetched() { Coverage::Missing(MissingHistory::DefaultBranch) } else { Coverage::Complete }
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
        self.extended_to(history.tip.clone(), Some(history))
    }

    fn extended_to(&self, remote_tip: String, full_history: Option<Arc<FullHistory>>) -> Option<Self> {
        let checkout = self.git(&["rev-parse", "--verify", self.checkout.as_deref()?])?;
        let branch = Self {
            root: self.root.clone(),
            checkout: Some(checkout.trim().to_owned()),
            full_history,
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
                "another source may have been deployed from the default branch, which this clone does not track"
            }
            Self::Upstream => {
                "another source may have been deployed from a newer commit of the remote named upstream; fetch that remote, or remove it if it no longer exists"
            }
            Self::FetchSinceDeploy => {
                "this clone shows no fetch since the last deploy, which may have used another source; run `git fetch --all`"
            }
            Self::TimeOfFetch => {
                "this clone does not show whether it was fetched since the last deploy, which may have used another source"
            }
            Self::NameOfDefaultBranch { remote } if needs_quotes(remote) => {
                "another source may have been deployed from the default branch, whose name this clone lacks"
            }
            Self::NameOfDefaultBranch { remote } => {
                return write!(
                    f,
                    "another source may have been deployed from the default branch, whose name this clone lacks; run `git remote set-head {remote} --auto`"
                );
            }
        })
    }
}

fn needs_quotes(word: &str) -> bool {
    word.contains(|next: char| !next.is_alphanumeric() && !"-_./".contains(next))
}
