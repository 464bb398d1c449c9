//! The invariant: at no moment are more pods down because of a run's values than its current step covers.
//!
//! A seed draws each pod's past, and an increase that may crash every container. The oracle reads the pods and the record.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::join_all;
use kapr::core::model::recommendation::steps::Share;
use kapr::sandbox::SeededRng;
use serde_json::Value;
use tokio::time::sleep;

use crate::command_line::{items, text};
use crate::environment::NAMESPACE;
use crate::record::unread_appends;
use crate::world::{Shop, World, on_paused_clock, values_of};

const FULL_SEEDS: u64 = 80;
const OLD_VALUES: &str = "requests.cpu=300m,requests.memory=128Mi,limits.cpu=500m,limits.memory=256Mi";
/// How long before the run the pods' past begins.
const PAST: Duration = Duration::from_mins(90);
/// That of each process of a crash-looping pod.
const LIFE: Duration = Duration::from_secs(25);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Past {
    /// It has exited this many minutes before the run, and would not exit again.
    Exits(&'static [u64]),
    /// It keeps exiting, whatever its values are.
    CrashLoop,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Harm {
    None,
    Crash,
    OomKill,
}

#[derive(Debug)]
struct Situation {
    pasts: Vec<Past>,
    increase: &'static str,
    harm: Harm,
    steps: &'static str,
}

#[derive(Default)]
struct Oracle {
    /// The names of the pods that are not crash-looping.
    stable: BTreeSet<String>,
    steps: Vec<Share>,
    step: usize,
    read_keys: BTreeSet<String>,
    replicas: usize,
    /// The stable pods that have crashed with the run's values, and still have them.
    down: BTreeSet<String>,
    violation: Option<String>,
}

impl Situation {
    fn draw(rng: &mut SeededRng) -> Self {
        let exits: [&[u64]; 7] = [&[], &[80], &[10], &[1], &[80, 70, 1], &[80, 10], &[12, 11, 10]];
        let loops_in_ten = rng.pick(&[0, 0, 3, 10]);
        let pasts = (0..3 + rng.below(4))
            .map(|_| if rng.below(10) < loops_in_ten { Past::CrashLoop } else { Past::Exits(rng.pick(&exits)) })
            .collect();

        let harm = rng.pick(&[Harm::None, Harm::Crash, Harm::OomKill]);
        let increase = rng.pick(&["limits.cpu=2", "requests.cpu=400m", "limits.cpu=2,limits.memory=300Mi"]);
        Self { pasts, increase, harm, steps: rng.pick(&["", "", "--steps 1,100%", "--steps 2,100%"]) }
    }
}

impl Oracle {
    fn read_record(&mut self, record: &Value) {
        for append in unread_appends(record, &mut self.read_keys) {
            for entry in items(&append["entries"]) {
                if entry["entry"] == "runStarted" {
                    self.steps = serde_json::from_value(entry["policy"]["steps"].clone()).unwrap();
                } else if entry["entry"] == "taken" {
                    self.step = serde_json::from_value(entry["step"].clone()).unwrap();
                }
            }
        }
    }

    fn read_pod(&mut self, before: &Value, pod: &Value) {
        let name = text(&pod["metadata"]["name"]);
        let has_exited = container(before)["lastState"] != container(pod)["lastState"];
        if values_of(pod) == OLD_VALUES {
            self.down.remove(name);
        } else if has_exited && self.stable.contains(name) {
            self.down.insert(name.to_owned());
        }

        let covered = self.steps.get(self.step).map_or(0, |share| share.of(self.replicas));
        if self.down.len() > covered {
            self.violation.get_or_insert(format!("{:?} are down in a step of {covered}", self.down));
        }
    }
}

fn container(pod: &Value) -> &Value {
    &pod["status"]["containerStatuses"][0]
}

/// Never ends for a crash loop.
async fn live(shop: &Shop, pod: &str, past: Past) {
    let Past::Exits(minutes_before) = past else {
        sleep(PAST.saturating_sub(Duration::from_mins(3))).await;
        loop {
            let is_ready = |view: &kapr::sandbox::ClusterSnapshot| view.ready_pods(NAMESPACE, pod) == 1;
            assert!(shop.sandbox.wait_until(Duration::from_hours(1), is_ready).await.is_ok());
            sleep(LIFE).await;
            shop.sandbox.crash(NAMESPACE, pod);
        }
    };

    let run_start = tokio::time::Instant::now() + PAST;
    for minutes in minutes_before {
        tokio::time::sleep_until(run_start - Duration::from_mins(*minutes)).await;
        shop.sandbox.crash(NAMESPACE, pod);
    }
}

fn watch(shop: &Shop, situation: &Situation) -> Arc<Mutex<Oracle>> {
    let pods = shop.pod_names("web").into_iter().zip(&situation.pasts);
    let stable = pods.filter(|(_, past)| **past != Past::CrashLoop).map(|(name, _)| name).collect();
    let oracle = Arc::new(Mutex::new(Oracle { stable, replicas: situation.pasts.len(), ..Oracle::default() }));

    let observer = oracle.clone();
    shop.sandbox.observe(Some(Arc::new(move |plural, before, after| match (plural, before, after) {
        ("configmaps", _, Some(record)) => observer.lock().unwrap().read_record(record),
        ("pods", Some(before), Some(pod)) => observer.lock().unwrap().read_pod(before, pod),
        _ => {}
    })));
    oracle
}

async fn raise(shop: &Shop, situation: &Situation, delay: Duration) {
    sleep(PAST + delay).await;
    let Situation { harm, increase, steps, pasts } = situation;
    let crash_after = (*harm == Harm::Crash).then_some(Duration::from_secs(3));
    let kill_after = (*harm == Harm::OomKill).then_some(Duration::from_secs(3));
    shop.sandbox.behave(NAMESPACE, "web", move |pod| {
        (pod.crash_after_resize, pod.oom_after_resize) = (crash_after, kill_after);
    });

    let oracle = watch(shop, situation);
    let ended = shop.kapr(&format!("rollout deployment/web --set {increase} {steps} --yes --progress=plain")).await;
    shop.settle().await;

    let report = format!("{situation:?}\n{}{}", ended.output.stderr, ended.output.stdout);
    assert_eq!(oracle.lock().unwrap().violation, None, "{report}");

    let raised = shop.pod_values("web").into_iter().map(|values| values != OLD_VALUES).collect::<Vec<_>>();
    if ended.code != 3 {
        let mut looping = raised.iter().zip(pasts).filter(|(_, past)| **past == Past::CrashLoop);
        assert!(looping.all(|(is_raised, _)| *is_raised), "a crash-looping pod lacks the increase: {report}");
    }
    if *harm == Harm::None {
        assert_ne!(ended.code, 3, "{report}");
        let is_healthy = !pasts.contains(&Past::CrashLoop);
        assert!(!is_healthy || (ended.code == 0 && !raised.contains(&false)), "{report}");
    }
}

#[test]
fn no_more_pods_are_down_than_the_step_covers() {
    for seed in crate::effort::seeds(FULL_SEEDS) {
        println!("SEED={seed}");
        let rng = &mut SeededRng(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let situation = Situation::draw(rng);

        on_paused_clock(async {
            let shop = World::new().deployment("web", situation.pasts.len(), OLD_VALUES).start().await;
            let pods = shop.pod_names("web");
            let lives = join_all(pods.iter().zip(&situation.pasts).map(|(pod, past)| live(&shop, pod, *past)));
            let others = async { (lives.await, std::future::pending::<()>().await) };
            tokio::select! {
                biased;
                () = raise(&shop, &situation, Duration::from_secs(rng.below(30))) => {}
                _ = others => {}
            }
        });
    }
}
