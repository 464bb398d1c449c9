//! The cluster to which an entry of `.kapr.yaml` applies.

use super::config::{ChartEntry, HelmfileEntry, OverlayEntry, ReleaseEntry};
use super::discovery::glob::{Glob, Wildcards};
use super::live::LiveSource;

/// An entry without any UID applies everywhere.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Site {
    pub cluster: Option<String>,
    pub namespace_uids: Vec<String>,
    /// Those that are meant to get the same values, as names or glob patterns.
    pub following_namespaces: Vec<String>,
}

impl Site {
    /// That of a new entry.
    pub(crate) fn of(live: &LiveSource) -> Self {
        let needs_cluster = live.knows_cluster() || live.namespace_uid.is_none();
        Self {
            cluster: needs_cluster.then(|| live.cluster.clone()),
            namespace_uids: Vec::from_iter(live.namespace_uid.clone()),
            following_namespaces: Vec::new(),
        }
    }

    pub(crate) const fn is_scoped(&self) -> bool {
        self.cluster.is_some() || !self.namespace_uids.is_empty()
    }

    pub(crate) fn is_here(&self, live: &LiveSource) -> bool {
        let is_cluster = |uid: &String| *uid == live.cluster || live.workload["metadata"]["uid"] == *uid;
        !self.is_scoped() || self.cluster.as_ref().is_some_and(is_cluster) || self.has_namespace(live)
    }

    /// Unlike the opposite of [`Self::is_here`], it is false if the user may read no UID that the entry has.
    pub(crate) fn is_elsewhere(&self, live: &LiveSource) -> bool {
        let knows_cluster = self.cluster.is_some() && live.knows_cluster();
        let knows_namespace = !self.namespace_uids.is_empty() && live.namespace_uid.is_some();
        (knows_cluster || knows_namespace) && !self.is_here(live)
    }

    /// Whether a user who may read only the workload's namespace would find the entry too.
    pub(crate) fn serves_every_user(&self, live: &LiveSource) -> bool {
        !self.is_scoped() || live.namespace_uid.is_none() || self.has_namespace(live)
    }

    /// Whether it names the namespace as following its own, and is not known to be for another cluster.
    pub(crate) fn leads(&self, namespace: &str, live: &LiveSource) -> bool {
        let is_other_cluster = self.cluster.is_some() && live.knows_cluster() && !self.is_here(live);
        let is_named = |pattern: &String| Glob::new(pattern, Wildcards::CrossDirectories).matches(namespace);
        !is_other_cluster && self.following_namespaces.iter().any(is_named)
    }

    /// Whether both name their cluster, and it is not the same.
    pub(crate) fn differs_from(&self, other: &Self) -> bool {
        self.cluster.as_ref().zip(other.cluster.as_ref()).is_some_and(|(own, other)| own != other)
    }

    /// What a new entry has in place of this one.
    pub(crate) fn with(mut self, other: Self) -> Self {
        self.namespace_uids.retain(|uid| !other.namespace_uids.contains(uid));
        self.namespace_uids.extend(other.namespace_uids);
        Self { cluster: self.cluster.or(other.cluster), ..self }
    }

    fn has_namespace(&self, live: &LiveSource) -> bool {
        live.namespace_uid.as_ref().is_some_and(|uid| self.namespace_uids.contains(uid))
    }
}

pub(crate) trait Sited: Clone + PartialEq {
    fn site(&self) -> Site;
    fn at(self, site: Site) -> Self;
}

/// Serde cannot flatten a struct into one that refuses unknown fields, so each entry has the fields itself.
macro_rules! sited {
    ($($entry:ty),*) => {$(
        impl Sited for $entry {
            fn site(&self) -> Site {
                Site { cluster: self.cluster.clone(), namespace_uids: self.namespace_uids.clone(), following_namespaces: self.following_namespaces.clone() }
            }

            fn at(self, Site { cluster, namespace_uids, following_namespaces }: Site) -> Self {
                Self { cluster, namespace_uids, following_namespaces, ..self }
            }
        }
    )*};
}

sited!(ChartEntry, HelmfileEntry, OverlayEntry, ReleaseEntry);
