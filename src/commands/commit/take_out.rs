//! `commit` without a file on a review branch: the branch's rejected values go back to those of the merge base, whoever
//! wrote them and whenever.

use super::choice::{Choice, Chooser, evidence};
use super::history::History;
use super::proposal::Proposal;
use crate::commands::branch::Reading;
use crate::commands::validated_values::Present;
use crate::core::model::resources::{ContainerResources, Setting, format_values, restrict_to_keys};
use crate::core::model::workload::WorkloadView;
use crate::core::review::{Action, Gate, Review};
use crate::core::standing::Standing;
use crate::error::{CommandError, CommandResult};
use crate::render::commit_message;

/// What a branch may not keep.
struct Rejected {
    values: ContainerResources,
    /// The values of the merge base.
    base: ContainerResources,
    reasons: Vec<String>,
}

impl Chooser<'_> {
    /// Like [`Self::choose`], and also takes rejected values out of a review branch.
    pub(super) async fn choose_on_branch(&self, present: &Present) -> CommandResult<Choice> {
        let Some(live) = &present.workload else { return self.choose(present).await };
        let Some(rejected) = self.rejected_on_branch(present, live).await? else { return self.choose(present).await };
        let standing = self.standing_on_branch(present, &rejected.values).await?;
        let kept = standing.values();
        let kept = kept.settings().filter(|setting| live.template.contains_key(&setting.slot.container));
        let old = restrict_to_keys(&rejected.base, &rejected.values);
        let values: ContainerResources = old.settings().chain(kept).collect();
        let is_added = |setting: &Setting| values.amount(&setting.slot).is_none();
        let added: ContainerResources = rejected.values.settings().filter(is_added).collect();
        if !added.is_empty() {
            let reasons = rejected.reasons.join("; ");
            let message = format!("{reasons}, and kapr cannot remove a key from a manifest: {}", format_values(&added));
            return Err(
                CommandError::refused(message).hint("remove it by hand, or `git revert` the commit that adds it")
            );
        }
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
        self.place(present, values, evidence).await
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
        let Reading::Read(source) =
            Box::pin(self.reader.read(&present.reference, present.standing.restored.is_some())).await?
        else {
            return Ok(None);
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
        Ok(Some(Rejected { values, base: source.values.base, reasons }))
    }
}
