//! Comparison of a new memory limit with a runtime's maximum heap.

use std::collections::BTreeSet;

use serde::Serialize;

use super::{Heap, Hidden, Most};
use crate::core::objection::Objection;
use crate::core::resources::Key;
use crate::core::workload::WorkloadRef;

/// A runtime in a container whose memory limit changes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Found {
    pub container: String,
    /// The number of pods with the same settings.
    pub pods: usize,
    /// The memory limit now and after the run, in bytes.
    pub before: Option<u64>,
    pub after: u64,
    /// The resize restarts the container.
    pub restarts: bool,
    #[serde(flatten)]
    pub heap: Heap,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Verdict {
    Fits,
    /// The limit exceeds the heap by less than 25%.
    Tight,
    TooSmall,
    Unknown,
}

/// A runtime also needs memory for threads, code and buffers. Below this limit, OOM kills are common.
const fn enough_for(heap: u64) -> u64 {
    heap.saturating_add(heap / 4)
}

/// The same, rounded up to a whole Mi.
pub fn enough(heap: u64) -> String {
    Key::LimitsMemory.exact(enough_for(heap).div_ceil(1 << 20) << 20)
}

impl Found {
    pub const fn verdict(&self) -> Verdict {
        match self.heap.most {
            Most::Unknown(_) => Verdict::Unknown,
            Most::Bytes(heap) | Most::OfLimit(heap) if self.after < heap => Verdict::TooSmall,
            Most::Bytes(_) | Most::OfLimit(_) if self.heap.may_be_larger => Verdict::Unknown,
            Most::Bytes(heap) | Most::OfLimit(heap) if self.after < enough_for(heap) => Verdict::Tight,
            Most::Bytes(_) | Most::OfLimit(_) => Verdict::Fits,
        }
    }

    /// `the heap of the JVM`.
    pub fn heap(&self) -> String {
        match self.heap.runtime {
            Some(runtime) => format!("{} of {runtime}", runtime.grows()),
            None => "a runtime's heap".to_owned(),
        }
    }

    /// `-Xmx in JAVA_TOOL_OPTIONS`.
    pub fn setting(&self) -> String {
        let Heap { setting, variable, .. } = &self.heap;
        variable.map_or_else(|| (*setting).to_owned(), |variable| format!("{setting} in {variable}"))
    }

    /// Whether the limit decreases to below an explicit heap size. Settings for several runtimes only warn, because a
    /// shared environment does not show which of them runs.
    fn is_refused(&self, all: &[Self]) -> bool {
        let is_other = |other: &Self| {
            let is_known = !matches!(other.heap.most, Most::Unknown(_));
            is_known && other.container == self.container && other.heap.runtime != self.heap.runtime
        };
        let shrinks = self.before.is_none_or(|before| self.after < before);
        self.verdict() == Verdict::TooSmall && shrinks && !self.heap.is_default() && !all.iter().any(is_other)
    }

    fn notes(&self) -> Vec<String> {
        let Self { container, after, .. } = self;
        let (heap, setting, limit) = (self.heap(), self.setting(), Key::LimitsMemory.show(*after));
        let most = match self.heap.most {
            Most::Bytes(_) | Most::OfLimit(_) if self.verdict() == Verdict::Unknown => {
                let reason = format!("options that cannot be resolved may override {setting}");
                return vec![format!(
                    "container {container}: {reason}: it is unknown whether {heap} fits limits.memory {limit}"
                )];
            }
            Most::Bytes(most) | Most::OfLimit(most) => most,
            // Most Secrets hold no heap settings, so only warn for a decrease.
            Most::Unknown(_)
                if self.heap.setting == "envFrom" && self.before.is_some_and(|before| before <= *after) =>
            {
                return Vec::new();
            }
            Most::Unknown(hidden) => {
                let why = match hidden {
                    Hidden::Secret => "comes from a Secret, which is never read",
                    Hidden::ConfigMap => "comes from a ConfigMap that cannot be read",
                    Hidden::Start => "depends on what the container was started with, which is not known",
                    Hidden::Unparsed => "cannot be parsed or resolved",
                };
                let sentence = format!("{setting} {why}: it is unknown whether {heap} fits limits.memory {limit}");
                return vec![format!("container {container}: {sentence}")];
            }
        };
        let (shown, enough) = (Key::LimitsMemory.show(most), enough(most));
        let stands = match self.verdict() {
            Verdict::TooSmall => Some("is below"),
            Verdict::Tight => Some("leaves little headroom above"),
            Verdict::Fits | Verdict::Unknown => None,
        };
        let tight = stands.map(|stands| {
            format!(
                "container {container}: limits.memory {limit} {stands} {heap}, which may grow to {shown} ({setting}): with less than \
                 {enough} it may be OOM-killed"
            )
        });
        let grows = self.before.is_some_and(|before| before < *after) && most < *after;
        // A restarted runtime computes its percentage from the new limit.
        let stays = grows && !(self.restarts && matches!(self.heap.most, Most::OfLimit(_)));
        let stays = self.heap.runtime.filter(|_| stays).map(|runtime| {
            let grows = runtime.grows();
            format!(
                "container {container}: {runtime} read its limit at startup and will not use the increase: {grows} stays at {shown} ({setting})"
            )
        });
        tight.into_iter().chain(stays).collect()
    }
}

/// Errors for limits below the heap.
pub fn objections(found: &[Found], workload: &WorkloadRef) -> Vec<Objection> {
    let refused = found.iter().filter(|one| one.is_refused(found));
    let mut refused = refused.cloned().collect::<Vec<_>>();
    refused.dedup_by(|a, b| (&a.container, a.after, &a.heap) == (&b.container, b.after, &b.heap));
    let error = |runtime| Objection::HeapExceedsLimit { workload: workload.clone(), runtime: Box::new(runtime) };
    refused.into_iter().map(error).collect()
}

/// The distinct warnings.
pub fn notes(found: &[Found]) -> Vec<String> {
    found
        .iter()
        .filter(|one| !one.is_refused(found))
        .flat_map(Found::notes)
        .collect::<BTreeSet<_>>()
        .into_iter()
        .collect()
}
