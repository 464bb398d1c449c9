//! The edit of a custom resource: its candidate locations in manifests, and what else it changes.

use serde_json::Value;

use super::documents::SourceDocument;
use super::locations::{EditLocation, Preference, in_json_patch};
use super::patches::{self, Addition};
use super::risks::Risks;
use super::verify::Verifier;
use crate::core::model::resources::ResourceKey;
use crate::manifest::inject::InjectedChange;
use crate::manifest::path::{Segment, Shape};
use crate::repository::discovery::catalog::may_become;
use crate::repository::doubt::Doubt;
use crate::repository::error::{PlacementError, SharedAmounts, SharedBlock};
use crate::repository::identify::Scope;
use crate::repository::json;
use crate::repository::operated::{needs_item, translate};
use crate::repository::render::build::Build;

pub(super) fn locations(
    scope: Scope<'_>,
    build: &Build,
    documents: &[SourceDocument],
    rendered: &Value,
    container: &str,
) -> Vec<EditLocation> {
    let Ok(Some(block)) = scope.subject.resources_path(rendered, container) else { return Vec::new() };
    let mut locations = Vec::new();
    for document in documents {
        locations.extend(in_json_patch(document, &block, Shape::Resources));

        let value = &document.value;
        if value["kind"] != rendered["kind"] || !may_become(json::name(value), json::name(rendered)) {
            continue;
        }
        let Some(path) = translate(&block, rendered, value, container) else { continue };
        locations.push(if needs_item(value, &path) {
            let location = document.location(&path[..path.len() - 2], Shape::Container, Preference::Nearby);
            EditLocation { addition: Some(Addition::Item), ..location }
        } else if json::get(value, &path).is_null() {
            document.location(&path, Shape::Resources, Preference::Nearby)
        } else {
            document.location(&path, Shape::Resources, Preference::Existing)
        });
    }

    // Kustomize does not know how to merge the lists of a custom resource, and would replace them.
    if block.iter().any(|segment| matches!(segment, Segment::Index(_))) {
        locations.extend(patches::new_operations(scope, build, documents, rendered));
    } else {
        locations.extend(patches::for_values(scope, build, documents, rendered, &block, Shape::Resources));
    }
    locations
}

impl Risks {
    /// No render shows which other containers an operator gives the same block.
    pub(super) fn check_operated(
        &mut self,
        &Verifier { scope, options, .. }: &Verifier<'_>,
        changes: &[InjectedChange],
    ) -> Result<(), PlacementError> {
        let Some(operated) = &scope.subject.live.operated else { return Ok(()) };
        let live = &scope.subject.live.workload;
        if !live["spec"].is_object() {
            self.doubts.add(Doubt::UnreadableOwner { owner: operated.owner.to_string() });
        }
        if options.only_reads {
            return Ok(());
        }

        for InjectedChange { container, .. } in changes {
            let all = operated.sharers(live, scope.source.rendered.as_ref().unwrap_or(&Value::Null), container);
            let sharers = &all - &options.sharers;
            if let Some(first) = sharers.first()
                && !options.allow_shared
            {
                let field = format!("the resources of {first}");
                let whole_block = SharedAmounts { keys: ResourceKey::ALL.into(), ..SharedAmounts::default() };
                let sharers = sharers.into_iter().map(|sharer| (sharer, whole_block.clone())).collect();
                let shared = Some(SharedBlock { container: container.clone(), sharers });
                return Err(PlacementError::SideEffect { file: scope.source.pipeline.label(), field, shared });
            }
            self.shared_with.extend(sharers.iter().map(ToString::to_string));
        }
        Ok(())
    }
}
