//! Checks the flags and answers that name a source, and keeps their entries until they are committed.

use std::collections::BTreeSet;
use std::sync::{Arc, PoisonError};

use super::{Planner, Sources};
use crate::cli::environment::signals::Signals;
use crate::cli::session::Session;
use crate::core::model::workload::WorkloadRef;
use crate::error::CommandResult;
use crate::repository::committed::SourceQuery;
use crate::repository::config::RepositoryConfig;
use crate::repository::{Judgement, Naming, Placement, PlacementOptions, Repository, Verdict};
use crate::workflows::live_source::add_amounts_of_runs;
use crate::workflows::renderers::blocking;

impl Planner {
    /// A planner whose flags do not apply to these workloads.
    pub(crate) fn except_for(mut self, workloads: BTreeSet<WorkloadRef>) -> Self {
        self.options.naming.exempt = Arc::new(workloads);
        self
    }

    /// What the cluster says about the flags. `None` if the workload cannot be read, which its placement reports.
    pub(crate) async fn judge(
        &self,
        session: &Session,
        workload: &WorkloadRef,
        signals: &Signals,
    ) -> CommandResult<Option<Judgement>> {
        let queries = self.queries(session, workload, &self.options.naming, signals).await?;
        self.with_repository(signals, move |repository| {
            let judgements = queries.iter().map(|query| repository.judge(query));
            judgements.min_by_key(|judgement| matches!(judgement.verdict, Verdict::Elsewhere(_)))
        })
        .await
    }

    /// `.kapr.yaml` with the answers so far.
    pub(crate) fn config(&self) -> CommandResult<RepositoryConfig> {
        Ok(self.repository.lock().unwrap_or_else(PoisonError::into_inner).config()?)
    }

    /// `config` with the entries that name the source of these workloads.
    pub(crate) async fn declare(
        &self,
        session: &Session,
        mut config: RepositoryConfig,
        workloads: &[&WorkloadRef],
        flags: &Naming,
        signals: &Signals,
    ) -> CommandResult<RepositoryConfig> {
        let mut queries = Vec::new();
        for workload in workloads {
            queries.extend(self.queries(session, workload, flags, signals).await?);
        }

        let is_for_several = workloads.len() > 1;
        self.with_repository(signals, move |repository| {
            for query in &queries {
                repository.declare(&mut config, query, is_for_several);
            }
            config
        })
        .await
    }

    /// Discards the planned edits, and plans the later ones with `config`. Returns the edit that saves it, if any.
    pub(crate) fn set_config(&mut self, config: RepositoryConfig) -> CommandResult<Option<Placement>> {
        let mut repository = self.repository.lock().unwrap_or_else(PoisonError::into_inner);
        repository.reset();
        let placement = repository.set_config(&config)?;

        self.options.naming.unsaved = Some(Arc::new(config));
        Ok(placement)
    }

    /// That of the workload's custom resource, if it has one, and its own.
    async fn queries(
        &self,
        session: &Session,
        workload: &WorkloadRef,
        flags: &Naming,
        signals: &Signals,
    ) -> CommandResult<Vec<SourceQuery>> {
        let reading = Box::pin(async {
            let Ok(Sources { mut own, of_operator }) = self.sources(session, workload).await else { return Vec::new() };
            add_amounts_of_runs(session, workload, &mut own).await;
            of_operator.into_iter().chain([own]).collect()
        });

        let options = PlacementOptions { naming: flags.clone(), ..self.options.clone() };
        let queries = signals.interruptible("interrupted", reading).await?.into_iter().map(|live| SourceQuery {
            workload: live.operated.as_ref().map_or(workload, |operated| &operated.owner).clone(),
            live,
            options: options.clone(),
        });
        Ok(queries.collect())
    }

    async fn with_repository<T: Send + 'static>(
        &self,
        signals: &Signals,
        work: impl FnOnce(&Repository) -> T + Send + 'static,
    ) -> CommandResult<T> {
        let repository = self.repository.clone();
        blocking(&self.tools, signals, move || work(&repository.lock().unwrap_or_else(PoisonError::into_inner))).await
    }
}
