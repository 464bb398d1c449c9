//! Generates a scenario from a seed.

use std::time::Duration;

use kapr::core::model::workload::WorkloadKind;
use kapr::core::record::persist::Persist;
use kapr::core::record::run::policy::{OnDeferred, OnInfeasible, Policy};
use kapr::core::record::startup::StartupMode;
use kapr::sandbox::SeededRng;

use crate::scenario::{
    AMPLE_NODE_CPU, Action, AdoptFlags, ApiFault, PodFault, PodSelector, Scenario, TimedAction, Trigger, UserCommand,
};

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

/// A number in `from..=to`.
pub fn between(rng: &mut SeededRng, from: usize, to: usize) -> usize {
    from + usize::try_from(rng.below((to - from + 1) as u64)).unwrap()
}

const fn seconds(number: u64) -> Duration {
    Duration::from_secs(number)
}

impl Scenario {
    pub fn of(seed: u64) -> Self {
        let rng = &mut SeededRng(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x5eed);
        // A discarded draw mixes the seed. Removing it would change the scenario of every seed.
        rng.below(2);
        let kinds = [
            WorkloadKind::Deployment,
            WorkloadKind::Deployment,
            WorkloadKind::StatefulSet,
            WorkloadKind::ReplicaSet,
            WorkloadKind::DaemonSet,
        ];
        let kind = rng.pick(&kinds);
        let nodes = between(rng, 1, 4);
        let replicas = if kind == WorkloadKind::DaemonSet { nodes } else { between(rng, 1, 12) };
        let has_spare_capacity = rng.below(2) == 0;
        // Each pod requests 100m.
        let needed = 100 * replicas.div_ceil(nodes);
        let node_cpu = if has_spare_capacity { AMPLE_NODE_CPU } else { needed + between(rng, 0, 6) * 50 };
        let change = rng.pick(&CHANGES);
        let evicts = kind != WorkloadKind::DaemonSet && rng.below(6) == 0;
        let mut scenario = Self {
            seed,
            minor: rng.pick(&[34, 37, 37, 38, 38]),
            kind,
            replicas,
            nodes,
            node_cpu,
            high_priority: rng.below(2) == 0,
            template_has_values: evicts,
            change,
            policy: policy(rng, evicts),
            in_fleet: seed.is_multiple_of(5),
            has_safe_defaults: !seed.is_multiple_of(3),
            actions: Vec::new(),
        };
        scenario.add_initial_conditions(rng);
        // One scenario in four has only interruptions, for comparison with an uninterrupted run.
        let only_interrupted = rng.below(4) == 0;
        for _ in 0..between(rng, 0, 5) {
            let action = if only_interrupted || rng.below(3) == 0 { process_event(rng) } else { cluster_event(rng) };
            if only_interrupted && !action.is_interruption() {
                continue;
            }
            let at = Some(Duration::from_millis(rng.below(60_000)));
            scenario.actions.push(TimedAction { at, after: None, action });
        }
        if !evicts && rng.below(2) == 0 {
            scenario.add_persistence(rng);
        }
        if !seed.is_multiple_of(2) {
            for timed in scenario.actions.iter_mut().filter(|timed| timed.action == Action::CpuFloor) {
                (timed.at, timed.after) = (Some(Duration::ZERO), Some(Trigger { entry: "runStarted", writes: 0 }));
            }
        }
        scenario.actions.sort_by_key(|timed| (timed.after.is_some(), timed.at));
        scenario
    }

    fn add_initial_conditions(&mut self, rng: &mut SeededRng) {
        let evicts = self.template_has_values;
        let mut add = |action| self.actions.push(TimedAction { at: None, after: None, action });
        if rng.below(3) == 0 {
            add(Action::Budget { max_unavailable: between(rng, 1, 2) });
        }
        if rng.below(3) == 0 {
            add(Action::OtherWorkload { replicas: between(rng, 1, 4), cpu: between(rng, 1, 4) * 50 });
        }
        if rng.below(10) == 0 && !evicts {
            add(Action::CpuFloor);
        }
        let restarts = rng.below(3) == 0;
        if restarts {
            add(Action::RestartOnResize(rng.pick(&["cpu", "memory"])));
            if rng.below(2) == 0 {
                let slow = [PodFault::SlowRestart(3), PodFault::SlowRestart(15), PodFault::SlowKubelet(8)];
                add(Action::PodBehavior(rng.pick(&slow)));
            }
        }
        if rng.below(4) == 0 {
            add(Action::MemoryUsage(rng.pick(&[90, 100, 110])));
        }
        if rng.below(3) == 0 {
            let behaviors = [
                PodFault::SlowKubelet(5),
                PodFault::SlowKubelet(25),
                PodFault::IgnoresResize,
                PodFault::NeverActuates,
                PodFault::CrashesAfterResize,
                PodFault::UnreadyAfterResize,
                PodFault::SlowToBeReady(8),
                PodFault::Diverges,
            ];
            let behavior = rng.pick(&behaviors);
            // A container that restarts on a resize would restart forever if its status diverged.
            if !(restarts && behavior == PodFault::Diverges) {
                add(Action::PodBehavior(behavior));
            }
        }
    }

    /// Adds `--persist`, `adopt` or `--verify-startup`, with settings that usually get past the steps.
    fn add_persistence(&mut self, rng: &mut SeededRng) {
        use Persist::{AdmissionOnNextPodTemplateChange as OnNextChange, Adopt, Pods};
        let persist =
            rng.pick(&[Adopt, Adopt, Adopt, Adopt, Persist::None, Persist::None, Persist::None, OnNextChange, Pods]);
        let adopts_later = if persist == Persist::None { rng.below(6) > 0 } else { rng.below(5) == 0 };
        let mode = rng.pick(&[None, Some(StartupMode::Pod), Some(StartupMode::Replace)]);
        // `replace` requires an adoption.
        let mode = mode.filter(|mode| *mode == StartupMode::Pod || persist == Adopt || adopts_later);
        if mode == Some(StartupMode::Pod) || self.kind == WorkloadKind::ReplicaSet {
            self.kind = WorkloadKind::Deployment;
        }
        if matches!(persist, OnNextChange | Pods) {
            self.minor = self.minor.max(37);
        }
        self.policy.persist = persist;
        self.policy.verify_startup = mode.filter(|_| !adopts_later);
        self.policy.steps = rng.pick(&["100%", "1,100%"]).parse().unwrap();
        self.policy.pause = self.policy.pause.duration().min(seconds(5)).into();
        if rng.below(4) > 0 {
            self.node_cpu = AMPLE_NODE_CPU;
            self.actions.retain(|timed| {
                !matches!(timed.action, Action::PodBehavior(_) | Action::CpuFloor | Action::MemoryUsage(_))
            });
        }
        // Drop two thirds of the timed events, in favor of triggered ones in the phases after the steps.
        self.actions.retain(|timed| timed.at.is_none() || rng.below(3) == 0);
        let mut add = |action| self.actions.push(TimedAction { at: None, after: None, action });
        if rng.below(5) == 0 {
            add(Action::ImpliedMemoryRequest);
        }
        let hold = adopts_later && persist == Persist::None && rng.below(3) == 0;
        if adopts_later {
            add(Action::AdoptAfterRollout(AdoptFlags { verify_startup: mode, hold }));
        }
        if mode.is_some() {
            self.add_startup_conditions(rng);
        }
        if hold && rng.below(4) > 0 {
            let after = Some(Trigger { entry: "adopting", writes: 1 });
            self.actions.push(TimedAction {
                at: Some(seconds(rng.pick(&[0, 3]))),
                after,
                action: Action::DeliverManifest,
            });
        }
        // Repeating an entry three times makes it three times as likely to be the trigger.
        let mut entries = vec!["ended", "rollbackStarted"];
        entries.extend([if persist == Adopt || adopts_later { "adopting" } else { "persisting" }; 3]);
        entries.extend(
            mode.iter().flat_map(|mode| [if *mode == StartupMode::Pod { "trialPodRequested" } else { "replacing" }; 3]),
        );
        self.add_triggered_events(rng, &entries);
    }

    fn add_startup_conditions(&mut self, rng: &mut SeededRng) {
        // The initial memory limit is 128Mi: enough to start with 110Mi, but not with 200Mi.
        let action = match rng.below(8) {
            0..=2 => {
                self.change = "app=limits.memory=96Mi";
                self.actions.retain(|timed| timed.action != Action::ImpliedMemoryRequest);
                Action::StartupMemory(110)
            }
            3 => Action::StartupMemory(rng.pick(&[110, 200])),
            4 => Action::ImagePullFails,
            _ => return,
        };
        self.actions.push(TimedAction { at: None, after: None, action });
    }

    fn add_triggered_events(&mut self, rng: &mut SeededRng, entries: &[&'static str]) {
        for _ in 0..between(rng, 0, 3) {
            let entry = rng.pick(entries);
            let action = match rng.below(6) {
                0 if entry == "ended" => Action::RunCommand(rng.pick(&[UserCommand::RollBack, UserCommand::Supersede])),
                0 => Action::KillAtWrite { write: between(rng, 1, 3), after: rng.below(2) == 0 },
                1..=3 => process_event(rng),
                _ => cluster_event(rng),
            };
            let after = Some(Trigger { entry, writes: rng.pick(&[0, 0, 1, 2]) });
            let at = Some(Duration::from_millis(rng.pick(&[0, 0, 0, 100, 1200, 4000])));
            self.actions.push(TimedAction { at, after, action });
        }
    }
}

fn policy(rng: &mut SeededRng, evicts: bool) -> Policy {
    let steps =
        rng.pick(&["1,100%", "1,50%,100%", "10%,25%,100%", "100%", "2,4,100%", "1,50%", "3", "25%,50%,75%,100%"]);
    Policy {
        steps: steps.parse().unwrap(),
        pause: seconds(rng.pick(&[0, 2, 5, 20])).into(),
        min_ready: seconds(rng.pick(&[0, 1, 2, 10])),
        max_in_flight: rng.pick(&[1, 2, 32]),
        max_unavailable: rng.pick(&[1, 1, 2, 6]),
        resize_timeout: seconds(rng.pick(&[20, 40, 60])),
        deferred_timeout: seconds(rng.pick(&[15, 30, 60])),
        on_deferred: match rng.below(3) {
            0 => OnDeferred::Fail,
            1 if evicts => OnDeferred::Evict,
            _ => OnDeferred::Skip,
        },
        on_infeasible: if evicts && rng.below(2) == 0 { OnInfeasible::Evict } else { OnInfeasible::Fail },
        ..Policy::default()
    }
}

fn selector(rng: &mut SeededRng) -> PodSelector {
    PodSelector { resized: rng.below(2) == 0, index: between(rng, 0, 11) }
}

fn cluster_event(rng: &mut SeededRng) -> Action {
    match rng.below(12) {
        0 | 1 => Action::DeletePod(selector(rng)),
        2 => Action::EvictPod(selector(rng)),
        3 => Action::OomKill(selector(rng)),
        4 => Action::ResizePod(selector(rng), rng.pick(&["77m", "100m", "200m"])),
        5 => Action::DebugPod(selector(rng)),
        6 | 7 => Action::Scale(between(rng, 0, 14)),
        8 => Action::ChangeTemplate,
        9 => Action::StopKubelet { node: between(rng, 1, 4), seconds: rng.pick(&[10, 30, 90]) },
        _ => {
            let api_faults = [ApiFault::Latency, ApiFault::Errors, ApiFault::DroppedResponses, ApiFault::Hang];
            Action::ApiFault(rng.pick(&api_faults), rng.pick(&[5, 30]))
        }
    }
}

fn process_event(rng: &mut SeededRng) -> Action {
    match rng.below(9) {
        0 => Action::ClockJump(rng.pick(&[-300, -20, 20, 300, 3600])),
        1 | 2 => Action::KillAtWrite { write: between(rng, 1, 5), after: rng.below(2) == 0 },
        3 => Action::Suspend(rng.pick(&[3, 10, 50, 120])),
        4 => Action::Signal,
        5 => Action::RunCommand(UserCommand::Resume),
        6 => Action::RunCommand(UserCommand::Supersede),
        7 => Action::RunCommand(UserCommand::RollBack),
        _ => Action::RunCommand(UserCommand::Abort),
    }
}
