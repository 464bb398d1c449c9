//! URL routing.

use super::registry::{self, Kind};
use super::storage::Key;

#[derive(Debug)]
pub(crate) enum Route {
    /// `/api`
    CoreVersions,
    /// `/apis`
    Groups,
    /// `/apis/GROUP`
    Group(String),
    /// `/api/v1` or `/apis/GROUP/VERSION`
    Resources(String, String),
    Version,
    Health,
    /// Objects of a resource.
    Objects(Target),
    /// A known group and version, but no such resource or subresource: 404 as a `Status`.
    UnknownResource,
    /// An unknown path: 404 as plain text.
    UnknownPath,
}

/// A resource, with the namespace, name and subresource from the path.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub kind: &'static Kind,
    pub namespace: Option<String>,
    pub name: Option<String>,
    /// The subresource, such as `status`.
    pub subresource: Option<String>,
}

impl Target {
    pub(crate) fn key(&self) -> Key {
        Key::new(self.namespace.as_deref().unwrap_or_default(), self.name())
    }

    pub(crate) fn name(&self) -> &str {
        self.name.as_deref().unwrap_or_default()
    }
}

pub(crate) fn route(path: &str) -> Route {
    let parts: Vec<&str> = path.split('/').filter(|p| !p.is_empty()).collect();
    match parts.as_slice() {
        ["version"] => Route::Version,
        ["healthz" | "livez" | "readyz", ..] => Route::Health,
        ["api"] => Route::CoreVersions,
        ["apis"] => Route::Groups,
        ["apis", group] => Route::Group((*group).to_owned()),
        ["api", version] => Route::Resources(String::new(), (*version).to_owned()),
        ["apis", group, version] => Route::Resources((*group).to_owned(), (*version).to_owned()),
        ["api", version, rest @ ..] => objects("", version, rest),
        ["apis", group, version, rest @ ..] => objects(group, version, rest),
        _ => Route::UnknownPath,
    }
}

fn objects(group: &str, version: &str, rest: &[&str]) -> Route {
    let served = registry::KINDS.iter().any(|k| k.group == group && k.version == version);
    if !served {
        return Route::UnknownPath;
    }
    let (namespace, plural, name, sub) = match rest {
        ["namespaces", name, sub @ ("status" | "finalize")] => (None, "namespaces", Some(*name), Some(*sub)),
        ["namespaces"] => (None, "namespaces", None, None),
        ["namespaces", name] => (None, "namespaces", Some(*name), None),
        ["namespaces", ns, plural] => (Some(*ns), *plural, None, None),
        ["namespaces", ns, plural, name] => (Some(*ns), *plural, Some(*name), None),
        ["namespaces", ns, plural, name, sub] => (Some(*ns), *plural, Some(*name), Some(*sub)),
        [plural] => (None, *plural, None, None),
        [plural, name] => (None, *plural, Some(*name), None),
        [plural, name, sub] => (None, *plural, Some(*name), Some(*sub)),
        _ => return Route::UnknownResource,
    };
    let Some(kind) = registry::find(group, version, plural) else { return Route::UnknownResource };
    // A namespaced resource needs no namespace when the path is its collection across all namespaces.
    let is_valid_scope = if kind.namespaced { namespace.is_some() || name.is_none() } else { namespace.is_none() };
    if !is_valid_scope || sub.is_some_and(|s| !kind.subresources.contains(&s)) {
        return Route::UnknownResource;
    }
    Route::Objects(Target {
        kind,
        namespace: namespace.map(str::to_owned),
        name: name.map(str::to_owned),
        subresource: sub.map(str::to_owned),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn describe_route(path: &str) -> String {
        match route(path) {
            Route::Objects(t) => format!("{} {:?} {:?} {:?}", t.kind.id, t.namespace, t.name, t.subresource),
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn paths_of_every_form() {
        for (path, expected) in [
            ("/api/v1/pods", "pods None None None"),
            ("/api/v1/namespaces/a/pods", r#"pods Some("a") None None"#),
            ("/api/v1/namespaces/a/pods/b/resize", r#"pods Some("a") Some("b") Some("resize")"#),
            ("/api/v1/namespaces/a", r#"namespaces None Some("a") None"#),
            ("/api/v1/namespaces/a/status", r#"namespaces None Some("a") Some("status")"#),
            ("/apis/apps/v1/namespaces/a/deployments/b", r#"deployments.apps Some("a") Some("b") None"#),
            ("/api/v1/namespaces/a/nope", "UnknownResource"),
            ("/api/v1/namespaces/a/pods/b/nope", "UnknownResource"),
            ("/apis/nope/v1", r#"Resources("nope", "v1")"#),
            ("/apis/nope/v1/x", "UnknownPath"),
            ("/openapi/v2", "UnknownPath"),
            ("/version", "Version"),
        ] {
            assert_eq!(describe_route(path), expected, "{path}");
        }
    }
}
