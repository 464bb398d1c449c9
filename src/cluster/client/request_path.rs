//! Parsing of Kubernetes API request paths.

/// The path of a resource, or of the discovery of its group.
pub(super) struct ApiPath<'a> {
    /// Empty for the core group.
    pub group: &'a str,
    pub version: &'a str,
    pub namespace: Option<&'a str>,
    pub resource: Option<&'a str>,
    pub name: Option<&'a str>,
    pub subresource: Option<&'a str>,
}

impl<'a> ApiPath<'a> {
    pub(super) fn parse(path: &'a str) -> Option<Self> {
        let segments = path.split('/').collect::<Vec<_>>();
        let (group, version, rest) = match segments[..] {
            ["", "api", version, ref rest @ ..] => ("", version, rest),
            ["", "apis", group, version, ref rest @ ..] => (group, version, rest),
            _ => return None,
        };
        let (namespace, rest) = match *rest {
            ["namespaces", name, _, ..] => (Some(name), &rest[2..]),
            _ => (None, rest),
        };

        let [resource, name, subresource] = [0, 1, 2].map(|index| rest.get(index).copied());
        Some(Self { group, version, namespace, resource, name, subresource })
    }

    /// The group is left out, except where the name alone would mean another resource.
    pub(super) fn kubectl_name(&self) -> String {
        match (self.resource, self.subresource) {
            (None, _) => format!("the resources of {}/{}", self.group, self.version),
            (Some(resource), Some(subresource)) => format!("{resource}/{subresource}"),
            (Some(resource), None) if self.group == "metrics.k8s.io" => format!("{resource}.{}", self.group),
            (Some(resource), None) => resource.to_owned(),
        }
    }
}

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
