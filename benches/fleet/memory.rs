//! Memory and time by pod count, and the cost of the live view during an idle pause.

use std::fmt;
use std::io::{Read as _, Seek as _};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};

use crate::audit::AuditCursor;
use crate::environment::{Workloads, median, run};
use crate::print_line;
use crate::requests;

/// How many times `plan` and kubectl each run, alternately. The median is reported.
const ROUNDS: usize = 5;

/// Resident memory in MB.
#[derive(Clone, Copy, Default)]
pub struct Memory {
    /// Anonymous memory, which includes the stacks.
    heap: f64,
    /// Pages of the executable and its libraries, which the kernel shares and can reclaim.
    mapped: f64,
}

impl Memory {
    /// Zero once the process has exited.
    fn of(child: &Child) -> Self {
        let status = std::fs::read_to_string(format!("/proc/{}/status", child.id())).unwrap_or_default();
        let megabytes = |field: &str| {
            let value = status.lines().find_map(|line| line.strip_prefix(field)?.strip_suffix(" kB"));
            value.and_then(|kib| kib.trim().parse::<f64>().ok()).map_or(0.0, |kib| kib * 1_024.0 / 1e6)
        };
        Self { heap: megabytes("RssAnon:"), mapped: megabytes("RssFile:") }
    }

    fn max(self, other: Self) -> Self {
        Self { heap: self.heap.max(other.heap), mapped: self.mapped.max(other.mapped) }
    }
}

impl fmt::Display for Memory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.0} MB heap + {:.0} MB mapped", self.heap, self.mapped)
    }
}

/// The resource usage of a process.
pub struct ProcessUsage {
    pub peak: Memory,
    pub wall: Duration,
    pub cpu: Duration,
}

pub async fn measure(fleet: &Workloads<'_>) -> Result<()> {
    let (cpu_request, mut gets, mut plans) = (fleet.more_cpu(), Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        gets.push(run(Command::new("kubectl").args(["get", "pods", "-n", &fleet.namespace]))?);
        plans.push(measure_process(&mut fleet.set_cpu("plan", &cpu_request)?)?);
    }
    let (get, plan) = (median(gets), median(plans.iter().map(|plan| plan.wall)));
    let peak = plans.iter().map(|plan| plan.peak).fold(Memory::default(), Memory::max);
    print_line(&format!(
        "{} pods in {} workloads (targets at 10,000 pods: 60 MB heap, plan 0.25)",
        fleet.pods.len(),
        fleet.deployment_count
    ))?;
    print_line(&format!("  plan {plan:.2?}, {peak}; kubectl get pods {get:.2?}: {:.2}", plan.div_duration_f64(get)))?;
    let cursor = AuditCursor::now(fleet.env)?;
    let rollout = measure_process(&mut fleet.set_cpu("rollout", &cpu_request)?)?;
    fleet.settle().await?;
    let events = cursor.read_events()?;
    for (name, ProcessUsage { peak, wall, cpu }) in
        [("rollout", rollout), ("status", measure_process(&mut fleet.kapr("status"))?)]
    {
        print_line(&format!("  {name} {wall:.2?}, {peak}, {cpu:.1?} of processor time"))?;
    }
    for output_flag in ["-o=wide", "-o=json", "-o=yaml"].into_iter().filter(|_| fleet.deployment_count == 1) {
        let plan = measure_process(fleet.set_cpu("plan", &fleet.more_cpu())?.arg(output_flag))?.peak;
        print_line(&format!(
            "  {output_flag}: plan {plan}, status {}",
            measure_process(fleet.kapr("status").arg(output_flag))?.peak
        ))?;
    }
    if fleet.deployment_count == 1 {
        let ProcessUsage { peak, wall, .. } = measure_process(fleet.kapr("rollback").arg("--yes"))?;
        print_line(&format!("  rollback {wall:.2?}, {peak}"))?;
    }
    requests::print_counts(fleet, &events)
}

/// Runs the command to completion and measures it.
pub fn measure_process(command: &mut Command) -> Result<ProcessUsage> {
    let started = Instant::now();
    let mut stderr = tempfile::tempfile()?;
    let mut child = command.stdout(Stdio::null()).stderr(stderr.try_clone()?).spawn()?;
    let mut peak = Memory::default();
    let (status, cpu) = loop {
        let cpu = cpu_time(&child)?;
        peak = peak.max(Memory::of(&child));
        if let Some(status) = child.try_wait()? {
            break (status, cpu);
        }
        std::thread::sleep(Duration::from_millis(10));
    };
    let wall = started.elapsed();
    if !status.success() {
        let mut output = String::new();
        stderr.rewind()?;
        stderr.read_to_string(&mut output)?;
        bail!("{command:?}: {output}");
    }
    Ok(ProcessUsage { peak, wall, cpu })
}

/// Measures the live view during a pause with every pod at target.
pub async fn measure_live_view(fleet: &Workloads<'_>) -> Result<()> {
    const IDLE_WINDOW: Duration = Duration::from_secs(30);
    let pod_count = fleet.pods.len();
    let mut rollout = fleet.set_cpu("rollout", &fleet.more_cpu())?;
    // The last of a repeated flag wins.
    rollout.args(["--pause", "1h", "--progress", "tty"]).stdout(Stdio::null()).stderr(Stdio::null());
    let mut child = rollout.spawn()?;
    let started = Instant::now();
    loop {
        tokio::time::sleep(Duration::from_secs(10)).await;
        let status = fleet.kapr("status").args(["-o", "json"]).output()?;
        if String::from_utf8_lossy(&status.stdout).contains("\"Pausing\"") {
            break;
        }
        ensure!(child.try_wait()?.is_none(), "the rollout ended early");
        ensure!(started.elapsed() < Duration::from_mins(15), "timed out waiting for the pause");
    }
    tokio::time::sleep(Duration::from_secs(5)).await;
    let before = cpu_time(&child)?;
    tokio::time::sleep(IDLE_WINDOW).await;
    let cpu_percent = cpu_time(&child)?.saturating_sub(before).div_duration_f64(IDLE_WINDOW) * 100.0;
    let memory = Memory::of(&child);
    print_line(&format!(
        "live view of {pod_count} pods in a pause: {cpu_percent:.2} % of a core (target < 2), {memory}"
    ))?;
    run(Command::new("kill").args(["-INT", &child.id().to_string()]))?;
    child.wait()?;
    run(fleet.kapr("abort").arg("--yes")).map(drop)
}

/// User and system time.
fn cpu_time(child: &Child) -> Result<Duration> {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", child.id()))?;
    let fields = stat.rsplit_once(')').context("a stat line")?.1.split_whitespace().collect::<Vec<_>>();
    let field = |index: usize| fields.get(index).and_then(|text| text.parse::<u64>().ok()).context("a number");
    // utime and stime, in ticks of 10 ms.
    Ok(Duration::from_millis(10 * (field(11)? + field(12)?)))
}
