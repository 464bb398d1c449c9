//! The eviction modes, and the rules that select one.

use serde::Serialize;

/// How evictions are driven.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Mode {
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
    /// The default mode. It needs only a requester's permissions.
    pub(crate) const fn detect(has_lifecycle_api: bool) -> Self {
        if has_lifecycle_api { Self::Request } else { Self::Api }
    }

    /// The mode whose permissions are required: `requested`, or else the default. `None` if `requested` needs the
    /// lifecycle API and the cluster does not serve it.
    pub(crate) const fn select(requested: Option<Self>, has_lifecycle_api: bool) -> Option<Self> {
        match requested {
            None => Some(Self::detect(has_lifecycle_api)),
            Some(Self::Request | Self::Drive) if !has_lifecycle_api => None,
            Some(_) => requested,
        }
    }
}

/// The mode in which the evictions start.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct ResolvedMode {
    pub mode: Mode,
    /// `Err` says why request mode may not switch to drive mode if no controller responds. Other modes ignore it.
    pub fallback: Result<(), String>,
}

impl ResolvedMode {
    /// For a mode that the user requested, or the only one that the cluster supports.
    pub(crate) fn fixed(mode: Mode) -> Self {
        let fallback = match mode {
            Mode::Request => Err("--mode request does not fall back to drive mode".to_owned()),
            Mode::Drive | Mode::Api => Ok(()),
        };
        Self { mode, fallback }
    }

    /// Chooses between request and drive mode on a cluster with the lifecycle API. Kubernetes 1.37 has no built-in
    /// controllers, so kapr starts in drive mode there and yields if separately installed ones respond.
    pub(crate) fn automatic(server_minor: u32, missing_drive_permissions: &[String]) -> Self {
        if missing_drive_permissions.is_empty() {
            let mode = if server_minor < CONTROLLERS_SINCE_MINOR { Mode::Drive } else { Mode::Request };
            return Self { mode, fallback: Ok(()) };
        }
        let names = missing_drive_permissions.join(", ");
        let reason = format!("drive mode lacks permissions ({names}); --mode api evicts without responders");
        Self { mode: Mode::Request, fallback: Err(reason) }
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case::auto(None, Mode::Request, Some(Mode::Api))]
    #[case::request(Some(Mode::Request), Mode::Request, None)]
    #[case::drive(Some(Mode::Drive), Mode::Drive, None)]
    #[case::api(Some(Mode::Api), Mode::Api, Some(Mode::Api))]
    fn request_and_drive_mode_require_the_lifecycle_api(
        #[case] requested: Option<Mode>,
        #[case] with_api: Mode,
        #[case] without_api: Option<Mode>,
    ) {
        assert_eq!(Mode::select(requested, true), Some(with_api));
        assert_eq!(Mode::select(requested, false), without_api);
    }

    #[test]
    fn an_explicit_request_mode_has_no_fallback() {
        assert!(ResolvedMode::fixed(Mode::Request).fallback.is_err());
        assert_eq!(ResolvedMode::fixed(Mode::Drive), ResolvedMode { mode: Mode::Drive, fallback: Ok(()) });
    }

    #[test]
    fn drive_mode_is_chosen_without_controllers_if_permitted() {
        assert_eq!(ResolvedMode::automatic(37, &[]), ResolvedMode { mode: Mode::Drive, fallback: Ok(()) });
        assert_eq!(ResolvedMode::automatic(38, &[]), ResolvedMode { mode: Mode::Request, fallback: Ok(()) });
        let reason = "drive mode lacks permissions (create evictions); --mode api evicts without responders";
        assert_eq!(
            ResolvedMode::automatic(37, &["create evictions".to_owned()]),
            ResolvedMode { mode: Mode::Request, fallback: Err(reason.to_owned()) }
        );
    }
}
