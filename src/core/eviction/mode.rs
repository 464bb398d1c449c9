//! The eviction modes.

use serde::Serialize;

/// How evictions are driven.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// kapr creates requests, and the cluster's controllers process them.
    Request,
    /// kapr also acts as the controllers.
    Drive,
    /// kapr calls the eviction subresource directly, without the lifecycle API.
    Api,
}

/// The first Kubernetes minor version with eviction controllers.
const CONTROLLERS_SINCE_MINOR: u32 = 38;

impl Mode {
    /// The initial mode on a cluster with the lifecycle API, for a user with the permissions to drive. Kubernetes 1.37
    /// has the API but no controllers; if any are installed, kapr yields to them.
    pub(crate) const fn for_version(minor: u32) -> Self {
        if minor < CONTROLLERS_SINCE_MINOR { Self::Drive } else { Self::Request }
    }
}
