//! How the user has asked for a run, beyond its values and settings. None of it can come from a file.

use std::sync::Arc;

use super::RunSpec;
use crate::core::model::resources::format_set_flags;
use crate::core::model::suggestion::{Purpose, Suggestion};

#[derive(Clone, Debug, Default)]
pub struct Request {
    pub force: bool,
    /// No name, file or branch has chosen the workload.
    pub is_by_selector: bool,
    /// The Prometheus settings come from a download, and would send credentials that the user has not confirmed.
    pub has_untrusted_prometheus: bool,
    /// `None` without a command line, as for the values of `recommend`.
    pub repetition: Option<Arc<Repetition>>,
}

/// The user's command without its selection, for a suggestion that names some of its workloads.
#[derive(Clone, Debug)]
pub struct Repetition {
    pub verb: &'static str,
    /// Each with a leading space.
    pub flags: String,
    /// The values came from a source that cannot be read again, such as stdin.
    pub lacks_values: bool,
    pub has_verify: bool,
}

impl RunSpec {
    /// The same command for this workload alone, with `--force`.
    pub(super) fn forced(&self, adds_verify: bool) -> Option<Suggestion> {
        let Repetition { verb, flags, lacks_values, has_verify } = self.request.repetition.as_deref()?;
        let values = if *lacks_values { format_set_flags(self.recommendation.containers()) } else { String::new() };
        let verify = if adds_verify || *has_verify { " --verify" } else { "" };

        let command = Suggestion::kapr(verb).on(&self.recommendation.workload).with_purpose(Purpose::Force);
        Some(command.with_flags(&format!("{values}{flags} --force{verify}")))
    }
}
