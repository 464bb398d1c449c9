//! The sentences of a commit message that this or an earlier release reads back.

use std::fmt;

use crate::core::model::resources::Slot;

/// The line after the reasons of a proposal.
pub(crate) const NOT_VALIDATED: &str = "No canary has validated these values yet.";

/// Precedes the reason why an edit is doubted.
pub(crate) const NOT_VERIFIED: &str = "The edit was not verified:";

/// Starts the first line in the body of a commit of `commit --revert`.
pub(crate) const REVERTS: &str = "Restores the values from before";

/// Precedes the run whose values a commit takes out again.
pub(crate) const UNDOES: &str = "Undoes ";

/// Starts each line after that reason.
pub(crate) const NOTE: &str = "Note: ";

/// Follows the name of a workload in a reason.
const SHARES_RESOURCES: &str = "shares these resources";

/// The reasons in the message of a proposal, each as one line again.
pub(crate) fn reasons_in(message: &str) -> Vec<String> {
    let Some((body, _)) = message.split_once(NOT_VALIDATED) else { return Vec::new() };
    body.split("\n- ").skip(1).map(|reason| reason.trim_end().replace('\n', " ")).collect()
}

/// The reason that names another workload which gets the values of a proposal.
pub(crate) fn sharing_reason(other: impl fmt::Display) -> String {
    format!("{other} {SHARES_RESOURCES}")
}

pub(crate) fn is_sharing_reason(reason: &str) -> bool {
    reason.ends_with(SHARES_RESOURCES)
}

/// Why a value was changed to `amount`, if this reason is about that change. `recommend` writes it as a comment of the
/// form `CONTAINER: KEY OLD → NEW: WHY`, which `commit` copies.
pub(crate) fn explanation_in<'a>(reason: &'a str, slot: &Slot, amount: u64) -> Option<&'a str> {
    let change = reason.strip_prefix(&format!("{}: {} ", slot.container, slot.key))?;
    let (_, explanation) = change.split_once(&format!("→ {}: ", slot.key.display(amount)))?;
    Some(explanation)
}
