//! Parsing of Kubernetes API request paths.

/// The resource, name and subresource in a request path, without the API group and the namespace.
pub(super) fn resource_path(path: &str) -> Vec<&str> {
    match &path.split('/').collect::<Vec<_>>()[..] {
        ["", "api", _, rest @ ..] | ["", "apis", _, _, rest @ ..] => match rest {
            ["namespaces", _, namespaced @ ..] => namespaced.to_vec(),
            _ => rest.to_vec(),
        },
        _ => Vec::new(),
    }
}
