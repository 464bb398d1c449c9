//! What kapr cannot see of a source, and whether that puts an edit in doubt.

use super::search::Placement;
use crate::core::model::resources::ContainerResources;
use crate::repository::discovery::lookup::Lookup;
use crate::repository::doubt::Doubt;
use crate::repository::files::Edits;
use crate::repository::identify::Source;
use crate::repository::identify::installed::had_live_resources;
use crate::repository::json;
use crate::repository::render::build::Build;

const MAY_OVERRIDE: &str = "whether it overrides the edit was not checked";

impl Placement {
    pub(super) fn with_unread_inputs(mut self, lookup: &Lookup<'_>, source: &Source) -> Self {
        let mut unread = inputs(lookup, &source.resolved.leaf, &self.files);
        if let Some(doubt) = doubt(lookup, source, &unread, &self.current).filter(|_| !self.changes.is_empty()) {
            self.doubts.add(doubt);
        }

        unread.extend(source.note.clone());
        Self { unread, ..self }
    }
}

/// A note on each input that kapr cannot read.
pub(super) fn inputs(lookup: &Lookup<'_>, leaf: &Build, edited: &Edits) -> Vec<String> {
    let mut unread = Vec::from_iter(leaf.unread_reason().map(|reason| format!("{reason}; {MAY_OVERRIDE}")));
    for file in lookup.source.naming.untracked_files(lookup.snapshot.files, leaf) {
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
    lookup: &Lookup<'_>,
    source: &Source,
    unread: &[String],
    current: &ContainerResources,
) -> Option<Doubt> {
    let has_live_values = current.iter().all(|(name, values)| {
        json::container_resources(lookup.subject.live.with_pods(), name).is_none_or(|live| live == *values)
    });
    let note =
        unread.first().filter(|_| !has_live_values && !had_live_resources(lookup.subject, source, lookup.desired))?;
    Some(Doubt::UnreadInput { note: note.clone() })
}
