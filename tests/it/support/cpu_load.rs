//! Shell scripts that load the CPU of a test container.

/// Uses 20 ms of CPU time, sleeps for `pause_ms`, and repeats.
///
/// A burst is measured in the shell's own CPU time (fields 14 and 15 of `/proc/self/stat`, in ticks of 10 ms). With a
/// fixed number of iterations, the share of throttled periods would depend on the speed of the machine.
pub fn bursts(pause_ms: u32) -> String {
    let read_used = "read -r stat </proc/self/stat; set -- $stat; used=$((${14} + ${15}))";
    let burst = format!("goal=$((goal + 2)); until {read_used}; [ $used -ge $goal ]; do :; done");
    format!("while :; do {burst}; usleep {pause_ms}000; done")
}

/// Runs briefly in every CFS period, so that throttling can be measured but does not occur.
pub const LIGHT: &str = "while :; do i=0; while [ $i -lt 500 ]; do i=$((i+1)); done; usleep 40000; done";
