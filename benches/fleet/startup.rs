//! Startup time and binary size.

use std::process::Command;
use std::time::Duration;

use anyhow::Result;

use crate::environment::{Environment, median, run};
use crate::print_line;

const ROUNDS: usize = 21;

pub fn measure(env: &Environment) -> Result<()> {
    let (mut kapr, mut kubectl) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        kapr.push(run(Command::new(&env.program).arg("--help"))?);
        kubectl.push(run(Command::new("kubectl").arg("--help"))?);
    }
    let (kapr, kubectl): (Duration, Duration) = (median(kapr), median(kubectl));
    print_line(&format!(
        "--help: {kapr:.2?}, kubectl's {kubectl:.2?}: ratio {:.3} (target <= 0.2)",
        kapr.as_secs_f64() / kubectl.as_secs_f64()
    ))?;
    let size = std::fs::metadata(&env.program)?.len();
    let (whole, tenths) = (size / 1_000_000, size / 100_000 % 10);
    print_line(&format!("binary: {whole}.{tenths} MB"))
}
