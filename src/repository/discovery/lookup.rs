//! One live workload with the state of a search.

use std::sync::Arc;

use super::subject::Subject;
use crate::core::model::resources::ContainerResources;
use crate::repository::PlacementOptions;
use crate::repository::edit::forecast::EditForecast;
use crate::repository::files::Snapshot;
use crate::repository::identify::Source;
use crate::repository::render::Output;
use crate::repository::render::build::Build;

/// One workload to find in the repository.
#[derive(Clone, Copy)]
pub(crate) struct Lookup<'a> {
    pub subject: Subject<'a>,
    pub snapshot: Snapshot<'a>,
    pub desired: &'a ContainerResources,
    pub source: &'a Source,
    pub options: &'a PlacementOptions,
    /// Only set while rendering ahead, whose placements are discarded.
    pub forecast: Option<&'a EditForecast>,
}

impl Lookup<'_> {
    /// Renders a build that may have the workload.
    pub(crate) fn render(&self, snapshot: Snapshot<'_>, build: &Build) -> Arc<Output> {
        let predicted = self.forecast.and_then(|forecast| forecast.predict(self.subject, snapshot, build));
        predicted.unwrap_or_else(|| self.subject.render(snapshot, build))
    }
}
