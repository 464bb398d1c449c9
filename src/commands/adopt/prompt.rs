//! The one prompt of `adopt`.

use std::collections::BTreeSet;

use super::before_deploy::{Announcements, Outlook};
use super::preflight::Checked;
use super::{AdoptArgs, AdoptTarget, context_name, deploy_command};
use crate::cli::ui::confirm::can_prompt;
use crate::cli::ui::streams::{inform, say, warn};
use crate::core::preflight::startup::description;
use crate::core::record::journal::outcome_name;
use crate::core::rollout::adopt::Adoptable;
use crate::render::control::run_origin;
use crate::render::prompt::Prompt;
use crate::render::rollout::wording::changes;
use crate::render::term::diagnostic::Diagnostic;
use crate::render::term::text::plural;

/// `None` if there is nothing to ask. The command runs even if no workload has to be held. On the deployed branch, it may
/// merge the branch of the `waiting` values.
pub(super) fn deploy_prompt(
    args: &AdoptArgs,
    checked: &Checked<'_>,
    outlooks: &[Outlook<'_>],
    waiting: Vec<String>,
) -> Option<Prompt> {
    let held = checked.targets.iter().map(|target| &target.label).chain(&checked.restarted).cloned().collect();
    let mut announced = Announcements::default();
    for outlook in outlooks {
        outlook.announce(args, &held, &mut announced);
    }
    // A script that needs no hold needs no `--yes` either.
    let is_optional = checked.targets.is_empty() && checked.restarted.is_empty();
    if !args.preview.is_set() && (args.yes || (is_optional && !can_prompt())) {
        warn_of(std::mem::take(&mut announced));
        say(checked.targets.iter().filter_map(|target| {
            Some(Diagnostic::warning(target.adoptable.unmeasured.no_data_note()?).about([target.label.clone()]))
        }));
        inform(&Vec::from_iter(time_for_new_pods(&checked.targets).map(|time| format!("this takes {time}"))));
    }
    announced.restarted.retain(|label| !checked.restarted.contains(label));
    announced.restarted.extend(checked.restarted.iter().cloned());

    if !checked.targets.is_empty() {
        return Some(prompt(args, &checked.targets, announced));
    }
    if !announced.restarted.is_empty() || !announced.lowered.is_empty() {
        let prompt = Prompt::new("Go on without holding any workload.");
        let prompt = prompt.fields("lower", announced.lowered).fields("restart", announced.restarted);
        return Some(prompt.fields("waiting", waiting));
    }
    if waiting.is_empty() || args.hold {
        return None;
    }
    let prompt = Prompt::new("Run the command on the deployed branch, without holding any workload.")
        .fields("waiting", waiting)
        .warnings(
            ["if it merges these values, the pods are replaced; to keep them, switch to their branch".to_owned()],
        );
    Some(prompt)
}

/// In place of the prompt.
fn warn_of(Announcements { lowered, restarted, .. }: Announcements) {
    let mut warnings = lowered.iter().map(|line| format!("the deploy lowers {line}")).collect::<Vec<_>>();
    if !restarted.is_empty() {
        warnings.push(format!(
            "no hold covers what the checkout changes in these, so its deploy replaces their pods: {}",
            restarted.join(", ")
        ));
    }
    warn(&warnings);
}

fn prompt(args: &AdoptArgs, targets: &[AdoptTarget<'_>], announced: Announcements) -> Prompt {
    let describe = |target: &AdoptTarget<'_>| {
        let Adoptable { workload, validated, new_pods, .. } = &target.adoptable;
        let changes = changes(&validated.values, std::slice::from_ref(&workload.template)).join("; ");
        let resizes = format!("; first resizes {} created since the run", plural(*new_pods, "pod"));
        format!("{}: {changes}{}", target.label, if *new_pods == 0 { "" } else { &resizes })
    };
    let distinct = |names: BTreeSet<&str>| names.into_iter().collect::<Vec<_>>().join(", ");
    let namespace =
        distinct(targets.iter().map(|target| target.adoptable.workload.reference.namespace.as_str()).collect());
    let context = distinct(targets.iter().map(|target| context_name(target.session)).collect());
    let hold_timeout = humantime::format_duration(args.hold_timeout);
    let hold = if args.hold {
        Some(format!("until the manifests are applied, for at most {hold_timeout}"))
    } else {
        let name = args.command.first().map(|program| deploy_command::program_name(program));
        name.map(|program| format!("while {program} applies the manifests, for at most {hold_timeout}"))
    };
    let effect = match (announced.restarted.is_empty(), announced.may_restart_held) {
        (true, true) => "",
        (true, false) => ", without replacing a pod",
        (false, _) => ", and restart what is not held",
    };
    let title =
        format!("Write validated values into the templates in namespace {namespace} of context {context}{effect}.");
    Prompt::new(title)
        .fields("runs", targets.iter().filter(|_| args.selection.all).flat_map(run_origins))
        .fields("change", targets.iter().map(describe))
        .fields("checks", targets.iter().flat_map(unmeasured_cuts))
        .fields("lower", announced.lowered)
        .fields("restart", announced.restarted)
        .fields(Prompt::TIME, time_for_new_pods(targets))
        .fields("hold", hold)
        .fields("startup", args.verify_startup.map(|mode| description(mode).to_owned()))
}

/// The workloads are adopted at the same time.
fn time_for_new_pods(targets: &[AdoptTarget<'_>]) -> Option<String> {
    let longest = targets.iter().map(|target| target.adoptable.new_pods_time).max().filter(|time| !time.is_zero())?;
    Some(format!("at least {}, because the new pods go through the steps", humantime::format_duration(longest)))
}

fn unmeasured_cuts(AdoptTarget { label, adoptable, .. }: &AdoptTarget<'_>) -> Vec<String> {
    adoptable.unmeasured.notes().map(|note| format!("{label}: {note}")).collect()
}

fn run_origins(AdoptTarget { label, adoptable, .. }: &AdoptTarget<'_>) -> Vec<String> {
    let origins = adoptable.runs.iter().map(|run| run_origin(run.started.run, &run.by, outcome_name(&run.outcome)));
    origins.map(|origin| format!("{label}: {origin}")).collect()
}
