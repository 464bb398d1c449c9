//! The flags of `--from git`.

use std::path::PathBuf;

use clap::{Args, ValueHint};

use super::global::DEFAULT_HEADING;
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
    /// With --from git: refuse the whole branch unless every cut can get a canary
    ///
    /// Nothing is changed if a workload is refused, is below its kapr.dev/min, or has a cut that a resize cannot test. For
    /// cuts, this implies --require-history 1h.
    #[arg(long, help_heading = DEFAULT_HEADING, requires = "from")]
    pub require_canary: bool,
}

impl GitArgs {
    pub(crate) const fn is_set(&self) -> bool {
        self.repo.is_some() || self.offline || self.require_canary
    }

    /// For a suggested command that reads the same work tree.
    pub(crate) fn repo_flag(&self) -> String {
        self.repo.as_ref().map(|repo| format!(" --repo {}", shell_quote(&repo.to_string_lossy()))).unwrap_or_default()
    }
}
