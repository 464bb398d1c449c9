//! The recommendation flags `-f`, `--set` and `--from`.

use std::path::Path;

use clap::{Args, ValueHint};

use super::git::FROM_GIT;
use super::policy::PolicyFlags;
use super::resources::ResourceFlags;
use crate::core::preflight::recommender::Delivery;
use crate::render::term::text::shell_quote;

/// The source of the recommendations.
#[derive(Args, Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags and loader options")]
pub struct SourceArgs {
    /// The workload, such as deployment/web
    ///
    /// As TYPE/NAME or TYPE NAME. With -f, it is optional, and several select from the file.
    #[arg(value_name = "TYPE/NAME", num_args = 0.., add = clap_complete::ArgValueCompleter::new(crate::cli::args::candidates::workloads))]
    pub workload: Vec<String>,
    /// File, directory, URL or - with recommendations
    ///
    /// May be repeated.
    #[arg(short, long, value_name = "FILE", value_hint = ValueHint::AnyPath)]
    pub filename: Vec<String>,
    /// Process the directory used in -f, --filename recursively
    #[arg(short = 'R', long)]
    pub recursive: bool,
    /// Read the values from git, or from a VPA as vpa/NAME
    ///
    /// With git, takes the requests and limits that the checked-out branch changes in the namespace, compared with the
    /// deployed branch. With vpa/NAME, uses the recommendation of a VerticalPodAutoscaler in the cluster.
    #[arg(long, value_name = "SOURCE")]
    pub from: Option<String>,
    /// New values: requests.cpu=250m,limits.memory=256Mi
    ///
    /// If the workload has several containers, prefix the container name: app=requests.cpu=250m. Repeat the flag for
    /// each container.
    #[arg(long, value_name = "VALUES", add = clap_complete::ArgValueCompleter::new(crate::cli::args::candidates::set_values))]
    pub set: Vec<String>,
    #[command(flatten)]
    pub resources: ResourceFlags,
    /// Fail instead of skipping unusable entries of a report or list
    #[arg(long)]
    pub strict: bool,
    /// Whether the caller validates container names against the workload.
    #[arg(skip)]
    pub validates_containers: bool,
    /// Suppresses notices about skipped entries, which were already printed.
    #[arg(skip)]
    pub quiet: bool,
    /// What a recommender's values are fitted to.
    #[arg(skip)]
    pub delivery: Delivery,
}

#[derive(Args, Clone, Debug, Default)]
pub struct RecommendationArgs {
    #[command(flatten)]
    pub source: SourceArgs,
    #[command(flatten)]
    pub policy: PolicyFlags,
}

impl SourceArgs {
    /// Whether no source was given.
    pub fn is_empty(&self) -> bool {
        self.filename.is_empty() && self.set.is_empty() && self.from.is_none() && !self.resources.is_set()
    }

    pub(crate) fn is_git(&self) -> bool {
        self.from.as_deref() == Some(FROM_GIT)
    }

    /// The flags with which another command reads the same files; `None` for standard input, pipes, URLs and other sources.
    pub(crate) fn reusable_flags(&self) -> Option<String> {
        let stays = |path: &Path| (path.is_file() || path.is_dir()) && !path.starts_with("/dev/stdin");
        let is_reusable = !self.filename.is_empty() && self.filename.iter().map(Path::new).all(stays);
        is_reusable.then(|| file_flags(&self.filename, self.recursive, &self.workload))
    }
}

/// The operands and flags that select the same recommendations in another command, each with a leading space.
pub(crate) fn file_flags(files: &[String], recursive: bool, workloads: &[String]) -> String {
    // A URL may contain credentials.
    let file =
        |file: &String| format!(" -f {}", if file.contains("://") { "URL".to_owned() } else { shell_quote(file) });
    let words = workloads.iter().map(|word| format!(" {}", shell_quote(word))).chain(files.iter().map(file));
    words.chain(recursive.then(|| " -R".to_owned())).collect()
}
