//! Polling for a condition, with a deadline.

use std::time::Duration;

/// Long enough for a real node on a busy machine.
pub const TIMEOUT: Duration = Duration::from_mins(4);
const INTERVAL: Duration = Duration::from_millis(50);

/// Polls until `probe` returns a value. Follows tokio's clock, which may be paused.
pub async fn eventually<T>(description: &str, probe: impl AsyncFnMut() -> Option<T>) -> T {
    poll_every(INTERVAL, description, probe).await
}

/// Like [`eventually`], for a condition that changes only with a scrape.
pub async fn eventually_scraped<T>(description: &str, probe: impl AsyncFnMut() -> Option<T>) -> T {
    poll_every(Duration::from_secs(1), description, probe).await
}

async fn poll_every<T>(interval: Duration, description: &str, mut probe: impl AsyncFnMut() -> Option<T>) -> T {
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    loop {
        if let Some(value) = probe().await {
            return value;
        }
        assert!(tokio::time::Instant::now() < deadline, "timed out waiting for: {description}");
        tokio::time::sleep(interval).await;
    }
}

/// The blocking form, for probes that run or wait for a process.
pub fn eventually_blocking<T>(description: &str, mut probe: impl FnMut() -> Option<T>) -> T {
    let deadline = std::time::Instant::now() + TIMEOUT;
    // Start with a short interval, because many commands exit within milliseconds.
    let mut interval = INTERVAL / 10;
    loop {
        let started = std::time::Instant::now();
        if let Some(value) = probe() {
            return value;
        }
        assert!(std::time::Instant::now() < deadline, "timed out waiting for: {description}");
        // Sleep four times as long as the probe took, to leave most of the CPU to the cluster.
        std::thread::sleep((started.elapsed() * 4).max(interval));
        interval = (interval * 2).min(INTERVAL);
    }
}
