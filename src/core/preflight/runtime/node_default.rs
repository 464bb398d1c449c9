//! The heap of a 64-bit Node.js that has no heap option.
//!
//! `SetIsolateCreateParamsForNode` passes the memory limit (`uv_get_constrained_memory`) to V8, which sizes the old
//! generation in `Heap::HeapSizeFromPhysicalMemory` and `Heap::MaxOldGenerationSize`.

use super::commands::{Command, program};
use super::{Heap, MaxHeap, Runtime, UnknownSource};

/// The name of the setting.
pub(super) const NODE_DEFAULT: &str = "the default heap size";

const GIB: u64 = 1 << 30;
const MIN_HEAP: u64 = 256 << 20;

/// Node.js, and the programs that run on it and start applications.
const PROGRAMS: [&str; 7] = ["node", "nodejs", "npm", "npx", "pnpm", "yarn", "pm2-runtime"];

/// The servers of Hadoop's program that is also called `yarn`.
const HADOOP_SERVERS: [&str; 3] = ["nodemanager", "resourcemanager", "timelineserver"];

/// `None` unless the command starts Node.js. `limit` is the memory limit at startup.
pub(super) fn default_heap(command: &Command, limit: Option<u64>) -> Option<Heap> {
    if !starts_node(&command.words) {
        return None;
    }
    let max = limit.map_or(MaxHeap::Unknown(UnknownSource::Start), max_heap);
    Some(Heap::new(Some(Runtime::Node), NODE_DEFAULT, max))
}

/// In a cluster, `node` is also a common argument: `csi-driver node --endpoint=x`, or `agent --mode node`.
fn starts_node(words: &[String]) -> bool {
    let Some(start) = words.iter().position(|word| PROGRAMS.contains(&program(word))) else { return false };
    let is_option_value = words[..start].last().is_some_and(|word| word.starts_with('-') && word != "--");
    let Some(script) = words[start + 1..].iter().find(|word| !word.starts_with('-')) else { return false };
    let is_javascript = matches!(script.rsplit_once('.'), Some((_, "js" | "mjs" | "cjs")));
    is_javascript || (!is_option_value && !HADOOP_SERVERS.contains(&script.as_str()))
}

fn max_heap(limit: u64) -> MaxHeap {
    let half = limit / 2;
    if half <= MIN_HEAP {
        // A lower limit does not shrink it.
        return MaxHeap::Bytes(MIN_HEAP);
    }
    let most = if limit >= 15 * GIB { 4 * GIB } else { 2 * GIB };
    MaxHeap::OfLimit(half.min(most))
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[test]
    fn node_is_found_after_the_flag_of_a_wrapper() {
        assert!(starts_node(&["tini", "-g", "node", "server.js"].map(str::to_owned)));
    }

    #[rstest]
    #[case(GIB / 8, MaxHeap::Bytes(MIN_HEAP))]
    #[case(GIB / 2, MaxHeap::Bytes(MIN_HEAP))]
    #[case(2 * GIB, MaxHeap::OfLimit(GIB))]
    #[case(14 * GIB, MaxHeap::OfLimit(2 * GIB))]
    #[case(15 * GIB, MaxHeap::OfLimit(4 * GIB))]
    fn the_heap_is_half_of_the_limit_within_bounds(#[case] limit: u64, #[case] want: MaxHeap) {
        assert_eq!(max_heap(limit), want);
    }
}
