//! The parts of a pod template that persistence uses: complete resource blocks and kapr's annotations.

use serde_json::Value;

use super::block::{ResourceBlock, ResourceBlocks};
use super::{OPT_OUT, OVERRIDDEN, REVISION};
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::managed_by::Deployer;
use crate::core::model::workload::operator_owner::OperatorOwner;

/// The annotation in which `kubectl apply` stores the manifest.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// A container of the template.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ContainerBlock {
    pub name: String,
    /// `containers` or `initContainers`.
    pub list: &'static str,
    /// The index in that list.
    pub position: usize,
    pub block: ResourceBlock,
}

/// A workload's pod template, live or from a dry-run response, with the workload metadata that affects persistence.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TemplateResources {
    /// The workload's UID.
    pub uid: String,
    pub containers: Vec<ContainerBlock>,
    /// The value of the revision annotation.
    pub revision: Option<String>,
    /// The number of the last policy whose values someone has changed with kubectl, or 0. A new policy takes the next one.
    pub override_mark: u32,
    /// Whether the template has an annotations map, which a JSON patch needs to know.
    pub has_annotations: bool,
    /// Whether the workload is annotated `kapr.dev/persist=off`.
    pub opted_out: bool,
    /// The blocks of the last applied manifest; `None` if `kubectl apply` was never used.
    pub manifest: Option<ResourceBlocks>,
    /// The tool that manages the manifest, and its object for the workload.
    pub deployer: Option<Deployer>,
    /// The operator resource that owns the workload.
    pub owner: Option<OperatorOwner>,
}

impl TemplateResources {
    /// Parses an `apps/v1` workload object.
    pub fn of(workload: &Value) -> Option<Self> {
        let meta = &workload["metadata"];
        let template = &workload["spec"]["template"];
        let annotation = |object: &Value, key: &str| object["annotations"][key].as_str().map(str::to_owned);
        let manifest = annotation(meta, LAST_APPLIED).and_then(|text| serde_json::from_str::<Value>(&text).ok());
        let blocks_of = |manifest: &Value| {
            let parsed = containers(&manifest["spec"]["template"]["spec"])?;
            Some(parsed.into_iter().map(|container| (container.name, container.block)).collect())
        };
        Some(Self {
            uid: meta["uid"].as_str()?.to_owned(),
            containers: containers(&template["spec"])?,
            revision: annotation(&template["metadata"], REVISION),
            override_mark: annotation(&template["metadata"], OVERRIDDEN)
                .and_then(|mark| mark.parse().ok())
                .unwrap_or(0),
            has_annotations: template["metadata"]["annotations"].is_object(),
            opted_out: annotation(meta, OPT_OUT).as_deref() == Some("off"),
            manifest: manifest.as_ref().and_then(blocks_of),
            deployer: Deployer::of(meta),
            owner: OperatorOwner::of(meta),
        })
    }

    pub fn get(&self, name: &str) -> Option<&ResourceBlock> {
        self.containers.iter().find(|container| container.name == name).map(|container| &container.block)
    }

    /// The cpu and memory values of each container.
    pub(crate) fn values(&self) -> ContainerResources {
        self.containers.iter().map(|container| (container.name.clone(), container.block.values())).collect()
    }

    /// Whether each named container has its values, in any form.
    pub fn has_values(&self, values: &ContainerResources) -> bool {
        values.iter().all(|(name, values)| self.get(name).is_some_and(|block| block.has_values(values)))
    }

    /// Whether each named container has exactly its block.
    pub(crate) fn has_blocks(&self, blocks: &ResourceBlocks) -> bool {
        blocks.iter().all(|(name, block)| self.get(name) == Some(block))
    }

    /// Whether each named container has its block, in any form of its quantities.
    pub(crate) fn has_equivalent_blocks(&self, blocks: &ResourceBlocks) -> bool {
        blocks.iter().all(|(name, block)| self.get(name).is_some_and(|current| current.is_equivalent(block)))
    }

    /// Whether each named container gives a pod the same resources as its block.
    pub(crate) fn gives_blocks(&self, blocks: &ResourceBlocks) -> bool {
        blocks.iter().all(|(name, block)| {
            self.get(name)
                .is_some_and(|current| current.with_implied_requests().is_equivalent(&block.with_implied_requests()))
        })
    }

    /// Whether the manifest has the cpu and memory values of these blocks, so that no policy is needed. `None` if the
    /// manifest is unknown.
    pub(crate) fn manifest_has(&self, blocks: &ResourceBlocks) -> Option<bool> {
        let manifest = self.manifest.as_ref()?;
        let on_pod = |block: &ResourceBlock| block.values().with_implied_requests();
        Some(blocks.iter().all(|(name, block)| manifest.get(name).map(on_pod) == Some(on_pod(block))))
    }

    /// The template with these values applied.
    #[must_use]
    pub fn with_values(&self, values: &ContainerResources) -> Self {
        let mut out = self.clone();
        for container in &mut out.containers {
            if let Some(values) = values.get(&container.name) {
                container.block = container.block.with_values(values);
            }
        }
        out
    }
}

/// `None` if a resource block is malformed.
fn containers(spec: &Value) -> Option<Vec<ContainerBlock>> {
    let mut out = Vec::new();
    for list in ["containers", "initContainers"] {
        for (position, container) in spec[list].as_array().into_iter().flatten().enumerate() {
            let resources = container.get("resources").filter(|resources| !resources.is_null());
            let block = resources.map(|resources| serde_json::from_value(resources.clone())).transpose().ok()?;
            let name = container["name"].as_str()?.to_owned();
            out.push(ContainerBlock { name, list, position, block: block.unwrap_or_default() });
        }
    }
    Some(out)
}
