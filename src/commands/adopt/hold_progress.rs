//! How many of several workloads are held, and then released. These are lines and no bar, because the deploy command
//! writes to the same terminal.

use std::cell::Cell;
use std::time::Duration;

use futures::future::join_all;

use crate::cli::ui::streams::inform;
use crate::engine::DeployGate;

const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// Reports until it is dropped. `ended` counts the adoptions that are over.
pub(super) async fn report(gates: &[DeployGate], ended: &Cell<usize>) {
    let total = gates.len();
    let holding = report_count("held", total, || gates.iter().filter(|gate| gate.is_ready()).count());
    tokio::select! {
        biased;
        _ = join_all(gates.iter().map(DeployGate::ready)) => {}
        () = holding => {}
    }

    if gates.iter().all(DeployGate::is_ready) && ended.get() == 0 {
        inform(&[format!("all {total} workloads are held")]);
    }
    report_count("finished", total, || ended.get()).await;
}

async fn report_count(state: &str, total: usize, count: impl Fn() -> usize) {
    let mut reported = 0;
    loop {
        tokio::time::sleep(REPORT_INTERVAL).await;
        let current = count();
        if current > reported {
            inform(&[format!("{current} of {total} workloads {state}")]);
            reported = current;
        }
    }
}
