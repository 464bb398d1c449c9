//! The dry-run patch that verifies whether a policy is active. It updates the template with the blocks that the policy
//! replaces, so the blocks in the response show its effect. The revision annotation alone would not prove that.

use serde_json::{Value, json};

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
}
