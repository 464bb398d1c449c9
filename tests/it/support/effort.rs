//! How much of a search a test does: a sample by default, and all of it with `KAPR_TEST_FULL=1`, as in `.ci/run`.

pub fn is_full() -> bool {
    std::env::var_os("KAPR_TEST_FULL").is_some_and(|value| value == "1")
}

/// The number of seeds to run.
pub fn seed_count(full: u64) -> u64 {
    if is_full() { full } else { (full / 20).max(2) }
}

/// The distance between the writes at which a process is stopped.
pub fn write_stride() -> usize {
    if is_full() { 1 } else { 5 }
}
