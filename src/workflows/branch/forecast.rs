//! What a deploy of the checkout would do to each workload that it can reach, however the workloads were selected.
//!
//! | the workload | the template that it gets |
//! |---|---|
//! | its manifest differs from that of the deployed branch | the render of the merge |
//! | it is selected, or has rejected values, a proposal or an increase on its pods | the render of HEAD, which may be pushed and not deployed yet |
//! | has an increase in its template, and the checkout leaves it alone | unknown, so a loss is only warned of |
//! | its source cannot be rendered | unknown, except for the values of `commit -f` |

use std::collections::{BTreeMap, BTreeSet};

use super::deployed::Deployed;
use super::{BranchReader, MAX_NAMES, Reading};
use crate::cli::session::{Session, read_concurrently};
use crate::core::base::name_list::name_list;
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::{WorkloadRef, WorkloadView};
use crate::core::preflight::branch::comparison::{Findings, Lowering, Running};
use crate::error::{CommandError, CommandResult, ErrorKind};
use crate::workflows::live_source::{read_sources_ahead, workloads_in};
use crate::workflows::validated_values::WorkloadState;

/// A workload as it is before the deploy.
pub(crate) struct Watched {
    pub state: WorkloadState,
    pub live: WorkloadView,
    pub running: Running,
    /// `None` if nothing was rendered for it.
    pub forecast: Option<Forecast>,
    /// Why its source could not be rendered.
    pub problem: Option<String>,
    /// The checkout has a source of it.
    pub has_source: bool,
    /// The increases in its template that git lacks. The checkout leaves it alone, so a deploy need not take them away.
    pub exposed: Vec<Lowering>,
}

pub(crate) struct Forecast {
    pub template: ContainerResources,
    /// The values of the deployed branch.
    pub deployed: ContainerResources,
    /// The checkout changes its template, in any field.
    pub changes_template: bool,
    /// It changes more than requests and limits, so no hold keeps the pods.
    pub changes_other_fields: bool,
    /// It is not on the deployed branch yet, and a review may follow.
    pub is_on_branch: bool,
    pub findings: Findings,
    /// Those of its source.
    pub files: BTreeSet<String>,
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
        Some(Self { state, live, running, forecast: None, problem: None, has_source: false, exposed: Vec::new() })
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
            session.warn_once(format!("not checked: {subject}: {:#}", error.error));
            Ok(None)
        }
        result => result.map(Some),
    }
}

/// The workloads of these namespaces, and of the others that the checkout changes.
pub(crate) async fn workloads_in_reach(
    session: &Session,
    reader: Option<&BranchReader>,
    mut namespaces: BTreeSet<String>,
) -> CommandResult<BTreeSet<WorkloadRef>> {
    if let Some(reader) = reader {
        let changed = Box::pin(reader.changed_namespaces(&namespaces)).await;
        namespaces.extend(unless_stopped(session, "other namespaces", changed)?.unwrap_or_default().names);
    }

    let lists = namespaces.iter().map(async |namespace| {
        unless_stopped(session, &format!("namespace {namespace}"), workloads_in(session, namespace).await)
    });
    Ok(read_concurrently(lists).await?.into_iter().flatten().flatten().collect())
}

impl BranchReader {
    /// Renders in turn, because sources share their renders. `wanted` are rendered even if the checkout leaves them alone.
    pub(crate) async fn forecast_all(
        &self,
        session: &Session,
        all: &mut [Watched],
        wanted: &BTreeSet<WorkloadRef>,
    ) -> CommandResult<()> {
        read_sources_ahead(session, all.iter().map(|watched| &watched.live.reference)).await;
        for watched in all {
            let is_wanted = wanted.contains(&watched.live.reference) || watched.running.is_at_risk();
            match Box::pin(self.forecast(watched, is_wanted)).await {
                Err(error) if !matches!(error.kind, ErrorKind::Stopped(_)) => {
                    watched.problem = Some(format!("{:#}", error.error));
                }
                result => result?,
            }
        }
        Ok(())
    }

    async fn forecast(&self, watched: &mut Watched, is_wanted: bool) -> CommandResult<()> {
        let workload = &watched.live.reference;
        let mut reading = Box::pin(self.read_with_owners(workload)).await?.reading;
        // A check of the branch, such as of its merge base, may have failed while the manifest itself can be compared.
        if matches!(reading, Reading::Unreadable(_))
            && let Reading::Read(source) = Box::pin(self.read(workload, false)).await?
            && source.values.changes_template()
        {
            reading = Reading::Read(source);
        }
        watched.has_source = !matches!(reading, Reading::Absent);

        let source = match reading {
            Reading::Read(source) if source.values.changes_template() => source,
            // Its owner syncs a tag or a commit.
            Reading::Read(source) if source.values.pinned.is_some() => return Ok(()),
            Reading::Untouched(deployed) if deployed.pinned.is_some() => return Ok(()),
            Reading::Absent | Reading::Removed(_) => return Ok(()),
            Reading::Read(_) | Reading::Untouched(_) => return self.forecast_head(watched, is_wanted).await,
            Reading::Unreadable(problem) => {
                watched.problem = Some(problem.message);
                return self.forecast_head(watched, is_wanted).await;
            }
        };

        let values = &source.values;
        let template = watched.running.applied(values.after_merge(), &values.deployed);
        watched.forecast = Some(Forecast {
            findings: self.compare_deploy(workload, &watched.running, &values.deployed, &template).await?,
            changes_template: true,
            changes_other_fields: !values.other_changes.is_empty(),
            is_on_branch: !values.checkout.is_deployed_branch(),
            deployed: values.deployed.clone(),
            files: source.files.clone(),
            template,
        });
        Ok(())
    }

    /// For a manifest that the checkout is not known to change.
    async fn forecast_head(&self, watched: &mut Watched, is_wanted: bool) -> CommandResult<()> {
        let workload = &watched.live.reference;
        if !is_wanted && !watched.running.has_raised_template() {
            return Ok(());
        }
        let Some(manifest) = Box::pin(self.values_at(workload, &self.head)).await? else { return Ok(()) };

        let template = watched.running.applied(&manifest, &manifest);
        let mut findings = self.compare_deploy(workload, &watched.running, &manifest, &template).await?;
        if !is_wanted {
            watched.exposed = findings.lost;
            return Ok(());
        }
        // The same template replaces no pod.
        if watched.live.template.gives_all(&template) {
            findings.lost.retain(|lost| !lost.is_only_on_pods);
            findings.decreases.retain(|decrease| decrease.new != watched.live.template.given(&decrease.slot));
        }
        watched.forecast = Some(Forecast {
            findings,
            changes_template: false,
            changes_other_fields: false,
            is_on_branch: false,
            deployed: manifest,
            files: self.source_files(workload).await?,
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

/// For `plan`: why `adopt` would refuse the merge for a workload that is not among the `decided` ones.
pub(super) async fn refusals_elsewhere(
    session: &Session,
    reader: &BranchReader,
    decided: &BTreeSet<&WorkloadRef>,
) -> CommandResult<Vec<CommandError>> {
    let mut workloads = workloads_in_reach(session, Some(reader), BTreeSet::new()).await?;
    workloads.retain(|workload| !decided.contains(workload));
    let mut all = Watched::read_all(session, &workloads).await?;
    reader.forecast_all(session, &mut all, &BTreeSet::new()).await?;

    let refusals = all.iter().filter_map(|watched| {
        let forecast = watched.forecast.as_ref()?;
        harm(watched, &watched.live.reference.label(true), &forecast.findings, forecast.is_on_branch)
    });
    Ok(refusals.collect())
}

/// What makes a deploy harmful for this workload, with the commands that resolve it.
pub(crate) fn harm(watched: &Watched, label: &str, findings: &Findings, is_on_branch: bool) -> Option<CommandError> {
    let (message, hints) =
        crate::render::deploy::harm(&watched.state.record, &watched.live.reference, findings, is_on_branch)?;
    Some(CommandError { hints, ..CommandError::refused(format!("{label}: {message}")) })
}
