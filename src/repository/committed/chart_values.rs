//! Reads a workload's resources from the values of a chart that cannot be rendered.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{Content, Rendition};
use crate::core::model::resources::ContainerResources;
use crate::manifest::path::{Segment, dotted};
use crate::repository::edit::target::Target;
use crate::repository::identify::Scope;
use crate::repository::json;
use crate::repository::render::build::{Build, HelmBuild};

/// A chart of which only the values are known. They show a change only where it is clear whose resources they set.
pub(super) struct UnrenderedChart<'a> {
    pub scope: Scope<'a>,
    /// The live values of all containers.
    pub desired: &'a ContainerResources,
    pub helm: &'a HelmBuild,
    pub values: &'a Value,
}

impl UnrenderedChart<'_> {
    /// The error says what cannot be told from the values.
    pub(super) fn targets(&self, earlier: Option<&Rendition>) -> Result<BTreeMap<String, Target>, String> {
        let names = self.desired.keys();
        let Some(Rendition { content: Content::ChartValues { values: before, targets }, leaf, .. }) = earlier else {
            return Ok(names.filter_map(|name| Some((name.clone(), self.find(name, self.desired)?))).collect());
        };
        if !matches!(leaf, Build::Helm(helm) if helm.has_chart_of(self.helm)) {
            return Err("another version of the chart may have other defaults".to_owned());
        }
        let mut changed = json::differences(before, self.values);
        changed.retain(|path| is_about_resources(path));
        // A subchart sees only these values.
        if let Some(subchart) = self.scope.subject.live.subchart() {
            changed.retain(|path| [subchart, "global"].iter().any(|scope| path.starts_with(&[json::key(scope)])));
        }

        let mut targets = targets.clone();
        for name in names.filter(|name| !targets.contains_key(*name)).collect::<Vec<_>>() {
            targets.extend(changed.iter().find_map(|path| self.new_block(name, path)).map(|new| (name.clone(), new)));
        }
        for path in &changed {
            let is_own = targets.values().any(|target| target.key_at(path).is_some());
            if is_own && json::get(self.values, path).is_null() {
                return Err(format!("the chart's default for {} is unknown", dotted(path)));
            }
            if !is_own && targets.len() < self.desired.len() {
                return Err(format!("{} may belong to another container or workload", dotted(path)));
            }
        }
        Ok(targets)
    }

    fn find(&self, container: &str, desired: &ContainerResources) -> Option<Target> {
        Target::find(self.scope, desired, self.values, container, None).ok()
    }

    /// The block around a changed quantity, if `commit` would choose it for the workload's only container.
    fn new_block(&self, container: &str, quantity: &[Segment]) -> Option<Target> {
        if self.desired.len() != 1 {
            return None;
        }
        let block = json::get(self.values, quantity.get(..quantity.len().checked_sub(2)?)?);
        let target = self.find(container, &[(container.to_owned(), json::resources(block))].into())?;
        target.key_at(quantity).is_some().then_some(target)
    }
}

pub(super) fn is_about_resources(path: &[Segment]) -> bool {
    // A list of names, as in an RBAC rule.
    if let [rule @ .., list, Segment::Index(_)] = path
        && *list == json::key("resources")
        && !rule.is_empty()
    {
        return false;
    }
    let path = dotted(path).to_lowercase();
    ["cpu", "memory", "resources"].iter().any(|word| path.contains(word))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::repository::committed::settings::may_set_resources;

    #[test]
    fn the_resources_of_an_rbac_rule_are_no_requests_or_limits() {
        let values = |kinds: &[&str]| json!({"rbac": {"rules": [{"resources": kinds, "verbs": ["get"]}]}});
        let [before, after] = [values(&["pods"]), values(&["pods", "nodes"])];
        assert!(!may_set_resources(&before, &after));
        assert_eq!(
            json::differences(&before, &after).iter().map(|path| is_about_resources(path)).collect::<Vec<_>>(),
            [false]
        );
        assert!(may_set_resources(&before, &json!({"resources": {"limits": {"cpu": 1}}})));
    }
}
