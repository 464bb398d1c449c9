//! Whether a workload that Helm has not installed was deployed with the replicas and resources of another source.
//!
//! A deploy of uncommitted or older files can give it one setting of another environment, which then fits best.

use serde_json::Value;

use super::deployed::{files_of, rendered_by};
use super::facts::{Mismatch, is_size};
use super::past::{Past, SizeFit};
use super::rival::Rivalry;
use crate::repository::discovery::history::DeployHistory;
use crate::repository::discovery::subject::Subject;
use crate::repository::doubt::Doubt;
use crate::repository::files::{Edits, Snapshot};
use crate::repository::hand_edits::LastDeploy;
use crate::repository::identify::Source;
use crate::repository::json::{self, leaves};

/// Names a candidate that has the deployed sizes, if no recent version of the `chosen` one has.
pub(super) fn sizes_of_other(
    subject: Subject<'_>,
    snapshot: Snapshot<'_>,
    chosen: &Source,
    candidates: &[Source],
) -> Option<Doubt> {
    let live = &subject.live.workload;
    let deployed = deployed_manifest(live)?;
    let rendered = chosen.rendered.as_ref().filter(|rendered| !has_sizes(rendered, &deployed))?;
    let own = Mismatch { past: past_of(chosen, SizeFit::Never), ..Mismatch::of_workload(rendered, live) };

    let rival = candidates.iter().find(|other| is_rival(other, &own, live, &deployed))?;
    let is_own = had_sizes(subject, snapshot, chosen, &deployed);
    (!is_own).then(|| Doubt::SizesOfOtherSource { other: rival.pipeline.label() })
}

/// `None` if the workload has been scaled or resized, and does not tell what it had before.
fn deployed_manifest(live: &Value) -> Option<Value> {
    match LastDeploy::of(live) {
        LastDeploy::Manifest(manifest) => Some(manifest),
        LastDeploy::Managers(managers) => {
            let is_resized =
                leaves(live).keys().any(|path| is_in_spec(path) && is_size(path) && managers.is_edited(path));
            (!is_resized).then(|| live.clone())
        }
    }
}

fn is_in_spec(path: &json::JsonPath) -> bool {
    path.first() == Some(&json::key("spec"))
}

fn is_rival(other: &Source, own: &Mismatch, live: &Value, deployed: &Value) -> bool {
    let Some(rendered) = other.rendered.as_ref().filter(|rendered| has_sizes(rendered, deployed)) else { return false };
    let mismatch = Mismatch::of_workload(rendered, live);

    let sizes = SizeFit::Installed { contradicted: mismatch.contradicted().cloned().collect() };
    Rivalry::by_sizes(own, &Mismatch { past: past_of(other, sizes), ..mismatch }).is_some()
}

fn past_of(source: &Source, sizes: SizeFit) -> Past {
    Past { name: source.pipeline.label(), sizes, ..Past::default() }
}

/// The checkout counts too, because a branch may have been deployed before its merge.
fn had_sizes(subject: Subject<'_>, snapshot: Snapshot<'_>, source: &Source, deployed: &Value) -> bool {
    let mut versions = DeployHistory::of(subject).deployable(&files_of(subject, &source.resolved));
    versions.push(Edits::new());

    let mut renders =
        versions.iter().filter_map(|edits| rendered_by(subject, Snapshot { edits, ..snapshot }, &source.pipeline));
    renders.any(|rendered| has_sizes(&rendered, deployed))
}

/// A manifest without replicas leaves them to an autoscaler.
fn has_sizes(rendered: &Value, deployed: &Value) -> bool {
    let replicas = rendered["spec"]["replicas"].as_u64();
    let has_resources = json::containers(rendered).all(|(_, container)| {
        let resources = json::container_resources(deployed, json::string(&container["name"]));
        resources.is_none_or(|resources| resources == json::resources(&container["resources"]))
    });
    has_resources && replicas.is_none_or(|replicas| replicas == json::replicas(deployed))
}
