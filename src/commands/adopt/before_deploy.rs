//! Compares what the merge would deploy with what runs, before any workload is held.
//!
//! A decrease without a canary is refused if it has a hazard. `--require-canary` refuses any. So does `-f`, for a decrease or
//! an edited value on a review branch, and for the values that a `commit -f` has proposed. With `--from git`, a decrease
//! outside the selection needs its canary if a resize could test it.

use std::collections::{BTreeMap, BTreeSet};

use super::{AdoptArgs, label};
use crate::cli::session::{Session, read_concurrently};
use crate::cli::ui::streams::{inform, note};
use crate::core::model::resources::new_pods::NewPods;
use crate::core::model::resources::{ContainerResources, Setting, format_values, restrict_to_keys};
use crate::core::model::suggestion::{Suggestion, from_git, hint, shell};
use crate::core::model::workload::{WorkloadKind, WorkloadRef};
use crate::core::preflight::branch::comparison::{Findings, Lowering};
use crate::core::record::journal::Run;
use crate::core::record::standing::lowered;
use crate::core::review::proposal::{Proposal, merges_without_push, unproven_proposal};
use crate::core::review::untestable_cuts;
use crate::core::rollout::adopt::DirectDeploy;
use crate::error::{CommandError, CommandResult};
use crate::render::deploy;
use crate::repository::git::Git;
use crate::workflows::branch::forecast::{Source, Watched, unless_stopped, unrendered};
use crate::workflows::branch::hazards::{in_place_of_removed, unjudged_objection};
use crate::workflows::branch::reach::DeployReach;
use crate::workflows::branch::{BranchReader, TakenBack, combined, refusal_of_other_object};

const REFUSAL: &str = "the command was not run";
const HOLD_REFUSAL: &str = "nothing was held; do not deploy this checkout";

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
    pub cron_jobs: Vec<Watched>,
    pub selected: &'a BTreeSet<WorkloadRef>,
    /// Git has another image than the template of a selected workload that no owner syncs.
    pub has_other_image: bool,
    /// By label, what kapr restores if the command deploys the checkout without a merge.
    pub stale: BTreeMap<String, TakenBack>,
    /// The command only takes values back, so neither a stale checkout nor a manifest that it leaves alone stops it.
    pub is_undo: bool,
    /// `--hold` goes on despite harm that the deployed branch already has.
    pub has_merged_harm: bool,
}

/// What the prompt names.
#[derive(Default)]
pub(super) struct Announcements {
    pub lowered: Vec<String>,
    pub restarted: Vec<String>,
    /// The deploy command decides whether held pods are kept.
    pub may_restart_held: bool,
}

impl<'a> Outlook<'a> {
    /// Refuses a harmful deploy. If the deployed branch already has the values, refusing `--hold` would only lose the pods.
    pub(super) async fn check(
        args: &AdoptArgs,
        session: &'a Session,
        checkout: Option<&'a WorkTree>,
        reach: &'a DeployReach,
    ) -> CommandResult<Self> {
        let proposals = match checkout {
            Some(checkout) => proposals(args, checkout, reach).await,
            None => Vec::new(),
        };
        let proposed = proposals.iter().map(|proposal| proposal.workload.clone()).collect::<BTreeSet<_>>();
        let wanted = &reach.selected | &proposed;
        let reader = checkout.map(|checkout| &checkout.reader);
        let deploy = DeployReach { proposed, precedes_deploy: true, ..reach.clone() };
        let workloads = Box::pin(deploy.forecast(session, reader)).await?;
        let mut outlook = Self {
            session,
            checkout,
            workloads,
            cron_jobs: Vec::new(),
            selected: &reach.selected,
            has_other_image: false,
            stale: BTreeMap::new(),
            is_undo: false,
            has_merged_harm: false,
        };
        let Some(checkout) = checkout else { return Ok(outlook) };

        outlook.cron_jobs = Box::pin(deploy.forecast_cron_jobs(session, &checkout.reader)).await?;
        let dirty = checkout.git.dirty().await.unwrap_or_default();
        outlook.doubt_uncommitted(&dirty);
        outlook.is_undo = outlook.has_only_undos(reach) || Box::pin(checkout.reader.is_undo()).await?;

        let mut refusals = Box::pin(outlook.check_taken_back(args, checkout)).await?;
        refusals.extend(Box::pin(outlook.check_exposed(args, checkout)).await?);
        refusals.extend(Box::pin(outlook.check_other_images(args, checkout)).await?);
        refusals.extend(Box::pin(outlook.check_values(args, reach, &proposals)).await?);
        refusals.extend(Box::pin(outlook.check_upstream(args, checkout, &wanted)).await?);
        combined(if args.hold { HOLD_REFUSAL } else { REFUSAL }, refusals).map_or(Ok(outlook), Err)
    }

    fn has_only_undos(&self, reach: &DeployReach) -> bool {
        let is_selected = |workload| reach.selected.contains(workload) || reach.judged.contains(workload);
        let mut selected = self.workloads.iter().filter(|watched| is_selected(&watched.live.reference)).peekable();
        selected.peek().is_some() && selected.all(|watched| watched.state.is_undoing())
    }

    async fn check_values(
        &mut self,
        args: &AdoptArgs,
        reach: &DeployReach,
        proposals: &[Proposal],
    ) -> CommandResult<Vec<CommandError>> {
        let session = self.session;
        let all = self.workloads.iter().chain(&self.cron_jobs);
        let checks = all.clone().map(async |watched| {
            let changed = watched.forecast.as_ref().filter(|forecast| forecast.changes_template);
            let is_undo = changed.map_or(self.is_undo, |forecast| forecast.is_undo);
            let has_pods = watched.live.reference.kind != WorkloadKind::CronJob;

            let refusal = has_pods.then(|| refusal(args, session, watched, proposals)).flatten();
            let namespace = &watched.live.reference.namespace;
            let is_out_of_reach = !reach.namespaces.contains(namespace)
                && DirectDeploy::of(&args.command).is_some_and(|deploy| !deploy.may_reach_namespace(namespace));
            if refusal.is_some() || is_undo || is_out_of_reach || reach.has_judged(watched) {
                return Ok(refusal);
            }
            match untested_decrease(args, session, watched) {
                None => Box::pin(harmful_values(args, session, watched)).await,
                refusal => Ok(refusal),
            }
        });
        let checked = read_concurrently(checks).await?;

        let mut refusals = Vec::new();
        for (watched, refusal) in all.zip(checked) {
            let is_rendered = watched.forecast.is_some() || watched.arrival.is_some();
            let is_merged = is_rendered && !watched.forecast.as_ref().is_some_and(|forecast| forecast.is_on_branch);
            let Some(refusal) = refusal else { continue };
            if !args.hold || !is_merged {
                refusals.push(refusal);
                continue;
            }

            self.has_merged_harm = true;
            session.warn(&[refusal.message()]);
            refusal.hints.into_iter().for_each(|hint| session.suggest(hint));
        }
        Ok(refusals)
    }

    /// The values of the deployed branch, by label.
    pub(super) fn deployed_values(&self, args: &AdoptArgs) -> impl Iterator<Item = (String, ContainerResources)> {
        self.workloads.iter().filter_map(|watched| {
            Some((label(args, self.session, &watched.live.reference), watched.forecast.as_ref()?.deployed.clone()))
        })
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

    /// The repository that the command deploys. `None` if the checkout has none of the selected workloads.
    pub(super) fn repository(&self) -> Option<&'a WorkTree> {
        let mut sourced = self.workloads.iter().filter(|watched| watched.source != Source::Absent);
        let has_selected = sourced.any(|one| self.selected.is_empty() || self.selected.contains(&one.live.reference));
        self.checkout.filter(|_| has_selected)
    }

    fn name_unrendered(&self) {
        let lines = unrendered(&self.workloads);
        if lines.is_empty() && self.workloads.iter().all(|watched| watched.source == Source::Absent) {
            note("this directory does not have the manifests, so the deploy is checked only afterwards");
        }
        inform(&lines.into_iter().map(|line| format!("checked only after the deploy: {line}")).collect::<Vec<_>>());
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
            let at_head = Box::pin(checkout.reader.values_at(workload, &checkout.reader.head)).await?;
            let values = if args.selection.filename.is_empty() {
                watched.running.compare(&template, None).rejected
            } else {
                watched.state.standing.unproven(&watched.live.template, &template)
            };

            let values: ContainerResources =
                values.settings().filter(|value| at_head.as_ref().is_none_or(|head| !head.gives(value))).collect();
            if !values.is_empty() {
                let message =
                    format!("{workload}, at {}: no run has validated {}", upstream.name, format_values(&values));
                refusals.push(CommandError::refused(message).hint(shell(if upstream.is_newer {
                    "git pull --rebase"
                } else {
                    "git push"
                })));
            }
        }
        Ok(refusals)
    }

    /// `held`: the workloads that keep their pods, or whose restart is already named.
    pub(super) fn announce(&self, args: &AdoptArgs, held: &BTreeSet<String>, announcements: &mut Announcements) {
        self.name_unrendered();
        announcements.may_restart_held |= self.has_other_image;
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

    fn is_updated_by_replacement(&self) -> bool {
        NewPods::after_update(self.live.reference.kind, self.live.update_scope, self.live.replicas).replaces_pods()
    }
}

/// Those of the checkout's commits, newest first, and then those of the files. Only `-f` has any.
async fn proposals(args: &AdoptArgs, WorkTree { git, .. }: &WorkTree, reach: &DeployReach) -> Vec<Proposal> {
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
    let harm = watched.refusal(&label);
    if harm.is_some() || watched.source == Source::Unconcerned {
        return harm;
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
        return Some(CommandError::refused(message).hint(if is_on_branch {
            of_branch
        } else {
            deploy::validate(workload, &Lowering::new_values(&findings.decreases))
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
            .hint(hint!["to validate the values of the file: ", again("rollout").with_flags(" --verify")])
            .hint(hint!["to take values out of git that have failed or left the file: ", again("commit")])
    })
}

/// With `--from git`, for a workload that the gate has not seen.
fn untested_decrease(args: &AdoptArgs, session: &Session, watched: &Watched) -> Option<CommandError> {
    let Watched { state, live, .. } = watched;
    let is_gated = args.selection.is_git() && !args.force.force && watched.source == Source::Concerned;
    let forecast = watched.forecast.as_ref().filter(|forecast| is_gated && forecast.is_on_branch)?;

    let cuts = Lowering::new_values(&forecast.findings.decreases);
    let untestable = untestable_cuts(&cuts, live, &state.pods, &state.record);
    let needs_canary = |cut: &Setting| !untestable.has(cut) && !forecast.deployed.gives(cut);
    let open: ContainerResources = cuts.settings().filter(needs_canary).collect();
    if open.is_empty() {
        return None;
    }

    let label = label(args, session, &live.reference);
    let message = format!("{label} is outside the selection, and no run has validated {}", format_values(&open));
    let rollout = from_git("rollout", &live.reference.namespace);
    let error = CommandError::refused(message).hint(hint!["to validate them: ", rollout]);
    Some(error.hint("then add -A to hold every workload, or add --force to merge without that canary"))
}

/// For the values that arrive without a canary, also from a commit that is merged and not deployed yet.
async fn harmful_values(args: &AdoptArgs, session: &Session, watched: &Watched) -> CommandResult<Option<CommandError>> {
    let Watched { state, live, arrival: Some(arrival), .. } = watched else { return Ok(None) };
    let validated = state.standing.values();
    let is_new = |value: &Setting| !live.template.gives(value) && !validated.has(value);
    let replacements = in_place_of_removed(session, &live.reference, &live.template, &arrival.values).await;
    let values: ContainerResources = arrival.values.settings().filter(is_new).chain(replacements.settings()).collect();

    // A rolling update stops at a pod that admission rejects, but the Jobs of a CronJob would not start.
    let has_decrease = !lowered(&values, [&state.current_values()]).is_empty();
    if !has_decrease && live.reference.kind != WorkloadKind::CronJob {
        return Ok(None);
    }

    let label = label(args, session, &live.reference);
    let objection = unjudged_objection(session, state, &values, &arrival.object, args.force.force).await;
    Ok(unless_stopped(session, &label, objection)?
        .flatten()
        .map(|objection| refusal_of_other_object(&label, &objection)))
}
