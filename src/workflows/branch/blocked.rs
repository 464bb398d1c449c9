//! The workloads for which `adopt --from git` would refuse the branch: by its gate, or by the preflight of their hold.

use std::collections::BTreeMap;

use super::Survey;
use super::ignored::ignore_rule;
use crate::cli::args::git::GitArgs;
use crate::cli::args::selection::SelectionArgs;
use crate::cli::session::{Session, read_concurrently};
use crate::core::model::resources::ContainerResources;
use crate::core::model::suggestion::{Hint, hint, shell};
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::branch::checkout::Checkout;
use crate::core::preflight::branch::objection::Objection;
use crate::core::review::{Action, Droppable, Gate, overtaking};
use crate::core::rollout::adopt::options::AdoptOptions;
use crate::engine::adopt::preflight::{AdoptionCheck, Selected};
use crate::engine::preflight::PreflightFailure;
use crate::error::{CommandError, CommandResult};
use crate::workflows::adoption::{AdoptionPreflight, MAX_WAIT};

#[derive(Default)]
pub(crate) struct Blocked {
    pub workloads: BTreeMap<WorkloadRef, Blocker>,
    /// The branch would change nothing without them.
    pub are_all: bool,
    /// A namespace that the branch may change could not be read.
    pub is_partial: bool,
}

pub(crate) struct Blocker {
    pub reason: Hint,
    pub droppable: Droppable,
}

/// `live` must be no snapshot, because a starting pod gets time to become ready.
pub(crate) async fn find(
    selection: &SelectionArgs,
    args: &GitArgs,
    live: &Session,
    allow_unhealthy: bool,
) -> CommandResult<Blocked> {
    let session = &live.read_only_snapshot();
    let (git, reader) = args.open(session).await?;
    let reader = reader.undoing();
    let mut survey = Survey::new(Gate::Merge { require_canary: args.require_canary }, allow_unhealthy);
    Box::pin(survey.read_selection(selection, session, &git, &reader)).await?;
    survey.deployed.iter().try_for_each(|deployed| require_open_branch(deployed.checkout))?;

    let options = AdoptOptions { hold_timeout: Some(MAX_WAIT), allow_unhealthy, ..AdoptOptions::default() };
    let preflight = AdoptionPreflight::new(options, Selected::Implicitly);
    live.expect_histories(survey.reviews().map(|(workload, _)| workload));
    let checks = survey.reviews().map(async |(workload, review)| {
        let reason = match (survey.gate.action(review), Gate::Commit.action(review)) {
            (Action::Refuse(objection), _) => Some(objection.message()),
            (_, Action::TakeOut { reasons, .. }) => Some(Hint::join(reasons, "; ")),
            (Action::Hold, _) => {
                match Box::pin(preflight.check(session, live, workload, &ContainerResources::new())).await {
                    Err(PreflightFailure::Refused(refusal)) => Some(Hint::from(&refusal)),
                    Ok(AdoptionCheck::Ready(adoptable)) => {
                        let values = &adoptable.validated.values;
                        let rule = Box::pin(ignore_rule(session, Some(&reader), &adoptable.workload, values)).await?;
                        rule.filter(|rule| rule.is_certain).map(|rule| rule.to_string().into())
                    }
                    checked => checked.map(|_| None)?,
                }
            }
            _ => None,
        };
        Ok(reason.map(|reason| (workload.clone(), Blocker { reason, droppable: review.droppable.clone() })))
    });

    let mut workloads = read_concurrently(checks).await?.into_iter().flatten().collect::<BTreeMap<_, _>>();
    workloads.extend(survey.other_blockers());
    Ok(Blocked { are_all: survey.changes_only(&workloads), workloads, is_partial: survey.is_partial })
}

fn require_open_branch(checkout: Checkout) -> CommandResult<()> {
    match checkout {
        Checkout::Ahead { .. } | Checkout::Merged { .. } => Ok(()),
        Checkout::OnDeployedBranch { .. } => {
            Err(CommandError::refused("--drop-blocked does not edit the deployed branch")
                .hint("switch to the branch of the pull request"))
        }
        Checkout::BehindUpstream | Checkout::Diverged => {
            Err(CommandError::refused("the pushed branch has commits that HEAD lacks").hint(shell("git pull --rebase")))
        }
    }
}

impl Survey {
    /// The unreadable workloads, and the refused or overtaken `CronJob`s and custom resources.
    fn other_blockers(&self) -> BTreeMap<WorkloadRef, Blocker> {
        let mut blockers = BTreeMap::new();
        for (workload, problem) in &self.unreadable {
            let reason = hint![&problem.message, "; ", &problem.hint];
            blockers.insert(
                workload.clone(),
                Blocker { reason, droppable: self.ambiguous.get(workload).cloned().unwrap_or_default() },
            );
        }

        for (object, (_, review)) in self.outside.keys().zip(self.other_objects()) {
            if let Action::Refuse(objection) = self.gate.action(&review)
                && let Some(other) = self.other_sources.iter().find(|other| other.renders(object))
            {
                // Admission may reject an increase.
                let values = &other.source.values;
                let is_rejected = matches!(objection, Objection::NotAdmitted { .. });
                let droppable = if is_rejected { Droppable::all_of(values) } else { Droppable::cuts_of(values) };
                blockers.insert(other.reference.clone(), Blocker { reason: objection.message(), droppable });
            }
        }

        for other in &self.other_sources {
            if let Some(reason) = overtaking(&other.source.values) {
                let droppable = Droppable::cuts_of(&other.source.values);
                blockers.insert(other.reference.clone(), Blocker { reason: reason.into(), droppable });
            }
        }
        blockers
    }

    /// Whether nothing is left of the branch once these are dropped. Another environment may share their manifests.
    fn changes_only(&self, blocked: &BTreeMap<WorkloadRef, Blocker>) -> bool {
        let go_whole = blocked.values().all(|one| !one.droppable.keeps_undo && !one.droppable.values.is_empty());
        let has_other_workload = self.reviews().any(|(workload, _)| !blocked.contains_key(workload));
        let has_other_object = self.outside.keys().any(|object| !blocked.keys().any(|one| object.may_be(one)));
        !blocked.is_empty() && go_whole && !has_other_workload && !has_other_object && self.removed.is_empty()
    }
}
