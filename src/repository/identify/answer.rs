//! The flags that name one source, and the patterns that name one for each service.

use std::fmt;

use crate::repository::discovery::subject::Subject;
use crate::repository::files::{Files, folder};
use crate::repository::{Declaration, DeclaredRelease, Naming};

/// In a path, it stands for the name of the release, the workload or the namespace.
pub(crate) const NAME: &str = "{name}";

/// Paths are relative to the root of the work tree, which is `.`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Answer {
    File(String),
    Release { chart: Option<String>, values_files: Vec<String> },
    Environment(String),
}

impl Answer {
    /// A directory stands for its kustomization.
    pub(crate) fn of_path(files: &Files, path: &str) -> Self {
        let is_kustomization = files.kustomization(folder(path)).is_some_and(|file| file == path);
        Self::File(or_root(if is_kustomization { folder(path) } else { path.trim_end_matches('/') }))
    }

    pub(crate) fn naming(&self) -> Naming {
        match self.clone() {
            Self::File(path) => {
                Naming { file: Some(if path == "." { String::new() } else { path }), ..Naming::default() }
            }
            Self::Release { chart, values_files } => {
                Naming::default().with_release(DeclaredRelease { name: None, chart, values_files })
            }
            Self::Environment(name) => {
                Naming { declaration: Some(Declaration::Environment(name)), ..Naming::default() }
            }
        }
    }

    /// What tells it from the answers for other services.
    pub(super) fn own_path(&self) -> Option<&String> {
        match self {
            Self::File(path) => Some(path),
            Self::Release { chart, values_files } => values_files.last().or(chart.as_ref()),
            Self::Environment(_) => None,
        }
    }

    pub(super) fn with_paths(&self, change: impl Fn(&String) -> String) -> Self {
        match self {
            Self::File(path) => Self::File(change(path)),
            Self::Release { chart, values_files } => Self::Release {
                chart: chart.as_ref().map(&change),
                values_files: values_files.iter().map(&change).collect(),
            },
            Self::Environment(_) => self.clone(),
        }
    }

    /// With [`NAME`] wherever a path has this name as a word.
    pub(super) fn as_pattern(&self, name: &str) -> Self {
        self.with_paths(|path| {
            let mut pattern = path.clone();
            for (start, _) in path.rmatch_indices(name) {
                let end = start + name.len();
                if !path[..start].ends_with(char::is_alphanumeric) && !path[end..].starts_with(char::is_alphanumeric) {
                    pattern.replace_range(start..end, NAME);
                }
            }
            pattern
        })
    }
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => f.write_str(path),
            Self::Release { chart: Some(chart), values_files } if values_files.is_empty() => {
                write!(f, "{chart} without a values file")
            }
            Self::Release { values_files, .. } => f.write_str(&values_files.join(" + ")),
            Self::Environment(name) => write!(f, "helmfile environment {name}"),
        }
    }
}

pub(crate) fn or_root(path: &str) -> String {
    if path.is_empty() { "." } else { path }.to_owned()
}

/// What [`NAME`] may stand for, in the order in which they are tried.
pub(crate) fn names(subject: Subject<'_>) -> Vec<String> {
    let workload = subject.workload;
    subject.live.release_key().into_iter().chain([workload.name.clone(), workload.namespace.clone()]).collect()
}

/// The first of the names with which git has the path.
pub(crate) fn name_in<'a>(files: &Files, pattern: &str, names: &'a [String]) -> Option<&'a String> {
    names.iter().find(|name| {
        let path = pattern.replace(NAME, name);
        files.has(&path) || files.under(&path).next().is_some()
    })
}
