//! Verification that a policy is active or gone: a dry-run patch that changes the template and restores the old blocks.
//! The response shows the effect of admission; the revision annotation alone would not prove it.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::block::ResourceBlock;
use super::template::TemplateResources;

/// A JSON patch for a dry run.
#[derive(Clone, PartialEq, Debug)]
pub struct Probe(pub Value);

impl Probe {
    /// Writes `base` into the template and adds an annotation, so that the policy matches.
    pub fn new(template: &TemplateResources, base: &BTreeMap<String, ResourceBlock>) -> Self {
        let mut patch = Vec::new();
        let path = "/spec/template/metadata/annotations";
        if template.annotated {
            patch.push(json!({"op": "add", "path": format!("{path}/kapr.dev~1probe"), "value": "dry-run"}));
        } else {
            patch.push(json!({"op": "add", "path": path, "value": {"kapr.dev/probe": "dry-run"}}));
        }
        for container in &template.containers {
            let Some(block) = base.get(&container.name) else { continue };
            let list = if container.init { "initContainers" } else { "containers" };
            let path = format!("/spec/template/spec/{list}/{}", container.position);
            // The template may have changed since it was read.
            patch.push(json!({"op": "test", "path": format!("{path}/name"), "value": container.name}));
            patch.push(json!({"op": "add", "path": format!("{path}/resources"), "value": block}));
        }
        Self(Value::Array(patch))
    }
}

/// Whether this revision's policy mutated the probe.
pub(crate) fn has_desired_blocks(
    response: &TemplateResources,
    want: &BTreeMap<String, ResourceBlock>,
    revision: &str,
) -> bool {
    response.revision.as_deref() == Some(revision) && response.has_blocks(want)
}

/// Whether no kapr policy mutated the probe. Containers no longer in the template are ignored.
pub(crate) fn has_base_blocks(response: &TemplateResources, base: &BTreeMap<String, ResourceBlock>) -> bool {
    base.iter().all(|(name, block)| response.get(name).is_none_or(|current| current == block))
}
