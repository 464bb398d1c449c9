//! What kapr cannot see of a source, and whether that puts an edit in doubt.

use super::search::Placement;
use crate::core::model::resources::ContainerResources;
use crate::repository::doubt::Doubt;
use crate::repository::files::Edits;
use crate::repository::identify::Scope;
use crate::repository::identify::installed::had_live_resources;
use crate::repository::json;

const MAY_OVERRIDE: &str = "whether it overrides the edit was not checked";

impl Placement {
    pub(super) fn with_unread_inputs(mut self, scope: Scope<'_>, desired: &ContainerResources) -> Self {
        let mut unread = inputs(scope, &self.files);
        if let Some(doubt) = doubt(scope, desired, &unread, &self.current).filter(|_| !self.changes.is_empty()) {
            self.doubts.add(doubt);
        }

        unread.extend(scope.source.note.clone());
        Self { unread, ..self }
    }
}

/// A note on each input that kapr cannot read.
pub(super) fn inputs(scope: Scope<'_>, edited: &Edits) -> Vec<String> {
    let leaf = &scope.source.resolved.leaf;
    let mut unread = Vec::from_iter(leaf.unread_reason().map(|reason| format!("{reason}; {MAY_OVERRIDE}")));
    for file in scope.source.naming.untracked_files(scope.snapshot.files, leaf) {
        let effect = if edited.contains_key(file) {
            "kapr creates it, and the deploy must read it".to_owned()
        } else {
            format!("kapr reads no values from it; {MAY_OVERRIDE}")
        };
        unread.push(format!("the declared file {file} is not in git: {effect}"));
    }
    unread
}

/// Such an input only gets a note if the source renders the live resources without it.
pub(super) fn doubt(
    scope: Scope<'_>,
    desired: &ContainerResources,
    unread: &[String],
    current: &ContainerResources,
) -> Option<Doubt> {
    let Scope { subject, source, .. } = scope;
    let has_live_values = current.iter().all(|(name, values)| {
        json::container_resources(subject.live.with_pods(), name).is_none_or(|live| live == *values)
    });
    let note = unread.first().filter(|_| !has_live_values && !had_live_resources(subject, source, desired))?;
    Some(Doubt::UnreadInput { note: note.clone() })
}
