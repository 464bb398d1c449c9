//! Lifts a denial or a hold, or lists those that can be lifted.

use super::Allowance;
use crate::cli::session::Session;
use crate::cli::ui::streams::{print, stdout_columns, write_stderr};
use crate::clock::Clock;
use crate::core::base::exit::Exit;
use crate::core::model::recommendation::revision::{Revision, SHORT_LENGTH};
use crate::core::model::suggestion::{command, hint};
use crate::core::model::workload::WorkloadRef;
use crate::core::record::journal::{Entry, Record};
use crate::core::record::standing::timeline::ValueTimelines;
use crate::core::rollout::command_outcome::CommandOutcome;
use crate::error::{CommandError, CommandResult};
use crate::render::status::withdrawn::Liftable;
use crate::workflows::deny_list::DenyList;

pub(super) fn lift(revision: Revision, timelines: &ValueTimelines) -> Allowance {
    let summary = format!("{revision} allowed");
    Allowance { entry: Entry::Allowed { revision, amounts: Some(timelines.amounts()) }, summary }
}

/// The revisions that `allow` can lift, denials first.
pub(super) fn listed_revisions(record: &Record, liftable: &Liftable<'_>) -> Vec<Revision> {
    let denied = record.compacted.denied.keys().filter_map(|text| Revision::try_from(text.clone()).ok());
    let mut revisions = denied.collect::<Vec<_>>();
    let withdrawn = liftable.withdrawn.iter().map(|withdrawal| &withdrawal.run);
    for run in withdrawn.chain(liftable.held.iter().map(|(_, hold)| &hold.run)) {
        if !revisions.contains(&run.revision) {
            revisions.push(run.revision.clone());
        }
    }
    revisions
}

/// Lists the denied revisions. If there are any, the missing revision argument is a usage error.
pub(super) async fn list_denied(session: &Session, reference: &WorkloadRef) -> CommandResult<CommandOutcome> {
    let list = DenyList::read(session, reference).await?;
    let wide = false;
    print(&list.text(session, reference, wide, stdout_columns()))?;
    let Some(example) =
        listed_revisions(&list.record, &Liftable::of(&list.timelines, session.clock.now())).into_iter().next()
    else {
        return Ok(CommandOutcome::NothingToDo);
    };
    write_stderr("\n");
    session.suggest(hint!["to allow one: ", command("allow", reference).operand(example)]);
    Ok(CommandOutcome::Reported(Exit::Usage))
}

/// The only listed revision with this prefix.
pub(super) fn find_revision(denied: &[Revision], prefix: &str, workload: &WorkloadRef) -> CommandResult<Revision> {
    let matching = denied.iter().filter(|revision| revision.starts_with(prefix)).cloned().collect::<Vec<_>>();
    let list = |revisions: &[Revision], in_full: bool| {
        let text = |revision: &Revision| if in_full { revision.full().to_owned() } else { revision.to_string() };
        revisions.iter().map(text).collect::<Vec<_>>().join(", ")
    };
    let message = match matching.as_slice() {
        [one] => return Ok(one.clone()),
        [] if denied.is_empty() => format!("no revision is denied on {workload}"),
        [] => format!("revision {prefix} is not denied on {workload}; denied revisions: {}", list(denied, false)),
        several => {
            // A prefix this long covers the short form, so only the full revisions can tell the matches apart.
            let in_full = prefix.len() >= SHORT_LENGTH;
            format!("{prefix} matches several denied revisions of {workload}: {}", list(several, in_full))
        }
    };
    Err(CommandError::refused(message))
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::model::resources::ContainerResources;
    use crate::core::model::workload::WorkloadKind;
    use crate::core::record::journal::Denial;
    use crate::core::record::run::cause::Cause;

    fn record(revisions: &[&str]) -> Record {
        let mut record = Record::default();
        for revision in revisions {
            let denial = Denial {
                run: 1,
                at: jiff::Timestamp::UNIX_EPOCH,
                by: "ana@laptop".into(),
                cause: Cause::NoPodsLeft { message: String::new() },
                target: ContainerResources::new(),
            };
            record.compacted.denied.insert(format!("{revision:0<64}"), denial);
        }
        record
    }

    #[rstest]
    #[case(&["abcd1", "abce1"], "abcd", "abcd100000")]
    #[case(&["abcd1", "abce1"], "ABCE1", "abce100000")]
    #[case(&["abcd1", "abcd2"], "abcd",
        "abcd matches several denied revisions of deployment/web: abcd100000, abcd200000 (exit 7)")]
    #[case(&["abcd1"], "ffff", "revision ffff is not denied on deployment/web; denied revisions: abcd100000 (exit 7)")]
    #[case(&[], "ffff", "no revision is denied on deployment/web (exit 7)")]
    fn resolves_a_revision_prefix(#[case] denied: &[&str], #[case] prefix: &str, #[case] want: &str) {
        let web = WorkloadRef { kind: WorkloadKind::Deployment, namespace: "shop".into(), name: "web".into() };
        let got = find_revision(&listed_revisions(&record(denied), &Liftable::default()), prefix, &web);
        let got =
            got.map_or_else(|e| format!("{} (exit {})", e.error, e.exit().code()), |revision| revision.to_string());
        assert_eq!(got, want);
    }
}
