//! Why an edit is not verified. Every doubt is kept and shown, so that none hides another.

use std::fmt;

use super::CONFIG_FILE;
use super::consumers::Consumer;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Doubt {
    /// All or part of the source cannot be rendered, for this reason.
    NotRendered {
        reason: String,
    },
    /// The chart was not rendered, and only the live container has resources.
    MayDropPreset,
    OwnerSourceNotFound {
        owner: String,
    },
    OtherRepository {
        repository: String,
    },
    /// The plain render of a chart behind an Argo CD plugin lacks the live resources.
    PluginChangesResources {
        chart: String,
    },
    InstalledValuesUnreadable,
    ValuesDiffer {
        files: String,
    },
    ResourcesDiffer {
        file: String,
    },
    /// The installed release also has values from `other`.
    OtherLayer {
        file: String,
        other: String,
    },
    /// The installed release has no values at all.
    FoundOnlyByName {
        file: String,
    },
    PodLabelsDiffer {
        origin: String,
    },
    DeclarationDiffers {
        fields: String,
    },
    EntryWithoutCluster,
    /// A helmfile's release reads the same values.
    OtherHelmfileEnvironment {
        release: String,
    },
    UnknownHelmfileTarget {
        field: &'static str,
        root: String,
    },
    /// The live resources differ from the source, which has an input that kapr cannot read.
    UnreadInput {
        note: String,
    },
    UnreadableOwner {
        owner: String,
    },
    MayBeOverwritten {
        file: String,
        script: String,
    },
    UnknownConsumers(Vec<Consumer>),
    UnusedEnvironmentChanges {
        environment: String,
    },
    EnvironmentNotRendered {
        environment: String,
    },
}

impl fmt::Display for Doubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotRendered { reason } => f.write_str(reason),
            Self::MayDropPreset => {
                f.write_str("if the container has its resources from a preset, this edit drops the others")
            }
            Self::OwnerSourceNotFound { owner } => write!(f, "the source of {owner} was not found"),
            Self::OtherRepository { repository } => {
                write!(f, "Argo CD syncs from {repository}, which is not a remote of this work tree")
            }
            Self::PluginChangesResources { chart } => {
                write!(f, "without its Argo CD plugin, {chart} does not render the live resources")
            }
            Self::InstalledValuesUnreadable => {
                f.write_str("the values that the chart was installed with are not readable")
            }
            Self::ValuesDiffer { files } => write!(f, "the values of the installed release differ from {files}"),
            Self::ResourcesDiffer { file } => write!(f, "the resources of the installed release differ from {file}"),
            Self::OtherLayer { file, other } => {
                write!(f, "the installed release also has values from {other}, so {file} may be shared")
            }
            Self::FoundOnlyByName { file } => write!(f, "the installed release has none of the values of {file}"),
            Self::PodLabelsDiffer { origin } => {
                write!(f, "{origin} renders pod labels that the live workload does not have")
            }
            Self::DeclarationDiffers { fields } => {
                write!(f, "the cluster differs from the declared source in {fields}")
            }
            Self::EntryWithoutCluster => write!(f, "the entry in {CONFIG_FILE} names no cluster"),
            Self::OtherHelmfileEnvironment { release } => {
                write!(f, "{release} does not match the cluster, so it may be another environment")
            }
            Self::UnknownHelmfileTarget { field, root } => {
                write!(f, "kapr cannot read the release's {field} from {root}, so it may have several targets")
            }
            Self::UnreadInput { note } => write!(f, "the live resources differ from the source, and {note}"),
            Self::UnreadableOwner { owner } => write!(f, "{owner} cannot be read in the cluster"),
            Self::MayBeOverwritten { file, script } => write!(f, "{script} may overwrite {file}"),
            Self::UnknownConsumers(consumers) => {
                let names = consumers.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
                write!(f, "the edited file may be overwritten or deployed by {names}")
            }
            Self::UnusedEnvironmentChanges { environment } => {
                write!(f, "{environment} may change too, if that environment is in use")
            }
            Self::EnvironmentNotRendered { environment } => write!(f, "{environment} cannot be rendered"),
        }
    }
}

/// Distinct doubts, in the order in which they were found.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Doubts(Vec<Doubt>);

impl Doubts {
    pub(crate) fn add(&mut self, doubt: Doubt) {
        if !self.0.contains(&doubt) {
            self.0.push(doubt);
        }
    }

    #[must_use]
    pub(crate) fn with(mut self, more: impl IntoIterator<Item = Doubt>) -> Self {
        for doubt in more {
            self.add(doubt);
        }
        self
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All of them in one sentence, as JSON and commit messages have it.
    pub(crate) fn text(&self) -> Option<String> {
        let texts = self.0.iter().map(ToString::to_string).collect::<Vec<_>>();
        (!texts.is_empty()).then(|| texts.join("; "))
    }
}

impl IntoIterator for Doubts {
    type Item = Doubt;
    type IntoIter = std::vec::IntoIter<Doubt>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_doubt_is_shown_once() {
        let missing = Doubt::OwnerSourceNotFound { owner: "Application web".to_owned() };
        let shared = Doubt::UnusedEnvironmentChanges { environment: "test".to_owned() };
        assert_eq!(Doubts::default().text(), None);
        assert_eq!(
            Doubts::default().with([missing.clone(), shared, missing]).text().unwrap(),
            "the source of Application web was not found; test may change too, if that environment is in use"
        );
    }
}
