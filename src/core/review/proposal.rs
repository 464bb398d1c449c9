//! The values that `commit -f` has proposed, and whether git still has some that no run has validated.

use crate::core::model::pod::PodView;
use crate::core::model::resources::new_pods::NewPods;
use crate::core::model::resources::{ContainerResources, restrict_to_keys};
use crate::core::model::workload::{WorkloadRef, WorkloadView};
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

/// Why a proposal must no longer be in git. `proposals` are those of the workload, newest first. `in_git` is `None` if
/// the source cannot be rendered, so that only their trailers tell what it has.
pub(crate) fn unproven_proposal(
    proposals: &[&Proposal],
    standing: &Standing,
    live: &WorkloadView,
    pods: &[PodView],
    in_git: Option<&ContainerResources>,
) -> Option<String> {
    proposals.iter().enumerate().find_map(|(age, proposal)| {
        let reason = match standing.verdict(&live.template, &proposal.values) {
            ProposalVerdict::Accepted => return None,
            ProposalVerdict::Open if NewPods::of(live, pods, &proposal.values).is_some() => return None,
            ProposalVerdict::Open => NOT_VALIDATED.to_owned(),
            ProposalVerdict::Failed(reason) => reason,
        };
        let unproven = standing.unproven(&live.template, &proposal.values);
        let caveat = match in_git {
            Some(template) if unproven.settings().any(|value| template.gives(&value)) => "",
            None if may_remain(proposal, &unproven, &proposals[..age], &live.uid) => {
                " (its source has uncommitted changes or cannot be rendered)"
            }
            Some(_) | None => return None,
        };
        Some(format!("commit {}: {reason}{caveat}", proposal.commit))
    })
}

/// The command of `adopt` may also push first, or apply the work tree, and no decision can tell that.
pub(crate) fn merges_without_push(command: &[String]) -> bool {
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
        let in_git = is_in_git.map(|has_them| if has_them { &proposals[0].values } else { &live.template });

        let own = proposals.iter().collect::<Vec<_>>();
        let reason = unproven_proposal(&own, &story.standing(), &live, &[story.pod()], in_git);
        assert_eq!(reason.is_some(), refusal.is_some(), "{reason:?}");
        assert!(reason.unwrap_or_default().contains(refusal.unwrap_or_default()));
    }

    #[rstest]
    #[case("gh pr merge", true)]
    #[case("glab mr merge && git push", true)]
    #[case("git push && gh pr merge", false)]
    #[case("kubectl apply -k .", false)]
    fn only_a_merge_deploys_what_is_on_the_server(#[case] command: &str, #[case] want: bool) {
        assert_eq!(merges_without_push(&[command.to_owned()]), want);
    }
}
