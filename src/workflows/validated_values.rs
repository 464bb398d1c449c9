//! The values that stand, for `commit`, `export`, `inject` and `persist policy`: reads the workload and its pods, and
//! adapts the values to a manifest.

use std::collections::BTreeMap;

use crate::cli::session::{Session, read_concurrently};
use crate::cli::ui::streams::{say, write_stderr};
use crate::clock::Clock as _;
use crate::cluster::ClusterError;
use crate::core::model::pod::PodView;
use crate::core::model::recommendation::Recommendation;
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::{WorkloadRef, WorkloadView};
use crate::core::preflight::hazards::{Seen, Wanted, Write, WritePath, warnings};
use crate::core::preflight::recommender;
use crate::core::record::current::current_values;
use crate::core::record::evidence::recheck::{self, UnhealthyPod};
use crate::core::record::journal::{Record, RunSummary};
use crate::core::record::persist::drop_injected;
use crate::core::record::standing::{Standing, WorkloadFacts};
use crate::core::rollout::undo::Undo;
use crate::engine::hazards::Subject;
use crate::engine::next_step::check_eviction;
use crate::error::{CommandError, CommandResult, ErrorKind};
use crate::render::term::diagnostic::Diagnostic;
use crate::workflows::fitting::injected;

/// A workload with its record, as it is now.
pub(crate) struct WorkloadState {
    pub reference: WorkloadRef,
    pub record: Record,
    /// `None` if it was deleted.
    pub workload: Option<WorkloadView>,
    /// Its own pods; none if they cannot be read.
    pub pods: Vec<PodView>,
    pub pods_error: Option<ClusterError>,
    pub standing: Standing,
    /// `None` if it was deleted.
    pub undo: Option<Undo>,
    /// The pods that have crashed at the validated values.
    pub unhealthy: Vec<UnhealthyPod>,
}

impl WorkloadState {
    /// Naming a workload takes up its reverted values again.
    pub(crate) async fn read(
        session: &Session,
        reference: &WorkloadRef,
        record: Record,
        is_named: bool,
    ) -> CommandResult<Self> {
        let (workload, mut pods, mut pods_error) = (session.find_workload(reference).await?, Vec::new(), None);
        if let Some(workload) = &workload {
            match session.cluster.cached_pods(workload).await {
                Ok(listed) => pods.extend(listed.into_iter().filter(|pod| workload.owns(pod))),
                Err(error) => pods_error = Some(error),
            }
        }
        let facts = workload.as_ref().map(|live| WorkloadFacts::of(live, &pods, &record));
        let mut undo = facts.as_ref().map(|facts| Undo::of(facts, session.clock.now()));
        let standing = facts.map_or_else(|| Standing::of_record_alone(&record), WorkloadFacts::into_standing);
        if let Some((live, undo)) = workload.as_ref().zip(undo.as_mut()) {
            check_eviction(&session.cluster, live, &standing, undo).await;
        }

        let standing = if is_named { standing.revived(&record) } else { standing };
        let unhealthy = recheck::since_validation(&record, pods.iter(), session.clock.now());
        Ok(Self { reference: reference.clone(), record, workload, pods, pods_error, standing, undo, unhealthy })
    }

    pub(crate) async fn read_all(
        session: &Session,
        records: BTreeMap<WorkloadRef, Record>,
    ) -> CommandResult<Vec<Self>> {
        session.start_pod_informers(records.keys());
        read_concurrently(
            records
                .into_iter()
                .map(|(reference, record)| async move { Self::read(session, &reference, record, false).await }),
        )
        .await
    }

    /// See [`current_values`]. Empty if it was deleted.
    pub(crate) fn current_values(&self) -> ContainerResources {
        self.workload.as_ref().map_or_default(|live| current_values(live, &self.pods, &self.record))
    }

    /// Whether `commit` is a step of its undo.
    pub(crate) fn is_undoing(&self) -> bool {
        self.standing.is_undoing || self.undo.as_ref().is_some_and(Undo::may_be_in_git)
    }

    /// A workload that need not exist or have a record.
    pub(crate) async fn find(session: &Session, reference: &WorkloadRef) -> CommandResult<Self> {
        let record = match session.find_workload(reference).await? {
            Some(workload) => session.record(&workload).await?,
            None => Record::default(),
        };
        Self::read(session, reference, record, false).await
    }

    /// The values that stand, and the last run that has a part in them. Names the containers that are left out.
    pub(crate) fn recommendation(&self) -> CommandResult<(Recommendation, RunSummary)> {
        let restored = self.standing.restored.as_ref().map(|restored| &restored.run);
        let run =
            self.standing.validated.keys().next_back().or(restored).and_then(|number| self.record.summary_of(*number));
        let run = run.ok_or_else(|| self.standing.refusal(&self.reference))?;
        self.warn(self.standing.notes());
        Ok((recommendation_of(&self.reference, self.standing.values())?, run))
    }

    /// Like [`drop_injected_sidecars`], with the workload and the pods that have been read.
    pub(crate) fn drop_injected(&self, values: &mut ContainerResources) -> CommandResult<()> {
        let Some(live) = &self.workload else { return Ok(()) };
        let injected = recommender::injected(&live.template, self.pods.iter());
        if let Some(note) = drop_injected(&live.reference, values, &injected)? {
            write_stderr(&format!("{note}\n"));
        }
        Ok(())
    }

    pub(crate) fn warn(&self, warnings: impl IntoIterator<Item = String>) {
        say(warnings.into_iter().map(|warning| Diagnostic::warning(warning).about([self.reference.to_string()])));
    }

    /// The health recheck and the hazards, for commands that only print the values. `source` has what they replace in a
    /// manifest, if that is known.
    pub(crate) async fn warn_before_output(
        &self,
        session: &Session,
        values: &ContainerResources,
        source: &ContainerResources,
    ) {
        self.warn(recheck::describe(&self.unhealthy));
        self.warn(self.hazard_warnings(session, values, source, Wanted::ALL, &self.unhealthy).await);
    }

    /// For values that replace those of `source`, and later those of the template. `rechecked` are named anyway.
    pub(crate) async fn hazard_warnings(
        &self,
        session: &Session,
        values: &ContainerResources,
        source: &ContainerResources,
        wanted: Wanted,
        rechecked: &[UnhealthyPod],
    ) -> Vec<String> {
        let Some(workload) = &self.workload else { return Vec::new() };
        let mut values = values.clone();
        values.retain(|name, _| workload.template.contains_key(name));
        let mut replaced = workload.template.clone();
        replaced.extend(source.clone());
        let write = Write::new(&values, [], &[replaced, workload.template.clone()]);

        let seen = Some(Seen::by_runs(&self.record.summaries(session.clock.now()), source, workload));
        let subject = Subject { seen, rechecked, ..Subject::new(workload, &self.pods, &self.record) };
        warnings(&session.preflight().hazard_reader().find(&subject, &write, wanted).await, WritePath::Output)
    }
}

/// The values come from valid recommendations, so an error is unexpected.
pub(crate) fn recommendation_of(workload: &WorkloadRef, values: ContainerResources) -> CommandResult<Recommendation> {
    Recommendation::new(workload.clone(), values).map_err(|error| CommandError::new(ErrorKind::Unexpected, error))
}

/// Drops injected sidecars, which are not in the workload's manifest.
pub(crate) async fn drop_injected_sidecars(
    session: &Session,
    recommendation: &mut Recommendation,
) -> CommandResult<()> {
    let Some(view) = session.find_workload(&recommendation.workload).await? else { return Ok(()) };
    let mut values = recommendation.containers().clone();
    if values.keys().all(|name| view.template.contains_key(name)) {
        return Ok(());
    }
    if let Some(note) = drop_injected(&view.reference, &mut values, &injected(session, &view).await?)? {
        write_stderr(&format!("{note}\n"));
        *recommendation = recommendation_of(&view.reference, values)?;
    }
    Ok(())
}
