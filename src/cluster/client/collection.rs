//! The objects of one kind in one namespace, or all namespaces, and the reads that their list can answer in place of the API server.

use std::collections::BTreeMap;

use http::Uri;
use kube::api::{DynamicObject, ListParams, ObjectList, TypeMeta};
use kube::core::Request as RequestBuilder;

use super::request_path::query_value;
use crate::cluster::cache::pod_informer::{is_equality_selector, selector_matches};
use crate::cluster::resources::workloads::PAGE_SIZE;

/// The resources that make up workloads. Pods and records have informers, which keep less of each.
const LISTED: [&str; 7] =
    ["deployments", "statefulsets", "daemonsets", "rollouts", "cronjobs", "replicasets", "controllerrevisions"];

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct CollectionRead {
    /// That of the collection.
    pub path: String,
    wanted: Wanted,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Wanted {
    All,
    Named(String),
    Labelled(String),
}

impl CollectionRead {
    /// `None` unless a list can answer the GET.
    pub(super) fn of(uri: &Uri) -> Option<Self> {
        let segments = uri.path().split('/').collect::<Vec<_>>();
        if let ["", "api", "v1", "namespaces", name] = segments[..] {
            return Some(Self { path: "/api/v1/namespaces".to_owned(), wanted: Wanted::Named(name.to_owned()) });
        }
        let ["", "apis", group, version, "namespaces", namespace, resource, rest @ ..] = &segments[..] else {
            return None;
        };
        let is_partial = ["fieldSelector", "continue"].iter().any(|name| query_value(uri, name).is_some());
        if is_partial || !LISTED.contains(resource) {
            return None;
        }

        let wanted = match (rest, query_value(uri, "labelSelector")) {
            ([name], _) => Wanted::Named((*name).to_owned()),
            ([], None) => Wanted::All,
            ([], Some(selector)) if is_equality_selector(&selector) => Wanted::Labelled(selector.replace("==", "=")),
            _ => return None,
        };
        Some(Self { path: format!("/apis/{group}/{version}/namespaces/{namespace}/{resource}"), wanted })
    }

    pub(super) fn is_whole(&self) -> bool {
        self.wanted == Wanted::All
    }
}

/// By name.
pub(super) struct Collection(BTreeMap<String, Item>);

struct Item {
    /// Joined as `app=web,tier=front`.
    labels: String,
    json: String,
}

impl Collection {
    /// `None` if it fails. The single reads then have their own errors.
    pub(super) async fn list(client: &kube::Client, path: &str) -> Option<Self> {
        let mut params = ListParams::default().limit(PAGE_SIZE);
        let mut items = BTreeMap::new();
        loop {
            let request = RequestBuilder::new(path).list(&params).ok()?;
            let page: ObjectList<DynamicObject> = client.request(request).await.ok()?;
            // The items of a built-in kind do not name it.
            let types = TypeMeta { kind: page.types.kind.strip_suffix("List")?.to_owned(), ..page.types };
            for mut object in page.items {
                object.types.get_or_insert_with(|| types.clone());
                items.insert(object.metadata.name.clone()?, Item::of(&object)?);
            }

            params.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
            if params.continue_token.is_none() {
                return Some(Self(items));
            }
        }
    }

    /// The body of the response. `None` for an object that was not listed.
    pub(super) fn answer(&self, read: &CollectionRead) -> Option<String> {
        let items = self.0.values();
        match &read.wanted {
            Wanted::Named(name) => Some(self.0.get(name)?.json.clone()),
            Wanted::All => Some(as_list(items)),
            Wanted::Labelled(selector) => Some(as_list(items.filter(|item| selector_matches(selector, &item.labels)))),
        }
    }
}

impl Item {
    fn of(object: &DynamicObject) -> Option<Self> {
        let labels = object.metadata.labels.iter().flatten().map(|(key, value)| format!("{key}={value}"));
        Some(Self { labels: labels.collect::<Vec<_>>().join(","), json: serde_json::to_string(object).ok()? })
    }
}

fn as_list<'a>(items: impl Iterator<Item = &'a Item>) -> String {
    let items = items.map(|item| item.json.as_str()).collect::<Vec<_>>().join(",");
    format!(r#"{{"apiVersion":"v1","kind":"List","metadata":{{}},"items":[{items}]}}"#)
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case("deployments?&labelSelector=&limit=100", Some(Wanted::All))]
    #[case("deployments/web", Some(Wanted::Named("web".into())))]
    #[case("replicasets?labelSelector=app%3D%3Dweb%2Ca%3Db", Some(Wanted::Labelled("app=web,a=b".into())))]
    #[case("replicasets?labelSelector=app+in+%28web%29", None)]
    #[case("replicasets?labelSelector=app%21%3Dweb", None)]
    #[case("deployments?continue=next", None)]
    #[case("deployments/web/scale", None)]
    #[case("leases/web", None)]
    fn a_list_answers_only_what_it_can_answer_exactly(#[case] rest: &str, #[case] wanted: Option<Wanted>) {
        let uri = format!("/apis/apps/v1/namespaces/shop/{rest}").parse().unwrap();
        assert_eq!(CollectionRead::of(&uri).map(|read| read.wanted), wanted);
    }
}
