//! The edit of each selected workload, with the reason for each that is left out.
//!
//! All edits are planned against predicted renders, and then checked together. If a source fails that check, its
//! workloads are planned again without predictions, and so are those whose edits build on theirs. Nothing is reported
//! before that.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::ahead::{next_batch, render_ahead};
use super::choice::{Choice, Chooser};
use super::output::{CommitItem, Refused};
use super::progress::Tally;
use super::review::Proposed;
use super::selection::{reject_unhealthy, workload_label};
use super::skipped::{self, Cause, Skipped};
use super::{admission, hazards, refusal};
use crate::cli::ui::streams::{inform, warn, write_stderr};
use crate::core::model::suggestion::{hint, shell};
use crate::core::model::workload::{WorkloadRef, spans_namespaces};
use crate::error::{CommandError, CommandResult, ErrorKind};
use crate::render::commit_message::{followers_text, unsynced_text};
use crate::render::term::text::{sanitize, shell_quote};
use crate::repository::error::PlacementError;
use crate::repository::git::Git;
use crate::repository::{Placement, SourceQuestion, plugin_note};
use crate::workflows::branch::{Chosen, Identity};
use crate::workflows::planner::Confirmation;
use crate::workflows::planner::Planner;
use crate::workflows::validated_values::WorkloadState;

#[derive(Default)]
pub(super) struct Edits {
    pub items: Vec<CommitItem>,
    pub refused: Vec<Refused>,
    /// Those that no tracked file produces, unless `-f` names them. A repository need not contain everything that runs in a cluster.
    pub absent: Vec<Refused>,
}

pub(super) enum Planned {
    Edits(Edits),
    /// Nothing has been reported. Plan again once these are answered.
    Questions(Vec<SourceQuestion>),
}

/// The edits so far.
struct Planning<'a> {
    chooser: &'a Chooser<'a>,
    proposed: Option<&'a Proposed>,
    selected: &'a [WorkloadState],
    /// In the order of their commits.
    items: Vec<CommitItem>,
    others: Vec<(&'a WorkloadState, NoEdit)>,
}

enum NoEdit {
    /// With the reason, if the workload has had a run.
    LeftOut(Option<String>),
    Absent {
        error: CommandError,
        /// The custom resource that controls it.
        owner: Option<String>,
    },
    Refused {
        error: CommandError,
        /// The same proposal would be refused next week too.
        is_lasting: bool,
        cause: Option<Cause>,
    },
}

impl NoEdit {
    const fn refused(error: CommandError) -> Self {
        Self::Refused { error, is_lasting: false, cause: None }
    }
}

/// Plans each workload's edit. If workloads were named on the command line, a failure ends the command, unless it
/// would stop the undo of others.
pub(super) async fn plan_edits(
    chooser: &Chooser<'_>,
    selected: &[WorkloadState],
    proposed: Option<&Proposed>,
    tally: &Arc<Tally>,
    may_ask: impl Fn(&SourceQuestion) -> bool,
) -> CommandResult<Planned> {
    let Chooser { session, planner, signals, .. } = *chooser;
    let mut planning = Planning { chooser, proposed, selected, items: Vec::new(), others: Vec::new() };

    let mut predictions = Vec::new();
    let mut rendered = 0;
    for (index, present) in selected.iter().enumerate() {
        if index == rendered && selected.len() > 1 {
            let batch = next_batch(&selected[index..]);
            predictions.extend(render_ahead(chooser, batch, proposed, tally).await?);
            rendered += batch.len();
        }
        Box::pin(planning.add(present)).await?;
        tally.set_planned(index + 1);
    }

    let questions = planning.others.iter().filter_map(|(present, no_edit)| match no_edit {
        NoEdit::Refused { cause: Some(Cause::UnknownSource(question)), .. } => Some(question.about(&present.reference)),
        _ => None,
    });
    let questions = questions.filter(may_ask).collect::<Vec<_>>();
    if !questions.is_empty() {
        return Ok(Planned::Questions(questions));
    }

    let placed = planning.items.iter_mut().map(|item| (&item.recommendation.workload, &mut item.placement));
    let confirmation = planner.confirm(session, predictions, placed, signals).await?;
    if !confirmation.failed.is_empty() {
        Box::pin(planning.repeat(confirmation)).await?;
    }
    Ok(Planned::Edits(planning.report()))
}

/// The failed workloads, those of the same sources, and those that read a file which any of them edits.
fn in_doubt(Confirmation { predictions, failed }: &Confirmation, items: &[CommitItem]) -> BTreeSet<WorkloadRef> {
    let mut doubted = failed.clone();
    loop {
        let known = doubted.len();
        let dropped = items.iter().filter(|item| doubted.contains(&item.recommendation.workload));
        let files = dropped.flat_map(|item| item.placement.files.keys()).collect::<Vec<_>>();
        for CommitItem { recommendation, placement, .. } in items {
            if files.iter().any(|file| placement.files.contains_key(*file) || placement.inputs.contains(*file)) {
                doubted.insert(recommendation.workload.clone());
            }
        }
        for prediction in predictions {
            if !prediction.workloads.is_disjoint(&doubted) {
                doubted.extend(prediction.workloads.iter().cloned());
            }
        }
        if doubted.len() == known {
            return doubted;
        }
    }
}

impl<'a> Planning<'a> {
    const fn is_named(&self) -> bool {
        !self.chooser.args.selection.workload.is_empty()
    }

    async fn add(&mut self, present: &'a WorkloadState) -> CommandResult<()> {
        // The printed declaration names all workloads of its release, and one of them may have no key for its resources.
        let is_declaring = self.chooser.planner.options().naming.names_chart();
        let is_undo = present.is_undoing() || self.chooser.reverted.is_some();
        let may_go_on = !self.is_named() || (self.selected.len() > 1 && (is_undo || is_declaring));
        match Box::pin(self.plan(present)).await? {
            Ok(item) => {
                self.chooser.planner.update(|repository| repository.apply(item.placement.files.clone()));
                self.items.push(item);
            }
            Err(NoEdit::Refused { error, is_lasting, cause })
                if !may_go_on && !matches!(cause, Some(Cause::UnknownSource(_))) =>
            {
                let stop = refusal::ignore_hints(is_lasting.then_some(&present.reference));
                return Err(stop.into_iter().fold(error, CommandError::hint));
            }
            Err(no_edit) => self.others.push((present, no_edit)),
        }
        Ok(())
    }

    /// Plans the workloads that a failed check puts in doubt again, each with renders of its own.
    async fn repeat(&mut self, confirmation: Confirmation) -> CommandResult<()> {
        let doubted = in_doubt(&confirmation, &self.items);
        self.items.retain(|item| !doubted.contains(&item.recommendation.workload));
        self.others.retain(|(present, _)| !doubted.contains(&present.reference));

        let predictions = confirmation.predictions.iter().filter(|one| !one.workloads.is_disjoint(&doubted));
        self.chooser.planner.update(|repository| {
            repository.check_each_edit(predictions);
            for item in &self.items {
                repository.apply(item.placement.files.clone());
            }
        });
        for present in self.selected.iter().filter(|present| doubted.contains(&present.reference)) {
            Box::pin(self.add(present)).await?;
        }
        Ok(())
    }

    async fn plan(&self, present: &WorkloadState) -> CommandResult<Result<CommitItem, NoEdit>> {
        let Self { chooser, proposed, .. } = *self;
        let takes_out = chooser.args.only_takes_out();
        let is_proposed = proposed.is_some_and(|proposed| proposed.of(&present.reference).is_some());

        let choice = Box::pin(choose(chooser, present, proposed)).await;
        if matches!(choice, Ok(Choice::Placed(_)))
            && let Some(no_edit) = Box::pin(self.leave_out_namesake(&present.reference)).await?
        {
            return Ok(Err(no_edit));
        }

        let no_edit = match choice {
            Ok(Choice::Placed(item)) => match check_placed(chooser, present, proposed, &item) {
                Ok(()) => {
                    let checked = Box::pin(check_edit(chooser, present, &self.items, *item)).await?;
                    return Ok(checked.map_err(NoEdit::refused));
                }
                Err(error) => NoEdit::refused(error),
            },
            Ok(Choice::Nothing(reason)) if !self.is_named() || takes_out || proposed.is_some() => {
                NoEdit::LeftOut(reason)
            }
            Ok(Choice::Nothing(Some(reason))) if has_own_reason(present) => {
                let name = workload_label(&present.reference);
                NoEdit::refused(CommandError::refused(format!("nothing to commit for {name}: {reason}")))
            }
            Ok(Choice::Nothing(_)) => NoEdit::refused(present.standing.refusal(&present.reference).into()),
            Ok(Choice::Refused(item, refusal)) => {
                let is_absent = matches!(refusal.error, PlacementError::Absent { .. });
                let is_lasting = is_proposed
                    && refusal.error.is_lasting()
                    && (refusal.advice.setup.is_none() || refusal.error.container_without_key().is_some());
                let is_shared = |cause: &Cause| item.owner.is_none() || matches!(cause, Cause::UnknownSource(_));
                let cause = Cause::of(&refusal).filter(is_shared);
                let error = Box::pin(refusal::explain(chooser, *refusal, &item)).await?;
                if is_absent && !self.is_named() && !takes_out && !is_proposed {
                    NoEdit::Absent { error, owner: item.owner }
                } else {
                    NoEdit::Refused { error, is_lasting, cause }
                }
            }
            Err(error) if error.kind == ErrorKind::Refused => NoEdit::refused(error),
            Err(error) => return Err(error),
        };
        Ok(Err(no_edit))
    }

    /// A selection of several namespaces may have another team's workload, which only shares its name with a manifest.
    async fn leave_out_namesake(&self, workload: &WorkloadRef) -> CommandResult<Option<NoEdit>> {
        let Chooser { args, reader, .. } = *self.chooser;
        let has_namespaces =
            args.selection.all_namespaces || spans_namespaces(self.selected.iter().map(|present| &present.reference));
        if self.is_named() || !has_namespaces || args.drop_blocked {
            return Ok(None);
        }

        // A file that has only one of the candidates has chosen it. But a strict merge with -A would refuse the branch.
        let mut others = self.selected.iter().map(|present| &present.reference).filter(|other| *other != workload);
        let has_rival = others.any(|other| other.kind == workload.kind && other.name == workload.name);
        let is_chosen = self.proposed.is_some() && !has_rival && !args.require_canary;

        Ok(match reader.identify(workload, &Chosen::default()).await? {
            Identity::Certain => None,
            Identity::Namesake => Some(NoEdit::LeftOut(Some("only its name matches a manifest".to_owned()))),
            Identity::Follower { leader } => Some(NoEdit::LeftOut(Some(format!("it follows namespace {leader}")))),
            Identity::Ambiguous(problem) if is_chosen => {
                warn(&[format!(
                    "{}: check that the edited manifest is its own: {}",
                    workload_label(workload),
                    problem.message
                )]);
                None
            }
            Identity::Ambiguous(problem) => {
                let remedy = "to choose one, name it as NAMESPACE/TYPE/NAME, or set the namespace in the manifest";
                Some(NoEdit::refused(CommandError::refused(problem.message).hint(remedy)))
            }
        })
    }

    fn report(self) -> Edits {
        let mut edits = Edits::default();
        let mut not_in_repository = Vec::new();
        let mut lasting = Vec::new();
        let mut skipped = Vec::new();
        for item in &self.items {
            let workload = &item.recommendation.workload;
            if self.proposed.is_none()
                && self.chooser.reverted.is_none()
                && let Some(present) = self.selected.iter().find(|present| present.reference == *workload)
            {
                present.warn(present.standing.notes());
            }
            report(&workload_label(workload), item);
            edits.refused.extend(item.left_out.iter().map(|error| Refused::partly(workload, &error.clone().into())));
        }

        for (WorkloadState { reference, .. }, no_edit) in self.others {
            let name = workload_label(reference);
            match no_edit {
                NoEdit::LeftOut(reason) => report_left_out(&name, reason),
                NoEdit::Absent { error, owner } => {
                    edits.absent.push(Refused::new(reference, &error));
                    let hint = owner.map_or_else(String::new, |owner| format!(" (set its values in {owner})"));
                    not_in_repository.push(name + &hint);
                }
                NoEdit::Refused { error, is_lasting, cause } => {
                    skipped.push(Skipped { workload: reference, error, cause });
                    lasting.extend(is_lasting.then_some(reference));
                }
            }
        }

        edits.refused.extend(skipped::report(self.chooser, skipped, self.selected.len()));
        if !not_in_repository.is_empty() {
            write_stderr(&format!("no tracked file produces {}\n", not_in_repository.join(", ")));
        }
        for hint in refusal::ignore_hints(lasting) {
            self.chooser.session.suggest(hint);
        }
        Edits { items: self.items, ..edits }
    }
}

fn has_own_reason(present: &WorkloadState) -> bool {
    !present.standing.unmerged.is_empty() || present.standing.is_undoing
}

fn check_placed(
    chooser: &Chooser<'_>,
    present: &WorkloadState,
    proposed: Option<&Proposed>,
    item: &CommitItem,
) -> CommandResult<()> {
    // A named workload has been checked, even if git has its values.
    let is_unchecked = chooser.args.selection.workload.is_empty() || proposed.is_some() || present.is_undoing();
    let writes_validated =
        !item.placement.changes.is_empty() && !item.evidence.validated.is_empty() && item.undo.is_none();
    if is_unchecked && writes_validated {
        reject_unhealthy(chooser.args, present)?;
    }
    reject_dirty(chooser.git, chooser.planner, &item.placement)
}

/// The inner error refuses only this workload.
async fn check_edit(
    chooser: &Chooser<'_>,
    present: &WorkloadState,
    earlier: &[CommitItem],
    item: CommitItem,
) -> CommandResult<CommandResult<CommitItem>> {
    if let Err(refusal) = chooser.reject_overwrite(earlier, &item).await? {
        return Ok(Err(refusal));
    }
    if let Some(refusal) = Box::pin(blocks_branch(chooser, &item)).await? {
        return Ok(Err(refusal));
    }
    if let Some(refusal) = hazards::of_doubts(present, &item).filter(|_| !chooser.args.force) {
        return Ok(Err(refusal));
    }
    Box::pin(hazards::warn(chooser.session, present, &item)).await;
    Ok(admission::check(chooser, present, item).await)
}

/// Refuses a proposal that `--from git` could not read back.
/// With a TYPE/NAME argument, it only warns. The flags that name a source skip the check.
async fn blocks_branch(chooser: &Chooser<'_>, item: &CommitItem) -> CommandResult<Option<CommandError>> {
    let Chooser { args, reader, .. } = *chooser;
    let placement = &item.placement;
    let is_guess = placement.is_unrendered && item.evidence.is_proposal() && !placement.changes.is_empty();
    if !is_guess || chooser.planner.options().naming.names_source() {
        return Ok(None);
    }

    let workload = &item.recommendation.workload;
    let Some(error) = reader.unreadable_after(workload, placement.files.clone()).await? else { return Ok(None) };
    let message = format!("with its commit, `--from git` refuses the whole branch: {error}");
    if !args.selection.workload.is_empty() {
        warn(&[format!("{}: {message}", workload_label(workload))]);
        return Ok(None);
    }
    let hint = format!("make the chart available, or name {workload} to commit it on a branch of its own");
    Ok(Some(CommandError::refused(message).hint(hint)))
}

async fn choose(chooser: &Chooser<'_>, present: &WorkloadState, proposed: Option<&Proposed>) -> CommandResult<Choice> {
    if let Some(reverted) = chooser.reverted {
        return Box::pin(chooser.revert(present, reverted)).await;
    }
    let choice = match proposed {
        Some(proposed) => Box::pin(chooser.propose(present, proposed)).await?,
        None => Box::pin(chooser.choose_on_branch(present)).await?,
    };
    if choice.writes_nothing() && chooser.args.selection.from.is_none() {
        Box::pin(chooser.require_current_clone(present)).await?;
    }
    Ok(choice)
}

fn report_left_out(name: &str, reason: Option<String>) {
    if let Some(reason) = reason {
        write_stderr(&format!("{name} is left out: {}\n", sanitize(&reason)));
    }
}

fn report(name: &str, item: &CommitItem) {
    let placement = &item.placement;
    if placement.changes.is_empty() && !item.sharers.is_empty() {
        write_stderr(&format!("{name}: it shares its resources, which have the highest of the proposed values\n"));
    } else if placement.changes.is_empty() {
        let other = if item.is_partial && item.evidence.review.is_none() { " other" } else { "" };
        write_stderr(&format!("{name}: git already has the{other} {} values\n", item.evidence.kind()));
    }
    if !placement.changes.is_empty() {
        inform(&item.sharing_notes);
    }
    if let Some(path) = placement.path_behind_plugin.as_ref().filter(|_| !placement.changes.is_empty()) {
        inform(&[format!("{name}: {}", plugin_note(path))]);
    }
    let unverified = placement.unverified().into_iter().map(|reason| format!("{name}: not verified: {reason}").into());
    let shared = placement.shared_with.iter().map(|other| hint![format!("{name}: this also changes "), other]);
    let unsynced = placement.unsynced.iter().map(|file| format!("{name}: {}", unsynced_text(file)).into());
    let followers = followers_text(&placement.followers).map(|text| format!("{name}: {text}").into());
    let ignored = placement.ignore_rule.iter().map(|rule| format!("{name}: {rule}").into());
    warn(&unverified.chain(shared).chain(followers).chain(unsynced).chain(ignored).collect::<Vec<_>>());
    if let Some(effect) = item.evidence.new_pods()
        && !placement.changes.is_empty()
    {
        inform(&[hint![name, ": no canary; ", effect.message()]]);
    }
}

/// Refuses uncommitted changes in an edited file, which would become part of the commit. Also refuses them in any other
/// input of the render, because the edit would be verified against contents that git does not have.
pub(super) fn reject_dirty(git: &Git, planner: &Planner, placement: &Placement) -> CommandResult<()> {
    let is_used = |file: &&str| placement.files.contains_key(*file) || placement.inputs.contains(*file);
    let dirty = planner.dirty.iter().map(String::as_str).filter(is_used).collect::<Vec<_>>();
    if dirty.is_empty() {
        return Ok(());
    }
    let files = dirty.iter().copied().map(shell_quote).collect::<Vec<_>>().join(" ");
    let git = format!("git -C {}", shell_quote(&git.root.to_string_lossy()));
    let mut commands = Vec::new();
    for file in planner.marked.iter().filter(|file| dirty.contains(&file.path.as_str())) {
        commands
            .extend(file.marks().map(|mark| format!("{git} update-index --no-{mark} -- {}", shell_quote(&file.path))));
    }
    commands.push(format!("{git} stash push --include-untracked -- {files}"));
    let stash = commands.join(" && ");
    let message = format!("{} has uncommitted changes", dirty.join(", "));
    Err(CommandError::refused(message).hint(hint!["commit or stash them first: ", shell(stash)]))
}
