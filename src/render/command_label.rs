//! The label in front of a suggested command. It has at most twelve characters.

use crate::core::model::suggestion::{FROM_GIT, Purpose, Suggestion, Verb};

pub(crate) fn command_label(command: &Suggestion) -> &'static str {
    match command.purpose {
        Purpose::OfVerb => label_of_verb(command),
        Purpose::IfCommitted => "if committed",
        Purpose::Retry => "to try again",
        Purpose::FinishUndo => "to finish it",
    }
}

fn label_of_verb(command: &Suggestion) -> &'static str {
    match command.verb {
        Verb::Adopt if command.flags.contains(FROM_GIT) => "to merge it",
        Verb::Adopt if command.deploys() => "to deploy it",
        Verb::Adopt | Verb::Export => "to keep it",
        Verb::Commit if command.flags.contains(FROM_GIT) => "to revert it",
        Verb::Commit => "to commit it",
        Verb::SetResources => "with restart",
        Verb::Status if command.is_follow_up() => "in a day",
        Verb::Status => "to inspect",
        Verb::Rollback => "to undo it",
        Verb::History if command.flags.is_empty() => "past runs",
        Verb::History | Verb::Denied => "to see why",
        Verb::Resume => "to resume",
        Verb::ResumeWithoutAnalysis => "to skip it",
        Verb::Abort => "to abort",
        Verb::Allow => "to allow it",
        Verb::Evict => "to move it",
        Verb::Plan => "to try again",
        Verb::PersistStatus | Verb::PersistPolicy => "to check it",
        Verb::Rollout if command.flags.ends_with("--persist=adopt") => "to adopt it",
        Verb::Rollout => "to resize",
        Verb::Other(_) => "next",
    }
}
