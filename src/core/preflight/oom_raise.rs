//! The memory limit to try after an OOM kill. `status` and `recommend` both ask here.

use super::runtime::{Heap, safe_limit};

const MIB: u64 = 1 << 20;

/// The limit before a cut, or else twice the limit and at least what the heaps need. A kill does not show how much was
/// missing, so a small step would often be killed again.
pub(crate) fn limit_after_kill<'a>(
    killed_at: u64,
    before_cut: Option<u64>,
    heaps: impl IntoIterator<Item = &'a Heap>,
) -> u64 {
    let before_cut = before_cut.filter(|limit| *limit > killed_at);
    before_cut.unwrap_or_else(|| killed_at.saturating_mul(2).max(limit_for_heaps(heaps)))
}

/// Zero without a heap of a known size.
pub(crate) fn limit_for_heaps<'a>(heaps: impl IntoIterator<Item = &'a Heap>) -> u64 {
    let largest = heaps.into_iter().filter_map(|heap| heap.max.bytes()).max();
    largest.map_or(0, |size| safe_limit(size).div_ceil(MIB).saturating_mul(MIB))
}
