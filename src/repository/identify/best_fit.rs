//! What the user is told about a source that kapr has guessed among several.
//!
//! A cluster that has only ever had staging's settings looks like staging, whichever files were deployed. Only the user
//! knows better, so `commit` names its choice.

use super::Source;
use crate::repository::render::build::Build;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct GuessedSource {
    pub label: String,
    /// The flag that names a source of this kind.
    pub flag: &'static str,
}

impl GuessedSource {
    /// `None` if the source has a note of its own, which says the same and more.
    pub(in crate::repository) fn of(source: &Source) -> Option<Self> {
        let is_unexplained = source.is_best_of_several && source.note.is_none();
        is_unexplained.then(|| Self { label: source.pipeline.label(), flag: naming_flag(&source.pipeline.root) })
    }

    pub(crate) fn note(&self) -> String {
        let Self { label, flag } = self;
        let remedy = format!("discard the edit and name the source with {flag}");
        format!("kapr has guessed that this cluster deploys {label}; if it does not, {remedy}")
    }
}

pub(super) const fn naming_flag(root: &Build) -> &'static str {
    match root {
        Build::Helm(helm) if helm.helmfile.is_some() => "--environment",
        Build::Helm(_) => "--values-file",
        Build::Manifests(_) | Build::Unsupported(_) => "--file",
    }
}
