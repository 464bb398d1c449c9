//! The replicas and resources that a workload had at its last deploy. It may have been scaled or resized since.

use jiff::SignedDuration;
use serde_json::{Value, json};

use super::deployed::{files_of, rendered_by};
use super::facts::{is_resource, is_size};
use crate::repository::discovery::history::DeployHistory;
use crate::repository::discovery::pipeline::Pipeline;
use crate::repository::discovery::subject::Subject;
use crate::repository::files::{Edits, Snapshot};
use crate::repository::hand_edits::LastDeploy;
use crate::repository::json;
use crate::repository::live::LiveSource;

/// How long after a deploy the controller may create its revision.
const REVISION_DELAY: SignedDuration = SignedDuration::from_secs(5);

pub(super) struct DeployedSizes {
    /// A workload with the deployed resources.
    workload: Value,
    /// `None` if the workload has been scaled, and does not tell what it had.
    replicas: Option<u64>,
}

impl DeployedSizes {
    /// `None` if the workload has been resized, and does not tell what it had.
    pub(super) fn of(live: &LiveSource) -> Option<Self> {
        let managers = match LastDeploy::of(&live.workload) {
            LastDeploy::Manifest(workload) => {
                return Some(Self { replicas: Some(json::replicas(&workload)), workload });
            }
            LastDeploy::Managers(managers) => managers,
        };

        let edited_sizes = managers.edited_paths().filter(|path| is_size(path)).collect::<Vec<_>>();
        let is_resized = edited_sizes.iter().any(|path| is_resource(path));
        let is_scaled = edited_sizes.iter().any(|path| !is_resource(path));

        let workload = if is_resized { revision_before_resize(live)? } else { live.workload.clone() };
        Some(Self { workload, replicas: (!is_scaled).then(|| json::replicas(&live.workload)) })
    }

    /// A manifest without replicas leaves them to an autoscaler.
    pub(super) fn are_in(&self, rendered: &Value) -> bool {
        let replicas = rendered["spec"]["replicas"].as_u64().zip(self.replicas);
        self.resources_are_in(rendered) && replicas.is_none_or(|(rendered, deployed)| rendered == deployed)
    }

    pub(super) fn resources_are_in(&self, rendered: &Value) -> bool {
        has_resources(rendered, &self.workload)
    }

    pub(super) fn replicas_are_in(&self, rendered: &Value) -> bool {
        self.replicas.is_some() && rendered["spec"]["replicas"].as_u64() == self.replicas
    }

    /// Whether the source had these sizes at the deploy, or later. It may download history, so ask [`Self::are_in`] first.
    pub(super) fn were_in(&self, subject: Subject<'_>, snapshot: Snapshot<'_>, source: &Pipeline) -> bool {
        let Ok(resolved) = source.resolve(subject.catalog, snapshot) else { return false };
        let versions = DeployHistory::of(subject).since_deploy(&files_of(subject, &resolved));

        self.are_in_any(subject, snapshot, source, &versions)
    }

    pub(super) fn are_in_any<'e>(
        &self,
        subject: Subject<'_>,
        snapshot: Snapshot<'_>,
        source: &Pipeline,
        versions: impl IntoIterator<Item = &'e Edits>,
    ) -> bool {
        let mut renders =
            versions.into_iter().filter_map(|edits| rendered_by(subject, Snapshot { edits, ..snapshot }, source));
        renders.any(|rendered| self.are_in(&rendered))
    }
}

/// The revision of the last deploy, as a workload. It proves nothing if it has the live resources, because `adopt` rewrites
/// a revision, and a change by hand can return to one.
fn revision_before_resize(live: &LiveSource) -> Option<Value> {
    let latest = live.last_deployed_at().checked_add(REVISION_DELAY).ok()?;
    let existing = live.templates.iter().filter(|kept| kept.created_at <= latest);
    let template = serde_json::from_str::<Value>(&existing.max_by_key(|kept| kept.revision)?.json).ok()?;

    let workload = json!({"spec": {"template": template}});
    (!has_resources(&workload, &live.workload)).then_some(workload)
}

pub(super) fn has_resources(rendered: &Value, workload: &Value) -> bool {
    json::containers(rendered).all(|(_, container)| {
        let resources = json::container_resources(workload, json::string(&container["name"]));
        resources.is_none_or(|resources| resources == json::resources(&container["resources"]))
    })
}
