//! The `wave` benchmark: times one resize of every pod of a workload, against the bare client and kubectl.
//!
//! Here, "wave" means that burst of patches, not a wave of a fleet (`--waves`).

use std::io::Write as _;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};

use crate::audit::{AuditCursor, AuditEvent, span};
use crate::bare::patch;
use crate::environment::{Workloads, median, ratio, run};
use crate::memory::measure_process;
use crate::print_line;

/// The number of pods that each kubectl loop patches. The measured time is extrapolated to all pods.
const SEQUENTIAL_SAMPLE: usize = 60;
const PARALLEL_SAMPLE: usize = 240;

/// The time to resize every pod once, from the audit log.
struct ResizeTiming {
    /// From the first patch to the last response.
    patched: Duration,
    /// From the first patch to the last pod status update.
    applied: Duration,
    kapr_requests: Vec<AuditEvent>,
}

impl ResizeTiming {
    async fn since(cursor: &AuditCursor, workload: &Workloads<'_>) -> Result<Self> {
        workload.settle().await?;
        let mut events = cursor.read_events()?;
        let patches = events.iter().filter(|event| event.is_resize());
        ensure!(patches.clone().count() == workload.pods.len(), "expected one patch per pod in the audit log");
        let (patched, applied) =
            (span(patches), span(events.iter().filter(|event| event.is_resize() || event.is_status_update())));
        events.retain(AuditEvent::is_from_kapr);
        Ok(Self { patched, applied, kapr_requests: events })
    }
}

/// Alternates kapr and the bare client for `rounds` rounds. Compares means, because the server collects garbage in only
/// some rounds and a median would hide that.
pub async fn measure(workload: &Workloads<'_>, rounds: usize) -> Result<()> {
    let (env, count) = (workload.env, workload.pods.len());
    let (sequential, parallel) = time_kubectl_loops(workload).await?;
    workload.settle().await?;
    print_line(&format!("wave of {count} pods"))?;
    let (mut bare_timings, mut kapr_timings, mut wall_times) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..rounds {
        let cursor = AuditCursor::now(env)?;
        env.bare.wave(&workload.namespace, &workload.pods, &workload.more_cpu()).await?;
        let bare = ResizeTiming::since(&cursor, workload).await?;
        let cursor = AuditCursor::now(env)?;
        let usage = measure_process(&mut workload.set_cpu("rollout", &workload.more_cpu())?)?;
        let kapr = ResizeTiming::since(&cursor, workload).await?;
        print_line(&format!(
            "  patched {:.2?} (bare {:.2?}), applied {:.2?} (bare {:.2?}); {}, {:.1?} of processor time",
            kapr.patched, bare.patched, kapr.applied, bare.applied, usage.peak, usage.cpu
        ))?;
        bare_timings.push(bare);
        kapr_timings.push(kapr);
        wall_times.push(usage.wall);
    }
    let compare = |name: &str, metric: fn(&ResizeTiming) -> Duration| {
        let mean = |all: &[ResizeTiming]| {
            u32::try_from(rounds.max(1)).map(|rounds| all.iter().map(metric).sum::<Duration>() / rounds)
        };
        let (kapr, bare) = (mean(&kapr_timings)?, mean(&bare_timings)?);
        print_line(&format!(
            "  {name} in {kapr:.2?}, by the bare client in {bare:.2?}: {:.2} (target <= 1.15)",
            kapr.div_duration_f64(bare)
        ))
    };
    compare("patched", |timing| timing.patched)?;
    compare("applied", |timing| timing.applied)?;
    let wall = median(wall_times);
    for (name, time, target) in [("kubectl loop", sequential, "<= 0.10"), ("xargs -P 8", parallel, "< 1")] {
        let ratio = wall.div_duration_f64(time);
        print_line(&format!("  whole command ({wall:.1?}) against {name} ({time:.1?}): {ratio:.3} (target {target})"))?;
    }
    let events = &kapr_timings.last().context("no round")?.kapr_requests;
    let (per_pod, writes) = (ratio(events.len(), count)?, events.iter().filter(|event| event.writes_record()).count());
    print_line(&format!("  requests per resized pod: {per_pod:.3} (target <= 1.05); writes of the record: {writes}"))
}

/// kubectl's time for the same patches, sequentially and eight at a time, scaled to all pods.
async fn time_kubectl_loops(workload: &Workloads<'_>) -> Result<(Duration, Duration)> {
    let pods = &workload.pods;
    let total = u32::try_from(pods.len())?;
    let scale = |took: Duration, sample_size: usize| Ok::<_, anyhow::Error>(took * total / u32::try_from(sample_size)?);
    let patch_args = |pod: &str, body: String| {
        let args = ["patch", "pod", pod, "-n", &workload.namespace, "--subresource", "resize", "-p"];
        args.map(str::to_owned).into_iter().chain([body])
    };
    let (sequential_pods, cpu) = (&pods[..SEQUENTIAL_SAMPLE.min(pods.len())], workload.more_cpu());
    let started = Instant::now();
    for pod in sequential_pods {
        run(Command::new("kubectl").args(patch_args(&pod.name, patch(&pod.uid, &cpu).to_string())))?;
    }
    let sequential = scale(started.elapsed(), sequential_pods.len())?;
    workload.settle().await?;
    let parallel_pods = &pods[..PARALLEL_SAMPLE.min(pods.len())];
    let mut body = patch("", &workload.more_cpu());
    // xargs sends the same body to every pod, so it cannot have a UID.
    if let Some(object) = body.as_object_mut() {
        object.remove("metadata");
    }
    let started = Instant::now();
    let mut xargs = Command::new("xargs")
        .args(["-P", "8", "-I", "{}", "kubectl"])
        .args(patch_args("{}", body.to_string()))
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()?;
    let mut input = xargs.stdin.take().context("a pipe")?;
    for pod in parallel_pods {
        writeln!(input, "{}", pod.name)?;
    }
    drop(input);
    ensure!(xargs.wait()?.success(), "xargs");
    let parallel = scale(started.elapsed(), parallel_pods.len())?;
    print_line(&format!(
        "kubectl patch for {total} pods: one by one {sequential:.1?} (from {}), xargs -P 8 {parallel:.1?} (from {})",
        sequential_pods.len(),
        parallel_pods.len()
    ))?;
    Ok((sequential, parallel))
}
