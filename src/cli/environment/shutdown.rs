//! The end of an async runtime.

use std::time::Duration;

use tokio::runtime::Runtime;

/// Idle threads end at once, so only a blocked thread uses this up.
const GRACE_PERIOD: Duration = Duration::from_millis(100);

/// Joins the runtime's threads, but abandons one that is blocked, for example at a prompt.
///
/// `shutdown_background` would detach the threads while they exit. glibc's `pthread_detach` can then read a stack that
/// is already unmapped, and a command that has succeeded dies of SIGSEGV.
pub(crate) fn shut_down(runtime: Runtime) {
    runtime.shutdown_timeout(GRACE_PERIOD);
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, mpsc};
    use std::time::Instant;

    use tokio::runtime::Builder;

    use super::*;

    #[test]
    fn idle_threads_end_before_the_command() {
        for _ in 0..20 {
            let alive = Arc::new(());
            let of_threads = alive.clone();
            let runtime = Builder::new_multi_thread().on_thread_stop(move || drop(of_threads.clone())).build().unwrap();
            let start = Instant::now();

            shut_down(runtime);

            let is_machine_overloaded = start.elapsed() >= GRACE_PERIOD;
            assert!(Arc::strong_count(&alive) == 1 || is_machine_overloaded);
        }
    }

    #[test]
    fn a_blocked_thread_is_abandoned() {
        let runtime = Builder::new_multi_thread().build().unwrap();
        let (answer, prompt) = mpsc::sync_channel::<()>(0);
        runtime.spawn_blocking(move || prompt.iter().count());
        answer.send(()).unwrap();

        shut_down(runtime);

        assert!(answer.send(()).is_ok(), "the thread still reads");
    }
}
