//! The verb of a suggested command. Those that code tells apart have a variant.

use std::fmt;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Verb {
    Abort,
    Adopt,
    Allow,
    Commit,
    Denied,
    Evict,
    Export,
    History,
    PersistPolicy,
    PersistStatus,
    Plan,
    Resume,
    ResumeWithoutAnalysis,
    Rollback,
    Rollout,
    SetResources,
    Status,
    Other(String),
}

const WORDS: [(Verb, &str); 17] = [
    (Verb::Abort, "abort"),
    (Verb::Adopt, "adopt"),
    (Verb::Allow, "allow"),
    (Verb::Commit, "commit"),
    (Verb::Denied, "denied"),
    (Verb::Evict, "evict"),
    (Verb::Export, "export"),
    (Verb::History, "history"),
    (Verb::PersistPolicy, "persist policy"),
    (Verb::PersistStatus, "persist status"),
    (Verb::Plan, "plan"),
    (Verb::Resume, "resume"),
    (Verb::ResumeWithoutAnalysis, "resume --skip-analysis"),
    (Verb::Rollback, "rollback"),
    (Verb::Rollout, "rollout"),
    (Verb::SetResources, "set resources"),
    (Verb::Status, "status"),
];

impl From<&str> for Verb {
    fn from(words: &str) -> Self {
        let known = WORDS.into_iter().find(|(_, known)| *known == words);
        known.map_or_else(|| Self::Other(words.to_owned()), |(verb, _)| verb)
    }
}

impl fmt::Display for Verb {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Self::Other(words) = self {
            return f.write_str(words);
        }
        f.write_str(WORDS.iter().find(|(verb, _)| verb == self).map_or("", |(_, words)| words))
    }
}
