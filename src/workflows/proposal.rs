//! The trailers of the commits that `commit -f` makes. A rerun and `adopt -f` read them, so they are a stored format.

use std::fmt::Write as _;

use crate::cli::args::workload::parse_with;
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::{WorkloadKind, WorkloadView};
use crate::core::review::proposal::Proposal;
use crate::render::term::text::{sanitize, unescape};
use crate::repository::git::{Git, GitError};
use crate::source::{LoadedRecommendation, from_set};

const WORKLOAD: &str = "Kapr-Workload: ";
/// Only for a custom resource: `GROUP/VERSION/KIND`.
const KIND: &str = "Kapr-Kind: ";
const VALUES: &str = "Kapr-Proposed: ";
const FROM: &str = "Kapr-From: ";
const FILE: &str = "Kapr-File: ";
const REPLACED: &str = "Kapr-Replaced: ";
const UID: &str = "Kapr-UID: ";

/// The last two parts of the path of a recommendation file.
pub(crate) fn file_name(loaded: &LoadedRecommendation) -> String {
    let parts =
        loaded.origin.source.split(['/', '\\']).filter(|part| !["", ".", ".."].contains(part)).collect::<Vec<_>>();
    parts[parts.len().saturating_sub(2)..].join("/")
}

impl Proposal {
    /// The proposal that a commit of this recommendation makes. It stands in for commits that the history does not show.
    pub(crate) fn of(loaded: &LoadedRecommendation) -> Self {
        let (workload, values) = (loaded.recommendation.workload.clone(), loaded.recommendation.containers().clone());
        let (commit, uid, replaced) = ("HEAD".to_owned(), String::new(), ContainerResources::new());
        Self { commit, workload, values, replaced, uid, from: file_name(loaded), file: None }
    }

    /// A trailer keeps no tab, and no space at its ends.
    pub(crate) fn is_from(&self, file_name: &str) -> bool {
        sanitize(&self.from).trim() == sanitize(file_name).trim()
    }

    /// Its `--file`, which is the source only of the workload that it was made for.
    pub(crate) fn file_for(&self, workload: &WorkloadView) -> Option<String> {
        self.file.clone().filter(|_| self.uid == workload.uid)
    }

    /// Those of the commits in `range`, newest first.
    pub(crate) async fn all(git: &Git, range: &str) -> Result<Vec<Self>, GitError> {
        let messages = git.messages(range, WORKLOAD, &[]).await?;
        Ok(messages.iter().flat_map(|(commit, message)| Self::in_message(commit, message)).collect())
    }

    /// A squashed commit has several, oldest first, and may indent them.
    pub(crate) fn in_message(commit: &str, message: &str) -> Vec<Self> {
        let lines = message.lines().map(str::trim).collect::<Vec<_>>();
        let read = |block: &[&str]| {
            let field = |name| block.iter().filter_map(move |line| line.strip_prefix(name)).map(str::to_owned);
            let (namespace, name) = block.first()?.strip_prefix(WORKLOAD)?.split_once('/')?;
            let custom = field(KIND).next().and_then(|text| {
                let (api_version, kind) = text.rsplit_once('/')?;
                WorkloadKind::custom(api_version, kind)
            });
            let workload = parse_with(&[name.to_owned()], namespace, custom.or(Some(WorkloadKind::CronJob))).ok()?;
            let [values, replaced] = [VALUES, REPLACED].map(|name| {
                let loaded = from_set(&field(name).collect::<Vec<_>>(), workload.clone());
                loaded.map_or_default(|loaded| loaded.recommendation.containers().clone())
            });
            let [from, uid] = [FROM, UID].map(|name| field(name).next().unwrap_or_default());
            let file = field(FILE).next().map(|file| unescape(&file));
            Some(Self { commit: commit.to_owned(), workload, values, replaced, uid, from: unescape(&from), file })
        };
        lines.chunk_by(|_, next| !next.starts_with(WORKLOAD)).rev().filter_map(read).collect()
    }

    pub(crate) fn trailers(&self) -> String {
        let mut text = format!("{WORKLOAD}{}/{}\n", self.workload.namespace, self.workload);
        let kind = self.workload.kind;
        if kind.is_custom() {
            let _ = writeln!(text, "{KIND}{}/{}", kind.api_version(), kind.name());
        }
        for (trailer, all) in [(VALUES, &self.values), (REPLACED, &self.replaced)] {
            for (name, values) in all {
                let _ = writeln!(text, "{trailer}{name}={values}");
            }
        }
        let fields = [
            (FROM, (!self.values.is_empty()).then_some(&self.from)),
            (UID, Some(&self.uid)),
            (FILE, self.file.as_ref()),
        ];
        for (name, value) in fields {
            text.extend(value.filter(|value| !value.is_empty()).map(|value| format!("{name}{}\n", sanitize(value))));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::testing::containers;

    #[test]
    fn a_proposal_of_version_0_4_is_read_whole() {
        let message = include_str!("../../tests/fixtures/0.4.0/proposed.txt");
        let proposal = Proposal::in_message("0a1b", message).remove(0);
        assert_eq!(proposal.values, containers(&[("app", "requests.cpu=50m,requests.memory=72Mi")]));
        assert!(message.ends_with(&proposal.trailers()), "{proposal:?}");
    }

    #[rstest::rstest]
    #[case(include_str!("../../tests/fixtures/0.5.0/proposed.txt"))]
    #[case(include_str!("../../tests/fixtures/0.6.0/proposed.txt"))]
    #[case(include_str!("../../tests/fixtures/0.7.0/proposed.txt"))]
    #[case(include_str!("../../tests/fixtures/0.8.0/proposed.txt"))]
    #[case(include_str!("../../tests/fixtures/0.9.0/proposed.txt"))]
    #[case(include_str!("../../tests/fixtures/0.10.0/proposed.txt"))]
    #[case(include_str!("../../tests/fixtures/0.11.0/proposed.txt"))]
    fn a_proposal_of_an_earlier_version_is_read_whole(#[case] message: &str) {
        let proposal = Proposal::in_message("0a1b", message).remove(0);
        assert_eq!(proposal.values, containers(&[("app", "requests.cpu=40m")]));
        assert!(message.ends_with(&proposal.trailers()), "{proposal:?}");
    }

    #[test]
    fn a_combining_mark_that_an_earlier_version_has_escaped_is_read() {
        let trailers =
            "Kapr-Workload: shop/deployment/web\nKapr-From: re\\u{301}duire.yaml\nKapr-File: e\\u{301}.tmpl\n";
        let proposal = Proposal::in_message("0a1b", trailers).remove(0);
        assert!(proposal.is_from("re\u{301}duire.yaml"));
        assert_eq!(proposal.file.as_deref(), Some("e\u{301}.tmpl"));
    }

    #[test]
    fn kinds_that_are_not_resized_are_read_back() {
        for trailers in [
            "Kapr-Workload: shop/cronjob/backup\n",
            "Kapr-Workload: shop/cluster/db\nKapr-Kind: postgresql.cnpg.io/v1/Cluster\n",
        ] {
            assert_eq!(Proposal::in_message("0a1b", trailers)[0].trailers(), trailers);
        }
    }

    #[test]
    fn the_stored_trailers_are_read_also_from_a_squashed_commit() {
        let trailers = "Kapr-Workload: shop/deployment/web\nKapr-Proposed: app=requests.cpu=50m,limits.memory=64Mi\n\
                        Kapr-Replaced: app=requests.cpu=100m\nKapr-From: shop.yaml\nKapr-UID: 7f\nKapr-File: overlays/prod\n";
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
