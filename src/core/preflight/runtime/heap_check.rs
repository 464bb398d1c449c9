//! Comparison of a new memory limit with a runtime's maximum heap.
//!
//! - If the command names `java` or `node`, only that runtime counts. Otherwise a start script may pass any variable,
//!   such as `JAVA_OPTS`, so each counts as part of the command line. Of several heaps, the largest counts.
//! - A limit below the heap is only a warning for such variables, a default heap, settings for several runtimes, .NET,
//!   `shared_buffers`, and `--maxmemory`, which can change while Redis runs.
//! - A percentage applies to the limit that the container started with, or to the new limit if the resize restarts it.

use std::collections::BTreeSet;

use serde::Serialize;

use super::node_default::NODE_DEFAULT;
use super::{Heap, MaxHeap, Runtime, UnknownSource};
use crate::core::analysis::caveat::{Gap, GapReason, GapSubject, OptionalCheck};
use crate::core::model::resources::ResourceKey;

/// A runtime in a container whose memory limit changes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct HeapCheck {
    pub container: String,
    /// The number of pods with the same settings.
    pub pods: usize,
    /// The memory limit now and after the run, in bytes.
    pub before: Option<u64>,
    pub after: u64,
    /// The resize restarts the container.
    pub restarts: bool,
    /// It was OOM-killed at the present limit, so it needs more than its heap shows.
    #[serde(skip)]
    pub was_killed: bool,
    #[serde(flatten)]
    pub heap: Heap,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum HeapVerdict {
    Fits,
    /// The limit exceeds the heap by less than 25%.
    Tight,
    TooSmall,
    Unknown,
}

/// The heap plus 25% for the runtime's threads, code and buffers. Below this limit, OOM kills are common.
pub(crate) const fn safe_limit(heap: u64) -> u64 {
    heap.saturating_add(heap / 4)
}

/// Formats [`safe_limit`], rounded up to a whole Mi.
pub(crate) fn format_safe_limit(heap: u64) -> String {
    ResourceKey::LimitsMemory.exact(safe_limit(heap).div_ceil(1 << 20) << 20)
}

impl HeapCheck {
    pub const fn verdict(&self) -> HeapVerdict {
        match self.heap.max {
            MaxHeap::Unknown(_) => HeapVerdict::Unknown,
            MaxHeap::Bytes(heap) | MaxHeap::OfLimit(heap) if self.after < heap => HeapVerdict::TooSmall,
            MaxHeap::Bytes(_) | MaxHeap::OfLimit(_) if self.heap.may_be_larger => HeapVerdict::Unknown,
            MaxHeap::Bytes(heap) | MaxHeap::OfLimit(heap) if self.after < safe_limit(heap) => HeapVerdict::Tight,
            MaxHeap::Bytes(_) | MaxHeap::OfLimit(_) => HeapVerdict::Fits,
        }
    }

    /// The heap's name in messages, such as `the heap of the JVM`.
    pub(crate) fn heap_label(&self) -> String {
        match self.heap.runtime {
            Some(runtime) => format!("{} of {runtime}", runtime.limited_resource()),
            None => "a runtime's heap".to_owned(),
        }
    }

    /// The setting's name in messages, such as `-Xmx in JAVA_TOOL_OPTIONS`.
    pub(crate) fn setting_label(&self) -> String {
        self.heap.setting_label()
    }

    /// Whether even the present limit leaves less than the safe headroom. A Go runtime's limit covers all of its memory.
    pub(crate) fn was_tight(&self) -> bool {
        self.heap.reserved().zip(self.before).is_some_and(|(heap, before)| before < safe_limit(heap))
    }

    pub(crate) fn is_lowered(&self) -> bool {
        self.before.is_none_or(|before| self.after < before)
    }

    /// Whether the limit decreases to below an explicit heap size.
    pub(crate) fn is_refused(&self, checks: &[Self]) -> bool {
        self.verdict() == HeapVerdict::TooSmall && self.is_lowered() && self.is_in_effect(checks)
    }

    /// Whether the limit decreases to exactly a fixed heap size, which leaves nothing for the rest of the process.
    pub(crate) fn fills_limit(&self, checks: &[Self]) -> bool {
        let is_fixed = !self.heap.changes_with_limit();
        is_fixed && self.heap.max.bytes() == Some(self.after) && self.is_lowered() && self.is_in_effect(checks)
    }

    /// A container with settings for several runtimes only gets a warning, because it is unknown which of them it runs,
    /// and so does a setting that may not be in effect.
    fn is_in_effect(&self, checks: &[Self]) -> bool {
        let is_other_runtime = |other: &Self| {
            let is_known = other.heap.is_certain() && !matches!(other.heap.max, MaxHeap::Unknown(_));
            // A script that runs Node.js without options casts no doubt on another runtime's setting.
            let is_assumed = other.heap.setting == NODE_DEFAULT;
            is_known && !is_assumed && other.container == self.container && other.heap.runtime != self.heap.runtime
        };
        !self.heap.is_default() && self.heap.is_certain() && !checks.iter().any(is_other_runtime)
    }

    /// Set unless the heap is known to fit the limit with room to spare.
    pub(crate) fn fit_warning(&self) -> Option<String> {
        let setting = self.setting_label();
        let why_unknown = match self.heap.max {
            // Most unreadable `envFrom` sources hold no heap settings, so only warn for a decrease.
            MaxHeap::Unknown(_) if self.heap.setting == "envFrom" && !self.is_lowered() => return None,
            MaxHeap::Unknown(source) => format!("{setting} {}", source.explanation()),
            MaxHeap::Bytes(_) | MaxHeap::OfLimit(_) if self.verdict() == HeapVerdict::Unknown => {
                format!("options that cannot be resolved may override {setting}")
            }
            MaxHeap::Bytes(max_heap) | MaxHeap::OfLimit(max_heap) => return self.headroom_warning(max_heap),
        };

        let limit = ResourceKey::LimitsMemory.display(self.after);
        Some(format!("{why_unknown}: it is unknown whether {} fits limits.memory {limit}", self.heap_label()))
    }

    /// What the new limit does, or fails to do, to a heap of a known size.
    fn effect_warnings(&self, checks: &[Self]) -> Vec<String> {
        let Some(max_heap) = self.heap.max.bytes().filter(|_| self.verdict() != HeapVerdict::Unknown) else {
            return Vec::new();
        };
        let was_killed = checks.iter().any(|other| other.was_killed && other.container == self.container);
        [self.unused_limit_warning(max_heap).filter(|_| !was_killed), self.shrink_warning()]
            .into_iter()
            .flatten()
            .collect()
    }

    fn headroom_warning(&self, max_heap: u64) -> Option<String> {
        let relation = match self.verdict() {
            HeapVerdict::TooSmall => "is below",
            HeapVerdict::Tight => "leaves little headroom above",
            HeapVerdict::Fits | HeapVerdict::Unknown => return None,
        };
        let [limit, size] = [self.after, max_heap].map(|bytes| ResourceKey::LimitsMemory.display(bytes));
        let (heap, setting, enough) = (self.heap_label(), self.setting_label(), format_safe_limit(max_heap));
        let risk = if self.restarts && self.heap.changes_with_limit() {
            "the setting follows the limit, so it may be OOM-killed at any limit".to_owned()
        } else {
            format!("with less than {enough} it may be OOM-killed")
        };
        Some(format!("limits.memory {limit} {relation} {heap}, which may grow to {size} ({setting}): {risk}"))
    }

    fn unused_limit_warning(&self, max_heap: u64) -> Option<String> {
        let is_raised_above_heap = self.before.is_some_and(|before| (max_heap..self.after).contains(&before));
        // A restarted runtime computes its percentage from the new limit.
        let heap_stays = is_raised_above_heap && !(self.restarts && self.heap.changes_with_limit());
        // The queries and the page cache of PostgreSQL use whatever its buffer pool leaves.
        let runtime = self.heap.runtime.filter(|runtime| heap_stays && *runtime != Runtime::Postgres)?;
        let (resource, size) = (runtime.limited_resource(), ResourceKey::LimitsMemory.display(max_heap));
        let until = if self.heap.changes_with_limit() { " until its next start" } else { "" };
        let edit =
            self.growing_edit().map(|edit| format!("; to let it grow, first adopt the limit, and then deploy {edit}"));
        Some(format!(
            "{runtime} will not use the higher limit{until}: {resource} stays at {size} ({}){}",
            self.setting_label(),
            edit.unwrap_or_default()
        ))
    }

    /// A resized container keeps its heap, so the canary cannot show the effect of a smaller one.
    fn shrinks_at_next_start(&self) -> bool {
        self.heap.follows_limit() && !self.restarts && self.before.is_some_and(|before| self.after < before)
    }

    fn shrink_warning(&self) -> Option<String> {
        let (heap, setting) = (self.heap_label(), self.setting_label());
        self.shrinks_at_next_start().then(|| {
            format!(
                "{heap} ({setting}) will shrink at the next container start, which this run does not test under load; \
                 set a fixed heap size to keep it"
            )
        })
    }
}

/// The largest heap of the container that is known to be in effect, or zero. `None` if a ConfigMap may hide a larger one.
pub(crate) fn certain_heap(checks: &[HeapCheck], container: &str) -> Option<u64> {
    let heaps = checks.iter().filter(|check| check.container == container).map(|check| &check.heap);
    if heaps.clone().any(|heap| heap.max == MaxHeap::Unknown(UnknownSource::ConfigMap)) {
        return None;
    }

    let certain = heaps.filter(|heap| heap.is_certain() && !heap.is_default());
    Some(certain.filter_map(|heap| heap.max.bytes()).max().unwrap_or(0))
}

/// One gap for each container whose heap shrinks only when it next starts.
pub(crate) fn heap_gaps(checks: &[HeapCheck]) -> impl Iterator<Item = Gap> {
    let containers = checks.iter().filter(|check| check.shrinks_at_next_start()).map(|check| &check.container);
    containers.collect::<BTreeSet<_>>().into_iter().map(|container| Gap {
        check: OptionalCheck::Metrics,
        subject: GapSubject::one(format!("the smaller heap of container {container}")),
        reason: GapReason::Other("it shrinks only at the next container start".to_owned()),
    })
}

/// The distinct warnings.
pub(crate) fn heap_warnings(checks: &[HeapCheck]) -> Vec<String> {
    distinct_warnings(checks, |_| true)
}

/// Like [`heap_warnings`], without the hazards of a lowered limit.
pub(crate) fn heap_side_effects(checks: &[HeapCheck]) -> Vec<String> {
    distinct_warnings(checks, |check| !check.is_lowered())
}

fn distinct_warnings(checks: &[HeapCheck], shows_fit: fn(&HeapCheck) -> bool) -> Vec<String> {
    let mut warnings = BTreeSet::new();
    for check in checks.iter().filter(|check| !check.is_refused(checks)) {
        let texts = check.fit_warning().filter(|_| shows_fit(check)).into_iter().chain(check.effect_warnings(checks));
        warnings.extend(texts.map(|text| format!("container {}: {text}", check.container)));
    }
    warnings.into_iter().collect()
}
