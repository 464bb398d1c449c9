//! A world from a seed: what the cluster is like, what is to be validated and how, and everything that happens meanwhile.
//! Pure data; the same seed gives the same world.

use std::fmt;
use std::time::Duration;

use kapr::core::policy::{OnDeferred, OnInfeasible, Policy};
use kapr::core::workload::WorkloadKind;
use serde::{Deserialize, Serialize};

use crate::dice::Dice;

/// What every pod of the workload is born with.
pub const BORN: [(&str, &str, &str); 3] =
    [("requests", "cpu", "100m"), ("requests", "memory", "64Mi"), ("limits", "memory", "128Mi")];

/// What a run brings to the pods, as `--set` takes it: more, less, or something that can fail.
const CHANGES: [&str; 7] = [
    "app=requests.cpu=150m",
    "app=requests.cpu=150m",
    "app=requests.cpu=30m",
    "app=requests.cpu=300m",
    "app=limits.memory=256Mi",
    "app=requests.cpu=120m,limits.memory=192Mi",
    "app=limits.memory=96Mi",
];

/// What a revision that supersedes brings.
pub const OTHER: &str = "app=requests.cpu=170m";

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "each is drawn by itself")]
pub struct World {
    pub seed: u64,
    /// Minor version of Kubernetes.
    pub minor: u32,
    pub kind: WorkloadKind,
    pub replicas: usize,
    pub nodes: usize,
    /// CPU of each node, in millicores.
    pub node_cpu: usize,
    /// The workload's pods may send others away on 1.38.
    pub important: bool,
    /// The template has the new values already, and the pods were set back: what evictions need.
    pub evicts: bool,
    pub change: &'static str,
    pub policy: Policy,
    /// What speaks against the run before it begins is heeded. Otherwise it comes as a surprise.
    pub heeds: bool,
    /// The run sees the cluster as one of a fleet does: through watches that are shared.
    #[serde(default)]
    pub in_fleet: bool,
    /// Each can be left out, and what is left is a world too.
    pub parts: Vec<Part>,
}

/// Something that is so from the beginning (no time), or happens so long after the run began.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(bound(deserialize = "'de: 'static"))]
pub struct Part {
    pub at: Option<Duration>,
    pub what: What,
}

/// One pod of the workload as it stands in that moment: by its place among those that a run has touched, or among all.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub struct Which {
    pub touched: bool,
    pub place: usize,
}

#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub enum What {
    /// A budget over the workload's pods.
    Budget {
        max_unavailable: usize,
    },
    /// Another workload on the same nodes.
    Others {
        replicas: usize,
        cpu: usize,
    },
    /// A policy of the cluster raises CPU requests.
    CpuFloor,
    /// A change of this resource restarts the container.
    Restarts(&'static str),
    /// What each pod uses, in MiB.
    Uses(i64),
    /// How the pods whose names end like this behave.
    Behaves(Nature),

    Dies(Which),
    Evicted(Which),
    KilledForMemory(Which),
    /// Somebody gives the pod another CPU request.
    Edited(Which, &'static str),
    /// Somebody writes another field of its spec, as `kubectl debug` does.
    Debugged(Which),
    Scales(usize),
    TemplateChanges,
    NodeSilent {
        node: usize,
        seconds: u64,
    },
    Weather(Weather, u64),

    ClockJumps(i64),
    /// The process is killed at one of its next writes, before it is sent or after it was carried out.
    KilledAtWrite {
        write: usize,
        after: bool,
    },
    StandsStill(u64),
    Signal,
    /// Somebody else comes, whoever is at work.
    Comes(Errand),
}

#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub enum Nature {
    SlowKubelet(u64),
    Deaf,
    Stubborn,
    CrashesAfterResize,
    UnreadyAfterResize,
    SlowToBeReady(u64),
    SlowRestart(u64),
    Diverges,
}

/// How the API server is for a while.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Weather {
    Late,
    Errors,
    LosesAnswers,
    Silent,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Errand {
    Resume,
    Supersede,
    RollBack,
    Abort,
}

impl What {
    /// Whether it happens to the process that works and to nothing else.
    pub const fn interrupts(&self) -> bool {
        matches!(
            self,
            Self::ClockJumps(_)
                | Self::KilledAtWrite { .. }
                | Self::StandsStill(_)
                | Self::Signal
                | Self::Comes(Errand::Resume)
        )
    }

    /// For how long nobody can know what goes on.
    pub const fn darkness(&self) -> u64 {
        match self {
            Self::Weather(_, seconds) | Self::StandsStill(seconds) => *seconds + 15,
            _ => 0,
        }
    }
}

fn pick<T: Copy>(dice: &mut Dice, all: &[T]) -> T {
    all[usize::try_from(dice.roll(all.len() as u64)).unwrap()]
}

fn number(dice: &mut Dice, from: usize, to: usize) -> usize {
    from + usize::try_from(dice.roll((to - from + 1) as u64)).unwrap()
}

const fn seconds(number: u64) -> Duration {
    Duration::from_secs(number)
}

impl World {
    pub fn of(seed: u64) -> Self {
        let dice = &mut Dice(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x5eed);
        dice.roll(2);
        let kinds = [
            WorkloadKind::Deployment,
            WorkloadKind::Deployment,
            WorkloadKind::StatefulSet,
            WorkloadKind::ReplicaSet,
            WorkloadKind::DaemonSet,
        ];
        let kind = pick(dice, &kinds);
        let nodes = number(dice, 1, 4);
        let replicas = if kind == WorkloadKind::DaemonSet { nodes } else { number(dice, 1, 12) };
        let roomy = dice.roll(2) == 0;
        let needed = 100 * replicas.div_ceil(nodes);
        let node_cpu = if roomy { 16_000 } else { needed + number(dice, 0, 6) * 50 };
        let change = pick(dice, &CHANGES);
        let evicts = kind != WorkloadKind::DaemonSet && dice.roll(6) == 0;
        let mut world = Self {
            seed,
            minor: pick(dice, &[34, 37, 37, 38, 38]),
            kind,
            replicas,
            nodes,
            node_cpu,
            important: dice.roll(2) == 0,
            evicts,
            change,
            policy: policy(dice, evicts),
            in_fleet: seed.is_multiple_of(3),
            heeds: true,
            parts: Vec::new(),
        };
        world.nature(dice);
        // Of preemption the plan is the only guard before the first pod.
        world.heeds = world.minor == 38 || seed.is_multiple_of(2);
        // One world in four is only interrupted, so that it can be held against the same one without interruptions.
        let only_interrupted = dice.roll(4) == 0;
        for _ in 0..number(dice, 0, 5) {
            let what = if only_interrupted || dice.roll(3) == 0 { interruption(dice) } else { happening(dice) };
            if only_interrupted && !what.interrupts() {
                continue;
            }
            let at = Some(Duration::from_millis(dice.roll(60_000)));
            world.parts.push(Part { at, what });
        }
        world.parts.sort_by_key(|part| part.at);
        world
    }

    /// What is so from the beginning.
    fn nature(&mut self, dice: &mut Dice) {
        let evicts = self.evicts;
        let mut add = |what| self.parts.push(Part { at: None, what });
        if dice.roll(3) == 0 {
            add(What::Budget { max_unavailable: number(dice, 1, 2) });
        }
        if dice.roll(3) == 0 {
            add(What::Others { replicas: number(dice, 1, 4), cpu: number(dice, 1, 4) * 50 });
        }
        if dice.roll(10) == 0 && !evicts {
            add(What::CpuFloor);
        }
        let restarts = dice.roll(3) == 0;
        if restarts {
            add(What::Restarts(pick(dice, &["cpu", "memory"])));
            if dice.roll(2) == 0 {
                let slow = [Nature::SlowRestart(3), Nature::SlowRestart(15), Nature::SlowKubelet(8)];
                add(What::Behaves(pick(dice, &slow)));
            }
        }
        if dice.roll(4) == 0 {
            add(What::Uses(pick(dice, &[90, 100, 110])));
        }
        if dice.roll(3) == 0 {
            let natures = [
                Nature::SlowKubelet(5),
                Nature::SlowKubelet(25),
                Nature::Deaf,
                Nature::Stubborn,
                Nature::CrashesAfterResize,
                Nature::UnreadyAfterResize,
                Nature::SlowToBeReady(8),
                Nature::Diverges,
            ];
            let nature = pick(dice, &natures);
            // A node that settles on other values than it granted would restart such a container for ever.
            if !(restarts && nature == Nature::Diverges) {
                add(What::Behaves(nature));
            }
        }
    }

    /// The longest time in which nobody could know what went on.
    pub fn darkness(&self) -> Duration {
        seconds(self.parts.iter().map(|part| part.what.darkness()).sum())
    }

    pub fn has(&self, is: impl Fn(&What) -> bool) -> bool {
        self.parts.iter().any(|part| is(&part.what))
    }

    pub fn budget(&self) -> Option<usize> {
        self.parts.iter().find_map(|part| match part.what {
            What::Budget { max_unavailable } => Some(max_unavailable),
            _ => None,
        })
    }

    /// The kubelets take a little longer than the run waits. Whoever takes a run up waits anew, and sees them come through.
    pub fn is_on_the_edge(&self) -> bool {
        let limit = self.policy.resize_timeout.as_secs();
        self.has(|what| matches!(what, What::Behaves(Nature::SlowKubelet(seconds)) if *seconds >= limit))
    }

    /// Nothing happens but interruptions.
    pub fn is_only_interrupted(&self) -> bool {
        let mut later = self.parts.iter().filter(|part| part.at.is_some()).peekable();
        later.peek().is_some() && later.all(|part| part.what.interrupts())
    }
}

fn policy(dice: &mut Dice, evicts: bool) -> Policy {
    let steps =
        pick(dice, &["1,100%", "1,50%,100%", "10%,25%,100%", "100%", "2,4,100%", "1,50%", "3", "25%,50%,75%,100%"]);
    Policy {
        steps: steps.parse().unwrap(),
        pause: seconds(pick(dice, &[0, 2, 5, 20])),
        min_ready: seconds(pick(dice, &[0, 1, 2, 10])),
        max_in_flight: pick(dice, &[1, 2, 32]),
        max_unavailable: pick(dice, &[1, 1, 2, 6]),
        resize_timeout: seconds(pick(dice, &[20, 40, 60])),
        deferred_timeout: seconds(pick(dice, &[15, 30, 60])),
        on_deferred: match dice.roll(3) {
            0 => OnDeferred::Fail,
            1 if evicts => OnDeferred::Evict,
            _ => OnDeferred::Skip,
        },
        on_infeasible: if evicts && dice.roll(2) == 0 { OnInfeasible::Evict } else { OnInfeasible::Fail },
        ..Policy::default()
    }
}

fn which(dice: &mut Dice) -> Which {
    Which { touched: dice.roll(2) == 0, place: number(dice, 0, 11) }
}

fn happening(dice: &mut Dice) -> What {
    match dice.roll(12) {
        0 | 1 => What::Dies(which(dice)),
        2 => What::Evicted(which(dice)),
        3 => What::KilledForMemory(which(dice)),
        4 => What::Edited(which(dice), pick(dice, &["77m", "100m", "200m"])),
        5 => What::Debugged(which(dice)),
        6 | 7 => What::Scales(number(dice, 0, 14)),
        8 => What::TemplateChanges,
        9 => What::NodeSilent { node: number(dice, 1, 4), seconds: pick(dice, &[10, 30, 90]) },
        _ => {
            let weathers = [Weather::Late, Weather::Errors, Weather::LosesAnswers, Weather::Silent];
            What::Weather(pick(dice, &weathers), pick(dice, &[5, 30]))
        }
    }
}

fn interruption(dice: &mut Dice) -> What {
    match dice.roll(9) {
        0 => What::ClockJumps(pick(dice, &[-300, -20, 20, 300, 3600])),
        1 | 2 => What::KilledAtWrite { write: number(dice, 1, 5), after: dice.roll(2) == 0 },
        3 => What::StandsStill(pick(dice, &[3, 10, 50, 120])),
        4 => What::Signal,
        5 => What::Comes(Errand::Resume),
        6 => What::Comes(Errand::Supersede),
        7 => What::Comes(Errand::RollBack),
        _ => What::Comes(Errand::Abort),
    }
}

impl fmt::Display for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let policy = &self.policy;
        let room = if self.node_cpu >= 16_000 { "much room".to_owned() } else { format!("{}m each", self.node_cpu) };
        let text = |wait: Duration| humantime::format_duration(wait).to_string();
        writeln!(
            f,
            "  Kubernetes 1.{}, {} of {} pods on {} nodes ({room}){}{}",
            self.minor,
            self.kind,
            self.replicas,
            self.nodes,
            if self.important { ", of high priority" } else { "" },
            if self.evicts { ", the template has the values" } else { "" },
        )?;
        write!(
            f,
            "  rollout --set {} --steps {} --pause {} --min-ready {} --resize-timeout {} --deferred-timeout {} \
             --on-deferred {:?} --on-infeasible {:?} --max-in-flight {} --max-unavailable {}",
            self.change,
            policy.steps,
            text(policy.pause),
            text(policy.min_ready),
            text(policy.resize_timeout),
            text(policy.deferred_timeout),
            policy.on_deferred,
            policy.on_infeasible,
            policy.max_in_flight,
            policy.max_unavailable,
        )?;
        for part in &self.parts {
            match part.at {
                None => write!(f, "\n  from the beginning: {:?}", part.what)?,
                Some(at) => write!(f, "\n  at {:.1} s: {:?}", at.as_secs_f32(), part.what)?,
            }
        }
        Ok(())
    }
}
