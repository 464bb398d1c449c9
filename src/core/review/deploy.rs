//! Whether the deploy command of `adopt -f` may run: git must have no values that no run has validated.

use super::{Action, Gate, Review};
use crate::core::model::new_pods::NewPods;
use crate::core::model::pod::PodView;
use crate::core::model::resources::{ContainerResources, format_values, restrict_to_keys};
use crate::core::model::workload::{WorkloadRef, WorkloadView};
use crate::core::preflight::branch::objection::{Objection, Unvalidated};
use crate::core::record::standing::{ProposalVerdict, Standing};

/// A commit of `commit -f`, as its trailers describe it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Proposal {
    /// The short ID of its commit. Empty until it is committed.
    pub commit: String,
    pub workload: WorkloadRef,
    /// The recommendation's values. Empty if the commit only takes values out.
    pub values: ContainerResources,
    /// What git had before, for the keys that the commit changes.
    pub replaced: ContainerResources,
    /// The UID of the workload, because another cluster may have one of the same name.
    pub uid: String,
    /// The last two parts of the path of the recommendation file.
    pub from: String,
    /// The path that `--file` named.
    pub file: Option<String>,
}

const NOT_VALIDATED: &str = "no run has validated the values";

/// What one workload means for the deploy command.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Deploy {
    Run,
    Warn(String),
    Refuse(String),
}

impl Deploy {
    /// For what a branch changes.
    pub(crate) fn of_branch(review: &Review) -> Self {
        match Gate::Deploy.action(review) {
            Action::Refuse(Objection::Unvalidated(Unvalidated::New(values))) => {
                Self::Refuse(format!("{NOT_VALIDATED} ({})", format_values(&values)))
            }
            Action::Refuse(objection) => Self::Refuse(objection.to_string()),
            Action::Pass | Action::RollOut | Action::Hold | Action::TakeOut { .. } => Self::Run,
        }
    }

    /// For a pushed proposal that only a local commit replaces. A merge on the server would deploy it.
    pub(crate) fn of_pushed(proposal: &Proposal, standing: &Standing, live: &WorkloadView, command: &[String]) -> Self {
        let Proposal { commit, workload, values, .. } = proposal;
        if standing.unproven(&live.template, values).is_empty() {
            return Self::Run;
        }

        let problem = format!("the pushed branch still has those of commit {commit} for {workload}");
        if merges_without_push(command) { Self::Refuse(problem) } else { Self::Warn(problem) }
    }
}

/// A proposal that must no longer be in git. Only a render can tell, so the others are ruled out first.
pub(crate) struct Doubt<'a> {
    pub proposal: &'a Proposal,
    pub unproven: ContainerResources,
    reason: String,
    may_remain: bool,
}

impl<'a> Doubt<'a> {
    /// `proposals` are those of the workload, newest first.
    pub(crate) fn all(
        proposals: &[&'a Proposal],
        standing: &Standing,
        live: &WorkloadView,
        pods: &[PodView],
    ) -> Vec<Self> {
        let mut doubts = Vec::new();
        for (age, proposal) in proposals.iter().enumerate() {
            let reason = match standing.verdict(&live.template, &proposal.values) {
                ProposalVerdict::Accepted => continue,
                ProposalVerdict::Open if NewPods::of(live, pods, &proposal.values).is_some() => continue,
                ProposalVerdict::Open => NOT_VALIDATED.to_owned(),
                ProposalVerdict::Failed(reason) => reason,
            };
            let unproven = standing.unproven(&live.template, &proposal.values);
            let may_remain = may_remain(proposal, &unproven, &proposals[..age], &live.uid);
            doubts.push(Self { proposal, unproven, reason, may_remain });
        }
        doubts
    }

    /// `in_git`: those of the unproven values that the source still has; `None` if it cannot be read.
    pub(crate) fn decide(&self, in_git: Option<&ContainerResources>) -> Deploy {
        let caveat = match in_git {
            Some(left) if !left.is_empty() => "",
            None if self.may_remain => " (its source has uncommitted changes or cannot be rendered)",
            _ => return Deploy::Run,
        };
        Deploy::Refuse(format!("commit {}: {}{caveat}", self.proposal.commit, self.reason))
    }
}

/// The command of `adopt -f` may also push first, or apply the work tree, and no decision can tell that.
fn merges_without_push(command: &[String]) -> bool {
    let line = command.join(" ");
    let Some(merge) = ["pr merge", "mr merge"].iter().find_map(|merge| line.find(merge)) else { return false };
    !line[..merge].contains("push")
}

/// Whether a source that cannot be read may have a proposal's `unproven` values. `others` are the proposals listed before it,
/// newest first, of which only those for the workload with this UID count.
fn may_remain(proposal: &Proposal, unproven: &ContainerResources, others: &[&Proposal], uid: &str) -> bool {
    let mut commits = others.iter().filter(|other| other.uid == uid);
    // The values of a file are in no commit's trailers, so they may be an edit of the last proposal.
    if proposal.uid.is_empty() {
        return commits.next().is_some_and(|last| !last.values.is_empty());
    }
    let replaces =
        |later: &&Proposal| later.values.is_empty() || restrict_to_keys(unproven, &later.values) == *unproven;
    proposal.uid == uid && !commits.any(replaces)
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::record::standing::timeline::story::Story;
    use crate::core::testing::containers;

    fn proposal(story: &Story, millicores: u64) -> Proposal {
        Proposal {
            commit: "0a1b".to_owned(),
            workload: story.workload.reference.clone(),
            values: containers(&[("app", &format!("requests.cpu={millicores}m"))]),
            replaced: ContainerResources::new(),
            uid: story.workload.uid.clone(),
            from: String::new(),
            file: None,
        }
    }

    #[rstest]
    #[case::validated("run 400", &[400], Some(true), None)]
    #[case::deployed("release 400", &[400], Some(true), None)]
    #[case::untested("", &[400], Some(true), Some(NOT_VALIDATED))]
    #[case::denied("fail 400", &[400], Some(true), Some("run 1 denied the values"))]
    #[case::taken_out("fail 400", &[400], Some(false), None)]
    #[case::unreadable("", &[400], None, Some("cannot be rendered"))]
    #[case::unreadable_but_replaced("run 600", &[600, 400], None, None)]
    fn a_deploy_is_refused_while_git_may_have_unproven_values(
        #[case] events: &str,
        #[case] proposed: &[u64],
        #[case] is_in_git: Option<bool>,
        #[case] refusal: Option<&str>,
    ) {
        let story = Story::of(events);
        let live = WorkloadView { replicas: 1, ..story.workload.clone() };
        let proposals = proposed.iter().map(|amount| proposal(&story, *amount)).collect::<Vec<_>>();
        let doubts = Doubt::all(&proposals.iter().collect::<Vec<_>>(), &story.standing(), &live, &[story.pod()]);

        let decision = doubts.first().map_or(Deploy::Run, |doubt| {
            let in_git = is_in_git.map(|has_them| doubt.unproven.settings().filter(|_| has_them).collect());
            doubt.decide(in_git.as_ref())
        });
        match refusal {
            None => assert_eq!(decision, Deploy::Run),
            Some(want) => assert!(matches!(&decision, Deploy::Refuse(reason) if reason.contains(want)), "{decision:?}"),
        }
    }

    #[rstest]
    #[case("run 400", "gh pr merge", "Run")]
    #[case("fail 400", "gh pr merge", "Refuse")]
    #[case("fail 400", "glab mr merge && git push", "Refuse")]
    #[case("fail 400", "git push && gh pr merge", "Warn")]
    #[case("fail 400", "kubectl apply -k .", "Warn")]
    fn failed_values_on_the_server_stop_only_a_merge(#[case] events: &str, #[case] command: &str, #[case] want: &str) {
        let story = Story::of(events);
        let decision =
            Deploy::of_pushed(&proposal(&story, 400), &story.standing(), &story.workload, &[command.to_owned()]);
        assert!(format!("{decision:?}").starts_with(want), "{decision:?}");
    }
}
