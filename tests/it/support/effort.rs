//! How much of a search a test does: a sample by default, and all of it with `KAPR_TEST_FULL=1`, as in `.ci/run`.

use std::ops::Range;

pub fn is_full() -> bool {
    std::env::var_os("KAPR_TEST_FULL").is_some_and(|value| value == "1")
}

/// The seeds of a search: the first `full` ones, or a sample of them.
pub fn seeds(full: u64) -> Range<u64> {
    seeds_or(if is_full() { 1..1 + full } else { 1..1 + (full / 20).max(2) })
}

/// `SEED` selects one seed in place of the `default` ones. `SEEDS` sets their number, and `FIRST_SEED` the first.
pub fn seeds_or(default: Range<u64>) -> Range<u64> {
    if let Some(seed) = env_number("SEED") {
        return seed..seed + 1;
    }
    let first = env_number("FIRST_SEED").unwrap_or(default.start);
    first..first + env_number("SEEDS").unwrap_or(default.end - default.start)
}

pub fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number")))
}

/// The distance between the writes at which a process is stopped.
pub fn write_stride() -> usize {
    if is_full() { 1 } else { 5 }
}
