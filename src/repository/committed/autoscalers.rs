//! The HPAs and `ScaledObject`s that a commit gives a workload.

use serde_json::Value;

use super::CommitFiles;
use crate::core::model::workload::WorkloadRef;
use crate::repository::files::{folder, is_kustomization};
use crate::repository::json;
use crate::repository::render::Output;
use crate::repository::render::build::Build;

const KINDS: [&str; 2] = ["HorizontalPodAutoscaler", "ScaledObject"];

impl CommitFiles {
    /// Those in the output of the workload's build. A plain manifest is rendered alone, so the files beside it count too.
    pub(super) fn autoscalers(&self, workload: &WorkloadRef, leaf: &Build, output: &Output) -> Vec<Value> {
        let rendered = output.objects.iter().filter(|object| scales(object, workload)).cloned().collect::<Vec<_>>();
        let Build::Manifests(manifests) = leaf else { return rendered };
        let plain_file = manifests.entries.first().filter(|file| !is_kustomization(file));
        let Some(directory) = plain_file.filter(|_| rendered.is_empty()).map(|file| folder(file)) else {
            return rendered;
        };

        let files = &self.catalog.files;
        let neighbors = files.under(directory).filter(|file| folder(file) == directory);
        let neighbors = neighbors.filter(|file| files.text(file).is_some_and(|text| text.contains("scaleTargetRef")));
        neighbors.flat_map(|file| self.documents_of(file)).filter(|object| scales(object, workload)).collect()
    }
}

fn scales(object: &Value, workload: &WorkloadRef) -> bool {
    if !KINDS.contains(&json::string(&object["kind"])) {
        return false;
    }

    let target = &object["spec"]["scaleTargetRef"];
    target["name"] == workload.name
        && target["kind"].as_str().unwrap_or("Deployment") == workload.kind.name()
        && json::namespace(object).is_none_or(|namespace| namespace == workload.namespace)
}
