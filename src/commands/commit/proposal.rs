//! The trailers of the commits that `commit -f` makes. A rerun and `adopt -f` read them, so they are a stored format.

use std::fmt::Write as _;

use crate::commands::args::workload::parse;
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::WorkloadRef;
use crate::render::term::text::sanitize;
use crate::repository::git::{Git, GitError};
use crate::source::from_set;

const WORKLOAD: &str = "Kapr-Workload: ";
const VALUES: &str = "Kapr-Proposed: ";
const FROM: &str = "Kapr-From: ";
const FILE: &str = "Kapr-File: ";

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Proposal {
    /// The short ID of its commit. Empty until it is committed.
    pub commit: String,
    pub workload: WorkloadRef,
    /// The recommendation's values. Empty if the commit only takes values out.
    pub values: ContainerResources,
    /// The name of the recommendation file, without its directory.
    pub from: String,
    /// The path that `--file` named.
    pub file: Option<String>,
}

impl Proposal {
    /// Those of the commits in `range`, newest first.
    pub(super) async fn all(git: &Git, range: &str) -> Result<Vec<Self>, GitError> {
        let messages = git.messages(range, WORKLOAD).await?;
        Ok(messages.iter().flat_map(|(commit, message)| Self::in_message(commit, message)).collect())
    }

    /// A squashed commit has several, oldest first, and may indent them.
    fn in_message(commit: &str, message: &str) -> Vec<Self> {
        let lines = message.lines().map(str::trim).collect::<Vec<_>>();
        let read = |block: &[&str]| {
            let field = |name| block.iter().filter_map(move |line| line.strip_prefix(name)).map(str::to_owned);
            let (namespace, name) = block.first()?.strip_prefix(WORKLOAD)?.split_once('/')?;
            let workload = parse(&[name.to_owned()], namespace).ok()?;
            let values = from_set(&field(VALUES).collect::<Vec<_>>(), workload.clone());
            let values = values.map(|loaded| loaded.recommendation.containers().clone()).unwrap_or_default();
            let (from, file) = (field(FROM).next().unwrap_or_default(), field(FILE).next());
            Some(Self { commit: commit.to_owned(), workload, values, from, file })
        };
        lines.chunk_by(|_, next| !next.starts_with(WORKLOAD)).rev().filter_map(read).collect()
    }

    pub(super) fn trailers(&self) -> String {
        let mut text = format!("{WORKLOAD}{}/{}\n", self.workload.namespace, self.workload);
        for (name, values) in &self.values {
            let _ = writeln!(text, "{VALUES}{name}={values}");
        }
        for (name, value) in [(FROM, Some(&self.from).filter(|_| !self.values.is_empty())), (FILE, self.file.as_ref())]
        {
            text.extend(value.map(|value| format!("{name}{}\n", sanitize(value))));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::testing::containers;

    #[test]
    fn the_stored_trailers_are_read_also_from_a_squashed_commit() {
        let trailers = "Kapr-Workload: shop/deployment/web\nKapr-Proposed: app=requests.cpu=50m,limits.memory=64Mi\n\
                        Kapr-From: shop.yaml\nKapr-File: overlays/prod\n";
        let message =
            format!("Set\n\n- Kapr-Workload: a/job/b\n\n{trailers}\n    Kapr-Workload: shop/statefulset/db\n");
        let [db, web] = &Proposal::in_message("0a1b", &message)[..] else { panic!("two proposals") };
        assert_eq!(web.values, containers(&[("app", "requests.cpu=50m,limits.memory=64Mi")]));
        assert_eq!(
            (web.trailers(), db.trailers().as_str()),
            (trailers.to_owned(), "Kapr-Workload: shop/statefulset/db\n")
        );
    }
}
