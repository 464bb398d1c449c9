//! Temporary: a log of every placement, for comparing the behavior before and after a restructuring.

use std::io::Write as _;

/// Does nothing unless the build had the variable.
pub(super) fn write(renders: usize, line: impl FnOnce() -> String) {
    let Some(path) = option_env!("KAPR_PLACEMENT_LOG") else { return };
    if let Ok(mut file) = std::fs::OpenOptions::new().append(true).open(path) {
        let _ = file.write_all(format!("{renders}\t{}\n", line().replace('\n', "\\n")).as_bytes());
    }
}
