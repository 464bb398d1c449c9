//! How the user has asked for a run, beyond its values and settings.

use std::sync::Arc;

use super::RunSpec;
use crate::core::model::resources::format_set_flags;
use crate::core::model::suggestion::{Purpose, Suggestion};

#[derive(Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts about the command")]
pub struct Request {
    pub force: bool,
    /// No name, file or branch has chosen the workload.
    pub is_by_selector: bool,
    /// The Prometheus settings come from a download, and would send credentials that the user has not confirmed.
    pub has_untrusted_prometheus: bool,
    /// The source of the values has settings too.
    pub has_file_policy: bool,
    /// `None` without a command line, as for the values of `recommend`.
    pub repetition: Option<Arc<Repetition>>,
}

/// The user's command without its selection, for a suggestion that names some of its workloads.
#[derive(Clone, Debug)]
pub struct Repetition {
    pub verb: &'static str,
    /// Each with a leading space.
    pub flags: String,
    /// Those that name a source which cannot be read again, such as stdin. They are not in `flags`.
    pub spent_source: Option<String>,
    pub verify: Option<bool>,
}

impl RunSpec {
    /// The same command for this workload alone, with `--force`.
    pub(super) fn forced(&self, adds_verify: bool) -> Option<Suggestion> {
        let Repetition { verb, flags, spent_source, verify } = self.request.repetition.as_deref()?;
        let values = match spent_source {
            // Its steps and checks must not get lost, so the user has to provide it again.
            Some(source) if self.request.has_file_policy => source.clone(),
            Some(_) => format_set_flags(self.recommendation.containers()),
            None => String::new(),
        };
        let verify = if verify.unwrap_or(adds_verify) { " --verify" } else { "" };

        let command = Suggestion::kapr(verb).on(&self.recommendation.workload).with_purpose(Purpose::Force);
        Some(command.with_flags(&format!("{values}{flags} --force{verify}")))
    }
}
