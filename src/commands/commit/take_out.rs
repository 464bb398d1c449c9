//! `commit` without a file on a review branch: the branch's rejected values go back to those of the merge base, whoever
//! wrote them and whenever.

use super::choice::{Choice, Chooser, evidence};
use super::history::History;
use super::proposal::Proposal;
use crate::commands::branch::Reading;
use crate::commands::branch::reader::BranchSource;
use crate::commands::validated_values::Present;
use crate::core::model::resources::{ContainerResources, Setting, format_values, restrict_to_keys};
use crate::core::model::workload::WorkloadView;
use crate::core::review::{Action, Gate, Review};
use crate::core::standing::Standing;
use crate::error::{CommandError, CommandResult};
use crate::render::commit_message;
use crate::repository::TakeOut;
use crate::repository::files::is_yaml;

/// What a branch may not keep.
struct Rejected {
    values: ContainerResources,
    source: Box<BranchSource>,
    reasons: Vec<String>,
}

impl Chooser<'_> {
    /// Like [`Self::choose`], and also takes rejected values out of a review branch.
    pub(super) async fn choose_on_branch(&self, present: &Present) -> CommandResult<Choice> {
        let is_only_task = self.args.from.is_some();
        let rejected = match &present.workload {
            Some(live) => self.rejected_on_branch(present, live).await?.map(|rejected| (live, rejected)),
            None => None,
        };
        let Some((live, rejected)) = rejected else {
            return if is_only_task { Ok(Choice::Nothing(None)) } else { self.choose(present).await };
        };
        let mut standing = present.standing.clone();
        if is_only_task {
            standing.validated.clear();
            standing.restored = None;
        } else {
            standing = self.standing_on_branch(present, &rejected.values).await?;
        }
        let kept = standing.values();
        let is_running = |setting: &Setting| live.template.contains_key(&setting.slot.container);
        let branch = &rejected.source.values;
        let old = restrict_to_keys(&branch.base, &rejected.values);
        let mut values: ContainerResources = old.settings().chain(kept.settings().filter(is_running)).collect();
        // If the branch has added all of them, its other values are the goal.
        if values.is_empty() {
            values = branch.head.settings().filter(|one| is_running(one) && !rejected.values.has(one)).collect();
        }
        let planner = self.planner.with_take_out(Some(self.additions(&rejected.source, &rejected.values).await));
        present.warn(rejected.reasons.iter().map(|reason| format!("its proposed values are taken out: {reason}")));
        let proposal = Proposal {
            commit: String::new(),
            workload: present.reference.clone(),
            values: ContainerResources::new(),
            replaced: ContainerResources::new(),
            uid: live.uid.clone(),
            from: String::new(),
            file: self.planner.options().file.clone(),
        };
        let mut evidence = evidence(present, &standing, standing.restored.as_ref());
        evidence.review = Some(commit_message::Review {
            taken_out: rejected.reasons,
            trailers: proposal.trailers(),
            ..commit_message::Review::default()
        });
        let choice = Chooser { planner: &planner, ..*self }.place(present, values, evidence).await?;
        if is_only_task && choice.writes_nothing() {
            let message = format!("kapr cannot take {} out of the branch", format_values(&rejected.values));
            return Err(CommandError::refused(message).hint("`git revert` the commit that changes its owner"));
        }
        Ok(choice)
    }

    /// What is needed to remove the lines with which a branch has set the keys of `values`.
    pub(super) async fn additions(&self, source: &BranchSource, values: &ContainerResources) -> TakeOut {
        let mut files = &source.files & &source.deployed.changed;
        files.retain(|file| is_yaml(file));
        TakeOut {
            rejected: restrict_to_keys(&source.values.head, values),
            base: source.values.base.clone(),
            base_files: self.git.contents_at(&source.deployed.base, &files).await,
        }
    }

    /// The values that stand, without those of runs that git has replaced with other than the `rejected` values.
    async fn standing_on_branch(&self, present: &Present, rejected: &ContainerResources) -> CommandResult<Standing> {
        let mut standing = present.standing.clone();
        let mut values = standing.values_with(None);
        values.retain(|name, _| present.workload.as_ref().is_some_and(|live| live.template.contains_key(name)));
        if self.args.workloads.is_empty()
            && !values.is_empty()
            && let Choice::Placed(item) = self.place(present, values, evidence(present, &standing, None)).await?
        {
            let history = History::read(self, present, &item).await?;
            standing.validated.retain(|run, _| history.replaced(*run, rejected).is_none());
        }
        Ok(standing)
    }

    /// Reads the branch only if the record rejects any values.
    async fn rejected_on_branch(&self, present: &Present, live: &WorkloadView) -> CommandResult<Option<Rejected>> {
        let record = &present.record;
        if present.standing.timelines.rejections().is_empty() && present.standing.restored.is_none() {
            return Ok(None);
        }
        let reading = if self.args.from.is_some() && present.standing.restored.is_none() {
            Box::pin(self.reader.read_with_owners(&present.reference)).await?.reading
        } else {
            Box::pin(self.reader.read(&present.reference, present.standing.restored.is_some())).await?
        };
        let source = match reading {
            Reading::Read(source) => source,
            Reading::Unreadable(problem) if self.args.from.is_some() => {
                return Err(CommandError::refused(problem.message).hint(problem.hint));
            }
            Reading::Absent | Reading::Untouched(_) | Reading::Unreadable(_) | Reading::Removed(_) => return Ok(None),
        };
        let review = Review::of(&source.values, live, &present.pods, record);
        let (values, reasons) = match review.map(|review| Gate::Commit.action(&review)) {
            Some(Action::TakeOut { values, reasons }) => (values, reasons),
            Some(Action::Refuse(objection)) => return Err(objection.into_error(present.reference.clone()).into()),
            Some(Action::Pass | Action::RollOut | Action::Hold) | None => return Ok(None),
        };
        // Naming a workload takes up its reverted values again.
        let standing = present.standing.values();
        let values: ContainerResources = values.settings().filter(|setting| !standing.has(setting)).collect();
        if values.is_empty() {
            return Ok(None);
        }
        Ok(Some(Rejected { values, source, reasons }))
    }
}
