//! A scenario generated from a seed: the cluster, the rollout, and the events during it. Serde aliases read files with
//! earlier names.

use std::fmt;
use std::time::Duration;

use kapr::core::policy::{OnDeferred, OnInfeasible, Policy};
use kapr::core::workload::WorkloadKind;
use serde::{Deserialize, Serialize};

use crate::dice::Dice;

/// The resources in the pod template.
pub const INITIAL_RESOURCES: [(&str, &str, &str); 3] =
    [("requests", "cpu", "100m"), ("requests", "memory", "64Mi"), ("limits", "memory", "128Mi")];

/// `--set` values: increases, decreases, and changes that can fail.
const CHANGES: [&str; 7] = [
    "app=requests.cpu=150m",
    "app=requests.cpu=150m",
    "app=requests.cpu=30m",
    "app=requests.cpu=300m",
    "app=limits.memory=256Mi",
    "app=requests.cpu=120m,limits.memory=192Mi",
    "app=limits.memory=96Mi",
];

/// The values of a superseding rollout.
pub const SUPERSEDING_CHANGE: &str = "app=requests.cpu=170m";

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "each is drawn independently")]
pub struct Scenario {
    pub seed: u64,
    /// Minor version of Kubernetes.
    pub minor: u32,
    pub kind: WorkloadKind,
    pub replicas: usize,
    pub nodes: usize,
    /// CPU of each node, in millicores.
    pub node_cpu: usize,
    /// The workload's pods can preempt others on 1.38.
    #[serde(alias = "important")]
    pub high_priority: bool,
    /// The template already has the new values and the pods do not, as eviction policies require.
    #[serde(alias = "evicts")]
    pub template_has_values: bool,
    pub change: &'static str,
    pub policy: Policy,
    /// Preflight errors refuse the run. Otherwise they are ignored, to test the run's own guards.
    #[serde(alias = "heeds")]
    pub enforces_preflight: bool,
    /// The run uses shared watches, as in a fleet.
    #[serde(default)]
    pub in_fleet: bool,
    /// Any subset is a valid scenario, which shrinking relies on.
    #[serde(alias = "parts")]
    pub actions: Vec<TimedAction>,
}

/// An initial condition (`at` is `None`), or an event at that time after the start.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(bound(deserialize = "'de: 'static"))]
pub struct TimedAction {
    pub at: Option<Duration>,
    #[serde(alias = "what")]
    pub action: Action,
}

/// Selects a pod by index, among the resized pods or among all.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub struct PodSelector {
    #[serde(alias = "touched")]
    pub resized: bool,
    #[serde(alias = "place")]
    pub index: usize,
}

#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub enum Action {
    /// A PodDisruptionBudget for the workload.
    Budget {
        max_unavailable: usize,
    },
    /// Another workload on the same nodes.
    #[serde(alias = "Others")]
    OtherWorkload {
        replicas: usize,
        cpu: usize,
    },
    /// An admission policy raises CPU requests.
    CpuFloor,
    /// `resizePolicy: RestartContainer` for this resource.
    #[serde(alias = "Restarts")]
    RestartOnResize(&'static str),
    /// Memory usage of each pod, in MiB.
    #[serde(alias = "Uses")]
    MemoryUsage(i64),
    #[serde(alias = "Behaves")]
    PodBehavior(Behavior),

    #[serde(alias = "Dies")]
    DeletePod(PodSelector),
    #[serde(alias = "Evicted")]
    EvictPod(PodSelector),
    #[serde(alias = "KilledForMemory")]
    OomKill(PodSelector),
    /// An external resize of the CPU request.
    #[serde(alias = "Edited")]
    ResizePod(PodSelector, &'static str),
    /// A change to another field of the pod's spec, as `kubectl debug` makes.
    #[serde(alias = "Debugged")]
    DebugPod(PodSelector),
    #[serde(alias = "Scales")]
    Scale(usize),
    #[serde(alias = "TemplateChanges")]
    ChangeTemplate,
    #[serde(alias = "NodeSilent")]
    StopKubelet {
        node: usize,
        seconds: u64,
    },
    #[serde(alias = "Weather")]
    ApiFault(ApiFault, u64),

    #[serde(alias = "ClockJumps")]
    ClockJump(i64),
    /// Kills the process at its nth next write, before or after the server applies it.
    #[serde(alias = "KilledAtWrite")]
    KillAtWrite {
        write: usize,
        after: bool,
    },
    #[serde(alias = "StandsStill")]
    Suspend(u64),
    Signal,
    /// Starts another kapr process, even if one is running.
    #[serde(alias = "Comes")]
    RunCommand(UserCommand),
}

#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub enum Behavior {
    SlowKubelet(u64),
    #[serde(alias = "Deaf")]
    IgnoresResize,
    #[serde(alias = "Stubborn")]
    NeverActuates,
    CrashesAfterResize,
    UnreadyAfterResize,
    SlowToBeReady(u64),
    SlowRestart(u64),
    Diverges,
}

/// A temporary fault of the API server.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ApiFault {
    #[serde(alias = "Late")]
    Latency,
    Errors,
    #[serde(alias = "LosesAnswers")]
    DroppedResponses,
    #[serde(alias = "Silent")]
    Hang,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum UserCommand {
    Resume,
    Supersede,
    RollBack,
    Abort,
}

impl Action {
    /// Whether it affects only the running process.
    pub const fn is_interruption(&self) -> bool {
        matches!(
            self,
            Self::ClockJump(_)
                | Self::KillAtWrite { .. }
                | Self::Suspend(_)
                | Self::Signal
                | Self::RunCommand(UserCommand::Resume)
        )
    }

    /// For how many seconds it keeps kapr from observing the cluster.
    pub const fn blackout(&self) -> u64 {
        match self {
            Self::ApiFault(_, seconds) | Self::Suspend(seconds) => *seconds + 15,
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

impl Scenario {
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
        let has_spare_capacity = dice.roll(2) == 0;
        let needed = 100 * replicas.div_ceil(nodes);
        let node_cpu = if has_spare_capacity { 16_000 } else { needed + number(dice, 0, 6) * 50 };
        let change = pick(dice, &CHANGES);
        let evicts = kind != WorkloadKind::DaemonSet && dice.roll(6) == 0;
        let mut scenario = Self {
            seed,
            minor: pick(dice, &[34, 37, 37, 38, 38]),
            kind,
            replicas,
            nodes,
            node_cpu,
            high_priority: dice.roll(2) == 0,
            template_has_values: evicts,
            change,
            policy: policy(dice, evicts),
            in_fleet: seed.is_multiple_of(3),
            enforces_preflight: true,
            actions: Vec::new(),
        };
        scenario.add_initial_conditions(dice);
        // Only preflight can prevent the first preemption.
        scenario.enforces_preflight = scenario.minor == 38 || seed.is_multiple_of(2);
        // One scenario in four has only interruptions, for comparison with an uninterrupted run.
        let only_interrupted = dice.roll(4) == 0;
        for _ in 0..number(dice, 0, 5) {
            let action = if only_interrupted || dice.roll(3) == 0 { interruption(dice) } else { cluster_event(dice) };
            if only_interrupted && !action.is_interruption() {
                continue;
            }
            let at = Some(Duration::from_millis(dice.roll(60_000)));
            scenario.actions.push(TimedAction { at, action });
        }
        scenario.actions.sort_by_key(|timed| timed.at);
        scenario
    }

    fn add_initial_conditions(&mut self, dice: &mut Dice) {
        let evicts = self.template_has_values;
        let mut add = |action| self.actions.push(TimedAction { at: None, action });
        if dice.roll(3) == 0 {
            add(Action::Budget { max_unavailable: number(dice, 1, 2) });
        }
        if dice.roll(3) == 0 {
            add(Action::OtherWorkload { replicas: number(dice, 1, 4), cpu: number(dice, 1, 4) * 50 });
        }
        if dice.roll(10) == 0 && !evicts {
            add(Action::CpuFloor);
        }
        let restarts = dice.roll(3) == 0;
        if restarts {
            add(Action::RestartOnResize(pick(dice, &["cpu", "memory"])));
            if dice.roll(2) == 0 {
                let slow = [Behavior::SlowRestart(3), Behavior::SlowRestart(15), Behavior::SlowKubelet(8)];
                add(Action::PodBehavior(pick(dice, &slow)));
            }
        }
        if dice.roll(4) == 0 {
            add(Action::MemoryUsage(pick(dice, &[90, 100, 110])));
        }
        if dice.roll(3) == 0 {
            let behaviors = [
                Behavior::SlowKubelet(5),
                Behavior::SlowKubelet(25),
                Behavior::IgnoresResize,
                Behavior::NeverActuates,
                Behavior::CrashesAfterResize,
                Behavior::UnreadyAfterResize,
                Behavior::SlowToBeReady(8),
                Behavior::Diverges,
            ];
            let behavior = pick(dice, &behaviors);
            // With diverging values, such a container would restart forever.
            if !(restarts && behavior == Behavior::Diverges) {
                add(Action::PodBehavior(behavior));
            }
        }
    }

    /// Upper bound on the time in which kapr cannot observe the cluster.
    pub fn blackout(&self) -> Duration {
        seconds(self.actions.iter().map(|timed| timed.action.blackout()).sum())
    }

    pub fn has(&self, is: impl Fn(&Action) -> bool) -> bool {
        self.actions.iter().any(|timed| is(&timed.action))
    }

    pub fn budget(&self) -> Option<usize> {
        self.actions.iter().find_map(|timed| match timed.action {
            Action::Budget { max_unavailable } => Some(max_unavailable),
            _ => None,
        })
    }

    /// A resize takes slightly longer than its timeout. A resumed run restarts the timeout and sees it succeed.
    pub fn is_timing_sensitive(&self) -> bool {
        let longest = |delay: fn(Action) -> Option<u64>| {
            self.actions.iter().filter_map(|timed| delay(timed.action)).max().unwrap_or(0)
        };
        let kubelet = longest(|action| {
            if let Action::PodBehavior(Behavior::SlowKubelet(seconds)) = action { Some(seconds) } else { None }
        });
        let restart = longest(|action| {
            if let Action::PodBehavior(Behavior::SlowRestart(seconds)) = action { Some(seconds) } else { None }
        });
        seconds(kubelet + restart) >= self.policy.resize_timeout
    }

    pub fn is_only_interrupted(&self) -> bool {
        let mut later = self.actions.iter().filter(|timed| timed.at.is_some()).peekable();
        later.peek().is_some() && later.all(|timed| timed.action.is_interruption())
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

fn selector(dice: &mut Dice) -> PodSelector {
    PodSelector { resized: dice.roll(2) == 0, index: number(dice, 0, 11) }
}

fn cluster_event(dice: &mut Dice) -> Action {
    match dice.roll(12) {
        0 | 1 => Action::DeletePod(selector(dice)),
        2 => Action::EvictPod(selector(dice)),
        3 => Action::OomKill(selector(dice)),
        4 => Action::ResizePod(selector(dice), pick(dice, &["77m", "100m", "200m"])),
        5 => Action::DebugPod(selector(dice)),
        6 | 7 => Action::Scale(number(dice, 0, 14)),
        8 => Action::ChangeTemplate,
        9 => Action::StopKubelet { node: number(dice, 1, 4), seconds: pick(dice, &[10, 30, 90]) },
        _ => {
            let api_faults = [ApiFault::Latency, ApiFault::Errors, ApiFault::DroppedResponses, ApiFault::Hang];
            Action::ApiFault(pick(dice, &api_faults), pick(dice, &[5, 30]))
        }
    }
}

fn interruption(dice: &mut Dice) -> Action {
    match dice.roll(9) {
        0 => Action::ClockJump(pick(dice, &[-300, -20, 20, 300, 3600])),
        1 | 2 => Action::KillAtWrite { write: number(dice, 1, 5), after: dice.roll(2) == 0 },
        3 => Action::Suspend(pick(dice, &[3, 10, 50, 120])),
        4 => Action::Signal,
        5 => Action::RunCommand(UserCommand::Resume),
        6 => Action::RunCommand(UserCommand::Supersede),
        7 => Action::RunCommand(UserCommand::RollBack),
        _ => Action::RunCommand(UserCommand::Abort),
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let policy = &self.policy;
        let capacity =
            if self.node_cpu >= 16_000 { "spare capacity".to_owned() } else { format!("{}m each", self.node_cpu) };
        let text = |wait: Duration| humantime::format_duration(wait).to_string();
        writeln!(
            f,
            "  Kubernetes 1.{}, {} of {} pods on {} nodes ({capacity}){}{}",
            self.minor,
            self.kind,
            self.replicas,
            self.nodes,
            if self.high_priority { ", of high priority" } else { "" },
            if self.template_has_values { ", the template has the values" } else { "" },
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
        for timed in &self.actions {
            match timed.at {
                None => write!(f, "\n  initially: {:?}", timed.action)?,
                Some(at) => write!(f, "\n  at {:.1} s: {:?}", at.as_secs_f32(), timed.action)?,
            }
        }
        Ok(())
    }
}
