//! Checks every selected workload before any is changed.
//!
//! The deploy command after `--` runs once for all workloads, so a refusal of one workload also blocks the deploy of
//! the others. A workload therefore stops the command if the deploy would harm it, or if it cannot be checked. A
//! workload that needs no hold is normally left out with a warning instead.
//!
//! For example, if `web` has resized pods and cannot be held, the command does not run, because the deploy would
//! replace those pods. If the template of `web` already has values at which its pods crash, the command does run,
//! because the deploy may carry the fix.

use std::collections::BTreeMap;

use futures::stream::{StreamExt as _, iter};

use super::after_deploy::{Expected, Role};
use super::refusals::{self, Refused};
use super::selection::{SelectedWorkload, Snapshot, warn_left_out, warn_still_held};
use super::{AdoptArgs, AdoptTarget, PREFLIGHT_CONCURRENCY, label};
use crate::cli::session::Session;
use crate::cli::ui::progress;
use crate::cli::ui::streams::say;
use crate::core::model::resources::{ContainerResources, format_values};
use crate::core::model::suggestion::{Hint, Suggestion, hint};
use crate::core::model::workload::{WorkloadRef, spans_namespaces};
use crate::core::preflight::error::PreflightError;
use crate::core::preflight::hazards::Refusal;
use crate::core::record::journal::Run;
use crate::core::rollout::adopt::options::AdoptOptions;
use crate::core::rollout::adopt::{Adoptable, Warning, preflight};
use crate::engine::adopt::preflight::{AdoptionCheck, Selected};
use crate::engine::preflight::PreflightFailure;
use crate::error::{CommandError, CommandResult, ErrorKind};
use crate::render::term::diagnostic::Diagnostic;
use crate::repository::ignore_rule::IgnoreRule;
use crate::workflows::adoption::AdoptionPreflight;
use crate::workflows::branch::ignored::{REMEDY, ignore_rule};
use crate::workflows::records::fail_if_locked;

/// The selected workloads after their preflight.
#[derive(Default)]
pub(super) struct Checked<'a> {
    pub targets: Vec<AdoptTarget<'a>>,
    /// The labels of those whose templates already have the values.
    pub unchanged: Vec<String>,
    /// The labels of those that get their values without a hold.
    pub restarted: Vec<String>,
    /// By label, for all that must have their values after the deploy.
    pub expected: BTreeMap<String, Expected>,
    /// By label, what may keep the deploy from reaching a template.
    pub ignore_rules: BTreeMap<String, IgnoreRule>,
    /// A workload that is left out has values that its template lacks, or is still held.
    pub has_skipped: bool,
    /// A workload is held despite a hazard, because the deployed branch already has its values.
    pub has_merged_harm: bool,
    /// An undo leaves a higher value in a template.
    pub keeps_values: bool,
    /// They are printed together, so that workloads share theirs.
    warnings: Vec<Diagnostic>,
}

impl<'a> Checked<'a> {
    fn take(&mut self, args: &AdoptArgs, workload: CheckedWorkload<'a>) -> CommandResult<()> {
        let CheckedWorkload { session, reference, check, ignore_rule, merged_harm } = workload;
        let label = label(args, session, &reference);
        if let Some(refusal) = merged_harm {
            let warning =
                format!("{}; it is held, because the deployed branch has these values", refusal.with_remedies());
            self.warnings.push(session.warning(warning).about([label.clone()]));
            self.has_merged_harm = true;
        }
        if let Some(rule) = ignore_rule.as_ref().filter(|rule| rule.is_certain) {
            let warning = format!("{rule}; unless the deploy writes the template itself, {REMEDY}");
            self.warnings.push(session.warning(warning).about([label.clone()]));
        }
        self.ignore_rules.extend(ignore_rule.map(|rule| (label.clone(), rule)));
        match check {
            AdoptionCheck::Ready(adoptable) => {
                self.keeps_values |= adoptable.keeps_values;
                let expected = Expected { values: adoptable.validated.values.clone(), role: Role::KeepsPods };
                self.expected.insert(label.clone(), expected);
                self.add(args, AdoptTarget { session, label, adoptable: *adoptable })?;
            }
            AdoptionCheck::LeftOut { reason, lacks_values } => {
                warn_left_out(args, session, reason.unwrap_or_else(|| "no validated run".into()), &label);
                self.has_skipped |= lacks_values;
            }
            AdoptionCheck::Restarted { reason, values } => {
                warn_left_out(args, session, reason, &label);
                self.expected.insert(label.clone(), Expected { values, role: Role::AwaitsManifest });
                self.restarted.push(label);
            }
            AdoptionCheck::KeepsValues(reason) => {
                warn_left_out(args, session, reason, &label);
                self.keeps_values = true;
            }
            AdoptionCheck::StillHeld => {
                warn_still_held(args, session, std::slice::from_ref(&reference));
                self.has_skipped = true;
            }
        }
        Ok(())
    }

    /// Notes the warnings of a workload that has passed, and keeps it as a target unless its template has the values.
    fn add(&mut self, args: &AdoptArgs, target: AdoptTarget<'a>) -> CommandResult<()> {
        let session = target.session;
        let Adoptable { workload, .. } = &target.adoptable;
        self.warnings.extend(target.adoptable.warnings().iter().map(|warning| match warning {
            Warning::Sentence(text) => session.warning(text).about([target.label.clone()]),
            Warning::Predicate(text) => session.warning(format!("{} {text}", target.label)),
        }));
        session.warn(preflight::early_release_warning(workload, &session.cluster.workload_manager).as_slice());

        if target.adoptable.is_already_adopted(args.verify_startup) {
            let state = if args.waits_for_manifest() { "is not held" } else { "unchanged" };
            let line = format!("{} {state}: the template has the values of its pods", target.label);
            // stdout may share the terminal with the progress bar.
            let mut printed = Ok(());
            progress::suspend(|| printed = session.print_notice(&line));
            printed?;
            self.unchanged.push(target.label);
        } else {
            self.targets.push(target);
        }
        Ok(())
    }
}

/// Leaves out the cuts of a pull request, unless the checkout that is deployed has them.
async fn check_one(
    args: &AdoptArgs,
    session: &Session,
    snapshot: &Snapshot,
    workload: &WorkloadRef,
    preflight: &AdoptionPreflight,
) -> Result<AdoptionCheck, PreflightFailure> {
    let check = Box::pin(preflight.check(&snapshot.session, session, workload, &ContainerResources::new())).await?;
    let AdoptionCheck::Ready(adoptable) = &check else { return Ok(check) };
    let cuts = &adoptable.validated.unmerged_cuts;
    if cuts.is_empty() {
        return Ok(check);
    }

    let lacking = if args.waits_for_manifest() {
        let Some(in_git) = Box::pin(snapshot.values_at_head(workload)).await else { return Ok(check) };
        cuts.settings().filter(|cut| !in_git.gives(cut)).collect()
    } else {
        let label = label(args, &snapshot.session, workload);
        let values = format_values(cuts);
        snapshot.session.warn(&[format!("{label}: {values} is left out, because its pull request is not merged")]);
        cuts.clone()
    };
    Box::pin(preflight.check(&snapshot.session, session, workload, &lacking)).await
}

/// The hazards that refuse a workload, if the `deployed` branch has all of their values.
fn merged_harm(
    result: &Result<AdoptionCheck, PreflightFailure>,
    deployed: Option<&ContainerResources>,
) -> Option<Refusal> {
    let Err(PreflightFailure::Refused(PreflightError::Hazard { refusal, .. })) = result else { return None };
    let deployed = deployed?;
    refusal.hazards.iter().all(|hazard| deployed.gives(&hazard.value)).then(|| (**refusal).clone())
}

/// A killed `adopt` holds many workloads. `selected` are those of the command in the cluster of the `locked` one.
async fn with_resume_hint(
    session: &Session,
    locked: &WorkloadRef,
    selected: &[WorkloadRef],
    error: CommandError,
) -> CommandError {
    if error.kind != ErrorKind::LeaseHeld {
        return error;
    }
    let error = if spans_namespaces(selected) { error.in_namespace(&locked.namespace) } else { error };

    let mut held = Vec::new();
    for reference in selected {
        // The refusal matters more than a hint, so a workload that cannot be read is not named.
        if let Ok(Some(workload)) = session.find_workload(reference).await
            && let Ok(record) = session.record(&workload).await
            && record.active().is_some_and(Run::is_adopting)
        {
            held.push(reference);
        }
    }

    let has_others = held.len() > 1 && held.contains(&locked);
    match Suggestion::kapr("resume").on_each(held).filter(|_| has_others) {
        Some(resume) => error.hint(hint!["to continue the adoptions of all selected workloads instead: ", resume]),
        None => error,
    }
}

struct CheckedWorkload<'a> {
    session: &'a Session,
    reference: WorkloadRef,
    check: AdoptionCheck,
    ignore_rule: Option<IgnoreRule>,
    merged_harm: Option<Refusal>,
}

/// A rule is no reason to refuse, because the deploy may bypass the owner.
async fn check_owner(
    args: &AdoptArgs,
    snapshot: &Snapshot,
    check: &AdoptionCheck,
) -> CommandResult<Option<IgnoreRule>> {
    let (AdoptionCheck::Ready(adoptable), true) = (check, args.waits_for_manifest()) else { return Ok(None) };
    let reader = snapshot.checkout.as_ref().map(|checkout| &checkout.reader);
    ignore_rule(&snapshot.session, reader, &adoptable.workload, &adoptable.validated.values).await
}

/// `deployed` has the values of the deployed branch, by label.
pub(super) async fn check_all<'a>(
    args: &AdoptArgs,
    selected: Vec<SelectedWorkload<'a>>,
    how: Selected,
    deployed: &BTreeMap<String, ContainerResources>,
) -> CommandResult<Checked<'a>> {
    let preflight = &AdoptionPreflight::new(args.options(), how);
    let of_merged = &AdoptionPreflight::new(AdoptOptions { is_merged: true, ..args.options() }, how);
    for SelectedWorkload { session, reference, .. } in &selected {
        session.expect_histories([reference]);
    }
    let check = |SelectedWorkload { session, snapshot, reference }: SelectedWorkload<'a>| async move {
        let mut result = Box::pin(check_one(args, session, &snapshot, &reference, preflight)).await;
        let merged_harm = merged_harm(&result, deployed.get(&label(args, session, &reference))).filter(|_| args.hold);
        if merged_harm.is_some() {
            result = Box::pin(check_one(args, session, &snapshot, &reference, of_merged)).await;
        }
        if result.is_err()
            && let Err(error) = fail_if_locked(session, &reference).await
        {
            return Err(Box::pin(with_resume_hint(&snapshot.session, &reference, &snapshot.workloads, error)).await);
        }
        let checked = match result {
            // Many Rollouts have a strategy that can never be held. One of them must not stop the other workloads.
            Err(PreflightFailure::Refused(error))
                if args.selection.is_listed()
                    && !args.selection.is_git()
                    && reference.kind.is_argo_rollout()
                    && !matches!(error, PreflightError::NotAdmitted { .. } | PreflightError::Hazard { .. }) =>
            {
                AdoptionCheck::LeftOut { reason: Some(Hint::from(&error)), lacks_values: true }
            }
            Err(PreflightFailure::Refused(PreflightError::Hazard { workload, refusal }))
                if refusal.forced.is_some() =>
            {
                return Ok(Err(Refused { session, workload, refusal: *refusal }));
            }
            Err(error) if args.contexts_arg.is_set() || args.selection.shows_namespaces() => {
                let label = label(args, session, &reference);
                return Err(CommandError::from(error).hint(format!("the affected workload is {label}")));
            }
            result => result?,
        };
        let ignore_rule = Box::pin(check_owner(args, &snapshot, &checked)).await?;
        Ok(Ok(CheckedWorkload { session, reference, check: checked, ignore_rule, merged_harm }))
    };
    let mut checks = iter(selected).map(check).buffered(PREFLIGHT_CONCURRENCY);
    let mut checked = Checked::default();
    let mut refused = Vec::new();
    while let Some(result) = checks.next().await.transpose()? {
        progress::advance();
        match result {
            Ok(workload) => checked.take(args, workload)?,
            Err(workload) => refused.push(workload),
        }
    }
    if let Some(error) = refusals::error(args, &refused) {
        return Err(error);
    }
    say(std::mem::take(&mut checked.warnings));
    Ok(checked)
}
