//! Compares what the checkout would deploy with what runs, before any workload is held.
//!
//! `--require-canary` also refuses a decrease that has no canary. So does `-f`, for a decrease or an edited value on a
//! review branch, and for the values that a `commit -f` has proposed.

use std::collections::BTreeSet;

use super::{AdoptArgs, label};
use crate::cli::session::Session;
use crate::cli::ui::streams::inform;
use crate::cluster::resources::namespaces;
use crate::core::model::resources::new_pods::NewPods;
use crate::core::model::resources::{ContainerResources, Setting, format_values, restrict_to_keys};
use crate::core::model::suggestion::{Suggestion, from_git, hint};
use crate::core::model::workload::WorkloadRef;
use crate::core::model::workload::managed_by::ManagedBy;
use crate::core::preflight::branch::comparison::{Findings, Lowering};
use crate::core::record::journal::Run;
use crate::core::review::proposal::{Proposal, merges_without_push, unproven_proposal};
use crate::error::{CommandError, CommandResult};
use crate::render::deploy;
use crate::repository::git::Git;
use crate::store::Store as _;
use crate::workflows::branch::forecast::{Watched, harm, unless_stopped, unrendered, workloads_in_reach};
use crate::workflows::branch::{BranchReader, combined};
use crate::workflows::selection::list_in_scope;

const REFUSAL: &str = "the command was not run";

/// The work tree in which the command runs.
pub(super) struct WorkTree {
    pub git: Git,
    pub reader: BranchReader,
}

/// What one cluster has before the deploy.
pub(super) struct Outlook<'a> {
    pub session: &'a Session,
    pub checkout: Option<&'a WorkTree>,
    pub workloads: Vec<Watched>,
    pub selected: &'a BTreeSet<WorkloadRef>,
}

/// What the selection says about one cluster.
#[derive(Default)]
pub(super) struct Reach {
    pub selected: BTreeSet<WorkloadRef>,
    /// Those that the selection covers.
    pub namespaces: BTreeSet<String>,
    /// The selection is from a list of the whole cluster.
    pub all_namespaces: bool,
    /// With `-f`, the recommendations. They stand in for commits that the history does not show.
    pub of_files: Vec<Proposal>,
}

/// What the prompt names.
#[derive(Default)]
pub(super) struct Announcements {
    pub lowered: Vec<String>,
    pub restarted: Vec<String>,
}

impl<'a> Outlook<'a> {
    /// Refuses a harmful deploy. `--hold` has no command to withhold, so it only warns.
    pub(super) async fn check(
        args: &AdoptArgs,
        session: &'a Session,
        checkout: Option<&'a WorkTree>,
        reach: &'a Reach,
    ) -> CommandResult<Self> {
        let snapshot = &session.read_only_snapshot();
        let reader = checkout.map(|checkout| &checkout.reader);
        let mut references = Box::pin(workloads_in_reach(snapshot, reader, reach.namespaces.clone())).await?;
        if reach.all_namespaces {
            references.extend(workloads_of_cluster(snapshot).await?);
        }
        references.extend(reach.selected.iter().filter(|workload| workload.kind.rolls_out_template()).cloned());
        let workloads = Watched::read_all(snapshot, &references).await?;
        let mut outlook = Self { session, checkout, workloads, selected: &reach.selected };
        let Some(checkout) = checkout else { return Ok(outlook) };

        let proposals = proposals(args, checkout, reach).await;
        let mut wanted = reach.selected.clone();
        wanted.extend(proposals.iter().map(|proposal| proposal.workload.clone()));
        Box::pin(checkout.reader.forecast_all(snapshot, &mut outlook.workloads, &wanted)).await?;
        outlook.workloads.extend(Box::pin(recorded_elsewhere(snapshot, &checkout.reader, &references)).await?);
        let dirty = checkout.git.dirty().await.unwrap_or_default();
        outlook.doubt_uncommitted(&dirty);
        outlook.name_exposed(args);

        let mut refusals = Vec::new();
        for watched in &outlook.workloads {
            refusals.extend(refusal(args, session, watched, &proposals));
        }
        refusals.extend(Box::pin(outlook.check_upstream(args, checkout, &wanted)).await?);
        if args.hold {
            for CommandError { error, hints, .. } in refusals {
                session.warn(&[error.to_string()]);
                for hint in hints {
                    session.suggest(hint);
                }
            }
            return Ok(outlook);
        }
        combined(REFUSAL, refusals).map_or(Ok(outlook), Err)
    }

    /// The command may deploy the work tree, which no render shows. A push would still bring rejected values, and a sync
    /// deploys only commits.
    fn doubt_uncommitted(&mut self, dirty: &[String]) {
        for watched in self.workloads.iter_mut().filter(|watched| !watched.is_synced()) {
            if let Some(forecast) = &mut watched.forecast
                && dirty.iter().any(|file| forecast.files.contains(file))
            {
                forecast.findings.lost.clear();
                watched.problem = Some("its source has uncommitted changes".to_owned());
            }
        }
    }

    fn name_unrendered(&self) {
        let lines = unrendered(&self.workloads);
        if lines.is_empty() && self.workloads.iter().all(|watched| !watched.has_source) {
            inform(&["this is no checkout of the manifests, so the deploy is checked only afterwards".to_owned()]);
        }
        inform(&lines.into_iter().map(|line| format!("checked only after the deploy: {line}")).collect::<Vec<_>>());
    }

    fn name_exposed(&self, args: &AdoptArgs) {
        for watched in self.workloads.iter().filter(|watched| !watched.exposed.is_empty()) {
            let workload = &watched.live.reference;
            let label = label(args, self.session, workload);
            let lowered = Lowering::list(&watched.exposed);
            self.session.warn(&[format!(
                "{label} has an increase that git never had; if the command applies its manifest, that lowers {lowered}"
            )]);
            self.session.suggest(deploy::keep(workload, &watched.exposed));
        }
    }

    /// A merge on the server deploys the pushed branch, and not HEAD.
    async fn check_upstream(
        &self,
        args: &AdoptArgs,
        checkout: &WorkTree,
        wanted: &BTreeSet<WorkloadRef>,
    ) -> CommandResult<Vec<CommandError>> {
        let upstream = checkout.reader.other_upstream().await?;
        let Some(upstream) = upstream.filter(|one| one.is_newer || merges_without_push(&args.command)) else {
            return Ok(Vec::new());
        };

        let mut refusals = Vec::new();
        let is_at_stake = |watched: &&Watched| watched.forecast.is_some() || wanted.contains(&watched.live.reference);
        for watched in self.workloads.iter().filter(is_at_stake) {
            let workload = &watched.live.reference;
            let rendering = Box::pin(checkout.reader.values_at(workload, &upstream.commit)).await;
            let Some(template) = unless_stopped(self.session, &upstream.name, rendering)?.flatten() else { continue };
            let at_head = watched.forecast.as_ref().map(|forecast| &forecast.template);
            let values = if args.selection.filename.is_empty() {
                watched.running.compare(&template, None).rejected
            } else {
                watched.state.standing.unproven(&watched.live.template, &template)
            };

            let values: ContainerResources =
                values.settings().filter(|value| at_head.is_none_or(|head| !head.gives(value))).collect();
            if !values.is_empty() {
                let message =
                    format!("{workload}, at {}: no run has validated {}", upstream.name, format_values(&values));
                refusals.push(CommandError::refused(message).hint(if upstream.is_newer {
                    "git pull --rebase"
                } else {
                    "git push"
                }));
            }
        }
        Ok(refusals)
    }

    /// `held`: the workloads that keep their pods, or whose restart is already named.
    pub(super) fn announce(&self, args: &AdoptArgs, held: &BTreeSet<String>, announcements: &mut Announcements) {
        self.name_unrendered();
        for watched in &self.workloads {
            let Some(forecast) = &watched.forecast else { continue };
            let label = label(args, self.session, &watched.live.reference);
            if !forecast.findings.decreases.is_empty() {
                let decreases = Lowering::list(&forecast.findings.decreases);
                announcements.lowered.push(format!("{label}: {decreases}, without a canary"));
            }

            // An outer `adopt` may hold it.
            let is_held = held.contains(&label) || watched.state.record.active().is_some_and(Run::is_adopting);
            let keeps_pods = is_held && !forecast.changes_other_fields && watched.edited_values().is_empty();
            let template = &watched.live.template;
            let has_values = template.gives_all(&forecast.template) && forecast.template.gives_all(template);
            let changes_live_template = forecast.changes_template && (forecast.changes_other_fields || !has_values);
            if changes_live_template && !keeps_pods && watched.is_updated_by_replacement() {
                announcements.restarted.push(label);
            }
        }
    }
}

impl Watched {
    /// What the checkout has in place of validated values, as after a reviewer's edit. No hold keeps the pods then.
    fn edited_values(&self) -> ContainerResources {
        let Some(forecast) = &self.forecast else { return ContainerResources::new() };
        let standing = &self.state.standing;
        restrict_to_keys(&standing.unproven(&self.live.template, &forecast.template), &standing.values())
    }

    pub(super) fn is_synced(&self) -> bool {
        self.live.managed_by.is_some_and(ManagedBy::syncs_git)
    }

    fn is_updated_by_replacement(&self) -> bool {
        NewPods::after_update(self.live.reference.kind, self.live.update_scope, self.live.replicas).replaces_pods()
    }
}

/// Names what cannot be listed.
async fn workloads_of_cluster(session: &Session) -> CommandResult<Vec<WorkloadRef>> {
    let list = async |namespace: Option<&str>| session.list_workloads(namespace, "").await;
    let listed = Box::pin(list_in_scope(session, true, list)).await;
    let Some(listed) = unless_stopped(session, "other namespaces", listed)? else { return Ok(Vec::new()) };
    listed.unread.report(session);
    Ok(listed.items)
}

/// The workloads besides the `known` ones that have a record, and a source in the checkout. Their values may be pushed and
/// not deployed yet.
async fn recorded_elsewhere(
    session: &Session,
    reader: &BranchReader,
    known: &BTreeSet<WorkloadRef>,
) -> CommandResult<Vec<Watched>> {
    let records = match session.store.list(None).await.map_err(CommandError::from) {
        // A role for one namespace need not list them.
        Err(error) if error.is_forbidden() => Vec::new(),
        listed => unless_stopped(session, "other namespaces", listed)?.unwrap_or_default(),
    };
    let recorded = records.into_iter().map(|(owner, _)| owner.workload);
    let others = recorded.filter(|workload| workload.kind.rolls_out_template() && !known.contains(workload));
    let mut others = Watched::read_all(session, &others.collect()).await?;
    others.retain(|watched| watched.running.is_at_risk());

    reader.forecast_all(session, &mut others, &BTreeSet::new()).await?;
    others.retain(|watched| watched.forecast.is_some() || watched.problem.is_some());
    // One chart may serve several namespaces. Without a sync, only the command decides where it is deployed.
    for watched in others.iter_mut().filter(|watched| !watched.is_synced()) {
        watched.forecast = None;
    }
    Ok(outside_terminating_namespaces(session, others).await)
}

/// A workload that is about to be deleted has no values to lose.
async fn outside_terminating_namespaces(session: &Session, mut workloads: Vec<Watched>) -> Vec<Watched> {
    let names: BTreeSet<_> = workloads.iter().map(|watched| watched.live.reference.namespace.clone()).collect();
    for name in names {
        if namespaces::is_terminating(&session.connection.read, &name).await {
            workloads.retain(|watched| watched.live.reference.namespace != name);
        }
    }
    workloads
}

/// Those of the checkout's commits, newest first, and then those of the files. Only `-f` has any.
async fn proposals(args: &AdoptArgs, WorkTree { git, .. }: &WorkTree, reach: &Reach) -> Vec<Proposal> {
    if args.selection.filename.is_empty() {
        return Vec::new();
    }
    let mut proposals = Proposal::all(git, "HEAD").await.unwrap_or_default();
    // A reviewer may have edited the values of a proposal, and a shallow clone may lack its commit.
    let is_shallow = git.is_shallow().await;
    let is_reviewed = |own: &&Proposal| is_shallow || proposals.iter().any(|other| other.workload == own.workload);
    let of_files = reach.of_files.iter().filter(is_reviewed).cloned().collect::<Vec<_>>();
    proposals.extend(of_files);
    proposals
}

fn refusal(args: &AdoptArgs, session: &Session, watched: &Watched, proposals: &[Proposal]) -> Option<CommandError> {
    let workload = &watched.live.reference;
    let label = label(args, session, workload);
    let forecast = watched.forecast.as_ref();
    let is_on_branch = forecast.is_some_and(|forecast| forecast.is_on_branch);
    let no_findings = Findings::default();
    let findings = forecast.map_or(&no_findings, |forecast| &forecast.findings);
    if let Some(error) = harm(watched, &label, findings, is_on_branch) {
        return Some(error);
    }

    let has_files = !args.selection.filename.is_empty();
    let is_proposed = has_files && is_on_branch && watched.live.replicas > 0;
    let of_branch = hint!["to validate them: ", from_git("rollout", &workload.namespace).with_flags(" --verify")];
    let edited = watched.edited_values();
    if is_proposed && !edited.is_empty() {
        let message = format!("{label}: no run has validated {}", format_values(&edited));
        return Some(CommandError::refused(message).hint(of_branch));
    }

    let needs_canary = args.git.require_canary || is_proposed;
    if needs_canary && !findings.decreases.is_empty() {
        let message =
            format!("{label}: no run has validated the values, which lower {}", Lowering::list(&findings.decreases));
        let cuts =
            findings.decreases.iter().filter_map(|cut| Some(Setting { slot: cut.slot.clone(), amount: cut.new? }));
        return Some(CommandError::refused(message).hint(if is_on_branch {
            of_branch
        } else {
            deploy::validate(workload, &cuts.collect())
        }));
    }

    let own = proposals.iter().filter(|proposal| proposal.workload == *workload).collect::<Vec<_>>();
    let rendered = forecast.filter(|_| watched.problem.is_none()).map(|forecast| &forecast.template);
    // Without a problem, the checkout has no source of it, so its proposals are for another cluster.
    let is_in_checkout = forecast.is_some() || watched.problem.is_some();
    let reason = unproven_proposal(&own, &watched.state.standing, &watched.live, &watched.state.pods, rendered)?;
    let again = |verb| Suggestion::kapr(verb).with_flags(&args.selection.file_flags());
    is_in_checkout.then(|| {
        CommandError::refused(format!("{label}, {reason}"))
            .hint(hint!["to validate the values that have not failed: ", again("rollout").with_flags(" --verify")])
            .hint(hint!["to take out failed values, and those that you remove from the file: ", again("commit")])
    })
}
