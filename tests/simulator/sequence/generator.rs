//! Generates a sequence from a seed. Each step is drawn by what a user is likely to do after the previous one.

use kapr::sandbox::SeededRng;

use super::steps::{
    Command, Deploy, Disturbance, Fleet, Kind, Life, Manager, Pace, Persist, Rollout, Sequence, Staging, Startup, Step,
    Trouble, Values, Verb, When, Workload,
};
use crate::generator::between;

struct Generator {
    rng: SeededRng,
    workloads: Vec<Workload>,
    /// The workload that most steps are about.
    main: usize,
    last_rollout: Option<Command>,
    /// The last command may have left its run unfinished.
    may_be_unfinished: bool,
}

impl Sequence {
    pub fn of(seed: u64) -> Self {
        let mut rng = SeededRng(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x05e9_0e2c);
        // A discarded draw mixes the seed.
        rng.below(2);
        let minor = rng.pick(&[34, 37, 37, 37, 38]);
        let workloads = (0..rng.pick(&[1, 1, 1, 2, 2, 3])).map(|_| workload(&mut rng)).collect::<Vec<_>>();
        let main = between(&mut rng, 0, workloads.len() - 1);
        let mut generator = Generator { rng, workloads, main, last_rollout: None, may_be_unfinished: false };
        let mut steps = vec![generator.rollout()];
        for _ in 0..between(&mut generator.rng, 1, 4) {
            while generator.one_in(2) {
                steps.push(Step::Life(generator.workload(), generator.life()));
            }
            steps.push(generator.step());
        }
        if generator.one_in(3) {
            steps.push(Step::Life(main, generator.life()));
            steps.push(Step::Inspect(main));
        }
        Self { seed, minor, workloads: generator.workloads, steps }
    }
}

fn workload(rng: &mut SeededRng) -> Workload {
    let kind = rng.pick(&[Kind::Deployment, Kind::Deployment, Kind::StatefulSet, Kind::StatefulSet, Kind::DaemonSet]);
    let replicas = if kind == Kind::DaemonSet { 2 } else { between(rng, 1, 3) };
    Workload {
        kind,
        replicas,
        manager: rng.pick(&[Manager::Kubectl, Manager::Kubectl, Manager::Helm, Manager::ArgoCd]),
        partition: rng.pick(&[None, None, Some(0), Some(1), Some(3), Some(3)]).filter(|_| kind == Kind::StatefulSet),
        has_sidecar: rng.below(6) == 0,
        needs_memory_to_start: rng.below(2) == 0,
        staging: rng.pick(&[Staging::Healthy, Staging::Healthy, Staging::Absent, Staging::CrashesAfterResize]),
    }
}

impl Generator {
    fn one_in(&mut self, count: u64) -> bool {
        self.rng.below(count) == 0
    }

    fn workload(&mut self) -> usize {
        if self.one_in(5) { between(&mut self.rng, 0, self.workloads.len() - 1) } else { self.main }
    }

    fn selection(&mut self) -> Vec<usize> {
        if self.one_in(2) { (0..self.workloads.len()).collect() } else { vec![self.workload()] }
    }

    fn values(&mut self) -> Values {
        use Values::{LessCpu, LessMemory, MoreOfBoth, MostOfANode, OtherCpu};
        if self.one_in(12) {
            MostOfANode
        } else {
            self.rng.pick(&[LessCpu, LessCpu, OtherCpu, LessMemory, LessMemory, MoreOfBoth])
        }
    }

    fn step(&mut self) -> Step {
        if self.may_be_unfinished && !self.one_in(4) {
            return match (self.rng.below(6), self.last_rollout.clone()) {
                // A pipeline retries its rollout.
                (0 | 1, Some(command)) => self.disturb(command, 6),
                (2, _) => self.command(Verb::Rollback, 3),
                (3, _) => self.command(Verb::Abort, 4),
                _ => self.command(Verb::Resume, 6),
            };
        }
        match (self.rng.below(20), self.last_rollout.clone()) {
            (0..=4, _) => self.command(Verb::Rollback, 3),
            (5..=10, _) => {
                let deploys = [None, None, Some(Deploy::Applies), Some(Deploy::Applies), Some(Deploy::Fails)];
                let is_managed = self.workloads[self.main].manager != Manager::Kubectl;
                let deploy = self.rng.pick(&deploys[usize::from(is_managed)..]);
                let deploy = if self.one_in(15) { Some(Deploy::DoesNothing) } else { deploy };
                let verb = Verb::Adopt { by_label: self.one_in(4), deploy, startup: self.startup(3) };
                self.command(verb, 5)
            }
            (11, _) => self.command(Verb::PersistPolicy, 10),
            (12, _) => {
                let verb = Verb::Evict { max_unavailable: between(&mut self.rng, 1, 2) };
                // An eviction waits forever for a replacement that is not ready.
                let command = Command { verb, workloads: vec![self.workload()], timeout: Some(20) };
                self.disturb(command, 4)
            }
            (13, _) => Step::Job { workload: self.main, values: self.values(), rollback_after: self.rng.below(6000) },
            (14 | 15, _) => Step::Inspect(self.workload()),
            (16, Some(command)) => self.disturb(command, 6),
            _ => self.rollout(),
        }
    }

    fn startup(&mut self, one_in: u64) -> Option<Startup> {
        let can_have_trial_pod = self.workloads[self.main].kind == Kind::Deployment;
        self.one_in(one_in).then(|| if can_have_trial_pod && self.one_in(2) { Startup::Pod } else { Startup::Replace })
    }

    fn rollout(&mut self) -> Step {
        let persists = [Persist::Adopt, Persist::Adopt, Persist::Template, Persist::Template, Persist::Pods];
        let is_managed = self.workloads[self.main].manager != Manager::Kubectl;
        let persist = self.one_in(if is_managed { 10 } else { 2 }).then(|| self.rng.pick(&persists));
        let startup = self.startup(5).filter(|mode| *mode == Startup::Pod || persist == Some(Persist::Adopt));
        let fleets =
            [Fleet::Parallel, Fleet::Parallel, Fleet::Waves, Fleet::Waves, Fleet::Waves, Fleet::MisspelledWaves];
        let fleet = self.one_in(4).then(|| self.rng.pick(&fleets));
        let pace = if self.one_in(12) { Pace::Manual } else { self.rng.pick(&[Pace::AllAtOnce, Pace::Canary]) };
        let values = self.values();
        let step = self.command(Verb::Rollout(Rollout { values, pace, persist, startup, fleet }), 3);
        if let Step::Kapr(command, _) = &step {
            self.last_rollout = Some(Command { timeout: None, ..command.clone() });
        }
        self.may_be_unfinished |= pace == Pace::Manual;
        step
    }

    fn command(&mut self, verb: Verb, disturbed_one_in: u64) -> Step {
        let command = Command { verb, workloads: self.selection(), timeout: None };
        self.disturb(command, disturbed_one_in)
    }

    fn disturb(&mut self, mut command: Command, one_in: u64) -> Step {
        let mut disturbances = Vec::new();
        self.may_be_unfinished = self.one_in(one_in);
        if !self.may_be_unfinished {
            return Step::Kapr(command, disturbances);
        }
        let has_waves = matches!(command.verb, Verb::Rollout(Rollout { fleet: Some(Fleet::Waves), .. }));
        let has_timeout = !matches!(command.verb, Verb::Adopt { .. } | Verb::PersistPolicy);
        let size = command.workloads.len();
        let choice = self.rng.below(10);
        if choice >= 7 || has_waves && choice >= 3 {
            let in_staging = has_waves && !self.one_in(4);
            let outage = Trouble::Outage { in_staging, hangs: self.one_in(2), seconds: self.rng.pick(&[8, 150]) };
            disturbances.push(Disturbance(self.when(size), outage));
        }
        match choice {
            0..=2 => disturbances.push(Disturbance(self.when(size), Trouble::Signal)),
            3 => disturbances.push(Disturbance(self.when(size), Trouble::Kill)),
            4 | 5 => disturbances.push(Disturbance(self.when(size), Trouble::Life(self.workload(), self.life()))),
            6 | 7 if has_timeout => command.timeout = Some(self.rng.pick(&[1, 2, 4, 10])),
            8 => disturbances.push(Disturbance(When::Millisecond(self.rng.below(10_000)), Trouble::Signal)),
            _ => {}
        }
        Step::Kapr(command, disturbances)
    }

    /// A point in a command for this many workloads.
    fn when(&mut self, size: usize) -> When {
        match self.rng.below(4) {
            0 => When::Request(between(&mut self.rng, 1, 45 * size)),
            1 => When::Millisecond(self.rng.below(4000 * size as u64)),
            _ => When::Write(between(&mut self.rng, 1, 9 * size)),
        }
    }

    fn life(&mut self) -> Life {
        match self.rng.below(16) {
            0..=2 => Life::Release { cpu: None, is_fragile: self.one_in(2) },
            3 | 4 => Life::Release { cpu: Some(self.rng.pick(&[200, 300])), is_fragile: false },
            5 | 6 => Life::DeployValues,
            7 => Life::Sync,
            8..=10 => Life::Drain { all_nodes: !self.one_in(3) },
            11 | 12 => Life::Scale(between(&mut self.rng, 1, 4)),
            13 if self.workloads[self.main].kind == Kind::StatefulSet => Life::Recreate,
            _ => Life::OomKill,
        }
    }
}
