//! The check before the deploy command of `adopt -f`: the checkout has no proposed values that no run has validated.

use std::collections::BTreeSet;
use std::path::Path;

use super::planner::Planner;
use super::proposal::Proposal;
use crate::commands::session::{Session, warn};
use crate::commands::ui::signals;
use crate::commands::validated_values::Present;
use crate::core::model::resources::format_values;
use crate::core::standing::Verdict;
use crate::core::suggestion::{Suggestion, hint};
use crate::error::{CommandError, CommandResult};
use crate::repository::git::Git;
use crate::repository::{PlacementOptions, Tools};
use crate::source::LoadedRecommendation;

/// Refuses if the current directory's checkout has such values in a namespace of the files, and otherwise names the
/// workloads whose values in the files are not validated. `files`: the flags that select them.
pub(crate) async fn check_deploy(session: &Session, loaded: &[LoadedRecommendation], files: &str) -> CommandResult<()> {
    let namespaces = loaded.iter().map(|loaded| &loaded.recommendation.workload.namespace).collect::<BTreeSet<_>>();
    // Outside a work tree, or in one without commits, there are no proposals.
    if let Ok(git) = Git::open(Path::new(".")).await {
        let mut proposals = Proposal::all(&git, "HEAD").await.unwrap_or_default();
        proposals.retain(|proposal| namespaces.contains(&proposal.workload.namespace));
        let problems = unvalidated(session, &git, &proposals).await?;
        if !problems.is_empty() {
            let suggest = |verb| Suggestion::kapr(verb).with_flags(files);
            let message = format!(
                "the command was not run: it could deploy values that no canary has validated\n{}",
                problems.join("\n")
            );
            return Err(CommandError::refused(message)
                .hint(hint![
                    "to validate the values that have not failed: ",
                    suggest("rollout").with_flags(" --verify")
                ])
                .hint(hint![
                    "to take out failed values, and those that you remove from the file: ",
                    suggest("commit")
                ]));
        }
        let unpushed = Proposal::all(&git, "@{upstream}..HEAD").await.unwrap_or_default();
        let takes_out = unpushed.iter().filter(|proposal| proposal.values.is_empty());
        let warning =
            |one: &Proposal| format!("commit {} takes out values of {}, and is not pushed", one.commit, one.workload);
        warn(&takes_out.map(warning).collect::<Vec<_>>());
    }
    for loaded in loaded.iter().filter(|loaded| loaded.recommender_options.is_none()) {
        let present = Present::find(session, &loaded.recommendation.workload).await?;
        // `adopt` itself names those for which no values stand.
        let Some(live) = present.workload.as_ref().filter(|_| !present.standing.values().is_empty()) else { continue };
        let mut values = present.standing.unproven(&live.template, loaded.recommendation.containers());
        values.retain(|name, _| live.template.contains_key(name));
        present
            .warn((!values.is_empty()).then(|| format!("not validated, and not held for: {}", format_values(&values))));
    }
    Ok(())
}

/// A line for each workload for which git still has the unproven values of a proposal.
async fn unvalidated(session: &Session, git: &Git, proposals: &[Proposal]) -> CommandResult<Vec<String>> {
    let (mut problems, mut opened) = (Vec::new(), None);
    for workload in proposals.iter().map(|proposal| &proposal.workload).collect::<BTreeSet<_>>() {
        let present = Present::find(session, workload).await?;
        let Some(live) = &present.workload else { continue };
        for (age, proposal) in proposals.iter().filter(|proposal| proposal.workload == *workload).enumerate() {
            let reason = match present.standing.verdict(&present.record, &live.template, &proposal.values) {
                Verdict::Accepted => continue,
                Verdict::Open => "no run has validated the values".to_owned(),
                Verdict::Failed(reason) => reason,
            };
            let signals = signals::current()?;
            let planner = match &mut opened {
                Some(planner) => planner,
                None => opened.insert(
                    Planner::open(session, git, PlacementOptions::default(), Tools::default(), &signals).await?,
                ),
            };
            let unproven = present.standing.unproven(&live.template, &proposal.values);
            // If the source cannot be read, the workload's last commit decides.
            let left = planner.still_in_git(session, proposal, &unproven, &signals).await?;
            if left.map_or(age == 0, |left| !left.is_empty()) {
                problems.push(format!("{workload}, commit {}: {reason}", proposal.commit));
                break;
            }
        }
    }
    Ok(problems)
}
