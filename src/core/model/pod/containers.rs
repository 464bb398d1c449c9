//! A compact map of a pod's containers, sized for caches of 10,000 pods.

use std::ops::Index;
use std::sync::Arc;

use crate::core::model::pod::ContainerView;

/// Regular, sidecar and init containers, sorted by name. One allocation per pod; the names are shared between pods.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Containers(Box<[(Arc<str>, ContainerView)]>);

impl Containers {
    pub fn get(&self, name: &str) -> Option<&ContainerView> {
        self.search(name).ok().map(|index| &self.0[index].1)
    }

    pub fn get_mut(&mut self, name: &str) -> Option<&mut ContainerView> {
        self.search(name).ok().map(|index| &mut self.0[index].1)
    }

    /// Adds a container, or replaces the one of that name.
    pub fn insert(&mut self, name: &str, view: ContainerView) {
        match self.search(name) {
            Ok(index) => self.0[index].1 = view,
            Err(index) => {
                let mut entries = std::mem::take(&mut self.0).into_vec();
                entries.insert(index, (name.into(), view));
                self.0 = entries.into_boxed_slice();
            }
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = (&Arc<str>, &ContainerView)> {
        self.into_iter()
    }

    pub fn values(&self) -> impl Iterator<Item = &ContainerView> {
        self.0.iter().map(|(_, view)| view)
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut ContainerView> {
        self.0.iter_mut().map(|(_, view)| view)
    }

    fn search(&self, name: &str) -> Result<usize, usize> {
        self.0.binary_search_by(|(key, _)| (**key).cmp(name))
    }
}

impl FromIterator<(Arc<str>, ContainerView)> for Containers {
    /// The last entry wins for a duplicate name.
    fn from_iter<I: IntoIterator<Item = (Arc<str>, ContainerView)>>(iter: I) -> Self {
        let mut entries = iter.into_iter().collect::<Vec<_>>();
        entries.sort_by(|a, b| a.0.cmp(&b.0));
        // `dedup_by` keeps the first of equal entries.
        entries.reverse();
        entries.dedup_by(|a, b| a.0 == b.0);
        entries.reverse();
        Self(entries.into_boxed_slice())
    }
}

type Pair = (Arc<str>, ContainerView);

impl<'a> IntoIterator for &'a Containers {
    type Item = (&'a Arc<str>, &'a ContainerView);
    type IntoIter = std::iter::Map<std::slice::Iter<'a, Pair>, fn(&'a Pair) -> Self::Item>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.iter().map(|(name, view)| (name, view))
    }
}

impl Index<&str> for Containers {
    type Output = ContainerView;

    fn index(&self, name: &str) -> &ContainerView {
        self.get(name).unwrap_or_else(|| panic!("no container {name:?}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::testing::{container, parse_resources};

    fn names(containers: &Containers) -> Vec<&str> {
        containers.iter().map(|(name, _)| &**name).collect()
    }

    #[test]
    fn lookup_is_independent_of_insertion_order() {
        let views = ["web", "app", "mid"].map(|name| (Arc::from(name), container(parse_resources("requests.cpu=1"))));
        let mut containers = Containers::from_iter(views);
        assert_eq!(names(&containers), ["app", "mid", "web"]);
        containers.insert("log", container(parse_resources("requests.cpu=2")));
        containers.insert("web", container(parse_resources("requests.cpu=3")));
        assert_eq!(names(&containers), ["app", "log", "mid", "web"]);
        assert_eq!(containers["web"].desired, parse_resources("requests.cpu=3"));
        assert!(containers.get("none").is_none());
    }

    #[test]
    fn the_last_duplicate_wins() {
        let views =
            ["1", "2"].map(|cpu| (Arc::from("app"), container(parse_resources(&format!("requests.cpu={cpu}")))));
        let containers = Containers::from_iter(views);
        assert_eq!((names(&containers), containers["app"].desired), (vec!["app"], parse_resources("requests.cpu=2")));
    }
}
