//! The dry-run patch that verifies whether a policy is active. It updates the template with the blocks that the policy
//! replaces, so the blocks in the response show its effect. The revision annotation alone would not prove that.

use serde_json::{Value, json};

use super::OPT_OUT;
use super::block::ResourceBlocks;
use super::template::TemplateResources;

/// A JSON patch for a dry run.
#[derive(Clone, PartialEq, Debug)]
pub struct Probe(pub Value);

impl Probe {
    /// Writes `blocks` into the template. Also adds an annotation, because the policy only matches a template change.
    pub fn new(template: &TemplateResources, blocks: &ResourceBlocks) -> Self {
        let mut patch = Vec::new();
        let path = "/spec/template/metadata/annotations";
        if template.has_annotations {
            patch.push(json!({"op": "add", "path": format!("{path}/kapr.dev~1probe"), "value": "dry-run"}));
        } else {
            patch.push(json!({"op": "add", "path": path, "value": {"kapr.dev/probe": "dry-run"}}));
        }
        for container in &template.containers {
            let Some(block) = blocks.get(&container.name) else { continue };
            let path = format!("/spec/template/spec/{}/{}", container.list, container.position);
            // The template may have changed since it was read.
            patch.push(json!({"op": "test", "path": format!("{path}/name"), "value": container.name}));
            patch.push(json!({"op": "add", "path": format!("{path}/resources"), "value": block}));
        }
        Self(Value::Array(patch))
    }

    /// Writes all blocks of `template` into `workload`, and opts out of kapr's policies. The response shows what the
    /// rest of admission does.
    pub(crate) fn without_own_policies(workload: &Value, template: &TemplateResources) -> Self {
        let blocks = template.containers.iter().map(|container| (container.name.clone(), container.block.clone()));
        let Self(mut patch) = Self::new(template, &blocks.collect());
        let opt_out = if workload["metadata"]["annotations"].is_object() {
            let path = format!("/metadata/annotations/{}", OPT_OUT.replace('/', "~1"));
            json!({"op": "add", "path": path, "value": "off"})
        } else {
            json!({"op": "add", "path": "/metadata/annotations", "value": {OPT_OUT: "off"}})
        };
        if let Some(operations) = patch.as_array_mut() {
            operations.push(opt_out);
        }
        Self(patch)
    }
}
