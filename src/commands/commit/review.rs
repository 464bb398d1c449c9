//! What `commit -f` writes for a workload: the file's values unless they have failed, and the old ones in place of failed
//! values of earlier commits.

use std::collections::{BTreeMap, BTreeSet};

use super::CommitArgs;
use super::choice::{Choice, Chooser, evidence};
use super::output::CommitItem;
use super::shared::Fitted;
use crate::cli::args::recommendation::SourceArgs;
use crate::cli::session::Session;
use crate::core::model::resources::new_pods::NewPods;
use crate::core::model::resources::{ContainerResources, ResourceKey, Setting, restrict_to_keys};
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::recommender::Delivery;
use crate::core::record::standing::{ProposalVerdict, Standing};
use crate::core::record::stored_text::commits::sharing_reason;
use crate::core::review::proposal::Proposal;
use crate::core::rollout::fleet::RequestsDelta;
use crate::error::{CommandError, CommandResult};
use crate::manifest::inject::InjectedChange;
use crate::render::commit_message::Review;
use crate::repository::git::Git;
use crate::source::LoadedRecommendation;
use crate::workflows::proposal::file_name;
use crate::workflows::validated_values::WorkloadState;

/// The recommendations of `-f`, and the earlier proposals of the checkout in their namespaces.
pub(super) struct Proposed {
    pub loaded: Vec<LoadedRecommendation>,
    pub earlier: Vec<Proposal>,
}

impl Proposed {
    pub(super) async fn read(args: &CommitArgs, session: &Session, git: &Git) -> CommandResult<Self> {
        let delivery = if args.all_values { Delivery::ResizeOrNewPods } else { Delivery::Resize };
        let source = SourceArgs { delivery, requests_only: args.requests_only, ..SourceArgs::of(&args.selection) };
        let mut loaded = source.read(&session.source_scope(), Some(session)).await?;
        if args.all_values {
            Box::pin(retain_with_room(&mut loaded, session)).await?;
        }
        let mut proposed = Self { loaded, earlier: Proposal::all(git, "HEAD").await? };
        let listed = proposed.loaded.iter().map(|loaded| &loaded.recommendation.workload).collect::<Vec<_>>();
        let is_whole = args.selection.workload.is_empty() && args.values_file.is_empty() && args.chart.is_none();
        proposed.earlier.retain(|Proposal { workload, .. }| {
            listed.iter().any(|own| if is_whole { own.namespace == workload.namespace } else { *own == workload })
        });
        proposed.earlier.extend(proposed.loaded.iter().map(Proposal::of));
        Ok(proposed)
    }

    /// The workloads of the files, and then those that only an earlier proposal has.
    pub(super) fn workloads(&self) -> Vec<WorkloadRef> {
        let listed = self.loaded.iter().map(|loaded| &loaded.recommendation.workload);
        let (all, mut seen) = (listed.chain(self.earlier.iter().map(|one| &one.workload)), BTreeSet::new());
        all.filter(|workload| seen.insert(*workload)).cloned().collect()
    }

    pub(super) fn of(&self, workload: &WorkloadRef) -> Option<&LoadedRecommendation> {
        self.loaded.iter().find(|loaded| loaded.recommendation.workload == *workload)
    }
}

/// Warns of added requests that quotas or nodes cannot hold, and leaves out a DaemonSet that would not fit.
async fn retain_with_room(loaded: &mut Vec<LoadedRecommendation>, session: &Session) -> CommandResult<()> {
    let recommendations = loaded.iter().map(|one| &one.recommendation).collect::<Vec<_>>();
    let fits = session.preflight().room_for_added_requests(&recommendations).await;

    for (workload, fit) in &fits {
        let warnings = fit.warnings.iter().map(|warning| format!("{}: {warning}", workload.label(true)));
        session.warn(&warnings.collect::<Vec<_>>());
    }
    loaded.retain(|one| !fits.get(&one.recommendation.workload).is_some_and(|fit| fit.is_left_out));
    if loaded.is_empty() {
        return Err(CommandError::refused("nothing was committed: the nodes cannot hold the new requests"));
    }
    Ok(())
}

impl Chooser<'_> {
    pub(super) async fn propose(&self, present: &WorkloadState, proposed: &Proposed) -> CommandResult<Choice> {
        let loaded = proposed.of(&present.reference);
        let Some(live) = &present.workload else { return Ok(Choice::Nothing(None)) };
        let mut values = loaded.map_or_default(|loaded| loaded.recommendation.containers().clone());
        if loaded.is_some() {
            present.drop_injected(&mut values)?;
        }
        let (mut review, mut left_out) = (Review::default(), None);
        match present.standing.verdict(&live.template, &values) {
            ProposalVerdict::Failed(reason) => (values, left_out) = (ContainerResources::new(), Some(reason)),
            verdict => review.is_proposal = verdict == ProposalVerdict::Open,
        }
        let (standing, replaced) = Box::pin(self.standing_beside(present, &values)).await?;
        let validated = present.standing.values_with(None);
        let kept = standing.values_with(None);
        let is_replaced = |one: &Setting| validated.has(one) && kept.amount(&one.slot).is_none();
        let values: ContainerResources =
            values.settings().filter(|one| review.is_proposal || !is_replaced(one)).collect();
        let mut rejected = self.rejected_proposals(present, live, proposed, &values).await?;
        if values.is_empty() && rejected.old.is_empty() {
            return Ok(Choice::Nothing(left_out.or(replaced)));
        }
        let mut evidence = evidence(present, &standing, None);
        if review.is_proposal {
            evidence.validated.clear();
        }
        let all = rejected.goal(&kept, live).settings().chain(values.settings()).collect();
        let (from, workload) = (loaded.map_or_default(file_name), present.reference.clone());
        let file = self.planner.options().naming.file.clone().or(rejected.file.take());
        review.reasons = loaded.map_or_default(|loaded| loaded.comments.clone());
        let planner = self.take_out(present, &rejected).await;
        let planner = planner.with_file(file.clone()).allowing_followers(review.is_proposal);
        let planner = if values.is_empty() && kept.is_empty() { planner.undoing(rejected.undone()) } else { planner };
        review.taken_out = rejected.reasons;

        let chooser = Chooser { planner: &planner, ..*self };
        let Fitted { mut choice, values } = if review.is_proposal {
            Box::pin(chooser.place_fitted(present, proposed, &all, values, &evidence)).await?
        } else if values.is_empty() && kept.is_empty() {
            Fitted { choice: Box::pin(chooser.restore(present, &all, &evidence)).await?, values }
        } else {
            Fitted { choice: chooser.place(present, all, evidence).await?, values }
        };
        if let Choice::Placed(item) | Choice::Refused(item, _) = &mut choice {
            if review.is_proposal {
                let by_operator = item.placement.custom_resource.as_ref().map(|_| NewPods::ByOperator);
                review.new_pods = by_operator.or_else(|| NewPods::of(live, &present.pods, &values));
            }
            let others = item.sharers.iter().filter_map(|sharer| sharer.workload(&workload.namespace));
            let others = others.filter(|other| *other != workload).collect::<BTreeSet<_>>();
            review.reasons.splice(..0, others.iter().map(sharing_reason));
            review.saving = Box::pin(self.saving_with_sharers(present, item)).await?;
            let before =
                item.placement.changes.iter().map(|change| (change.container.clone(), change.before)).collect();
            let (replaced, uid) = (restrict_to_keys(&before, &values), live.uid.clone());
            review.trailers =
                Proposal { commit: String::new(), workload, values, replaced, uid, from, file }.trailers();
            item.evidence.review = Some(review);
        }
        Ok(choice)
    }

    /// The change of the requests of all workloads that the edit changes, and the number of their pods.
    async fn saving_with_sharers(
        &self,
        present: &WorkloadState,
        item: &CommitItem,
    ) -> CommandResult<(RequestsDelta, usize)> {
        let changes = &item.placement.changes;
        let mut delta = saving(changes, present);
        let mut pods = BTreeMap::from([(present.reference.clone(), present.pods.len())]);

        for sharer in &item.sharers {
            let other = sharer.workload(&present.reference.namespace).filter(|other| *other != present.reference);
            let Some(other) = other else { continue };
            // Of several containers, the one of the same name is most likely to share its block.
            let shared = changes.iter().find(|change| change.container == sharer.container).or(changes.first());
            let shared = shared.map(|change| InjectedChange { container: sharer.container.clone(), ..change.clone() });

            let state = WorkloadState::find(self.session, &other).await?;
            delta = delta.plus(saving(shared.as_slice(), &state));
            pods.insert(other, state.pods.len());
        }
        Ok((delta, pods.values().sum()))
    }

    /// The validated values that are written with the file's: those that `commit` would write without a file. If git has
    /// replaced all of them, also how.
    async fn standing_beside(
        &self,
        present: &WorkloadState,
        values: &ContainerResources,
    ) -> CommandResult<(Standing, Option<String>)> {
        let (mut standing, mut kept, mut replaced) = (present.standing.clone(), Vec::new(), None);
        let stays = |one: Setting| values.amount(&one.slot).is_none_or(|own| own == one.amount);
        if !values.is_empty() && standing.values_with(None).settings().any(stays) {
            match Box::pin(self.choose(present)).await? {
                Choice::Placed(item) | Choice::Refused(item, _) => kept = item.evidence.validated,
                Choice::Nothing(reason) => replaced = reason,
            }
        }
        standing.validated.retain(|run, _| kept.iter().any(|kept| kept.started.run == *run));
        Ok((standing, replaced))
    }
}

/// The cluster has the values that the source leaves to a default.
fn saving(changes: &[InjectedChange], present: &WorkloadState) -> RequestsDelta {
    let current = present.current_values();
    let pods = present.pods.len();
    let [millicores, bytes] = ResourceKey::REQUESTS.map(|key| {
        let delta = |change: &InjectedChange| {
            let live = current.get(&change.container).copied().unwrap_or_default();
            let old = change.before.with_implied_requests().get(key).or(live.get(key)).unwrap_or(0);
            i128::from(change.changed.get(key).unwrap_or(old)) - i128::from(old)
        };
        i64::try_from(changes.iter().map(delta).sum::<i128>() * pods as i128).unwrap_or_default()
    });
    RequestsDelta { millicores, bytes }
}
