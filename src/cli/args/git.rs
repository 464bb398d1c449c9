//! The flags of `--from git`.

use std::path::{Path, PathBuf};

use clap::{Args, ValueHint};

use super::global::DEFAULT_HEADING;
use crate::core::model::suggestion::BranchArgs;
use crate::render::term::text::shell_quote;

/// The value of `--from` that selects the checked-out branch.
pub(crate) const FROM_GIT: &str = "git";

// The flags of `--from git`.
#[derive(Args, Clone, Debug, Default)]
pub struct GitArgs {
    /// With --from git: a directory in the git work tree
    #[arg(long, help_heading = DEFAULT_HEADING, value_name = "DIR", requires = "from", value_hint = ValueHint::DirPath)]
    pub repo: Option<PathBuf>,
    /// With --from git: do not download charts or remote kustomize bases
    #[arg(long, help_heading = DEFAULT_HEADING, requires = "from")]
    pub offline: bool,
    /// With --from git: refuse the whole branch unless every decrease can get a canary
    ///
    /// Nothing is changed if a workload is refused, is below its kapr.dev/min, or has a decrease that a resize cannot test. For
    /// decreases, this implies --require-history 1h. With --keep-going, a rollout skips the refused workloads instead.
    #[arg(long, help_heading = DEFAULT_HEADING, requires = "from")]
    pub require_canary: bool,
}

impl GitArgs {
    pub(crate) const fn is_set(&self) -> bool {
        self.repo.is_some() || self.offline || self.require_canary
    }

    /// The flags with which a suggested command reads the same work tree in the same way.
    pub(crate) fn branch_args(&self) -> BranchArgs {
        let repo = self.repo.as_ref().filter(|repo| *repo != Path::new("."));
        let repo = repo.map(|repo| format!(" --repo {}", shell_quote(&repo.to_string_lossy())));
        let checkout = repo.unwrap_or_default() + if self.offline { " --offline" } else { "" };
        BranchArgs { checkout, require_canary: self.require_canary, all_namespaces: false }
    }
}
