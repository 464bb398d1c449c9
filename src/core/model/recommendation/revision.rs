//! The revision: the identity of a recommendation, the same on every machine.

use std::fmt;
use std::fmt::Write as _;

use serde::{Deserialize, Serialize};

use crate::core::base::digest::hex_digest;
use crate::core::model::recommendation::Recommendation;
use crate::core::model::workload::WorkloadRef;

/// SHA-256 over the canonical text of a recommendation, as 64 hex digits.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Revision(String);

/// The first line of the canonical text. Bump it when the format changes; that changes every revision.
const VERSION_TAG: &str = "kapr.dev/revision/v1";

/// The length of a full revision, in hex digits.
const FULL_LENGTH: usize = 64;

/// The length of a short revision, in hex digits.
pub(crate) const SHORT_LENGTH: usize = 10;

impl Revision {
    pub fn of(recommendation: &Recommendation) -> Self {
        Self(hex_digest(canonical(recommendation), FULL_LENGTH))
    }

    /// Stands for the release at this time, which has no recommendation, so that `allow` can name it.
    pub(crate) fn of_release(at: jiff::Timestamp) -> Self {
        Self(hex_digest(format!("kapr.dev/release/v1 {}", at.as_second()), FULL_LENGTH))
    }

    /// The first ten hex digits, for display.
    pub fn short(&self) -> &str {
        &self.0[..SHORT_LENGTH]
    }

    pub fn full(&self) -> &str {
        &self.0
    }

    /// Whether `prefix`, of at least four digits, identifies this revision.
    pub fn starts_with(&self, prefix: &str) -> bool {
        prefix.len() >= 4 && self.0.starts_with(&prefix.to_ascii_lowercase())
    }
}

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.short())
    }
}

impl TryFrom<String> for Revision {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        if text.len() == FULL_LENGTH && text.bytes().all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b)) {
            Ok(Self(text))
        } else {
            Err(format!("{text:?} is not a revision: 64 lower-case hex digits"))
        }
    }
}

impl From<Revision> for String {
    fn from(revision: Revision) -> Self {
        revision.0
    }
}

/// The text a revision is the hash of: a version tag, group/kind, namespace, name, then for each container, sorted by
/// name, its name and its present values as integers in millicores and bytes. One line each, no UID.
pub fn canonical(recommendation: &Recommendation) -> String {
    let WorkloadRef { kind, namespace, name } = &recommendation.workload;
    let mut text = format!("{VERSION_TAG}\n{}/{kind}\n{namespace}\n{name}\n", kind.group());
    for (name, resources) in recommendation.containers() {
        let _ = writeln!(text, "container {name}");
        for (key, value) in resources.present() {
            let _ = writeln!(text, "{key}={value}");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::model::resources::quantity::{Bytes, Millicores};
    use crate::core::model::resources::{Amounts, ContainerResources, Resources};
    use crate::core::model::workload::{WorkloadKind, WorkloadRef};

    fn recommendation(cpu: &str) -> Recommendation {
        let workload = WorkloadRef { kind: WorkloadKind::Deployment, namespace: "shop".into(), name: "web".into() };
        let app = Resources {
            requests: Amounts { cpu: Some(Millicores::parse(cpu).unwrap()), memory: None },
            limits: Amounts { cpu: None, memory: Some(Bytes::parse("256Mi").unwrap()) },
        };
        Recommendation::new(workload, ContainerResources::from([("app".to_owned(), app)])).unwrap()
    }

    #[test]
    fn the_canonical_text_is_fixed() {
        assert_eq!(
            canonical(&recommendation("250m")),
            "kapr.dev/revision/v1\napps/Deployment\nshop\nweb\ncontainer app\nrequests.cpu=250\nlimits.memory=268435456\n"
        );
    }

    #[test]
    fn the_spelling_of_a_quantity_does_not_matter() {
        assert_eq!(Revision::of(&recommendation("0.25")), Revision::of(&recommendation("250m")));
        assert_ne!(Revision::of(&recommendation("251m")), Revision::of(&recommendation("250m")));
    }

    #[test]
    fn a_prefix_needs_at_least_four_digits() {
        let revision = Revision::of(&recommendation("250m"));
        assert!(revision.starts_with(&revision.full()[..4]));
        assert!(!revision.starts_with(&revision.full()[..3]));
    }
}
