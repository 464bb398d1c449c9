//! Writes values at a location, with the editor that the file needs: a template cannot be parsed as it is.

use std::collections::BTreeMap;

use serde_json::Value;

use super::helmfile::set_in_template;
use super::locations::EditLocation;
use super::patches::AddedContainer;
use super::target::Target;
use super::verify::Verifier;
use crate::core::model::resources::Resources;
use crate::manifest::path::{self, Content, Shape};
use crate::manifest::{chart_template, gotmpl};
use crate::repository::discovery::pipeline::narrow;
use crate::repository::error::PlacementError;
use crate::repository::files::{Edits, Snapshot, is_gotmpl};
use crate::repository::json::{self, JsonPath};
use crate::repository::render::build::Build;

/// What a container gets at one location.
pub(super) struct Write<'a> {
    pub location: &'a EditLocation,
    pub container: &'a str,
    /// What the container has before.
    pub current: Resources,
    pub values: Resources,
    /// The other entries of its resources that must be spelled out, by their path in the block.
    pub kept: BTreeMap<JsonPath, Value>,
}

impl Write<'_> {
    /// The `earlier` edits, and this one.
    pub(super) fn after(&self, verifier: &Verifier<'_>, earlier: &Edits) -> Result<Edits, PlacementError> {
        let Self { location, container, current, values, kept } = self;
        let file = &location.file;
        let mut edits = earlier.clone();
        edits.extend(location.setup.clone());

        let snapshot = Snapshot { edits: &edits, ..verifier.scope.snapshot };
        let text = if let Some((workload, addition)) = verifier.scope.source.rendered.as_ref().zip(location.addition)
            && let Target::Block(block) = &verifier.targets[*container]
        {
            // A new patch follows the kustomization that lists it.
            let example = location.setup.keys().find(|other| *other != file).unwrap_or(file);
            let layout = verifier.scope.subject.catalog.layout_near(example);
            let text = snapshot.text(file).unwrap_or_default();
            let written = addition.write(
                &text,
                &location.path,
                AddedContainer { workload, container, block },
                current,
                values,
                layout,
            );
            written.map_err(|error| PlacementError::uneditable(error, file))?
        } else {
            set(verifier, snapshot, location, Content::Values(location.shape, values))?
        };
        edits.insert(file.clone(), text);

        for (path, value) in kept {
            let entry = EditLocation { path: [&location.path[..], path].concat(), ..(*location).clone() };
            let snapshot = Snapshot { edits: &edits, ..verifier.scope.snapshot };
            let text = set(verifier, snapshot, &entry, Content::Scalar(value))?;
            edits.insert(file.clone(), text);
        }
        Ok(edits)
    }
}

/// The text of the location's file with `content` set.
fn set(
    verifier: &Verifier<'_>,
    snapshot: Snapshot<'_>,
    location: &EditLocation,
    content: Content<'_>,
) -> Result<String, PlacementError> {
    let file = &location.file;
    let leaf = &verifier.scope.source.resolved.leaf;
    // A template action only leads to the state value behind it.
    if let Some(result) = leaf.helmfile().and_then(|id| set_in_template(snapshot, id, location, content)) {
        return result.map_err(|error| PlacementError::in_template(error, file));
    }

    let is_own_template = is_chart_template(verifier, file);
    let is_parent_template =
        !is_own_template && snapshot.files.is_chart_template(file) && matches!(leaf, Build::Helm(_));
    let editor = if is_own_template {
        chart_template::set
    } else if is_parent_template {
        gotmpl::set_literal
    } else if is_gotmpl(file) {
        gotmpl::set
    } else {
        path::set
    };

    let is_template =
        is_gotmpl(file) || is_parent_template || verifier.scope.subject.catalog.helmfiles.state_files.contains(file);
    let text = snapshot.text(file).unwrap_or_default();
    let error = match editor(&text, &location.path, content) {
        Ok(edited) => return Ok(edited),
        Err(error) if is_template => return Err(PlacementError::in_template(error, file)),
        Err(error) => PlacementError::uneditable(error, file),
    };

    if is_own_template {
        return Err(error);
    }
    let at_anchor = || is_rendered_whole(verifier).then(|| path::set_at_anchor(&text, &location.path, content))?;
    set_in_own_block(&text, location, content).or_else(at_anchor).ok_or(error)
}

fn set_in_own_block(text: &str, location: &EditLocation, content: Content<'_>) -> Option<String> {
    let mut block = location.path.clone();
    if matches!(content, Content::Values(Shape::Container, _)) {
        block.push(json::key("resources"));
    }
    path::set(&path::with_own_block(text, &block)?, &location.path, content).ok()
}

/// Whether a render shows all that an edit changes.
fn is_rendered_whole(verifier: &Verifier<'_>) -> bool {
    let scope = verifier.scope;
    let leaf = narrow(scope.subject.catalog, &scope.source.resolved.leaf, &scope.subject.definitions());
    scope.source.rendered.is_some() && verifier.render(scope.snapshot, &leaf).incomplete_reason.is_none()
}

/// Whether a file is a template of the workload's own chart.
pub(super) fn is_chart_template(Verifier { scope, .. }: &Verifier<'_>, file: &str) -> bool {
    matches!(scope.source.resolved.leaf, Build::Helm(_))
        && scope.snapshot.files.is_chart_template(file)
        && scope.subject.catalog.inputs(&scope.source.resolved.leaf).files.contains(file)
}
