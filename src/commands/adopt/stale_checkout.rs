//! What a deploy of the checkout itself would take back: a release or an increase of the deployed branch, or the image
//! that a pipeline has set.
//!
//! Only `kubectl` and `helm` are refused, because they cannot merge first. With any other command, kapr checks the
//! template that arrives.

use std::collections::BTreeSet;

use super::before_deploy::{Outlook, WorkTree};
use super::{AdoptArgs, label};
use crate::cli::environment::working_directory;
use crate::cli::ui::streams::{has_said, say};
use crate::core::base::name_list::name_list;
use crate::core::model::suggestion::{hint, shell};
use crate::core::preflight::branch::comparison::Lowering;
use crate::core::review::MAX_FIELDS;
use crate::core::rollout::adopt::DirectDeploy;
use crate::error::{CommandError, CommandResult};
use crate::render::term::text::shell_quote;
use crate::repository::files::folder;
use crate::workflows::branch::forecast::{Source, Watched, unless_stopped};

impl Outlook<'_> {
    /// Names what the checkout lacks, and keeps it for the hold.
    pub(super) async fn check_taken_back(
        &mut self,
        args: &AdoptArgs,
        checkout: &WorkTree,
    ) -> CommandResult<Vec<CommandError>> {
        let may_be_applied = |watched: &&Watched| !watched.is_synced() || may_bypass_owner(&args.command);
        let all = self.workloads.iter().chain(&self.cron_jobs);
        let sourced = all.filter(|one| matches!(one.source, Source::Concerned | Source::Unconcerned));

        let mut warnings = Vec::new();
        let mut refusals = Vec::new();
        for watched in sourced.filter(may_be_applied).filter(|watched| watched.is_in_reach) {
            let workload = &watched.live.reference;
            let label = label(args, self.session, workload);
            let reading = Box::pin(checkout.reader.taken_back(workload)).await;
            let Some(stale) = unless_stopped(self.session, &label, reading)?.flatten() else { continue };

            let lost = name_list(&stale.fields, MAX_FIELDS);
            let message = format!(
                "{label}: this checkout lacks commits of the deployed branch; deploying it without a merge takes back {lost}"
            );
            let cuts = watched.running.cuts_by(&watched.running.applied(&stale.of_checkout, &stale.of_checkout));
            let takes_back_increase = cuts.iter().any(|cut| cut.new != stale.of_merge.given(&cut.slot));
            let is_harmful = takes_back_increase || stale.template.takes_back_release(&stale.live);
            if is_harmful && Box::pin(self.refuses_deploy_of(args, checkout, watched)).await?.is_some() {
                let merge = shell(format!("git merge {}", shell_quote(&stale.deployed_branch)));
                refusals.push(CommandError::refused(message).hint(hint!["to get them: ", merge]));
                continue;
            }

            warnings.push(message);
            if !watched.is_synced() && !args.force.force {
                self.stale.insert(label, stale);
            }
        }
        self.session.warn(&warnings);
        Ok(refusals)
    }

    /// For the increases that git lacks, in workloads that the checkout does not change.
    pub(super) async fn check_exposed(
        &self,
        args: &AdoptArgs,
        checkout: &WorkTree,
    ) -> CommandResult<Vec<CommandError>> {
        const REMEDY: &str =
            "if the deployed branch has the increase, fetch, and deploy the merge; otherwise commit it there";

        let mut refusals = Vec::new();
        let mut has_warned = false;
        for watched in self.workloads.iter().filter(|watched| !watched.exposed.is_empty()) {
            let label = label(args, self.session, &watched.live.reference);
            let finding = format!("{label} has an increase that this checkout lacks");
            let lowered = Lowering::list(&watched.exposed);
            if Box::pin(self.refuses_deploy_of(args, checkout, watched)).await?.is_some() {
                refusals
                    .push(CommandError::refused(format!("{finding}, and the command lowers {lowered}")).hint(REMEDY));
                continue;
            }

            has_warned = true;
            self.session
                .warn(&[format!("{finding}; if the command applies its manifest from here, that lowers {lowered}")]);
        }
        if has_warned {
            self.session.suggest(REMEDY.into());
        }
        Ok(refusals)
    }

    /// Helm and any other command may set the image.
    pub(super) async fn check_other_images(
        &mut self,
        args: &AdoptArgs,
        checkout: &WorkTree,
    ) -> CommandResult<Vec<CommandError>> {
        let is_at_stake = |watched: &&Watched| {
            let changes_image_itself = watched.forecast.as_ref().is_some_and(|forecast| forecast.changes_other_fields);
            self.selected.contains(&watched.live.reference) && !watched.is_synced() && !changes_image_itself
        };

        let mut refusals = Vec::new();
        let mut has_other_image = false;
        for watched in self.workloads.iter().filter(is_at_stake) {
            let label = label(args, self.session, &watched.live.reference);
            let reading = Box::pin(checkout.reader.other_image(&watched.live.reference)).await;
            let Some(image) = unless_stopped(self.session, &label, reading)?.flatten() else { continue };

            let deploy = Box::pin(self.refuses_deploy_of(args, checkout, watched)).await?;
            if deploy.is_some_and(|deploy| !deploy.is_helm) {
                let remedy = "deploy with the command that sets the image, or add --force to deploy git's image";
                refusals.push(CommandError::refused(format!("{label}: {image}")).hint(remedy));
                continue;
            }

            has_other_image = true;
            let warning = self.session.warning(image.warning());
            say((!has_said(&warning)).then(|| warning.about([label])));
        }
        self.has_other_image = has_other_image;
        Ok(refusals)
    }

    /// The command, if it certainly deploys the workload from this checkout, and may be refused for that.
    async fn refuses_deploy_of<'a>(
        &self,
        args: &'a AdoptArgs,
        checkout: &WorkTree,
        watched: &Watched,
    ) -> CommandResult<Option<DirectDeploy<'a>>> {
        let Some(deploy) = DirectDeploy::of(&args.command)
            .filter(|deploy| !deploy.has_overrides && !args.force.force && !self.is_undo)
        else {
            return Ok(None);
        };
        let workload = &watched.live.reference;
        let Some(inputs) = Box::pin(checkout.reader.deploy_inputs(workload)).await? else { return Ok(None) };

        let paths = deploy.paths.iter().filter_map(|path| in_work_tree(checkout, path)).collect::<BTreeSet<_>>();
        let is_named = |file: &String| {
            let is_below = |path: &String| deploy.is_recursive && std::path::Path::new(file).starts_with(path);
            paths.contains(file) || paths.contains(folder(file)) || paths.iter().any(is_below)
        };
        let is_deployed =
            deploy.may_reach(&inputs.namespace, inputs.release.as_deref()) && inputs.files.iter().any(is_named);
        Ok(is_deployed.then_some(deploy))
    }
}

fn in_work_tree(checkout: &WorkTree, argument: &str) -> Option<String> {
    let path = working_directory().join(argument).canonicalize().ok()?;
    let inside = path.strip_prefix(checkout.git.root.canonicalize().ok()?).ok()?;
    Some(inside.iter().map(|component| component.to_string_lossy()).collect::<Vec<_>>().join("/"))
}

/// Whether the deploy command seems to write templates itself.
fn may_bypass_owner(command: &[String]) -> bool {
    let mut words = command.iter().flat_map(|argument| argument.split([' ', '/']));
    words.any(|word| ["kubectl", "helm"].contains(&word))
}
