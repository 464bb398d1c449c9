//! The RBAC permissions for each eviction mode.

use super::rights::{Purpose, Right, rights_for};
use crate::core::eviction::event::Mode;

/// The permissions that `mode` requires. Drive mode includes those of request mode.
pub fn rights_to(mode: Mode) -> Vec<Right> {
    let asks = |right: &Right| {
        let reads = ["get", "list", "watch"].contains(&right.verb);
        right.subresource.is_empty()
            && (right.resource == "evictionrequests" || (right.resource == "evictions" && reads))
    };
    let deletes = |right: &Right| right.resource == "pods" && right.subresource == "eviction";
    let sees = |right: &Right| right.resource == "pods" && right.subresource.is_empty();
    let needed = |right: &Right| match mode {
        Mode::Request => sees(right) || asks(right),
        // The remaining permissions only add detail to the output.
        Mode::Drive => sees(right) || deletes(right) || right.group == "lifecycle.k8s.io",
        Mode::Api => sees(right) || deletes(right),
    };
    rights_for(Purpose::Evict).into_iter().filter(needed).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(mode: Mode) -> Vec<String> {
        rights_to(mode).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn each_mode_requires_its_permissions() {
        assert_eq!(names(Mode::Api), ["get pods", "list pods", "watch pods", "create pods/eviction"]);
        let request = names(Mode::Request);
        assert!(request.contains(&"create evictionrequests.lifecycle.k8s.io".to_owned()), "{request:?}");
        assert!(
            !request.iter().any(|right| right.contains("pods/eviction") || right.contains("/status")),
            "{request:?}"
        );
        let drive = names(Mode::Drive);
        assert!(request.iter().all(|right| drive.contains(right)), "{drive:?}");
        assert!(drive.contains(&"patch evictions.lifecycle.k8s.io/status".to_owned()), "{drive:?}");
    }
}
