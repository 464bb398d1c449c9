//! The size of memcached's cache.

use super::commands::{Command, program};
use super::{Heap, MaxHeap, Runtime};

/// The variable of Bitnami's image.
const VARIABLE: &str = "MEMCACHED_CACHE_SIZE";

pub(super) fn heap(command: &Command) -> Option<Heap> {
    let from_variable = || Some((VARIABLE, command.environment.get(VARIABLE)?.parse().ok()?));
    let (setting, mebibytes): (_, u64) = option(command).map(|size| ("-m", size)).or_else(from_variable)?;
    let max = MaxHeap::Bytes(mebibytes.checked_mul(1 << 20)?);
    Some(Heap::new(Some(Runtime::Memcached), setting, max))
}

/// The last `-m` or `--memory-limit`. Many programs have a `-m`, so the command must name memcached.
fn option(command: &Command) -> Option<u64> {
    let arguments = command.words.iter().skip_while(|word| program(word) != "memcached");
    let words = arguments.flat_map(|word| word.split([' ', '='])).collect::<Vec<_>>();
    let sizes = words.iter().enumerate().filter_map(|(index, word)| match *word {
        "-m" | "--memory-limit" => words.get(index + 1)?.parse().ok(),
        _ => word.strip_prefix("-m")?.parse().ok(),
    });
    sizes.into_iter().next_back()
}
