//! A forge merges the branch that it has, and not the one that the clone has last fetched. So kapr asks the remote.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::deployed::Deployed;
use super::{BranchReader, MAX_NAMES, Survey};
use crate::cli::args::selection::SelectionArgs;
use crate::cli::session::Session;
use crate::core::base::name_list::name_list;
use crate::core::model::resources::ContainerResources;
use crate::core::model::suggestion::{Hint, hint, shell};
use crate::core::preflight::branch::checkout::Checkout;
use crate::core::preflight::branch::resource_change::ResourceChange;
use crate::core::review::Untested;
use crate::error::{CommandError, CommandResult};
use crate::render::term::text::{refspec_word, shell_quote};
use crate::repository::git::Git;
use crate::repository::git_commits::RemoteBranch;
use crate::repository::git_remote::RemoteTip;

/// For all questions before a hold.
const PATIENCE: Duration = Duration::from_secs(5);

/// What the remote has said about the branch, for the case that its merge fails.
#[derive(Clone)]
pub(crate) struct PendingMerge {
    git: Git,
    head: String,
    deployed: Vec<RemoteBranch>,
    /// As far as the clone has fetched.
    is_merged: bool,
    is_offline: bool,
    /// Set if the remote's branch has other commits, which leave its values alone. It is the command that gets them.
    pub pull: Option<Hint>,
}

/// What the branch itself does to one object.
#[derive(PartialEq, Eq)]
enum OwnChange {
    Values(ContainerResources),
    Blocks(Vec<ResourceChange>),
    Unreadable,
}

impl PendingMerge {
    /// Refuses a branch whose values have changed on the remote since `survey` has read them.
    pub(super) async fn check(
        survey: &Survey,
        reader: &BranchReader,
        selection: &SelectionArgs,
        is_offline: bool,
    ) -> CommandResult<Self> {
        let all_are = |state: fn(&Deployed) -> bool| survey.deployed.iter().all(|deployed| state(deployed));
        let mut merge = Self {
            git: reader.git.clone(),
            head: reader.head.clone(),
            deployed: survey.deployed.iter().map(|deployed| deployed.branch.clone()).collect(),
            is_merged: all_are(|deployed| matches!(deployed.checkout, Checkout::Merged { .. })),
            is_offline,
            pull: None,
        };

        let is_ahead = !all_are(|deployed| !matches!(deployed.checkout, Checkout::Ahead { .. }));
        let pushed = survey.deployed.iter().find_map(|deployed| deployed.upstream.as_ref());
        let Some(pushed) = pushed.filter(|_| is_ahead) else { return Ok(merge) };
        let Some(tips) = merge.moved_tips(pushed, &reader.session).await else { return Ok(merge) };

        let pull = pull_command(&reader.git, pushed).await;
        let changed = Box::pin(changed_on_remote(survey, reader, selection, pushed, tips)).await?;
        if !changed.is_empty() {
            let message = format!(
                "the merge is refused: {} has commits that this clone lacks, with other values for {}",
                pushed.name(),
                name_list(&changed, MAX_NAMES)
            );
            return Err(CommandError::refused(message).hint(hint!["to get them, and then test them: ", pull]));
        }
        merge.pull = Some(pull);
        Ok(merge)
    }

    /// The commits of the pushed and the deployed branches by name, if the pushed one is no longer at HEAD.
    async fn moved_tips(&self, pushed: &RemoteBranch, session: &Session) -> Option<BTreeMap<String, String>> {
        let ask = async {
            match self.git.current_tip(pushed).await? {
                RemoteTip::At(tip) if tip != self.head => {
                    let mut tips = BTreeMap::from([(pushed.name(), tip)]);
                    // An update of the branch brings commits of the deployed one, which are not its own.
                    for branch in &self.deployed {
                        tips.insert(branch.name(), self.git.current_tip(branch).await?.commit()?);
                    }
                    Some(Some(tips))
                }
                RemoteTip::At(_) | RemoteTip::Deleted => Some(None),
            }
        };

        let answer = if self.is_offline { None } else { tokio::time::timeout(PATIENCE, ask).await.ok().flatten() };
        if answer.is_none() {
            session.warn(&[format!("not checked: whether {} has changed since the last fetch", pushed.name())]);
        }
        answer.flatten()
    }

    /// Whether the deployed branches have all changes of HEAD by now.
    pub(crate) async fn is_merged(&self) -> bool {
        let ask = async {
            for branch in &self.deployed {
                let tip = self.git.current_tip(branch).await?.commit()?;
                let merged = self.git.merged_tree(&tip, &self.head).await?;
                self.git.changed_files(&tip, &merged).await.ok().filter(BTreeSet::is_empty)?;
            }
            Some(())
        };
        self.is_merged || (!self.is_offline && matches!(tokio::time::timeout(PATIENCE, ask).await, Ok(Some(()))))
    }
}

async fn pull_command(git: &Git, pushed: &RemoteBranch) -> Hint {
    let remote = shell_quote(&pushed.remote);
    if git.branch().await.is_some() {
        return shell(format!("git pull --rebase {remote} {}", refspec_word(&pushed.branch)));
    }
    shell(format!("git fetch {remote} && git switch --detach {}", shell_quote(&pushed.name())))
}

/// The objects to which the remote's branch does something else than HEAD.
async fn changed_on_remote(
    checked: &Survey,
    reader: &BranchReader,
    selection: &SelectionArgs,
    pushed: &RemoteBranch,
    tips: BTreeMap<String, String>,
) -> CommandResult<BTreeSet<String>> {
    let reader = reader.for_commit(tips[&pushed.name()].clone(), tips).await;
    let mut current = Survey::new(checked.gate, true);
    current.asks_admission = false;
    Box::pin(current.read_selection(selection, &reader.session, &reader.git, &reader)).await?;

    let (before, now) = (checked.own_changes(), current.own_changes());
    let changed = before.keys().chain(now.keys()).filter(|name| before.get(*name) != now.get(*name));
    Ok(changed.cloned().collect())
}

impl Survey {
    fn own_changes(&self) -> BTreeMap<String, OwnChange> {
        let mut changes = BTreeMap::new();
        for touched in &self.touched {
            let values = &touched.source.values;
            let own = values.head.settings().filter(|value| !values.base.has(value)).collect::<ContainerResources>();
            let removes_value = values.base.settings().any(|value| values.head.amount(&value.slot).is_none());
            if !own.is_empty() || removes_value {
                let own = if removes_value { values.head.clone() } else { own };
                changes.insert(touched.workload.label(self.has_namespaces()), OwnChange::Values(own));
            }
        }

        for (object, review) in self.other_objects() {
            let blocks = review.untested.into_iter().filter_map(Untested::into_block).collect::<Vec<_>>();
            changes.extend((!blocks.is_empty()).then(|| (object.to_string(), OwnChange::Blocks(blocks))));
        }

        let unreadable = self.unreadable.iter().map(|(workload, _)| workload.label(self.has_namespaces()));
        changes.extend(unreadable.map(|name| (name, OwnChange::Unreadable)));
        changes
    }
}
