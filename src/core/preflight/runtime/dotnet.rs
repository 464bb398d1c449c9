//! The hard limit of .NET's heap, as in <https://learn.microsoft.com/dotnet/core/runtime-config/garbage-collector>.

use super::commands::{Command, Variables, program};
use super::{Heap, MaxHeap, Runtime, UnknownSource};

/// The name of the setting if no variable limits the heap.
pub(super) const DOTNET_DEFAULT: &str = "the default, 75% of the limit at startup";

const DEFAULT_PERCENT: u64 = 75;
const MIN_DEFAULT_HEAP: u64 = 20 << 20;

/// In order of precedence.
const PREFIXES: [&str; 2] = ["DOTNET_", "COMPlus_"];

/// One way to limit the heap.
struct HardLimit {
    label: &'static str,
    /// Without their prefix. Their values add up.
    variables: &'static [&'static str],
    is_percentage: bool,
}

/// In order of precedence.
const HARD_LIMITS: [HardLimit; 4] = [
    HardLimit {
        label: "GCHeapHardLimitSOH + LOH + POH",
        variables: &["GCHeapHardLimitSOH", "GCHeapHardLimitLOH", "GCHeapHardLimitPOH"],
        is_percentage: false,
    },
    HardLimit {
        label: "GCHeapHardLimitSOHPercent + LOHPercent + POHPercent",
        variables: &["GCHeapHardLimitSOHPercent", "GCHeapHardLimitLOHPercent", "GCHeapHardLimitPOHPercent"],
        is_percentage: true,
    },
    HardLimit { label: "GCHeapHardLimit", variables: &["GCHeapHardLimit"], is_percentage: false },
    HardLimit { label: "GCHeapHardLimitPercent", variables: &["GCHeapHardLimitPercent"], is_percentage: true },
];

impl HardLimit {
    /// `None` if it is not set.
    fn heap(&self, values: &Variables, limit: Option<u64>) -> Option<Heap> {
        let mut numbers = self.variables.iter().map(|name| number(values, name));
        let sum = numbers.try_fold(0_u64, |sum, number| number.map(|number| sum.saturating_add(number)));

        let max = match sum {
            Err(source) => MaxHeap::Unknown(source),
            Ok(0) => return None,
            Ok(bytes) if !self.is_percentage => MaxHeap::Bytes(bytes),
            // A common mistake: `75` means 117%, which cannot take effect.
            Ok(100..) => return Some(default_heap(limit)),
            Ok(percent) => of_limit(limit, percent),
        };
        Some(heap_of(self.label, max))
    }
}

/// The largest heap of any command. `limit` is the memory limit at startup.
pub(super) fn heap(commands: &[Command], limit: Option<u64>) -> Option<Heap> {
    let configured = |command: &Command| HARD_LIMITS.iter().find_map(|one| one.heap(&command.environment, limit));
    // An unknown size may be the largest.
    let largest = commands.iter().filter_map(configured).max_by_key(|heap| heap.max.bytes().unwrap_or(u64::MAX));

    if largest.is_none() && commands.iter().any(starts_dotnet) {
        return Some(default_heap(limit));
    }
    largest
}

/// `dotnet --info` and `agent --language dotnet` start no application.
fn starts_dotnet(command: &Command) -> bool {
    let mut arguments = command.words.iter().skip_while(|word| program(word) != "dotnet");
    arguments.any(|word| word == "run" || matches!(word.rsplit_once('.'), Some((_, "dll"))))
}

/// A variable's value, which is hexadecimal with or without `0x`. Zero means that it is not set.
fn number(values: &Variables, name: &str) -> Result<u64, UnknownSource> {
    let mut texts = PREFIXES.iter().filter_map(|prefix| values.get(&format!("{prefix}{name}")));
    let Some(text) = texts.find(|text| !text.is_empty()) else { return Ok(0) };
    if let Some(source) = UnknownSource::within(text) {
        return Err(source);
    }

    let text = text.trim().to_ascii_lowercase();
    let digits = text.strip_prefix("0x").unwrap_or(&text);
    u64::from_str_radix(digits, 16).ok().ok_or(UnknownSource::Unparsed)
}

fn default_heap(limit: Option<u64>) -> Heap {
    let share = of_limit(limit, DEFAULT_PERCENT);
    let is_too_small = share.bytes().is_some_and(|bytes| bytes < MIN_DEFAULT_HEAP);
    heap_of(DOTNET_DEFAULT, if is_too_small { MaxHeap::Bytes(MIN_DEFAULT_HEAP) } else { share })
}

fn of_limit(limit: Option<u64>, percent: u64) -> MaxHeap {
    limit.map_or(MaxHeap::Unknown(UnknownSource::Start), |limit| MaxHeap::OfLimit(limit.saturating_mul(percent) / 100))
}

fn heap_of(setting: &'static str, max: MaxHeap) -> Heap {
    Heap::new(Some(Runtime::DotNet), setting, max)
}
