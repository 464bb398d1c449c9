//! The error of an `adopt` whose workloads have known harm, with the command that goes on.

use super::{AdoptArgs, label};
use crate::cli::environment::Scope;
use crate::cli::session::Session;
use crate::core::model::suggestion::{Hint, Suggestion, hint, shell};
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::error::PreflightError;
use crate::core::preflight::hazards::Refusal;
use crate::error::CommandError;

pub(super) struct Refused<'a> {
    pub session: &'a Session,
    pub workload: WorkloadRef,
    pub refusal: Refusal,
}

/// Names every workload, because the suggested command overrides the hazards of all. `None` if none is refused.
pub(super) fn error(args: &AdoptArgs, refused: &[Refused<'_>]) -> Option<CommandError> {
    let without_command = |one: &Refused<'_>| PreflightError::Hazard {
        workload: one.workload.clone(),
        refusal: Box::new(Refusal { forced: None, ..one.refusal.clone() }),
    };
    let (first, others) = refused.split_first()?;

    let mut error = CommandError::from(without_command(first));
    if args.contexts_arg.is_set() || args.selection.shows_namespaces() {
        error = error.hint(format!("the affected workload is {}", label(args, first.session, &first.workload)));
    }
    for other in others {
        error = error.hint(hint![format!("also refused in {}: ", other.workload.namespace), &without_command(other)]);
    }
    error.hints.extend(forced(args, refused).map(|command| hint!["to go on anyway: ", command]));
    Some(error)
}

fn forced(args: &AdoptArgs, refused: &[Refused<'_>]) -> Option<Hint> {
    let scope = Scope::current();
    // A deploy reaches every selected workload, so all of them must still be held.
    if args.waits_for_manifest() || args.contexts_arg.is_set() {
        return Some(shell(scope.command_line()?.replacen(" adopt", " adopt --force", 1)));
    }

    let flags = scope.invocation.get()?.repetition.as_ref().map_or("", |repetition| &repetition.flags);
    let adopt = Suggestion::kapr("adopt").on_each(refused.iter().map(|one| &one.workload))?;
    Some(adopt.with_flags(flags).with_flags(" --force").into())
}
