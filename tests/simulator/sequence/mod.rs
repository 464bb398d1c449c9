//! Sequences of command lines, with the life of a cluster between them. `oracle.rs` and `inspection.rs` judge what the
//! commands report.

mod cluster;
mod execution;
mod generator;
mod history;
mod inspection;
mod job;
mod oracle;
mod steps;

use std::cell::Cell;
use std::time::Duration;

use serde_json::Value;
use tokio::time::{Instant, sleep};

use self::cluster::Cluster;
use self::execution::{End, Execution, Observed, Target};
use self::history::LastRun;
use self::inspection::Inspection;
use self::job::Job;
use self::oracle::{Oracle, check_stop};
pub use self::steps::Sequence;
use self::steps::{Command, Disturbance, Fleet, Life, Manager, NAMES, Pace, Rollout, Step, Values, Verb};
use crate::command_line::{items, parse_change, text};
use crate::invariants::{Invariant, Violation, contains};
use crate::simulation::paused_runtime;
use crate::verdict::Verdict;
use crate::world::process::{CONTEXTS, Launch, Output, WallClock};

/// The pods that a Job starts at most, and the delay before each retry.
const JOB_ATTEMPTS: usize = 3;
const JOB_BACKOFF: Duration = Duration::from_secs(10);
/// Until a new admission policy is in effect.
const POLICY_DELAY: Duration = Duration::from_secs(1);

struct Simulation<'a> {
    sequence: &'a Sequence,
    /// In the order of [`CONTEXTS`]. `staging` exists only if a command uses it.
    clusters: Vec<Cluster>,
    clock: WallClock,
    started: Instant,
    processes: Cell<usize>,
    /// By context and workload.
    runs: [[Option<LastRun>; NAMES.len()]; CONTEXTS.len()],
    verdict: Verdict,
}

const fn has_waves(command: &Command) -> bool {
    matches!(command.verb, Verb::Rollout(Rollout { fleet: Some(Fleet::Waves), .. }))
}

/// Runs a sequence on its own paused clock, until its end or its first violation.
pub fn simulate(sequence: &Sequence) -> Verdict {
    paused_runtime().block_on(async {
        let clock = WallClock::new();
        let mut clusters = vec![Cluster::start(sequence, false, clock.now()).await];
        if sequence.steps.iter().any(|step| matches!(step, Step::Kapr(command, _) if has_waves(command))) {
            clusters.push(Cluster::start(sequence, true, clock.now()).await);
        }
        let (processes, runs, verdict) = Default::default();
        let mut simulation =
            Simulation { sequence, clusters, clock, started: Instant::now(), processes, runs, verdict };
        for step in &sequence.steps {
            Box::pin(simulation.take(step)).await;
            if !simulation.verdict.violations.is_empty() {
                break;
            }
        }
        if simulation.verdict.violations.is_empty() {
            Box::pin(simulation.paste_suggestions()).await;
        }
        simulation.verdict
    })
}

/// The next commands of a result, and those in the hints of an error, that are usage errors.
fn unparsable_suggestions(event: &Value) -> impl Iterator<Item = Violation> {
    let texts = items(&event["next"]).iter().chain(items(&event["hints"])).flat_map(|line| text(line).split('`'));
    texts.filter_map(|text| {
        let line = text.split_once("kubectl kapr ")?.1.split(", ").next()?;
        let error = kapr::commands::parse(shlex::Shlex::new(&format!("kapr {line}"))).err()?;
        Some(Violation { invariant: Invariant::SuggestionWorks, message: format!("{line}: {error}") })
    })
}

impl Simulation<'_> {
    fn log_at(&mut self, at: Instant, message: String) {
        self.verdict.trace.push((at - self.started, message));
    }

    fn violate(&mut self, violation: Violation) {
        self.log_at(Instant::now(), format!("VIOLATED: {}: {}", violation.invariant.description(), violation.message));
        self.verdict.violations.push(violation);
    }

    fn launch(&self) -> Launch {
        self.processes.update(|count| count + 1);
        let sandboxes = self.clusters.iter().map(|cluster| cluster.sandbox.clone()).collect::<Vec<_>>();
        Launch::new(self.processes.get(), &self.clock, &sandboxes)
    }

    async fn take(&mut self, step: &Step) {
        match step {
            Step::Kapr(command, disturbances) => {
                let (line, stdin) = self.sequence.command_line(command);
                command.workloads.iter().for_each(|workload| _ = self.clusters[0].take_fewest_ready(*workload));
                let observed = self.execute(&line, Launch { stdin, ..self.launch() }, command.verb, disturbances).await;
                self.log_command(&line, &observed);
                self.judge(command, &observed).await;
                if command.verb == Verb::PersistPolicy && observed.end == End::Exit(0) {
                    // Fails on a version without admission policies.
                    let _ = self.clusters[0].sandbox.apply_yaml(&observed.output.stdout).await;
                    self.clusters[0].sandbox.wait_until(POLICY_DELAY, |_| false).await.unwrap_err();
                }
            }
            Step::Job { workload, values, rollback_after } => {
                self.run_job(*workload, *values, Duration::from_millis(*rollback_after)).await;
            }
            Step::Life(workload, event) => self.live(*workload, *event).await,
            Step::Inspect(workload) => self.inspect(*workload).await,
        }
        for (index, workload) in self.sequence.workloads.iter().enumerate() {
            if workload.manager == Manager::ArgoCd && self.clusters[0].has_drifted(index) {
                self.live(index, Life::Sync).await;
            }
        }
    }

    async fn execute(&self, line: &str, launch: Launch, verb: Verb, disturbances: &[Disturbance]) -> Observed {
        let deploy = if let Verb::Adopt { deploy, .. } = verb { deploy } else { None };
        let workloads = self.sequence.workloads.len();
        let observed =
            Execution { clusters: &self.clusters, workloads, launch, line, deploy, disturbances }.run().await;
        assert_ne!(observed.end, End::Exit(2), "{line}: {}", observed.output.stderr);
        observed
    }

    fn log_command(&mut self, line: &str, observed: &Observed) {
        let mut lines = vec![(observed.began, format!("$ kubectl kapr {line}"))];
        lines.extend(observed.troubles.iter().map(|(at, trouble)| (*at, format!("  {trouble:?}"))));
        for event in observed.events.iter().filter(|event| !text(&event.json["kind"]).starts_with("Fleet")) {
            let target =
                event.target.map(|(context, workload)| format!("{} in {}", NAMES[workload], CONTEXTS[context]));
            let fields =
                [&event.json["kind"], &event.json["outcome"], &event.json["cause"]["reason"], &event.json["message"]];
            let words = fields.into_iter().filter_map(Value::as_str).chain(target.as_deref());
            lines.push((event.at, format!("  {}", words.collect::<Vec<_>>().join(": "))));
        }
        lines.extend(observed.output.stderr.lines().map(|line| (observed.ended, format!("  stderr: {line}"))));
        lines.push((observed.ended, format!("  {:?}", observed.end)));
        lines.sort_by_key(|(at, _)| *at);
        for (at, line) in lines {
            self.log_at(at, line);
        }
    }

    fn log_state(&mut self, workload: usize) {
        if let Some(snapshot) = self.clusters[0].snapshot(workload) {
            self.log_at(Instant::now(), format!("  {}: {snapshot}", NAMES[workload]));
        }
    }

    fn targets(&self, command: &Command) -> Vec<Target> {
        let all = (0..self.sequence.workloads.len()).collect::<Vec<_>>();
        let workloads = match command.verb {
            Verb::Adopt { by_label: true, .. } => &all,
            Verb::PersistPolicy | Verb::Evict { .. } => &command.workloads[..1],
            _ => &command.workloads,
        };
        let contexts = 0..=usize::from(has_waves(command));
        contexts.flat_map(|context| workloads.iter().map(move |workload| (context, *workload))).collect()
    }

    async fn judge(&mut self, command: &Command, observed: &Observed) {
        let targets = self.targets(command);
        let fewest_ready = self.clusters[0].take_fewest_ready(targets[0].1);
        for cluster in &self.clusters {
            cluster.settle().await;
        }
        let verb = format!("{:?}", command.verb);
        let verb = verb.split(['(', ' ']).next().unwrap_or_default();
        self.verdict.coverage.insert(format!("{verb}: {:?}", observed.end));
        let mut violations = Vec::from_iter(check_stop(command, observed));
        violations.extend(observed.events.iter().flat_map(|event| unparsable_suggestions(&event.json)));
        for target @ (context, workload) in targets {
            let earlier_run = self.runs[context][workload].clone();
            LastRun::update(&mut self.runs[context][workload], command.verb, observed, target);
            let settled = self.clusters[context].snapshot(workload);
            let (Some(before), Some(after), Some(settled)) =
                (observed.before(target), observed.after(target), &settled)
            else {
                continue;
            };
            let (earlier_run, run) = (earlier_run.as_ref(), self.runs[context][workload].as_ref());
            let oracle = Oracle { command, observed, target, before, after, settled, fewest_ready, earlier_run, run };
            violations.extend(oracle.violations());
            if context == 0 {
                self.log_state(workload);
            }
        }
        for violation in violations {
            self.violate(violation);
        }
    }

    async fn live(&mut self, workload: usize, event: Life) {
        self.log_at(Instant::now(), format!("{}: {event:?}", NAMES[workload]));
        let cluster = self.clusters[0].clone();
        let before = cluster.snapshot(workload).unwrap();
        cluster.apply(workload, event).await;
        cluster.settle().await;
        self.log_state(workload);
        let (after, Some(run)) = (cluster.snapshot(workload).unwrap(), &mut self.runs[0][workload]) else { return };
        if matches!(event, Life::Release { cpu: Some(_), .. }) {
            run.note_release(&before, &after);
        }
        run.note(&after);
        let new_pod = after.pods.iter().find(|pod| before.pod(&pod.uid).is_none() && contains(&pod.spec, &run.values));
        if let Some(pod) = new_pod.filter(|_| run.failed_to_start && !run.had_values_before) {
            let message = format!("{} is created with {}, which the template does not have", pod.name, pod.spec);
            self.violate(Violation { invariant: Invariant::StartupVerified, message });
        }
    }

    async fn read(&mut self, line: &str) -> (u8, Output) {
        let (code, output) = self.launch().start(line).finish().await;
        self.log_at(Instant::now(), format!("$ kubectl kapr {line}: exit code {code} {}", output.stderr.trim_end()));
        (code, output)
    }

    async fn inspect(&mut self, selected: usize) {
        let (code, list) = self.read("status -o wide --no-headers --exit-code").await;
        let (list, mut health) = (list.stdout.to_lowercase(), Vec::new());
        let report = self.read("report -o json").await.1.document();
        let status = self.read(&format!("status {} -o json", self.sequence.reference(selected))).await.1.document();
        for (workload, name) in NAMES.iter().enumerate().take(self.sequence.workloads.len()) {
            let entry = items(&report["workloads"]).iter().find(|entry| entry["workload"]["name"] == *name);
            let inspection = Inspection {
                row: list.lines().filter(|row| row.contains(&format!("/{name}"))).collect::<Vec<_>>().join(" "),
                report: entry.unwrap_or(&Value::Null),
                status: (workload == selected).then_some(&status),
                now: &self.clusters[0].snapshot(workload).unwrap(),
                run: self.runs[0][workload].as_ref(),
            };
            self.verdict.coverage.extend(entry.map(|entry| format!("report: {}", text(&entry["state"]))));
            health.push(inspection.is_healthy());
            for problem in inspection.problems() {
                self.violate(Violation { invariant: Invariant::StatusAgrees, message: format!("{name}: {problem}") });
            }
        }
        let is_wrong =
            if code == 0 { health.contains(&Some(false)) } else { health.iter().all(|is| *is == Some(true)) };
        if is_wrong {
            let message = format!("status --exit-code exits {code} for {list}");
            self.violate(Violation { invariant: Invariant::StatusAgrees, message });
        }
    }

    /// Runs one of the commands that `status` suggests for each workload. This comes last, because no oracle follows it.
    async fn paste_suggestions(&mut self) {
        for workload in 0..self.sequence.workloads.len() {
            let status = self.read(&format!("status {} -o json", self.sequence.reference(workload))).await.1.document();
            let lines =
                items(&status["run"]["next"]).iter().filter_map(|line| text(line).strip_prefix("kubectl kapr "));
            // These need a repository, another process, or a deploy command.
            let needs_more = |line: &&str| line.starts_with("commit") || line.ends_with(" -w") || line.contains(" -- ");
            let lines = lines.filter(|line| !needs_more(line)).collect::<Vec<_>>();
            let choice = usize::try_from(self.sequence.seed).unwrap_or_default().checked_rem(lines.len());
            let Some(line) = choice.map(|index| lines[index]) else { continue };
            let verb = line.split(' ').next().unwrap_or_default();
            let prompts = ["abort", "adopt", "evict", "resume", "rollback", "rollout"].contains(&verb);
            let (code, output) = self.read(&format!("{line}{}", if prompts { " --yes" } else { "" })).await;
            self.verdict.coverage.insert(format!("pasted: {verb}"));
            if matches!(code, 2 | 7) {
                let message = format!("{line} exits {code}: {}", output.stderr);
                self.violate(Violation { invariant: Invariant::SuggestionWorks, message });
            }
        }
    }

    /// Runs the pods of a Job while an operator rolls the workload back. A rollback that succeeds must stay.
    async fn run_job(&mut self, workload: usize, values: Values, rollback_after: Duration) {
        let line =
            format!("job {} {} --name resize", self.sequence.set_arguments(workload, values), Pace::Canary.flags());
        let Some(job) = Job::parse(&self.read(&line).await.1.stdout) else { return };
        let verb = Verb::Rollout(Rollout { values, pace: Pace::Canary, persist: None, startup: None, fleet: None });
        let (line, uid) = (job.command_line(), format!("job-{}", self.processes.get()));
        let rollback = format!("rollback {} --supersede --yes -o json", self.sequence.reference(workload));
        let pods = async {
            let mut attempts = Vec::new();
            loop {
                let launch =
                    Launch { stdin: job.recommendation.clone(), variables: job.variables(&uid), ..self.launch() };
                let observed = self.execute(&line, launch, verb, &[]).await;
                let retries = matches!(observed.end, End::Exit(code) if job.retries(code));
                attempts.push((verb, &line, observed));
                if !retries || attempts.len() == JOB_ATTEMPTS {
                    return attempts;
                }
                sleep(JOB_BACKOFF).await;
            }
        };
        let operator = async {
            self.clusters[0].sandbox.wait_until(rollback_after, |_| false).await.unwrap_err();
            self.execute(&rollback, self.launch(), Verb::Rollback, &[]).await
        };
        let (mut commands, undone) = futures::join!(pods, operator);
        let run_of =
            |observed: &Observed| observed.event((0, workload), "Started").map(|event| event.json["run"].clone());
        let is_undone =
            undone.end == End::Exit(0) && run_of(&undone).is_some() && run_of(&undone) == run_of(&commands[0].2);
        let (values, restored) = (parse_change(values.change()).1, undone.after((0, workload)).unwrap().clone());
        commands.push((Verb::Rollback, &rollback, undone));
        commands.sort_by_key(|(_, _, observed)| observed.began);
        for (verb, line, observed) in &commands {
            self.log_command(line, observed);
            LastRun::update(&mut self.runs[0][workload], *verb, observed, (0, workload));
        }
        self.clusters[0].settle().await;
        self.log_state(workload);
        self.verdict.coverage.extend(is_undone.then(|| "Job: rolled back".to_owned()));
        let pods = self.clusters[0].snapshot(workload).unwrap().pods;
        let again =
            pods.iter().find(|pod| pod.has(&values) && restored.pod(&pod.uid).is_some_and(|old| !old.has(&values)));
        if let Some(pod) = again.filter(|_| is_undone) {
            let message = format!("{} has {} again", pod.name, pod.actual);
            self.violate(Violation { invariant: Invariant::RollbackStays, message });
        }
    }
}
