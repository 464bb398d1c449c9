//! The workloads in other namespaces that a manifest without a namespace renders too.

use super::{Reader, ReaderKind};
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::WorkloadRef;
use crate::repository::error::PlacementError;
use crate::repository::identify::{Scope, Sought, identify};
use crate::repository::images::have_same_repositories;
use crate::repository::json::items;
use crate::repository::live::LiveSource;
use crate::repository::{Naming, Repository};

impl Repository {
    /// Tells `live` which builds may deploy a workload of the same name. One with an owner has a source of its own.
    pub(crate) fn add_namesake(&self, live: &mut LiveSource, namesake: &WorkloadRef, theirs: &LiveSource) {
        let is_controlled = !items(&theirs.workload["metadata"]["ownerReferences"]).is_empty();
        let has_owner = is_controlled || theirs.owner().is_some() || theirs.release_name().is_some();
        if has_owner || !have_same_repositories(&live.workload, &theirs.workload) {
            return;
        }

        let subject = self.subject(namesake, theirs);
        let sought = Sought { subject, desired: &ContainerResources::new(), accepts_twins: false };
        let builds = match identify(sought, self.snapshot(), &Naming::default()) {
            Ok(source) => vec![source.resolved.leaf],
            Err(PlacementError::UnknownSource(question)) => question.unrefuted().map(|one| one.root.clone()).collect(),
            Err(_) => Vec::new(),
        };
        live.namesakes.extend(builds.into_iter().map(|build| (namesake.namespace.clone(), build)));
    }
}

pub(super) fn deployments<'a>(scope @ Scope { subject, .. }: Scope<'a>, file: &str) -> Vec<Reader<'a>> {
    let reading = subject.live.namesakes.iter().filter(|(_, build)| subject.catalog.inputs(build).files.contains(file));
    let readers = reading.map(|(namespace, build)| {
        let name = format!("{} in namespace {namespace}", subject.workload);
        Reader::observed(scope, name, Some(namespace), ReaderKind::Unowned(build.clone()))
    });
    readers.collect()
}
