//! How the merge of a branch reaches a workload, and what a deploy of an older commit would take back.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{CommitFiles, Rendition, SourceQuery};
use crate::core::model::resources::{ContainerResources, format_values};
use crate::repository::deploy::{DeployMethod, health_check};
use crate::repository::identify::Scope;
use crate::repository::images::OtherImage;
use crate::repository::json::{self, string};

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Delivery {
    pub method: DeployMethod,
    /// Set if kubectl or Helm would deploy another image than the one that runs.
    pub other_image: Option<OtherImage>,
    /// How long a health check may delay the deploy.
    pub health_check: Option<Duration>,
}

impl CommitFiles {
    /// `changed`: the files that the branch changes.
    pub(crate) fn delivery(&self, query: &SourceQuery, rendition: &Rendition, changed: &BTreeSet<String>) -> Delivery {
        let scope = Scope { subject: self.subject(query), snapshot: self.snapshot(), source: &rendition.source };
        let source = &rendition.source;

        let inputs = source.resolved.builds().map(|build| self.catalog.inputs(build)).collect::<Vec<_>>();
        let own = changed.iter().filter(|file| inputs.iter().any(|inputs| inputs.files.contains(*file)));
        let method = DeployMethod::of(scope, own);

        let is_deployed_by_command = method == DeployMethod::Unknown && source.resolved.parents.is_empty();
        let rendered = source.rendered.as_ref().filter(|_| is_deployed_by_command);
        let other_image = rendered.and_then(|rendered| OtherImage::find(rendered, &query.live.workload));
        Delivery { method, other_image, health_check: health_check(scope, changed) }
    }
}

impl Rendition {
    /// What `newer` has in the pod template, and this one lacks.
    pub(crate) fn lacks_of(&self, newer: &Self) -> Vec<String> {
        let mut lacking = Vec::new();
        for (_, new) in json::containers(newer.manifest()) {
            let old = json::containers(self.manifest()).find(|(_, old)| old["name"] == new["name"]);
            if let Some((_, old)) = old.filter(|(_, old)| old["image"] != new["image"]) {
                lacking.push(format!("the image {} to {}", string(&new["image"]), string(&old["image"])));
            }
        }

        let names_images = !lacking.is_empty();
        let others = self.other_changes(newer).into_iter();
        let others = others.filter(|change| !names_images || change.field.rsplit('.').next() != Some("image"));
        lacking.extend(others.map(|change| change.name.unwrap_or(change.field)));

        let values: ContainerResources = newer.values.settings().filter(|one| !self.values.has(one)).collect();
        lacking.extend((!values.is_empty()).then(|| format_values(&values)));
        lacking
    }
}
