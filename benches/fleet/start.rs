//! Startup time and binary size.

use std::process::Command;
use std::time::Duration;

use anyhow::Result;

use crate::place::{Place, median, run};
use crate::say;

const ROUNDS: usize = 21;

pub fn measure(place: &Place) -> Result<()> {
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        ours.push(run(Command::new(&place.program).arg("--help"))?);
        theirs.push(run(Command::new("kubectl").arg("--help"))?);
    }
    let (ours, theirs): (Duration, Duration) = (median(ours), median(theirs));
    say(&format!(
        "--help: {ours:.2?}, kubectl's {theirs:.2?}: ratio {:.3} (target <= 0.2)",
        ours.as_secs_f64() / theirs.as_secs_f64()
    ))?;
    let size = std::fs::metadata(&place.program)?.len();
    let (whole, tenths) = (size / 1_000_000, size / 100_000 % 10);
    say(&format!("binary: {whole}.{tenths} MB (target <= 15)"))
}
