//! Takes rejected values out of git, and puts the old ones in their place.
//!
//! | command | the rejected values come from | the old ones come from |
//! |---|---|---|
//! | `commit` on a review branch | the gate, regardless of their author | the merge base |
//! | `commit --drop-blocked` | the gate and the preflight of `adopt` | the merge base |
//! | `commit -f`, which also works without a merge base | the trailers of its own commits | the values that stand, those trailers, or the template |

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::choice::{Choice, Chooser, evidence};
use super::review::Proposed;
use crate::core::model::resources::{ContainerResources, Setting, format_values, restrict_to_keys};
use crate::core::model::suggestion::{Hint, command, hint, shell};
use crate::core::model::workload::{WorkloadRef, WorkloadView};
use crate::core::preflight::branch::checkout::Checkout;
use crate::core::preflight::branch::comparison::Running;
use crate::core::record::standing::timeline::Rejection;
use crate::core::record::standing::{ProposalVerdict, Standing, WorkloadFacts};
use crate::core::review::proposal::Proposal;
use crate::core::review::{Action, Gate, Review};
use crate::core::rollout::undo::Undo;
use crate::error::{CommandError, CommandResult, ErrorKind};
use crate::render::commit_message;
use crate::repository::{TakeOut, Undone};
use crate::workflows::branch::Reading;
use crate::workflows::branch::reader::BranchSource;
use crate::workflows::planner::{ExpectedEdit, Planner};
use crate::workflows::proposal::file_name;
use crate::workflows::validated_values::WorkloadState;

/// What git may not keep for one workload.
#[derive(Default)]
pub(super) struct Rejected {
    values: ContainerResources,
    /// What takes their place. It lacks the keys that the branch has added.
    pub old: ContainerResources,
    pub reasons: Vec<Hint>,
    /// The `--file` with which they were written.
    pub file: Option<String>,
    /// `None` unless a review branch has changed the source.
    source: Option<Box<BranchSource>>,
}

/// What has been read ahead, and is yet to be planned. `None` if the branch has no rejected values of the workload.
#[derive(Default)]
pub(super) struct Rejections(Mutex<BTreeMap<WorkloadRef, Option<Rejected>>>);

impl Rejections {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<WorkloadRef, Option<Rejected>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Rejected {
    pub(super) fn undone(&self) -> Undone {
        Undone { values: self.values.clone(), source: self.source.as_ref().and_then(|source| source.assumed.clone()) }
    }

    /// The values to write: the old ones, and over them those that are `kept`.
    pub(super) fn goal(&self, kept: &ContainerResources, live: &WorkloadView) -> ContainerResources {
        let is_running = |setting: &Setting| live.template.contains_key(&setting.slot.container);
        let goal: ContainerResources = self.old.settings().chain(kept.settings().filter(is_running)).collect();

        // If the branch has added all of them, its other values are the goal.
        if goal.is_empty()
            && let Some(source) = &self.source
        {
            return source.values.head.settings().filter(|one| is_running(one) && !self.values.has(one)).collect();
        }
        goal
    }
}

impl Chooser<'_> {
    /// Those of a commit that proposes nothing, and only takes values out or back.
    pub(super) fn trailers_without_values(&self, live: &WorkloadView) -> String {
        let proposal = Proposal {
            commit: String::new(),
            workload: live.reference.clone(),
            values: ContainerResources::new(),
            replaced: ContainerResources::new(),
            uid: live.uid.clone(),
            from: String::new(),
            file: self.planner.options().naming.file.clone(),
        };
        proposal.trailers()
    }

    /// Like [`Self::choose`], and also takes rejected values out of a review branch.
    pub(super) async fn choose_on_branch(&self, present: &WorkloadState) -> CommandResult<Choice> {
        let is_only_task = self.args.selection.from.is_some();
        let read_ahead = self.rejections.lock().remove(&present.reference);
        let rejected = match (read_ahead, &present.workload) {
            (Some(known), _) => known,
            (None, Some(live)) => self.rejected_on_branch(present, live).await?,
            (None, None) => None,
        };
        let Some((live, rejected)) = present.workload.as_ref().zip(rejected) else {
            if !is_only_task {
                return Box::pin(self.choose(present)).await;
            }
            Box::pin(self.reject_merged_values(present)).await?;
            return Ok(Choice::Nothing(None));
        };
        let mut standing = present.standing.clone();
        if is_only_task {
            standing.validated.clear();
            standing.restored = None;
        } else {
            standing = self.standing_on_branch(present, &rejected.values).await?;
        }
        let values = rejected.goal(&standing.values(), live);
        let planner = self.take_out(present, &rejected).await;
        let planner = if standing.values().is_empty() { planner.undoing(rejected.undone()) } else { planner };

        let mut evidence = evidence(present, &standing, standing.restored.as_ref());
        evidence.review = Some(commit_message::Review {
            taken_out: rejected.reasons,
            trailers: self.trailers_without_values(live),
            ..commit_message::Review::default()
        });
        let chooser = Chooser { planner: &planner, ..*self };
        // Only the values of the merge base are known to suit the containers that share their key.
        let mut choice = if standing.values().is_empty() {
            Box::pin(chooser.restore(present, &values, &evidence)).await?
        } else {
            chooser.place(present, values, evidence).await?
        };
        if let Choice::Placed(item) = &mut choice {
            item.placement.shared_with.extend(item.sharers.iter().map(|sharer| Hint::from(sharer.to_string())));
        }
        if is_only_task && choice.writes_nothing() {
            // They have gone with those of another workload that reads the same key.
            if rejected.source.is_some_and(|source| self.planner.has_edited(&source.inputs)) {
                return Ok(Choice::Nothing(None));
            }
            let message = format!("kapr cannot take {} out of the branch", format_values(&rejected.values));
            return Err(CommandError::refused(message).hint("`git revert` the commit that changes its owner"));
        }
        Ok(choice)
    }

    /// `None` if nothing is taken out. A refusal is left to [`Self::choose_on_branch`].
    pub(super) async fn expected_take_out(
        &self,
        present: &WorkloadState,
        live: &WorkloadView,
    ) -> CommandResult<Option<ExpectedEdit>> {
        let rejected = match self.rejected_on_branch(present, live).await {
            Err(error) if error.kind == ErrorKind::Refused => return Ok(None),
            result => result?,
        };

        let mut expected = None;
        if let Some(rejected) = &rejected {
            let kept = if self.args.only_takes_out() { ContainerResources::new() } else { present.standing.values() };
            expected = Some(ExpectedEdit {
                workload: present.reference.clone(),
                desired: rejected.goal(&kept, live),
                take_out: self.removal_of(rejected).await,
            });
        }
        self.rejections.lock().insert(present.reference.clone(), rejected);
        Ok(expected)
    }

    /// Once rolled-back values are merged, no branch changes them. Finding nothing to take out is then no success.
    async fn reject_merged_values(&self, present: &WorkloadState) -> CommandResult<()> {
        let withdrawn = present.undo.as_ref().map_or_default(Undo::withdrawn_values);
        // A run may also have taken the pods back to the amounts of git, which need no undo.
        let restored = present.standing.all_restored().map_or_default(|restored| restored.values);
        let undone = restrict_to_keys(&withdrawn, &restored);
        if undone.is_empty() || !present.standing.timelines.rejections().iter().any(Rejection::is_withdrawal) {
            return Ok(());
        }
        let Reading::Read(source) = Box::pin(self.reader.read(&present.reference, true)).await? else { return Ok(()) };

        let has_own_changes = matches!(source.deployed.checkout, Checkout::Ahead { .. } | Checkout::Diverged);
        let is_merged = |value: &Setting| source.values.head.gives(value) && source.values.deployed.gives(value);
        let merged: ContainerResources = undone.settings().filter(is_merged).collect();
        if merged.is_empty() {
            return Ok(());
        }
        let message = format!("the rolled-back values ({}) are already merged", format_values(&merged));
        let undo = command("commit", &present.reference);
        let remedy = hint!["to restore the old ones on the deployed branch: ", undo];
        // A branch with commits of its own is about something else, and must stay free to merge.
        if has_own_changes {
            self.session.warn(&[hint![format!("{}: {message}; ", present.reference), remedy]]);
            return Ok(());
        }
        Err(CommandError::refused(message).hint(remedy))
    }

    /// Says why the values are taken out. Returns a planner that also removes the lines with which a branch has set them.
    pub(super) async fn take_out(&self, present: &WorkloadState, rejected: &Rejected) -> Planner {
        let name = present.reference.label(self.args.selection.shows_namespaces());
        for reason in &rejected.reasons {
            self.session.warn(&[hint![format!("{name}: its proposed values are taken out: "), reason]]);
        }
        self.planner.with_take_out(self.removal_of(rejected).await)
    }

    async fn removal_of(&self, rejected: &Rejected) -> Option<TakeOut> {
        let source = rejected.source.as_ref()?;
        let changed = &*source.files & &source.deployed.changed;
        Some(TakeOut {
            rejected: restrict_to_keys(&source.values.head, &rejected.values),
            base: source.values.base.clone(),
            base_files: self.reader.manifests_at(&source.deployed.base, &changed).await,
        })
    }

    /// The values that stand, without those of runs that git has replaced with other than the `rejected` values.
    async fn standing_on_branch(
        &self,
        present: &WorkloadState,
        rejected: &ContainerResources,
    ) -> CommandResult<Standing> {
        let mut standing = present.standing.clone();
        let mut values = standing.values_with(None);
        values.retain(|name, _| present.workload.as_ref().is_some_and(|live| live.template.contains_key(name)));
        if self.args.selection.workload.is_empty()
            && !values.is_empty()
            && let Choice::Placed(item) = self.place(present, values, evidence(present, &standing, None)).await?
        {
            let history = self.history(present, &item).await?;
            standing.validated.retain(|run, _| history.replaced(*run, rejected).is_none());
        }
        Ok(standing)
    }

    /// Without `--from git`, reads the branch only if the record rejects any values.
    async fn rejected_on_branch(
        &self,
        present: &WorkloadState,
        live: &WorkloadView,
    ) -> CommandResult<Option<Rejected>> {
        let record = &present.record;
        let has_rejections = !present.standing.timelines.rejections().is_empty() || present.standing.restored.is_some();
        if !has_rejections && !self.args.selection.is_git() {
            return Ok(None);
        }
        let reading = if self.args.selection.from.is_some() && present.standing.restored.is_none() {
            Box::pin(self.reader.read_with_owners(&present.reference)).await?.reading
        } else {
            Box::pin(self.reader.read(&present.reference, present.standing.restored.is_some())).await?
        };
        let mut source = match reading {
            Reading::Read(source) => source,
            Reading::Unreadable(problem) if self.args.selection.is_git() && has_rejections => {
                return Err(CommandError::refused(problem.message).hint(problem.hint));
            }
            Reading::Absent | Reading::Untouched(_) | Reading::Unreadable(_) | Reading::Removed(_) => return Ok(None),
        };
        if self.args.selection.is_git() {
            let running = Running::of(live, &present.pods, record, &present.standing);
            Box::pin(self.reader.find_lost_increases(&present.reference, &running, &mut source)).await?;
        }
        let review = Review::of(&source.values, &WorkloadFacts::of(live, &present.pods, record));
        let dropped = self.blocked.workloads.get(&present.reference).map(|blocker| Action::TakeOut {
            values: blocker.droppable.values.clone(),
            reasons: vec![blocker.reason.clone()],
        });
        let (values, reasons) = match dropped.or_else(|| review.map(|review| Gate::Commit.action(&review))) {
            Some(Action::TakeOut { values, reasons }) => (values, reasons),
            Some(Action::Refuse(objection)) => return Err(objection.into_error(present.reference.clone()).into()),
            Some(Action::Pass | Action::RollOut | Action::Hold) | None => return Ok(None),
        };
        // Naming a workload takes up its reverted values again.
        let standing = present.standing.values();
        let values: ContainerResources =
            values.settings().filter(|setting| !standing.has(setting) || self.args.selection.is_git()).collect();
        if values.is_empty() {
            return Ok(None);
        }
        let old = restrict_to_keys(&source.values.base, &values);
        Ok(Some(Rejected { values, old, reasons, file: None, source: Some(source) }))
    }

    /// What git still has of the proposals that have failed, or that their file no longer makes. The slots of `wanted` get
    /// new values anyway.
    pub(super) async fn rejected_proposals(
        &self,
        present: &WorkloadState,
        live: &WorkloadView,
        proposed: &Proposed,
        wanted: &ContainerResources,
    ) -> CommandResult<Rejected> {
        let proposals = proposed.earlier.iter().filter(|one| one.workload == present.reference).collect::<Vec<_>>();
        let mut rejected = Rejected::default();
        for &proposal in &proposals {
            let is_from_these_files = proposed.loaded.iter().any(|loaded| proposal.is_from(&file_name(loaded)));
            let reason = match present.standing.verdict(&live.template, &proposal.values) {
                ProposalVerdict::Failed(reason) => reason,
                ProposalVerdict::Open if is_from_these_files => format!("{} no longer has them", proposal.from),
                ProposalVerdict::Open | ProposalVerdict::Accepted => continue,
            };

            let is_open = |one: &Setting| wanted.amount(&one.slot).or(rejected.old.amount(&one.slot)).is_none();
            let unproven =
                present.standing.unproven(&live.template, &proposal.values).settings().filter(is_open).collect();
            let left = self.planner.still_in_git(self.session, (proposal, live), &unproven, self.signals).await?;
            // If the source cannot be read, the attempt to write reports why.
            let left = left.or_else(|| (proposal.uid == live.uid).then_some(unproven)).unwrap_or_default();
            if left.is_empty() {
                continue;
            }

            // Git may have been ahead of the cluster, unless it had the values of another proposal.
            let previous =
                proposal.replaced.settings().filter(|one| !proposals.iter().any(|other| other.values.has(one)));
            let known = live.template.settings().chain(previous).chain(present.standing.values().settings()).collect();
            let old = restrict_to_keys(&known, &left);
            if old.settings().count() < left.settings().count() {
                let values = format_values(&left);
                let message = format!("git keeps the values {values}: {reason}, but kapr cannot remove a key");
                let revert = shell(format!("git revert {}", proposal.commit));
                return Err(CommandError::refused(message).hint(hint!["to remove them: ", revert]));
            }

            left.settings().for_each(|one| rejected.values.set(one));
            old.settings().for_each(|one| rejected.old.set(one));
            rejected.file = rejected.file.or_else(|| proposal.file_for(live));
            rejected.reasons.push(reason.into());
        }

        if !rejected.old.is_empty()
            && let Reading::Read(source) = Box::pin(self.reader.read(&present.reference, false)).await?
        {
            rejected.source = Some(source);
        }
        Ok(rejected)
    }
}
