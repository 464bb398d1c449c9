//! Compares what the merge would deploy with what runs, before any workload is held.
//!
//! `--require-canary` also refuses a decrease that has no canary. So does `-f`, for a decrease or an edited value on a
//! review branch, and for the values that a `commit -f` has proposed.

use std::collections::BTreeSet;

use super::{AdoptArgs, label};
use crate::cli::session::Session;
use crate::cli::ui::streams::{has_said, inform, note, say};
use crate::core::base::name_list::name_list;
use crate::core::model::resources::new_pods::NewPods;
use crate::core::model::resources::{ContainerResources, Setting, format_values, restrict_to_keys};
use crate::core::model::suggestion::{Suggestion, from_git, hint, shell};
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::branch::comparison::{Findings, Lowering};
use crate::core::record::journal::Run;
use crate::core::review::MAX_FIELDS;
use crate::core::review::proposal::{Proposal, merges_without_push, unproven_proposal};
use crate::error::{CommandError, CommandResult};
use crate::render::deploy;
use crate::repository::git::Git;
use crate::workflows::branch::forecast::{Source, Watched, unless_stopped, unrendered};
use crate::workflows::branch::reach::DeployReach;
use crate::workflows::branch::{BranchReader, combined};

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
    /// Git has another image than the template of a selected workload that no owner syncs.
    has_other_image: bool,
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
    /// Refuses a harmful deploy. `--hold` has no command to withhold, so it only warns.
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
        let workloads =
            Box::pin(DeployReach { proposed, precedes_deploy: true, ..reach.clone() }.forecast(session, reader))
                .await?;
        let mut outlook = Self { session, checkout, workloads, selected: &reach.selected, has_other_image: false };
        let Some(checkout) = checkout else { return Ok(outlook) };

        let dirty = checkout.git.dirty().await.unwrap_or_default();
        outlook.doubt_uncommitted(&dirty);
        outlook.name_exposed(args);
        Box::pin(outlook.name_taken_back(args, checkout)).await?;
        outlook.has_other_image = Box::pin(outlook.name_other_images(args, checkout)).await?;

        let mut refusals = Vec::new();
        for watched in &outlook.workloads {
            refusals.extend(refusal(args, session, watched, &proposals));
        }
        refusals.extend(Box::pin(outlook.check_upstream(args, checkout, &wanted)).await?);
        if args.hold {
            for refusal in refusals {
                session.warn(&[refusal.message()]);
                for hint in refusal.hints {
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

    fn name_exposed(&self, args: &AdoptArgs) {
        for watched in self.workloads.iter().filter(|watched| !watched.exposed.is_empty()) {
            let workload = &watched.live.reference;
            let label = label(args, self.session, workload);
            let lowered = Lowering::list(&watched.exposed);
            self.session.warn(&[format!(
                "{label} has an increase that this checkout lacks; if the command applies its manifest from here, that lowers {lowered}"
            )]);
        }
        if self.workloads.iter().any(|watched| !watched.exposed.is_empty()) {
            self.session.suggest(
                "if the deployed branch has the increase, fetch, and deploy the merge; otherwise commit it there"
                    .into(),
            );
        }
    }

    /// It refuses nothing, because the command may merge first.
    async fn name_taken_back(&self, args: &AdoptArgs, checkout: &WorkTree) -> CommandResult<()> {
        let may_be_applied = |watched: &&Watched| !watched.is_synced() || may_bypass_owner(&args.command);
        let sourced = self.workloads.iter().filter(|one| matches!(one.source, Source::Concerned | Source::Unconcerned));

        let mut warnings = Vec::new();
        for watched in sourced.filter(may_be_applied) {
            let workload = &watched.live.reference;
            let label = label(args, self.session, workload);
            let reading = Box::pin(checkout.reader.taken_back(workload)).await;
            if let Some(lost) = unless_stopped(self.session, &label, reading)?.filter(|lost| !lost.is_empty()) {
                let lost = name_list(lost, MAX_FIELDS);
                warnings.push(format!(
                    "{label}: this checkout lacks commits of the deployed branch; deploying it without a merge takes back {lost}"
                ));
            }
        }
        self.session.warn(&warnings);
        Ok(())
    }

    /// Returns whether there are any. It refuses nothing, because the command may set the image.
    async fn name_other_images(&self, args: &AdoptArgs, checkout: &WorkTree) -> CommandResult<bool> {
        let is_at_stake = |watched: &&Watched| {
            let changes_image_itself = watched.forecast.as_ref().is_some_and(|forecast| forecast.changes_other_fields);
            self.selected.contains(&watched.live.reference) && !watched.is_synced() && !changes_image_itself
        };

        let mut has_any = false;
        for watched in self.workloads.iter().filter(is_at_stake) {
            let label = label(args, self.session, &watched.live.reference);
            let reading = Box::pin(checkout.reader.other_image(&watched.live.reference)).await;
            if let Some(image) = unless_stopped(self.session, &label, reading)?.flatten() {
                has_any = true;
                let warning = self.session.warning(image.warning());
                say((!has_said(&warning)).then(|| warning.about([label])));
            }
        }
        Ok(has_any)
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
            .hint(hint!["to validate the values of the file: ", again("rollout").with_flags(" --verify")])
            .hint(hint!["to take values out of git that have failed or left the file: ", again("commit")])
    })
}

/// Whether the deploy command seems to write templates itself. That is only a hint, so it decides only a warning.
fn may_bypass_owner(command: &[String]) -> bool {
    let mut words = command.iter().flat_map(|argument| argument.split([' ', '/']));
    words.any(|word| ["kubectl", "helm"].contains(&word))
}
