//! The replicas and resources that a workload had at its last deploy. It may have been scaled or resized since.

use jiff::SignedDuration;
use serde_json::Value;

use super::deployed::{differs_in, files_of, rendered_by};
use super::earlier_templates::as_workload;
use super::facts::{is_resource, is_size, is_volatile};
use crate::manifest::path::Segment;
use crate::repository::discovery::history::DeployHistory;
use crate::repository::discovery::pipeline::Pipeline;
use crate::repository::discovery::subject::Subject;
use crate::repository::files::{Edits, Snapshot};
use crate::repository::hand_edits::LastDeploy;
use crate::repository::json;
use crate::repository::live::LiveSource;

/// How long after a deploy the controller may create its revision.
const REVISION_DELAY: SignedDuration = SignedDuration::from_secs(5);

/// The old revisions that a controller keeps besides the current one.
const DEFAULT_HISTORY_LIMIT: u64 = 10;

pub(super) struct DeployedSizes {
    /// A workload with the deployed resources.
    workload: Value,
    /// `None` if a scale has overwritten the only record of them.
    replicas: Option<u64>,
    /// The resources are those of earlier revisions. They may raise a doubt about a source, but never end one.
    pub is_from_revisions: bool,
}

impl DeployedSizes {
    /// `None` if a resize has overwritten the deployed resources, and the revisions do not show them.
    pub(super) fn of(live: &LiveSource) -> Option<Self> {
        let managers = match LastDeploy::of(&live.workload) {
            LastDeploy::Manifest(workload) => {
                return Some(Self { replicas: Some(json::replicas(&workload)), workload, is_from_revisions: false });
            }
            LastDeploy::Managers(managers) => managers,
        };

        let edited_sizes = managers.edited_paths().filter(|path| is_size(path)).collect::<Vec<_>>();
        let is_resized = edited_sizes.iter().any(|path| is_resource(path));
        let is_scaled = edited_sizes.iter().any(|path| !is_resource(path));

        let workload = if is_resized { from_revisions(live)? } else { live.workload.clone() };
        let replicas = (!is_scaled).then(|| json::replicas(&live.workload));
        Some(Self { workload, replicas, is_from_revisions: is_resized })
    }

    pub(super) fn without_replicas(&self) -> Self {
        Self { workload: self.workload.clone(), replicas: None, ..*self }
    }

    /// Whether a rendered workload has these sizes. One without replicas leaves them to an autoscaler.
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

    /// Whether the source had these sizes at the deploy or later. It skips the current version, which [`Self::are_in`] checks.
    pub(super) fn were_in(&self, subject: Subject<'_>, snapshot: Snapshot<'_>, source: &Pipeline) -> bool {
        let Ok(resolved) = source.resolve(subject.catalog, snapshot) else { return false };
        let files = files_of(subject, &resolved);

        let mut versions = DeployHistory::of(subject).since_deploy(&files);
        versions.retain(|edits| differs_in(snapshot, Snapshot { edits, ..snapshot }, &files, may_change_sizes));
        // The oldest version is the likeliest.
        self.are_in_any(subject, snapshot, source, versions.iter().rev())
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

/// A patch can set a size in a field of any name, such as `value`.
fn may_change_sizes(path: &[Segment]) -> bool {
    is_size(path) || !is_volatile(path)
}

/// A workload with the resources that all revisions up to the last deploy agree on. If they differ, kapr cannot tell which
/// came from a deploy and which from a change by hand.
fn from_revisions(live: &LiveSource) -> Option<Value> {
    let latest = live.last_deployed_at().checked_add(REVISION_DELAY).ok()?;
    let revisions = live.templates.iter().filter(|kept| kept.created_at <= latest).collect::<Vec<_>>();

    // A paused workload gets no revision for its deploy.
    let is_paused = live.workload["spec"]["paused"] == true;

    let history_limit = live.workload["spec"]["revisionHistoryLimit"].as_u64().unwrap_or(DEFAULT_HISTORY_LIMIT);
    let may_be_pruned = live.templates.len() as u64 > history_limit;
    let is_rewritten = revisions.iter().any(|kept| kept.is_rewritten);
    if is_paused || may_be_pruned || is_rewritten {
        return None;
    }

    let templates = revisions.iter().map(|kept| serde_json::from_str::<Value>(&kept.json).ok());
    let mut workloads = templates.map(|template| template.as_ref().map(as_workload)).collect::<Option<Vec<_>>>()?;
    let newest = workloads.pop()?;
    workloads.iter().all(|earlier| has_resources(earlier, &newest)).then_some(newest)
}

pub(super) fn has_resources(rendered: &Value, workload: &Value) -> bool {
    json::containers(rendered).all(|(_, container)| {
        let resources = json::container_resources(workload, json::string(&container["name"]));
        resources.is_none_or(|resources| resources == json::resources(&container["resources"]))
    })
}
