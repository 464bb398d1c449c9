//! A scenario: the cluster, the rollout, and the events during it.

use std::fmt;
use std::time::Duration;

use kapr::core::model::workload::WorkloadKind;
use kapr::core::record::run::policy::Policy;
use kapr::core::record::startup::StartupMode;
use serde::{Deserialize, Serialize};

use crate::environment::initial_resources;
use crate::startup::can_start;

/// The resources in the pod template.
pub const INITIAL_RESOURCES: [(&str, &str, &str); 3] =
    [("requests", "cpu", "100m"), ("requests", "memory", "64Mi"), ("limits", "memory", "128Mi")];

/// The values of a superseding rollout.
pub const SUPERSEDING_CHANGE: &str = "app=requests.cpu=170m";

/// Node CPU, in millicores, that no scenario can exhaust.
pub const AMPLE_NODE_CPU: usize = 16_000;

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "independent choices")]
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
    pub high_priority: bool,
    /// The template already has the new values and the pods do not, as `--on-deferred` and `--on-infeasible` require
    /// for `evict`.
    pub template_has_values: bool,
    /// The argument of `--set`.
    pub change: &'static str,
    pub policy: Policy,
    /// The run uses shared watches, as in a fleet.
    #[serde(default)]
    pub in_fleet: bool,
    /// `rollout` and `adopt` have no `--force`.
    #[serde(default)]
    pub has_safe_defaults: bool,
    /// Any subset is a valid scenario, which shrinking relies on.
    pub actions: Vec<TimedAction>,
}

/// An initial condition if `at` is `None`. Otherwise an event, delayed by `at` from the trigger in `after`, or from the
/// start if there is none.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(bound(deserialize = "'de: 'static"))]
pub struct TimedAction {
    pub at: Option<Duration>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<Trigger>,
    pub action: Action,
}

/// A point in kapr's work. An adoption takes milliseconds, so an event at a random time would rarely hit it.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub struct Trigger {
    /// A kind of record entry, or a phase of the startup check. Only its first occurrence triggers the event.
    pub entry: &'static str,
    /// How many writes kapr makes between that entry and the trigger.
    pub writes: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AdoptFlags {
    pub verify_startup: Option<StartupMode>,
    pub hold: bool,
}

/// Selects a pod by index, among the resized pods or among all.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub struct PodSelector {
    pub resized: bool,
    pub index: usize,
}

#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub enum Action {
    /// A PodDisruptionBudget for the workload.
    Budget {
        max_unavailable: usize,
    },
    /// Another workload on the same nodes.
    OtherWorkload {
        replicas: usize,
        cpu: usize,
    },
    /// An admission policy raises CPU requests. As an event, it begins too late for preflight to see it.
    CpuFloor,
    /// `resizePolicy: RestartContainer` for this resource.
    RestartOnResize(&'static str),
    /// Memory usage of each pod, in MiB.
    MemoryUsage(i64),
    PodBehavior(PodFault),
    /// The template has no memory request, so the API server defaults it to the limit.
    ImpliedMemoryRequest,
    /// With a lower limit, in MiB, a container is OOM-killed while starting. The initial pods are already running.
    StartupMemory(i64),
    /// New pods stay in `ImagePullBackOff`.
    ImagePullFails,
    /// Runs `adopt` once a run has been validated.
    AdoptAfterRollout(AdoptFlags),

    DeletePod(PodSelector),
    EvictPod(PodSelector),
    OomKill(PodSelector),
    /// An external resize of the CPU request.
    ResizePod(PodSelector, &'static str),
    /// A change to another field of the pod's spec, as `kubectl debug` makes.
    DebugPod(PodSelector),
    Scale(usize),
    ChangeTemplate,
    /// Applies the manifest that `adopt --hold` is waiting for.
    DeliverManifest,
    /// `node` counts from 1. Ignored if there is no such node.
    StopKubelet {
        node: usize,
        seconds: u64,
    },
    /// The fault and its duration in seconds.
    ApiFault(ApiFault, u64),

    /// Moves the wall clock by this many seconds.
    ClockJump(i64),
    /// Kills the process at a write.
    KillAtWrite {
        /// 1 is the next write.
        write: usize,
        /// The API server applies the write before the kill.
        after: bool,
    },
    /// Suspends the process for this many seconds.
    Suspend(u64),
    /// Sends SIGTERM.
    Signal,
    /// Starts another kapr process, even if one is running.
    RunCommand(UserCommand),
}

/// A fault of a pod or its kubelet. Delays are in seconds.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub enum PodFault {
    SlowKubelet(u64),
    IgnoresResize,
    NeverActuates,
    CrashesAfterResize,
    UnreadyAfterResize,
    SlowToBeReady(u64),
    SlowRestart(u64),
    /// The pod's status reports slightly more than its spec requests.
    Diverges,
}

/// A temporary fault of the API server.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ApiFault {
    Latency,
    Errors,
    DroppedResponses,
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
    /// Whether it only interrupts or continues a run, and so must not change the result.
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

    /// For how many seconds it keeps kapr from observing the cluster, including 15 to recover.
    pub const fn blackout(&self) -> u64 {
        match self {
            Self::ApiFault(_, seconds) | Self::Suspend(seconds) => *seconds + 15,
            _ => 0,
        }
    }
}

impl Scenario {
    /// Upper bound on the time in which kapr cannot observe the cluster.
    pub fn blackout(&self) -> Duration {
        Duration::from_secs(self.actions.iter().map(|timed| timed.action.blackout()).sum())
    }

    pub fn has(&self, predicate: impl Fn(&Action) -> bool) -> bool {
        self.actions.iter().any(|timed| predicate(&timed.action))
    }

    pub fn adopt_flags(&self) -> Option<AdoptFlags> {
        self.actions
            .iter()
            .find_map(|timed| if let Action::AdoptAfterRollout(flags) = timed.action { Some(flags) } else { None })
    }

    /// Whether it uses `--persist`, `adopt` or `--verify-startup`.
    pub fn has_persistence(&self) -> bool {
        !self.policy.persist.is_none() || self.policy.verify_startup.is_some() || self.adopt_flags().is_some()
    }

    pub fn pdb_max_unavailable(&self) -> Option<usize> {
        self.actions.iter().find_map(|timed| match timed.action {
            Action::Budget { max_unavailable } => Some(max_unavailable),
            _ => None,
        })
    }

    /// Whether a delay alone can change the result.
    pub fn is_timing_sensitive(&self) -> bool {
        let longest = |delay: fn(Action) -> Option<u64>| {
            self.actions.iter().filter_map(|timed| delay(timed.action)).max().unwrap_or(0)
        };
        let kubelet = longest(|action| {
            if let Action::PodBehavior(PodFault::SlowKubelet(seconds)) = action { Some(seconds) } else { None }
        });
        let restart = longest(|action| {
            if let Action::PodBehavior(PodFault::SlowRestart(seconds)) = action { Some(seconds) } else { None }
        });
        // A resize this slow times out in an uninterrupted run, but can succeed if `resume` restarts the timeout.
        let exceeds_timeout = Duration::from_secs(kubelet + restart) >= self.policy.resize_timeout;
        // Restarted pods crash-loop at the old values too, so the result depends on their backoff.
        let cannot_restart =
            self.has(|action| matches!(action, Action::RestartOnResize(_))) && !can_start(self, &initial_resources());
        // Without `--min-ready`, an uninterrupted run can end before the crash.
        let may_miss_crash = (self.template_has_values || self.policy.min_ready.is_zero())
            && self.has(|action| *action == Action::PodBehavior(PodFault::CrashesAfterResize));
        exceeds_timeout || cannot_restart || may_miss_crash
    }

    /// Whether it has events, and all of them are interruptions.
    pub fn is_only_interrupted(&self) -> bool {
        let mut events = self.actions.iter().filter(|timed| timed.at.is_some()).peekable();
        events.peek().is_some() && events.all(|timed| timed.action.is_interruption())
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let policy = &self.policy;
        let is_ample = self.node_cpu >= AMPLE_NODE_CPU;
        let capacity = if is_ample { "spare capacity".to_owned() } else { format!("{}m each", self.node_cpu) };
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
            text(policy.pause.duration()),
            text(policy.min_ready),
            text(policy.resize_timeout),
            text(policy.deferred_timeout),
            policy.on_deferred,
            policy.on_infeasible,
            policy.max_in_flight,
            policy.max_unavailable,
        )?;
        if self.has_persistence() {
            write!(f, " --persist {:?} --verify-startup {:?}", policy.persist, policy.verify_startup)?;
        }
        if !self.has_safe_defaults {
            write!(f, " --force")?;
        }
        for timed in &self.actions {
            match timed.at {
                None => write!(f, "\n  initially: {:?}", timed.action)?,
                Some(at) => write!(f, "\n  at {:.1} s: {:?}", at.as_secs_f32(), timed.action)?,
            }
            if let Some(Trigger { entry, writes }) = timed.after {
                write!(f, ", counted from write {writes} after {entry}")?;
            }
        }
        Ok(())
    }
}
