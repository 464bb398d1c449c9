//! A wave: every pod of a workload patched once.

use std::io::Write as _;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};

use crate::audit::{AuditEvent, Mark, span};
use crate::bare::patch;
use crate::environment::{Workloads, median, per, run};
use crate::memory::used;
use crate::print_line;

/// Pods patched by the kubectl loops; their time is scaled to the whole wave.
const ONE_BY_ONE: usize = 60;
const EIGHT_AT_ONCE: usize = 240;

/// A wave's timing from the audit log.
struct Wave {
    /// From the first patch to the last response.
    patched: Duration,
    /// From the first patch to the last pod status update.
    applied: Duration,
    of_kapr: Vec<AuditEvent>,
}

impl Wave {
    async fn since(mark: &Mark, shop: &Workloads<'_>) -> Result<Self> {
        shop.settle().await?;
        let mut events = mark.since()?;
        let patches = events.iter().filter(|one| one.is_resize());
        ensure!(patches.clone().count() == shop.pods.len(), "expected one patch per pod in the audit log");
        let (patched, applied) =
            (span(patches), span(events.iter().filter(|one| one.is_resize() || one.is_status_update())));
        events.retain(AuditEvent::is_of_kapr);
        Ok(Self { patched, applied, of_kapr: events })
    }
}

/// Alternates kapr and the bare client for `rounds` rounds. Compares means, because the server collects garbage in only
/// some rounds and a median would hide that.
pub async fn measure(shop: &Workloads<'_>, rounds: usize) -> Result<()> {
    let (env, count) = (shop.env, shop.pods.len());
    let loops = loops(shop).await?;
    shop.settle().await?;
    print_line(&format!("wave of {count} pods"))?;
    let (mut bares, mut waves, mut walls) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..rounds {
        let mark = Mark::now(env)?;
        env.bare.wave(&shop.namespace, &shop.pods, &shop.more_cpu()).await?;
        let bare = Wave::since(&mark, shop).await?;
        let mark = Mark::now(env)?;
        let used = used(&mut shop.change("rollout", &shop.more_cpu())?)?;
        let wave = Wave::since(&mark, shop).await?;
        print_line(&format!(
            "  patched {:.2?} (bare {:.2?}), applied {:.2?} (bare {:.2?}); {:.0} MB, {:.1?} of processor time",
            wave.patched, bare.patched, wave.applied, bare.applied, used.peak, used.processor
        ))?;
        bares.push(bare);
        waves.push(wave);
        walls.push(used.wall);
    }
    let compare = |name: &str, of: fn(&Wave) -> Duration| {
        let mean =
            |all: &[Wave]| u32::try_from(rounds.max(1)).map(|rounds| all.iter().map(of).sum::<Duration>() / rounds);
        let (wave, bare) = (mean(&waves)?, mean(&bares)?);
        print_line(&format!(
            "  {name} in {wave:.2?}, by the bare client in {bare:.2?}: {:.2} (target <= 1.15)",
            wave.div_duration_f64(bare)
        ))
    };
    compare("patched", |wave| wave.patched)?;
    compare("applied", |wave| wave.applied)?;
    let wall = median(walls);
    for (name, time, target) in [("kubectl loop", loops.0, "<= 0.10"), ("xargs -P 8", loops.1, "< 1")] {
        let ratio = wall.div_duration_f64(time);
        print_line(&format!("  whole command ({wall:.1?}) against {name} ({time:.1?}): {ratio:.3} (target {target})"))?;
    }
    let events = &waves.last().context("no round")?.of_kapr;
    let (each, writes) = (per(events.len(), count)?, events.iter().filter(|one| one.writes_record()).count());
    print_line(&format!("  requests per resized pod: {each:.3} (target <= 1.05); writes of the record: {writes}"))
}

/// kubectl's time for the same patches, sequentially and eight at a time, scaled to all pods.
async fn loops(shop: &Workloads<'_>) -> Result<(Duration, Duration)> {
    let pods = &shop.pods;
    let all = u32::try_from(pods.len())?;
    let scale = |took: Duration, of: usize| Ok::<_, anyhow::Error>(took * all / u32::try_from(of)?);
    let kubectl = |pod: &str, body: String| {
        let words = ["patch", "pod", pod, "-n", &shop.namespace, "--subresource", "resize", "-p"];
        words.map(str::to_owned).into_iter().chain([body])
    };
    let (few, value) = (&pods[..ONE_BY_ONE.min(pods.len())], shop.more_cpu());
    let begun = Instant::now();
    for pod in few {
        run(Command::new("kubectl").args(kubectl(&pod.name, patch(&pod.uid, &value).to_string())))?;
    }
    let one_by_one = scale(begun.elapsed(), few.len())?;
    shop.settle().await?;
    let more = &pods[..EIGHT_AT_ONCE.min(pods.len())];
    let mut body = patch("", &shop.more_cpu());
    // xargs sends the same body to every pod, so it cannot have a UID.
    if let Some(object) = body.as_object_mut() {
        object.remove("metadata");
    }
    let begun = Instant::now();
    let mut xargs = Command::new("xargs")
        .args(["-P", "8", "-I", "{}", "kubectl"])
        .args(kubectl("{}", body.to_string()))
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()?;
    let mut input = xargs.stdin.take().context("a pipe")?;
    for pod in more {
        writeln!(input, "{}", pod.name)?;
    }
    drop(input);
    ensure!(xargs.wait()?.success(), "xargs");
    let eight = scale(begun.elapsed(), more.len())?;
    print_line(&format!(
        "kubectl patch for {all} pods: one by one {one_by_one:.1?} (from {}), xargs -P 8 {eight:.1?} (from {})",
        few.len(),
        more.len()
    ))?;
    Ok((one_by_one, eight))
}
