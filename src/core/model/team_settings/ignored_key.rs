//! Keys under `kapr.dev/` that have no effect, because they are misspelled or in the wrong place.

use std::fmt;

use crate::core::base::did_you_mean::nearest;
use crate::core::base::quote::shorten;
use crate::core::model::team_settings::{Holder, SETTINGS};

const PREFIX: &str = "kapr.dev/";

/// Users write it, and the admission policies read it.
const PERSIST: &str = "kapr.dev/persist";

/// The annotations and labels that kapr writes, without the prefix.
const OWN_NAMES: [&str; 13] = [
    "by",
    "cli",
    "min-collision-count",
    "namespace",
    "persisted-revision",
    "probe",
    "revision",
    "startup-trial",
    "uid",
    "workload",
    "workload-kind",
    "workload-name",
    "workload-uid",
];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum KeyKind {
    Annotation,
    Label,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Place {
    On(Holder),
    /// The metadata between a `CronJob`'s own and that of its pod template.
    JobTemplate,
}

/// Only the key is kept: the value of an unknown annotation may be a secret.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct IgnoredKey {
    key: String,
    kind: KeyKind,
    place: Place,
}

impl IgnoredKey {
    /// `None` if the key has an effect there, or is not meant as a setting.
    pub(crate) fn of(key: &str, kind: KeyKind, place: Place) -> Option<Self> {
        let name = key.strip_prefix(PREFIX)?;
        if OWN_NAMES.contains(&name) {
            return None;
        }
        let intended = intended_key(key);
        let is_ignored = match kind {
            KeyKind::Annotation => intended != Some(key) || place == Place::JobTemplate,
            // Any other label may be there for a selector.
            KeyKind::Label => intended.is_some(),
        };
        is_ignored.then(|| Self { key: key.to_owned(), kind, place })
    }

    fn advice(&self) -> String {
        let Some(intended) = intended_key(&self.key) else {
            return format!("the settings are {}", SETTINGS.join(", "));
        };
        match (self.place, self.kind) {
            (Place::JobTemplate, _) => format!("write {intended} as an annotation of the CronJob or its pod template"),
            (Place::On(_), KeyKind::Label) => format!("write {intended} as an annotation"),
            (Place::On(_), KeyKind::Annotation) => format!("did you mean {intended}?"),
        }
    }
}

/// The known key that `key` is, resembles or contains. The common prefix would make all of them look alike.
fn intended_key(key: &str) -> Option<&'static str> {
    let name = key.strip_prefix(PREFIX)?.to_ascii_lowercase();
    let known = || SETTINGS.into_iter().chain([PERSIST]);
    let names = || known().filter_map(|known| known.strip_prefix(PREFIX));
    let is_part = |known: &&str| name.starts_with(*known) || name.split(['-', '_', '.']).any(|word| word == *known);
    let closest = nearest(&name, names()).or_else(|| names().find(is_part))?;
    known().find(|known| known.strip_prefix(PREFIX) == Some(closest))
}

impl fmt::Display for IgnoredKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            KeyKind::Annotation => "annotation",
            KeyKind::Label => "label",
        };
        let place = match self.place {
            Place::On(Holder::Workload) => "the workload",
            Place::On(Holder::PodTemplate) => "its pod template",
            Place::On(Holder::Namespace) => "its namespace",
            Place::JobTemplate => "its jobTemplate",
        };
        write!(f, "the {kind} {} of {place} has no effect: {}", shorten(&self.key), self.advice())
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case("kapr.dev/ignored", "did you mean kapr.dev/ignore?")]
    #[case("kapr.dev/Ignore", "did you mean kapr.dev/ignore?")]
    #[case("kapr.dev/minimum", "did you mean kapr.dev/min?")]
    #[case("kapr.dev/cpu-min", "did you mean kapr.dev/min?")]
    #[case("kapr.dev/requestMargin", "did you mean kapr.dev/request-margin?")]
    #[case("kapr.dev/owner", "the settings are kapr.dev/ignore, kapr.dev/min,")]
    fn an_unknown_annotation_gets_a_suggestion(#[case] key: &str, #[case] want: &str) {
        let text = IgnoredKey::of(key, KeyKind::Annotation, Place::On(Holder::Workload)).unwrap().to_string();
        assert!(text.contains(key) && text.contains(want), "{text}");
    }

    #[rstest]
    #[case("kapr.dev/min", KeyKind::Annotation)]
    #[case("kapr.dev/persist", KeyKind::Annotation)]
    #[case("kapr.dev/persisted-revision", KeyKind::Annotation)]
    #[case("kapr.dev/min-collision-count", KeyKind::Annotation)]
    #[case("sandbox.kapr.dev/history", KeyKind::Annotation)]
    #[case("kapr.dev/wave", KeyKind::Label)]
    fn other_keys_are_not_named(#[case] key: &str, #[case] kind: KeyKind) {
        assert_eq!(IgnoredKey::of(key, kind, Place::On(Holder::Workload)), None);
    }
}
