//! The flags that run a command on many workloads or in several contexts.

use clap::Args;

use crate::core::rollout::fleet::{MaxFailed, Parallel, Waves};

#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "Many workloads at once")]
pub struct FleetArgs {
    /// The number of workloads to process concurrently; auto is a tenth of them, from 4 to 32
    ///
    /// With --verify, the default starts at auto (at least 8) and grows by one per passed workload, up to 128. Only
    /// passed decreases raise the limit for decreases.
    #[arg(long, value_name = "N|auto")]
    pub parallel: Option<Parallel>,
    /// Start no further workload once more than this many have failed
    ///
    /// By default, the first failure stops a rollout. A workload that is inconclusive because it is idle does not.
    #[arg(long, value_name = "N|P%")]
    pub max_failed: Option<MaxFailed>,
    /// Roll each failed workload back, and go on with the others
    ///
    /// The fleet stops only if at least five workloads have failed, and they are more than a quarter of those started.
    /// Decreases and increases are counted separately. With --require-canary, a refused workload is skipped. Cannot be
    /// used with --max-failed.
    #[arg(long, conflicts_with = "max_failed")]
    pub keep_going: bool,
    #[command(flatten)]
    pub contexts_arg: ContextsArg,
    /// Finish each wave before the next: contexts such as staging,eu, or shares of the workloads such as 10%,100%
    #[arg(long, value_name = "WAVES")]
    pub waves: Option<Waves>,
}

#[derive(Args, Clone, Debug, Default)]
pub struct ContextsArg {
    /// The kubeconfig contexts to use
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', conflicts_with = "context")]
    pub contexts: Vec<String>,
}

impl ContextsArg {
    pub(crate) const fn is_set(&self) -> bool {
        !self.contexts.is_empty()
    }

    pub(crate) fn named(&self) -> Vec<Option<String>> {
        self.contexts.iter().cloned().map(Some).collect()
    }
}

impl FleetArgs {
    pub(crate) const fn is_set(&self) -> bool {
        self.parallel.is_some() || self.budget().is_some() || self.waves.is_some() || self.contexts_arg.is_set()
    }

    /// That of `--max-failed` or `--keep-going`.
    pub(crate) const fn budget(&self) -> Option<MaxFailed> {
        if self.keep_going { Some(MaxFailed::UntilCommonCause) } else { self.max_failed }
    }

    /// The contexts to connect to, from `--contexts` or else `--waves`. A `None` element is the current context.
    pub fn contexts(&self) -> Vec<Option<String>> {
        match (&self.contexts_arg.contexts[..], &self.waves) {
            ([], Some(Waves::Contexts(names))) => names.iter().cloned().map(Some).collect(),
            ([], _) => vec![None],
            _ => self.contexts_arg.named(),
        }
    }
}
