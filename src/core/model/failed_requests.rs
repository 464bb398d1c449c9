//! The requests of a command that have failed, as its result names them.

use serde::Serialize;

/// What a `GET` has asked for.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
pub(crate) struct Read {
    pub context: Option<String>,
    /// As `kubectl get` takes it.
    pub resource: String,
    #[serde(rename = "namespace")]
    pub extent: Extent,
    pub name: Option<String>,
    /// The label and field selectors.
    #[serde(skip)]
    pub selector: String,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(untagged)]
pub(crate) enum Extent {
    /// The resource has no namespace.
    Cluster,
    AllNamespaces,
    /// The namespace of the command.
    Own(String),
    Other(String),
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
pub(crate) struct FailedRead {
    #[serde(flatten)]
    pub read: Read,
    pub reason: String,
}

/// The fields that the JSON of every result gets.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Failures {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub not_read: Vec<FailedRead>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_error: Option<String>,
}

impl Read {
    /// An object without a `namespace` may be in any.
    pub(crate) fn would_list(&self, resource: &str, namespace: Option<&str>) -> bool {
        let has_namespace = self.namespace().zip(namespace).is_none_or(|(own, other)| own == other);
        self.resource == resource && self.name.is_none() && has_namespace
    }

    pub(crate) fn namespace(&self) -> Option<&str> {
        match &self.extent {
            Extent::Own(name) | Extent::Other(name) => Some(name),
            Extent::Cluster | Extent::AllNamespaces => None,
        }
    }
}
