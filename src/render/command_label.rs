//! The label in front of a suggested command. It has at most twelve characters.

use crate::core::model::suggestion::{Purpose, Suggestion, Verb};

pub(crate) fn command_label(command: &Suggestion) -> &'static str {
    match command.purpose {
        Purpose::OfVerb | Purpose::DeployFile | Purpose::WithoutSurge => label_of_verb(command),
        Purpose::IfCommitted => "if committed",
        Purpose::HoldForMerge => "before merge",
        Purpose::Retry => "to try again",
        Purpose::FinishUndo => "to finish it",
        Purpose::FollowUp => "in a day",
        Purpose::Measure => "check first",
        Purpose::Adopt => "to adopt it",
        Purpose::Validate => "to validate",
        Purpose::ReturnToTemplate => "to go back",
        Purpose::KeepEarlier => "keep earlier",
        Purpose::Force => "to force it",
        Purpose::Explain => "to see why",
    }
}

fn label_of_verb(command: &Suggestion) -> &'static str {
    match command.verb {
        Verb::Adopt if command.reads_git() => "to merge it",
        Verb::Adopt if command.deploys() => "to deploy it",
        Verb::Adopt | Verb::Export => "to keep it",
        Verb::Commit if command.reads_git() => "to revert it",
        Verb::Commit => "to commit it",
        Verb::SetResources => "with restart",
        Verb::Status => "to inspect",
        Verb::Rollback => "to undo it",
        Verb::History => "past runs",
        Verb::Denied => "to see why",
        Verb::Resume => "to resume",
        Verb::ResumeWithoutAnalysis => "to skip it",
        Verb::Abort => "to abort",
        Verb::Allow => "to allow it",
        Verb::Evict => "to move it",
        Verb::Plan => "to try again",
        Verb::PersistStatus | Verb::PersistPolicy => "to check it",
        Verb::Rollout => "to resize",
        Verb::Other(_) => "next",
    }
}

/// The next step while persistence is pending.
pub(crate) const DEPLOY_AS_USUAL: &str = "deploy as usual: the next change of the template brings the values";
