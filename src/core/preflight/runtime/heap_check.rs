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
use super::{Heap, MaxHeap};
use crate::core::analysis::caveat::{Gap, GapReason, GapSubject, OptionalCheck};
use crate::core::model::resources::ResourceKey;
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::error::PreflightError;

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
    pub fn heap_label(&self) -> String {
        match self.heap.runtime {
            Some(runtime) => format!("{} of {runtime}", runtime.limited_resource()),
            None => "a runtime's heap".to_owned(),
        }
    }

    /// The setting's name in messages, such as `-Xmx in JAVA_TOOL_OPTIONS`.
    pub fn setting_label(&self) -> String {
        self.heap.setting_label()
    }

    /// Whether the limit decreases to below an explicit heap size. A container with settings for several runtimes only
    /// gets a warning, because it is unknown which of them it runs, and so does a setting that may not be in effect.
    fn is_refused(&self, checks: &[Self]) -> bool {
        let is_other_runtime = |other: &Self| {
            let is_known = other.heap.is_certain() && !matches!(other.heap.max, MaxHeap::Unknown(_));
            // A script that runs Node.js without options casts no doubt on another runtime's setting.
            let is_assumed = other.heap.setting == NODE_DEFAULT;
            is_known && !is_assumed && other.container == self.container && other.heap.runtime != self.heap.runtime
        };
        let is_lowered = self.before.is_none_or(|before| self.after < before);
        self.verdict() == HeapVerdict::TooSmall
            && is_lowered
            && !self.heap.is_default()
            && self.heap.is_certain()
            && !checks.iter().any(is_other_runtime)
    }

    fn warnings(&self) -> Vec<String> {
        let (setting, limit) = (self.setting_label(), ResourceKey::LimitsMemory.display(self.after));
        let unknown = |why: String| {
            vec![format!("{why}: it is unknown whether {} fits limits.memory {limit}", self.heap_label())]
        };
        let is_lowered = self.before.is_none_or(|before| self.after < before);
        match self.heap.max {
            // Most unreadable `envFrom` sources hold no heap settings, so only warn for a decrease.
            MaxHeap::Unknown(_) if self.heap.setting == "envFrom" && !is_lowered => Vec::new(),
            MaxHeap::Unknown(source) => unknown(format!("{setting} {}", source.explanation())),
            MaxHeap::Bytes(_) | MaxHeap::OfLimit(_) if self.verdict() == HeapVerdict::Unknown => {
                unknown(format!("options that cannot be resolved may override {setting}"))
            }
            MaxHeap::Bytes(max_heap) | MaxHeap::OfLimit(max_heap) => {
                let warnings =
                    [self.headroom_warning(max_heap), self.unused_limit_warning(max_heap), self.shrink_warning()];
                warnings.into_iter().flatten().collect()
            }
        }
    }

    fn headroom_warning(&self, max_heap: u64) -> Option<String> {
        let relation = match self.verdict() {
            HeapVerdict::TooSmall => "is below",
            HeapVerdict::Tight => "leaves little headroom above",
            HeapVerdict::Fits | HeapVerdict::Unknown => return None,
        };
        let [limit, size] = [self.after, max_heap].map(|bytes| ResourceKey::LimitsMemory.display(bytes));
        let (heap, setting, enough) = (self.heap_label(), self.setting_label(), format_safe_limit(max_heap));
        Some(format!(
            "limits.memory {limit} {relation} {heap}, which may grow to {size} ({setting}): with less than {enough} it \
             may be OOM-killed"
        ))
    }

    fn unused_limit_warning(&self, max_heap: u64) -> Option<String> {
        let is_raised_above_heap = self.before.is_some_and(|before| (max_heap..self.after).contains(&before));
        // A restarted runtime computes its percentage from the new limit.
        let heap_stays = is_raised_above_heap && !(self.restarts && matches!(self.heap.max, MaxHeap::OfLimit(_)));
        let runtime = self.heap.runtime.filter(|_| heap_stays)?;
        let (resource, size) = (runtime.limited_resource(), ResourceKey::LimitsMemory.display(max_heap));
        let until = if matches!(self.heap.max, MaxHeap::OfLimit(_)) { " until its next start" } else { "" };
        Some(format!(
            "{runtime} will not use the higher limit{until}: {resource} stays at {size} ({})",
            self.setting_label()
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

/// Errors for limits that are lowered below an explicit heap size.
pub(crate) fn heap_errors(checks: &[HeapCheck], workload: &WorkloadRef) -> Vec<PreflightError> {
    let refused = checks.iter().filter(|check| check.is_refused(checks));
    let mut refused = refused.cloned().collect::<Vec<_>>();
    refused.dedup_by(|a, b| (&a.container, a.after, &a.heap) == (&b.container, b.after, &b.heap));
    let error = |check| PreflightError::HeapExceedsLimit { workload: workload.clone(), check: Box::new(check) };
    refused.into_iter().map(error).collect()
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
    let mut warnings = BTreeSet::new();
    for check in checks.iter().filter(|check| !check.is_refused(checks)) {
        warnings.extend(check.warnings().iter().map(|text| format!("container {}: {text}", check.container)));
    }
    warnings.into_iter().collect()
}
