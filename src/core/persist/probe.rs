//! Verification that a policy is active or gone: a dry-run patch that changes the template and restores the old blocks.
//! The response shows the effect of admission; the revision annotation alone would not prove it.

use serde_json::{Value, json};

use super::block::ResourceBlocks;
use super::template::TemplateResources;

/// A JSON patch for a dry run.
#[derive(Clone, PartialEq, Debug)]
pub struct Probe(pub Value);

impl Probe {
    /// Writes `base` into the template and adds an annotation, so that the policy matches.
    pub fn new(template: &TemplateResources, base: &ResourceBlocks) -> Self {
        let mut patch = Vec::new();
        let path = "/spec/template/metadata/annotations";
        if template.annotated {
            patch.push(json!({"op": "add", "path": format!("{path}/kapr.dev~1probe"), "value": "dry-run"}));
        } else {
            patch.push(json!({"op": "add", "path": path, "value": {"kapr.dev/probe": "dry-run"}}));
        }
        for container in &template.containers {
            let Some(block) = base.get(&container.name) else { continue };
            let path = format!("/spec/template/spec/{}/{}", container.list, container.position);
            // The template may have changed since it was read.
            patch.push(json!({"op": "test", "path": format!("{path}/name"), "value": container.name}));
            patch.push(json!({"op": "add", "path": format!("{path}/resources"), "value": block}));
        }
        Self(Value::Array(patch))
    }
}
