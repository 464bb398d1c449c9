//! What a deploy of the merge would do to one workload.
//!
//! | its manifest in the merge | what counts against the deploy |
//! |---|---|
//! | differs from that of the deployed branch, or the workload is selected | every finding |
//! | is the same, but may be pushed and not deployed yet | a rejected value, a hazard, and the loss of an increase that only the pods have |
//! | is the same, and of another Helm release than those that are deployed | nothing |
//! | cannot be rendered | only the values of `commit -f` |
//!
//! If the manifest is the same, a hotfix in the template is only `exposed`: the deploy need not apply it again.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::deployed::Deployed;
use super::reach::DeployReach;
use super::reader::file_sets::FileSet;
use super::reader::releases::DeployedReleases;
use super::{BranchReader, Identity, MAX_NAMES, Reading};
use crate::cli::session::{Session, read_concurrently};
use crate::core::base::name_list::name_list;
use crate::core::model::resources::ContainerResources;
use crate::core::model::suggestion::{command, hint};
use crate::core::model::workload::managed_by::ManagedBy;
use crate::core::model::workload::{WorkloadRef, WorkloadView};
use crate::core::preflight::branch::comparison::{Findings, Lowering, Running};
use crate::error::{CommandError, CommandResult, ErrorKind};
use crate::workflows::live_source::read_sources_ahead;
use crate::workflows::validated_values::WorkloadState;

/// A workload as it is before the deploy.
pub(crate) struct Watched {
    pub state: WorkloadState,
    pub live: WorkloadView,
    pub running: Running,
    /// `None` if nothing was rendered for it.
    pub forecast: Option<DeployForecast>,
    /// Set if the deploy may give it other values than its template has, whether or not the checkout changes it.
    pub arrival: Option<Arrival>,
    /// Why its source could not be rendered.
    pub problem: Option<String>,
    pub source: Source,
    /// The increases that it loses if the command applies the checkout's manifest, which the command need not do.
    pub exposed: Vec<Lowering>,
    /// Unset for another Helm release than those that are deployed. It is rendered only if its template changes.
    pub is_in_reach: bool,
}

/// What the merge renders for a workload.
pub(crate) struct Arrival {
    pub values: ContainerResources,
    /// `null` for a chart that is not rendered.
    pub object: Value,
}

/// What the repository has for a workload.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    Absent,
    /// A manifest has its name, and nothing else ties the two together.
    OfNamesake,
    /// The merge leaves its manifest alone, and it is not selected.
    Unconcerned,
    Concerned,
}

#[expect(clippy::struct_excessive_bools, reason = "independent facts about the checkout")]
pub(crate) struct DeployForecast {
    pub template: ContainerResources,
    /// The values of the deployed branch.
    pub deployed: ContainerResources,
    /// The checkout changes its template, in any field.
    pub changes_template: bool,
    /// It changes more than requests and limits, so no hold keeps the pods.
    pub changes_other_fields: bool,
    /// It is not on the deployed branch yet, and a review may follow.
    pub is_on_branch: bool,
    /// Each commit that changes its files is an undo.
    pub is_undo: bool,
    pub findings: Findings,
    /// Those of its source.
    pub files: FileSet,
    /// Those that the branch changes.
    pub changed_files: FileSet,
}

impl Watched {
    /// Reads the workloads that exist. One that cannot be read is named. `session` must be a snapshot.
    pub(crate) async fn read_all(session: &Session, workloads: &BTreeSet<WorkloadRef>) -> CommandResult<Vec<Self>> {
        session.start_namespace_informers(workloads.iter());
        let reads = workloads.iter().map(async |workload| {
            let state = WorkloadState::find(session, workload).await;
            let state =
                state.and_then(|mut state| state.pods_error.take().map_or(Ok(state), |error| Err(error.into())));
            Ok(unless_stopped(session, &workload.label(true), state)?.and_then(Self::of))
        });
        Ok(read_concurrently(reads).await?.into_iter().flatten().collect())
    }

    fn of(state: WorkloadState) -> Option<Self> {
        let live = state.workload.clone()?;
        let running = Running::of(&live, &state.pods, &state.record, &state.standing);
        Some(Self {
            state,
            live,
            running,
            forecast: None,
            arrival: None,
            problem: None,
            source: Source::Absent,
            exposed: Vec::new(),
            is_in_reach: true,
        })
    }

    pub(crate) fn is_synced(&self) -> bool {
        self.live.managed_by.is_some_and(ManagedBy::syncs_git)
    }

    /// Why the deploy must not go ahead, whatever the flags of the command.
    pub(crate) fn refusal(&self, label: &str) -> Option<CommandError> {
        let forecast = self.forecast.as_ref()?;
        let error = harm(self, label, &forecast.findings, forecast.is_on_branch)?;
        if self.source != Source::Unconcerned {
            return Some(error);
        }

        // The workload may be another team's, so the hint changes nothing.
        let status = command("status", &self.live.reference);
        let remedy = hint!["that manifest has to be corrected on the deployed branch first; for its state: ", status];
        Some(CommandError { hints: vec![remedy], ..error })
    }
}

/// Names a failure, except for an interruption. What cannot be read is no reason to refuse a deploy.
pub(crate) fn unless_stopped<T>(
    session: &Session,
    subject: &str,
    result: CommandResult<T>,
) -> CommandResult<Option<T>> {
    match result {
        Err(error) if !matches!(error.kind, ErrorKind::Stopped(_)) => {
            session.warn(&[format!("not checked: {subject}: {:#}", error.error)]);
            Ok(None)
        }
        result => result.map(Some),
    }
}

impl BranchReader {
    /// Renders in turn, because sources share their renders.
    pub(super) async fn forecast_all(
        &self,
        session: &Session,
        all: &mut [Watched],
        reach: &DeployReach,
        releases: &DeployedReleases,
    ) -> CommandResult<()> {
        read_sources_ahead(session, all.iter().map(|watched| &watched.live.reference)).await;
        for watched in all {
            match Box::pin(self.forecast(watched, reach, releases)).await {
                Err(error) if !matches!(error.kind, ErrorKind::Stopped(_)) => {
                    watched.problem = Some(format!("{:#}", error.error));
                }
                result => result?,
            }
        }
        Ok(())
    }

    async fn forecast(
        &self,
        watched: &mut Watched,
        reach: &DeployReach,
        releases: &DeployedReleases,
    ) -> CommandResult<()> {
        let workload = &watched.live.reference;
        let mut reading = Box::pin(self.read_with_owners(workload)).await?.reading;
        // A check of the branch, such as of its merge base, may have failed while the manifest itself can be compared.
        if matches!(reading, Reading::Unreadable(_))
            && let Reading::Read(source) = Box::pin(self.read(workload, false)).await?
            && source.values.changes_template()
        {
            reading = Reading::Read(source);
        }
        let is_selected = reach.selects(workload);
        if !is_selected && !matches!(self.identify(workload, &reach.chosen).await?, Identity::Certain) {
            watched.source = Source::OfNamesake;
            return Ok(());
        }

        watched.source = match &reading {
            Reading::Absent => Source::Absent,
            Reading::Read(source) if !is_selected && !source.values.changes_deployed_template() => Source::Unconcerned,
            Reading::Untouched(_) if !is_selected => Source::Unconcerned,
            Reading::Read(_) | Reading::Untouched(_) | Reading::Removed(_) | Reading::Unreadable(_) => {
                Source::Concerned
            }
        };
        let source = match reading {
            Reading::Read(source) if source.values.changes_template() && watched.source == Source::Concerned => source,
            // Its owner syncs a tag or a commit.
            Reading::Read(source) if source.values.pinned.is_some() => return Ok(()),
            Reading::Untouched(deployed) if deployed.pinned.is_some() => return Ok(()),
            Reading::Removed(_) => return Ok(()),
            Reading::Untouched(_) if !self.is_in_reach(releases, workload).await? => {
                watched.is_in_reach = false;
                return Ok(());
            }
            // The deployed branch may have added its source.
            Reading::Absent | Reading::Read(_) | Reading::Untouched(_) => {
                return self.forecast_unchanged(watched, reach).await;
            }
            Reading::Unreadable(problem) => {
                watched.problem = Some(problem.message);
                return self.forecast_unchanged(watched, reach).await;
            }
        };

        let values = &source.values;
        let template = watched.running.applied(values.after_merge(), &values.deployed);
        watched.arrival = Some(Arrival { values: template.clone(), object: source.after.clone() });
        watched.forecast = Some(DeployForecast {
            findings: self.compare_deploy(workload, &watched.running, &values.deployed, &template).await?,
            changes_template: true,
            changes_other_fields: !values.other_changes.is_empty(),
            is_on_branch: !values.checkout.is_deployed_branch(),
            is_undo: source.is_undo,
            deployed: values.deployed.clone(),
            files: source.files.clone(),
            changed_files: self.shared(&(&*source.inputs & &source.deployed.changed)),
            template,
        });
        Ok(())
    }

    /// For a manifest that the checkout is not known to change.
    async fn forecast_unchanged(&self, watched: &mut Watched, reach: &DeployReach) -> CommandResult<()> {
        let (live, running) = (&watched.live, &watched.running);
        let workload = &live.reference;
        let is_selected = reach.selects(workload);
        let is_wanted = is_selected || reach.proposed.contains(workload) || running.is_at_risk();
        let is_compared = is_wanted || running.has_raised_template();
        // A sync does not wait for the command.
        let may_arrive = reach.precedes_deploy && (is_selected || !watched.is_synced());
        if !is_compared && !may_arrive {
            return Ok(());
        }
        let merged = match Box::pin(self.merged_manifest(workload)).await? {
            Ok(Some(merged)) => merged,
            Err(error) if running.is_at_risk() && watched.source == Source::Unconcerned => {
                watched.problem = Some(error.to_string());
                return Ok(());
            }
            Ok(None) | Err(_) => return Ok(()),
        };

        let template = running.applied(&merged.values, &merged.values);
        let has_other_values =
            may_arrive && !(live.template.gives_all(&template) && template.gives_all(&live.template));
        watched.arrival = has_other_values.then(|| Arrival { values: template.clone(), object: merged.object });
        if !is_compared {
            return Ok(());
        }

        let mut findings = self.compare_deploy(workload, running, &merged.values, &template).await?;
        // The same template replaces no pod. The command may give a selected workload its image.
        if live.template.gives_all(&template) && (merged.has_live_fields || is_selected) {
            findings.lost.retain(|lost| !lost.is_only_on_pods);
            findings.decreases.retain(|decrease| decrease.new != live.template.given(&decrease.slot));
        }
        let mut exposed =
            findings.lost.extract_if(.., |lost| !is_selected && !lost.is_only_on_pods).collect::<Vec<_>>();

        // Without a sync, the command may apply an older manifest than that of the merge.
        if exposed.is_empty()
            && !watched.is_synced()
            && let Some(at_head) = Box::pin(self.values_at(workload, &self.head)).await?
            && at_head != merged.values
        {
            exposed = running.cuts_by(&running.applied(&at_head, &at_head));
            exposed.retain(|cut| cut.new != template.given(&cut.slot));
        }

        watched.exposed = exposed;
        if watched.source == Source::Absent {
            watched.source = if is_selected { Source::Concerned } else { Source::Unconcerned };
        }
        watched.forecast = is_wanted.then(|| DeployForecast {
            findings,
            changes_template: false,
            changes_other_fields: false,
            is_on_branch: false,
            is_undo: false,
            deployed: merged.values,
            files: merged.files,
            changed_files: FileSet::default(),
            template,
        });
        Ok(())
    }

    /// The pushed branch, unless it is HEAD or the deployed branch.
    pub(crate) async fn other_upstream(&self) -> CommandResult<Option<Upstream>> {
        let deployed = self.default_deployed().await?;
        let Some(Deployed { upstream: Some(pushed), checkout, .. }) = deployed.as_deref() else { return Ok(None) };
        let is_other = pushed.commit != self.head && !checkout.is_deployed_branch();
        Ok(is_other.then(|| Upstream {
            name: pushed.name(),
            commit: pushed.commit.clone(),
            is_newer: checkout.has_newer_upstream(),
        }))
    }
}

pub(crate) struct Upstream {
    pub name: String,
    pub commit: String,
    /// It has commits that HEAD lacks.
    pub is_newer: bool,
}

/// One line for each reason why workloads could not be rendered.
pub(crate) fn unrendered(all: &[Watched]) -> Vec<String> {
    let mut by_problem = BTreeMap::<&str, Vec<String>>::new();
    for watched in all {
        if let Some(problem) = &watched.problem {
            by_problem.entry(problem).or_default().push(watched.live.reference.to_string());
        }
    }
    by_problem.into_iter().map(|(problem, names)| format!("{}: {problem}", name_list(&names, MAX_NAMES))).collect()
}

/// What makes a deploy harmful for this workload, with the commands that resolve it.
pub(crate) fn harm(watched: &Watched, label: &str, findings: &Findings, is_on_branch: bool) -> Option<CommandError> {
    let (message, hints) =
        crate::render::deploy::harm(&watched.state.record, &watched.live.reference, findings, is_on_branch)?;
    Some(CommandError { hints, ..CommandError::refused(format!("{label}: {message}")) })
}
