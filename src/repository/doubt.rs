//! Why a source or an edit is in doubt, and the table that says what follows. Every doubt is kept and shown, so that none
//! hides another.

use std::fmt;

use super::CONFIG_FILE;
use super::error::PlacementError;
use super::identify::Basis;
use crate::core::model::workload::WorkloadRef;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Doubt {
    /// All or part of the source cannot be rendered, for this reason.
    NotRendered {
        reason: String,
    },
    /// The chart was not rendered, and only the live container has resources.
    MayDropPreset,
    /// The chart was not rendered, and no live amount shows that it reads the edited key.
    UnprovenKey,
    OwnerSourceNotFound {
        owner: String,
    },
    OtherRepository {
        repository: String,
    },
    /// The plain render of a directory behind an Argo CD plugin lacks the live resources.
    PluginChangesResources {
        path: String,
    },
    InstalledValuesUnreadable,
    /// The same, and the chart's files do not give the live resources.
    UnreadableValuesSetResources,
    /// That file would override the edit.
    ResourcesFromOtherFile {
        other: String,
    },
    /// A branch changes what kapr cannot attribute to the workload or rule out.
    EntryChangesResources,
    EntryOfUnknownCluster {
        entry: String,
    },
    MayBeItsSource {
        file: String,
    },
    ResourcesDiffer {
        file: String,
    },
    EntryWithoutCluster,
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
    UnusedEnvironmentChanges {
        environment: String,
    },
    EnvironmentNotRendered {
        environment: String,
    },
    OptionalTargetPath {
        /// The source has rendered the live resources, so the object does not exist, or changes nothing.
        is_without_effect: bool,
    },
    /// Another environment would change, if the edit reaches it.
    MayReadFile {
        reader: String,
        file: String,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Weight {
    /// The edit is made, unless `--strict` is set.
    Unverified,
    Refuse,
}

impl Doubt {
    /// The user's word outweighs a difference from the cluster, which may wait for a deploy or come from outside git.
    pub(crate) const fn weigh(&self, basis: Basis) -> Weight {
        let is_accepted = match self {
            Self::NotRendered { .. }
            | Self::MayDropPreset
            | Self::UnprovenKey
            | Self::OwnerSourceNotFound { .. }
            | Self::OtherRepository { .. }
            | Self::InstalledValuesUnreadable
            | Self::EntryWithoutCluster
            | Self::UnreadInput { .. }
            | Self::UnreadableOwner { .. }
            | Self::MayBeOverwritten { .. }
            | Self::UnusedEnvironmentChanges { .. }
            | Self::MayReadFile { .. }
            | Self::OptionalTargetPath { .. }
            | Self::EnvironmentNotRendered { .. } => true,
            Self::PluginChangesResources { .. } | Self::UnreadableValuesSetResources => {
                matches!(basis, Basis::Declaration | Basis::Flag)
            }
            // `--file` does not say which values files the release has.
            Self::ResourcesDiffer { .. } => matches!(basis, Basis::Declaration),
            Self::ResourcesFromOtherFile { .. }
            | Self::EntryChangesResources
            | Self::EntryOfUnknownCluster { .. }
            | Self::MayBeItsSource { .. } => false,
        };
        if is_accepted { Weight::Unverified } else { Weight::Refuse }
    }

    /// Whether the pods may get other values than the edit shows, or values that were not compared with theirs. `commit` and
    /// the gate refuse that without `--force`. An increase that has no effect does no harm.
    const fn is_harmful(&self, has_decrease: bool) -> bool {
        let may_miss_live_values = matches!(
            self,
            Self::UnprovenKey
                | Self::ResourcesDiffer { .. }
                | Self::UnreadInput { .. }
                | Self::OptionalTargetPath { is_without_effect: false }
        );
        matches!(self, Self::MayDropPreset) || (has_decrease && may_miss_live_values)
    }

    pub(crate) const fn is_about_rendering(&self) -> bool {
        matches!(self, Self::NotRendered { .. })
    }
}

impl fmt::Display for Doubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotRendered { reason } => f.write_str(reason),
            Self::MayDropPreset => {
                f.write_str("if the container has its resources from a preset, this edit drops the others")
            }
            Self::UnprovenKey => {
                f.write_str("nothing shows that the chart takes the live resources from the edited key")
            }
            Self::OwnerSourceNotFound { owner } => write!(f, "the source of {owner} was not found"),
            Self::OtherRepository { repository } => {
                write!(f, "Argo CD syncs from {repository}, which is not a remote of this work tree")
            }
            Self::PluginChangesResources { path } => {
                write!(f, "without its Argo CD plugin, {path} does not render the live resources")
            }
            Self::InstalledValuesUnreadable | Self::UnreadableValuesSetResources => {
                f.write_str("the values that the chart was installed with are not readable")
            }
            Self::ResourcesFromOtherFile { other } => write!(f, "the installed release has the resources from {other}"),
            Self::EntryChangesResources => {
                write!(f, "the branch changes its entry in {CONFIG_FILE}, and with that its resources")
            }
            Self::EntryOfUnknownCluster { entry } => {
                write!(f, "the branch changes {entry}; to tell the cluster, kapr must get namespace kube-system")
            }
            Self::MayBeItsSource { file } => {
                write!(
                    f,
                    "the branch changes resources in {file}, which may be its source, and its owner cannot be read"
                )
            }
            Self::ResourcesDiffer { file } => write!(f, "the resources of the installed release differ from {file}"),
            Self::EntryWithoutCluster => write!(f, "the entry in {CONFIG_FILE} names no cluster"),
            Self::UnreadInput { note } => write!(f, "the live resources differ from the source, and {note}"),
            Self::UnreadableOwner { owner } => write!(f, "{owner} cannot be read in the cluster"),
            Self::MayBeOverwritten { file, script } => write!(f, "{script} may overwrite {file}"),
            Self::UnusedEnvironmentChanges { environment } => {
                write!(f, "{environment} may change too, if that environment is in use")
            }
            Self::EnvironmentNotRendered { environment } => write!(f, "{environment} cannot be rendered"),
            Self::OptionalTargetPath { .. } => {
                f.write_str("an optional targetPath of valuesFrom overrides the value, if its object exists")
            }
            Self::MayReadFile { reader, file } => {
                write!(f, "{reader} changes too, if it takes its resources from {file}")
            }
        }
    }
}

/// For a source that renders the live resources without its plugin.
pub(crate) fn plugin_note(path: &str) -> String {
    format!("kapr has rendered {path} by itself, and has not run its Argo CD plugin")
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

    /// Refuses the source `origin` if one doubt weighs that much. The error has all of them, the heaviest first.
    pub(crate) fn check(&self, basis: Basis, workload: &WorkloadRef, origin: &str) -> Result<(), PlacementError> {
        let (refusing, others): (Vec<_>, Vec<_>) =
            self.0.iter().cloned().partition(|doubt| doubt.weigh(basis) == Weight::Refuse);
        let Some(first) = refusing.first() else { return Ok(()) };
        let is_unrenderable =
            matches!(first, Doubt::PluginChangesResources { .. } | Doubt::UnreadableValuesSetResources);

        let workload = workload.clone();
        let reason = Self([refusing, others].concat()).text().unwrap_or_default();
        Err(if is_unrenderable {
            PlacementError::Unrenderable { workload, reason }
        } else {
            PlacementError::Unconfirmed { workload, origin: origin.to_owned(), reason }
        })
    }

    #[must_use]
    pub(crate) fn only(&self, is_wanted: impl Fn(&Doubt) -> bool) -> Self {
        Self(self.0.iter().filter(|doubt| is_wanted(doubt)).cloned().collect())
    }

    #[must_use]
    pub(crate) fn harmful(&self, has_decrease: bool) -> Self {
        self.only(|doubt| doubt.is_harmful(has_decrease))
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
    use rstest::rstest;

    use super::Weight::{Refuse, Unverified};
    use super::*;
    use crate::core::model::workload::WorkloadKind;

    /// The columns of the table.
    const BASES: [Basis; 4] = [Basis::Owner, Basis::Declaration, Basis::Flag, Basis::OnlyCandidate];
    const NEVER: [Weight; 4] = [Unverified; 4];
    const UNLESS_NAMED: [Weight; 4] = [Refuse, Unverified, Unverified, Refuse];
    const ALWAYS: [Weight; 4] = [Refuse; 4];

    fn x() -> String {
        "x".to_owned()
    }

    #[rstest]
    #[case(Doubt::NotRendered { reason: x() }, NEVER)]
    #[case(Doubt::MayDropPreset, NEVER)]
    #[case(Doubt::OwnerSourceNotFound { owner: x() }, NEVER)]
    #[case(Doubt::OtherRepository { repository: x() }, NEVER)]
    #[case(Doubt::InstalledValuesUnreadable, NEVER)]
    #[case(Doubt::EntryWithoutCluster, NEVER)]
    #[case(Doubt::UnreadInput { note: x() }, NEVER)]
    #[case(Doubt::UnreadableOwner { owner: x() }, NEVER)]
    #[case(Doubt::MayBeOverwritten { file: x(), script: x() }, NEVER)]
    #[case(Doubt::UnusedEnvironmentChanges { environment: x() }, NEVER)]
    #[case(Doubt::EnvironmentNotRendered { environment: x() }, NEVER)]
    #[case(Doubt::UnprovenKey, NEVER)]
    #[case(Doubt::OptionalTargetPath { is_without_effect: false }, NEVER)]
    #[case(Doubt::MayReadFile { reader: x(), file: x() }, NEVER)]
    #[case(Doubt::PluginChangesResources { path: x() }, UNLESS_NAMED)]
    #[case(Doubt::UnreadableValuesSetResources, UNLESS_NAMED)]
    #[case(Doubt::ResourcesDiffer { file: x() }, [Refuse, Unverified, Refuse, Refuse])]
    #[case(Doubt::ResourcesFromOtherFile { other: x() }, ALWAYS)]
    #[case(Doubt::EntryChangesResources, ALWAYS)]
    #[case(Doubt::EntryOfUnknownCluster { entry: x() }, ALWAYS)]
    #[case(Doubt::MayBeItsSource { file: x() }, ALWAYS)]
    fn each_doubt_has_one_weight_on_each_basis(#[case] doubt: Doubt, #[case] expected: [Weight; 4]) {
        assert_eq!(BASES.map(|basis| doubt.weigh(basis)), expected);
    }

    #[rstest]
    #[case(Doubt::MayDropPreset, [true, true])]
    #[case(Doubt::UnprovenKey, [true, false])]
    #[case(Doubt::ResourcesDiffer { file: x() }, [true, false])]
    #[case(Doubt::UnreadInput { note: x() }, [true, false])]
    #[case(Doubt::OptionalTargetPath { is_without_effect: false }, [true, false])]
    #[case(Doubt::OptionalTargetPath { is_without_effect: true }, [false, false])]
    #[case(Doubt::NotRendered { reason: x() }, [false, false])]
    #[case(Doubt::UnreadableOwner { owner: x() }, [false, false])]
    fn a_harmful_doubt_stops_a_decrease_or_any_edit(#[case] doubt: Doubt, #[case] expected: [bool; 2]) {
        assert_eq!([true, false].map(|has_decrease| doubt.is_harmful(has_decrease)), expected);
    }

    #[test]
    fn a_refusal_shows_every_doubt() {
        let workload = WorkloadRef { kind: WorkloadKind::Deployment, namespace: "shop".into(), name: "web".into() };
        let doubts =
            Doubts::default().with([Doubt::OwnerSourceNotFound { owner: x() }, Doubt::ResourcesDiffer { file: x() }]);

        assert_eq!(doubts.check(Basis::Declaration, &workload, "prod"), Ok(()));
        assert_eq!(
            doubts.check(Basis::OnlyCandidate, &workload, "prod").unwrap_err().to_string(),
            "cannot confirm that prod is the source of deployment/web: the resources of the installed release differ from x; the source of x was not found"
        );
    }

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
