//! Benchmarks against a real API server with simulated nodes: startup time, resize waves, requests, latency, memory and
//! the live view. Times are printed as ratios to a baseline from the same run.
//!
//! `benches/run` starts the cluster and calls this; its header lists the arguments.

mod audit;
mod bare;
mod environment;
mod latency;
mod memory;
mod requests;
mod startup;
mod wave;

use std::io::{self, Write as _};

use anyhow::{Context as _, Result};

use self::environment::Environment;

/// Prints one result line.
pub fn print_line(line: &str) -> Result<()> {
    let mut out = io::stdout().lock();
    writeln!(out, "{line}")?;
    Ok(out.flush()?)
}

/// Runs the benchmark that `arg` names: `wave:1000`, or `memory:300x100` for 300 workloads with 100 pods each.
async fn measure(env: &Environment, arg: &str, rounds: usize) -> Result<()> {
    let (benchmark, size) = arg.split_once(':').unwrap_or((arg, "1000"));
    let (workloads, replicas) = size.split_once('x').unwrap_or(("1", size));
    // Not awaited yet, because `start` needs no workloads.
    let fleet = env.create_workloads(workloads.parse()?, replicas.parse()?, benchmark == "heavy");
    match benchmark {
        "start" => startup::measure(env),
        "wave" => wave::measure(&fleet.await?, rounds).await,
        "latency" => latency::measure(&fleet.await?).await,
        "memory" | "heavy" => memory::measure(&fleet.await?).await,
        "view" => memory::measure_live_view(&fleet.await?).await,
        "pause" => requests::measure_pause(&fleet.await?).await,
        "limited" => requests::measure_throttled(&fleet.await?).await,
        _ => anyhow::bail!("unknown part"),
    }
}

fn main() -> Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let (env, mut rounds) = (Environment::from_env()?, 5);
    for arg in std::env::args().skip(1) {
        match arg.strip_prefix("--rounds=") {
            Some(number) => rounds = number.parse().context("--rounds takes a number")?,
            None => {
                runtime.block_on(measure(&env, &arg, rounds)).with_context(|| format!("cannot measure {arg}"))?;
            }
        }
    }
    Ok(())
}
