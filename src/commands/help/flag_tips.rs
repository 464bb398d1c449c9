//! What kapr does in place of the flags of kubectl that it lacks.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue};

fn tip(command: &str, flag: &str) -> Option<&'static str> {
    Some(match (command, flag) {
        ("undo" | "rollback", "--to-revision") => "kapr counts runs: use `kubectl kapr rollback TYPE/NAME --to-run N`",
        _ => return None,
    })
}

/// Replaces clap's suggestion, which goes by spelling alone.
pub(super) fn with_tip(mut error: clap::Error, words: &[OsString]) -> clap::Error {
    let Some(ContextValue::String(flag)) = error.get(ContextKind::InvalidArg) else { return error };
    if let Some(tip) = words.iter().find_map(|word| tip(word.to_str()?, flag)) {
        error.remove(ContextKind::SuggestedArg);
        error.remove(ContextKind::Usage);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}
