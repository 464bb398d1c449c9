//! Discovery of what a cluster has: its version, API groups, `pods/resize` and namespaces.

use std::collections::BTreeSet;
use std::fmt;

use k8s_openapi::api::core::v1::{Namespace, Pod};
use kube::Api;
use kube::api::ListParams;

use super::errors::OperationError;

/// The API server's version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerVersion {
    pub major: u32,
    pub minor: u32,
    /// The full text, such as `v1.37.2` or `v1.33.4-eks-aae39f`.
    pub git_version: String,
}

/// Maximum length of the displayed version.
const MAX_VERSION_LEN: usize = 80;

impl ServerVersion {
    /// From the fields of `/version`; some vendors write the minor as `33+`.
    pub fn parse(major: &str, minor: &str, git_version: &str) -> Option<Self> {
        let number = |text: &str| -> Option<u32> {
            let digits: String = text.chars().take_while(char::is_ascii_digit).collect();
            digits.parse().ok()
        };
        // The text is displayed, so keep only characters that occur in versions.
        let is_version_char = |c: &char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '+' | '~' | '_');
        let git_version = git_version.chars().take_while(is_version_char).take(MAX_VERSION_LEN).collect();
        Some(Self { major: number(major)?, minor: number(minor)?, git_version })
    }

    /// Whether the version is at least `1.minor`.
    pub(crate) fn is_at_least(&self, minor: u32) -> bool {
        (self.major, self.minor) >= (1, minor)
    }

    /// In-place resize is enabled by default from 1.33. Earlier it was alpha, and before 1.32 it had no `resize`
    /// subresource. [`serves_resize`] checks the server itself.
    pub fn supports_resize(&self) -> bool {
        self.is_at_least(33)
    }
}

impl fmt::Display for ServerVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.git_version)
    }
}

/// Gets the server version.
pub async fn server_version(client: &kube::Client) -> Result<ServerVersion, OperationError> {
    const OPERATION: &str = "read the server version";
    let info = client.apiserver_version().await.map_err(|error| OperationError::new(OPERATION, &error))?;
    ServerVersion::parse(&info.major, &info.minor, &info.git_version).ok_or_else(|| OperationError {
        operation: OPERATION.to_owned(),
        reason: "the response is not a Kubernetes version: is this the address of an API server?".to_owned(),
    })
}

/// Whether the server serves `pods/resize`. A feature gate can disable it in any version.
pub async fn serves_resize(client: &kube::Client) -> Result<bool, OperationError> {
    let list = client.list_core_api_resources("v1").await;
    let list = list.map_err(|error| OperationError::new("discover API resources", &error))?;
    Ok(list.resources.iter().any(|resource| resource.name == "pods/resize"))
}

/// The served versions of an API group, preferred version first. Empty if the group is not served.
pub(crate) async fn served_versions(client: &kube::Client, group: &str) -> Result<Vec<String>, OperationError> {
    let list = client.list_api_groups().await;
    let list = list.map_err(|error| OperationError::new("discover API groups", &error))?;
    let Some(served_group) = list.groups.into_iter().find(|served| served.name == group) else { return Ok(Vec::new()) };
    let preferred = served_group.preferred_version.map(|version| version.version);
    let others = served_group.versions.into_iter().map(|version| version.version);
    let others = others.filter(|version| Some(version) != preferred.as_ref()).collect::<Vec<_>>();
    Ok(preferred.into_iter().chain(others).collect())
}

/// Every served version and kind, as Helm names them: `apps/v1` and `apps/v1/Deployment`.
pub async fn api_versions(client: &kube::Client) -> Result<BTreeSet<String>, OperationError> {
    let lists = tokio::try_join!(client.list_core_api_versions_aggregated(), client.list_api_groups_aggregated());
    let (core, others) = lists.map_err(|error| OperationError::new("discover API versions", &error))?;

    let mut names = BTreeSet::new();
    for group in core.items.into_iter().chain(others.items) {
        let group_name = group.metadata.and_then(|metadata| metadata.name).unwrap_or_default();
        for version in group.versions {
            let name = version.version.unwrap_or_default();
            let api_version = if group_name.is_empty() { name } else { format!("{group_name}/{name}") };
            let kinds = version.resources.into_iter().filter_map(|resource| resource.response_kind?.kind);
            names.extend(kinds.filter(|kind| !kind.is_empty()).map(|kind| format!("{api_version}/{kind}")));
            names.insert(api_version);
        }
    }
    Ok(names)
}

/// Whether the namespace exists. `None` if the user cannot read it.
pub(crate) async fn namespace_exists(client: &kube::Client, name: &str) -> Result<Option<bool>, OperationError> {
    match Api::<Namespace>::all(client.clone()).get_metadata_opt(name).await {
        Ok(namespace) => Ok(Some(namespace.is_some())),
        Err(kube::Error::Api(status)) if status.code == 403 => Ok(None),
        Err(error) => Err(OperationError::new(format!("read namespace {name}"), &error)),
    }
}

/// `None` if they cannot be listed.
pub(crate) async fn has_pods(client: &kube::Client, namespace: &str) -> Option<bool> {
    let pods = Api::<Pod>::namespaced(client.clone(), namespace).list_metadata(&ListParams::default().limit(1)).await;
    pods.ok().map(|pods| !pods.items.is_empty())
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case("1", "32", false)]
    #[case("1", "33+", true)]
    #[case("2", "0", true)]
    fn resize_is_supported_from_1_33(#[case] major: &str, #[case] minor: &str, #[case] expected: bool) {
        assert_eq!(ServerVersion::parse(major, minor, "v").unwrap().supports_resize(), expected);
    }

    #[test]
    fn an_invalid_version_is_rejected() {
        assert_eq!(ServerVersion::parse("", "x", "v"), None);
    }
}
