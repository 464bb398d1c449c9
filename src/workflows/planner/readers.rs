//! Finds in the cluster who else may read an edited file: other Helm releases, and namesakes in other namespaces.

use std::collections::BTreeMap;
use std::sync::PoisonError;

use super::Planner;
use crate::cli::environment::signals::Signals;
use crate::cli::session::Session;
use crate::cluster::gitops;
use crate::cluster::resources::{namespaces, workloads};
use crate::core::model::workload::{WorkloadKind, WorkloadRef};
use crate::error::CommandResult;
use crate::repository::Placement;
use crate::repository::live::{LiveSource, OtherRelease};
use crate::workflows::live_source::add_amounts_of_runs;
use crate::workflows::renderers::blocking;

/// Each list is read once for all workloads of a command.
#[derive(Default)]
pub(super) struct Listed {
    /// By the namespace for which they were listed.
    releases: BTreeMap<String, gitops::InstalledReleases>,
    /// By their kind and name.
    workloads: BTreeMap<WorkloadKind, BTreeMap<String, Vec<WorkloadRef>>>,
}

impl Planner {
    /// Adds the possible readers of the placement to `live`, and returns whether there are new ones. Those in a namespace
    /// that is being deleted will never be deployed again.
    pub(super) async fn add_readers(
        &self,
        session: &Session,
        workload: &WorkloadRef,
        live: &mut LiveSource,
        placement: &Placement,
        signals: &Signals,
    ) -> CommandResult<bool> {
        let known = live.other_releases.len() + live.namesakes.len();
        if !placement.helm_inputs.is_empty() {
            self.add_releases(session, workload, live, placement).await;
        }

        let has_edit = !placement.files.is_empty() && placement.custom_resource.is_none();
        if has_edit && placement.lacks_namespace && live.namesakes.is_empty() {
            self.add_namesakes(session, workload, live, signals).await?;
        }
        Ok(live.other_releases.len() + live.namesakes.len() > known)
    }

    async fn add_releases(
        &self,
        session: &Session,
        workload: &WorkloadRef,
        live: &mut LiveSource,
        placement: &Placement,
    ) {
        let connection = &session.connection;
        let installed = &mut self.listed.lock().await.releases;
        if !installed.contains_key(&workload.namespace) {
            let listed = gitops::release_values(connection, &workload.namespace, installed.values().next()).await;
            installed.insert(workload.namespace.clone(), listed);
        }

        let possible = {
            let repository = self.repository.lock().unwrap_or_else(PoisonError::into_inner);
            repository.possible_readers(workload, live, placement, &installed[&workload.namespace].releases)
        };
        for values in possible {
            let mut known = live.other_releases.iter().map(|other| &other.values);
            let is_known = known.any(|other| other.name == values.name && other.namespace == values.namespace);
            if is_known || namespaces::is_terminating(&connection.read, &values.namespace).await {
                continue;
            }
            let release = gitops::helm_release(connection, &values.namespace, &values.name).await.unwrap_or_default();
            live.other_releases.push(OtherRelease { values: values.clone(), release });
        }
    }

    async fn add_namesakes(
        &self,
        session: &Session,
        workload: &WorkloadRef,
        live: &mut LiveSource,
        signals: &Signals,
    ) -> CommandResult<()> {
        for namesake in self.namesakes(session, workload).await? {
            if namespaces::is_terminating(&session.connection.read, &namesake.namespace).await {
                continue;
            }
            let mut theirs = match self.live_source(session, &namesake).await {
                Err(error) if error.is_forbidden() => continue,
                read => read?,
            };
            add_amounts_of_runs(session, &namesake, &mut theirs).await;

            let repository = self.repository.clone();
            let mut own = live.clone();
            let work = move || {
                repository.lock().unwrap_or_else(PoisonError::into_inner).add_namesake(&mut own, &namesake, &theirs);
                own
            };
            *live = blocking(&self.tools, signals, work).await?;
        }
        Ok(())
    }

    /// Empty for a user who may not list the whole cluster.
    async fn namesakes(&self, session: &Session, workload: &WorkloadRef) -> CommandResult<Vec<WorkloadRef>> {
        let by_kind = &mut self.listed.lock().await.workloads;
        if !by_kind.contains_key(&workload.kind) {
            let all = workloads::list_visible(&session.connection.read, workload.kind).await?;

            let by_name = by_kind.entry(workload.kind).or_default();
            for one in all {
                by_name.entry(one.name.clone()).or_default().push(one);
            }
        }

        let named = by_kind[&workload.kind].get(&workload.name).into_iter().flatten();
        Ok(named.filter(|other| *other != workload).cloned().collect())
    }
}
