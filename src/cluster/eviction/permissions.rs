//! The RBAC permissions for each eviction mode.

use crate::cluster::rbac::{Permission, RbacFeature, permissions_for};
use crate::core::eviction::mode::Mode;

/// The permissions that `mode` requires. Drive mode includes those of request mode.
pub(crate) fn permissions_to_evict(mode: Mode) -> Vec<Permission> {
    let is_for_requester = |permission: &Permission| {
        let is_read = ["get", "list", "watch"].contains(&permission.verb);
        permission.subresource.is_empty()
            && (permission.resource == "evictionrequests" || (permission.resource == "evictions" && is_read))
    };
    let evicts_pods = |permission: &Permission| permission.resource == "pods" && permission.subresource == "eviction";
    let reads_pods = |permission: &Permission| permission.target() == "pods" && permission.namespaced;
    let is_needed = |permission: &Permission| match mode {
        Mode::Request => reads_pods(permission) || is_for_requester(permission),
        // Permissions for workloads and PDBs are optional: they only add detail to the output.
        Mode::Drive => reads_pods(permission) || evicts_pods(permission) || permission.group == "lifecycle.k8s.io",
        Mode::Api => reads_pods(permission) || evicts_pods(permission),
    };
    permissions_for(RbacFeature::Evict).into_iter().filter(is_needed).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(mode: Mode) -> Vec<String> {
        permissions_to_evict(mode).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn each_mode_requires_its_permissions() {
        assert_eq!(names(Mode::Api), ["get pods", "list pods", "watch pods", "create pods/eviction"]);
        let request = names(Mode::Request);
        assert!(request.contains(&"create evictionrequests.lifecycle.k8s.io".to_owned()), "{request:?}");
        assert!(
            !request.iter().any(|permission| permission.contains("pods/eviction") || permission.contains("/status")),
            "{request:?}"
        );
        let drive = names(Mode::Drive);
        assert!(request.iter().all(|permission| drive.contains(permission)), "{drive:?}");
        assert!(drive.contains(&"patch evictions.lifecycle.k8s.io/status".to_owned()), "{drive:?}");
    }
}
