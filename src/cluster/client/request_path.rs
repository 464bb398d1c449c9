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

/// A parameter of the query, unless it is empty.
pub(super) fn query_value(uri: &http::Uri, name: &str) -> Option<String> {
    let (_, value) = form_urlencoded::parse(uri.query()?.as_bytes()).find(|(key, _)| key == name)?;
    (!value.is_empty()).then(|| value.into_owned())
}
