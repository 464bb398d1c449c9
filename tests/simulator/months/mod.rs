//! Months in the life of a namespace: recommendation files that change, a git repository with a sync, and releases,
//! reverts, scaling and kills between the commands. `intent.rs` keeps the account by which they are judged.
//! `review/` has the months in which the values come from pull requests, and `undo/` those that end in an undo.
//! `deploy.rs` judges what one deploy does to a workload that is not selected, and `teams/` adds a second team.

mod cases;
mod deploy;
mod intent;
mod review;
mod steps;
mod teams;
mod undo;
mod world;

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kapr::sandbox::{Fault, Phase};
use serde_json::Value;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use self::intent::{Intent, Values};
use self::review::Review;
use self::review::actions::Action;
pub use self::steps::Months;
use self::steps::{NAMES, SLOTS, Step, Verb, quantity};
pub use self::undo::UNDO_COVERAGE;
use self::world::{HOSTNAME, NODE, OTHER_NAMESPACE, State, World, kind, paused_runtime, reference, set};
use crate::command_line::{items, recommendation, text};
use crate::invariants::{Invariant, Violation};
use crate::verdict::Verdict;
use crate::world::process::{ACTOR_PREFIX, Handle, Launch, Output, Program, WallClock};

const PACE: &str = "--steps 100% --pause 0s --min-ready 0s --resize-timeout 10s";
const HOLD: &str = "--hold-timeout 10s -- sync";
const LEASE_EXPIRY: Duration = Duration::from_secs(90);
/// The most suggested commands that may be needed for one workload.
const MAX_SUGGESTIONS: usize = 5;

struct Simulation {
    world: World,
    clock: WallClock,
    started: Instant,
    processes: usize,
    /// The values of the recommendation file, by workload.
    file: Vec<(usize, Values)>,
    intents: Vec<Intent>,
    /// `None` until the first step of the review path.
    review: Option<Review>,
    /// The commands that read a branch get `-A`. No branch of such a scenario changes a twin.
    uses_all_namespaces: bool,
    working_directory: Option<PathBuf>,
    /// Stands in for the recommendation file.
    stdin: Option<String>,
    verdict: Verdict,
}

struct Ran {
    /// `None` if the process was killed.
    exit_code: Option<u8>,
    output: Output,
    has_deployed: bool,
    stderr_before_deploy: String,
}

/// Runs the steps until the first violation, and then, outside the review path, follows kapr's suggestions.
pub fn simulate(months: &Months) -> Verdict {
    paused_runtime().block_on(async {
        let mut simulation = Simulation::start(months).await;
        if let Some(workload) = months.undone {
            return Box::pin(undo::simulate(simulation, months, workload)).await;
        }

        for step in &months.steps {
            Box::pin(simulation.take(step)).await;
            if !simulation.verdict.violations.is_empty() {
                return simulation.verdict;
            }
        }
        if simulation.review.is_some() {
            return simulation.verdict;
        }
        simulation.heal().await;
        for workload in 0..months.replicas.len() {
            Box::pin(simulation.follow_suggestions(workload)).await;
        }
        simulation.verdict
    })
}

impl Simulation {
    async fn start(months: &Months) -> Self {
        let (clock, intents) = (WallClock::new(), months.replicas.iter().map(|_| Intent::default()).collect());
        let (world, verdict) = (World::start(months, clock.clone()).await, Verdict::default());
        let edits_twin = months.steps.iter().any(|step| matches!(step, Step::Review(Action::EditTwin { .. })));
        let uses_all_namespaces = months.layout.has_twins && !edits_twin;
        Self {
            world,
            clock,
            started: Instant::now(),
            processes: 0,
            file: Vec::new(),
            intents,
            review: None,
            uses_all_namespaces,
            working_directory: None,
            stdin: None,
            verdict,
        }
    }

    fn log(&mut self, message: String) {
        self.verdict.trace.push((self.started.elapsed(), message));
    }

    fn violate(&mut self, invariant: Invariant, workload: usize, message: &str) {
        let message = format!("{}: {message}", NAMES[workload]);
        self.log(format!("VIOLATED: {}: {message}", invariant.description()));
        self.verdict.violations.push(Violation { invariant, message });
    }

    async fn take(&mut self, step: &Step) {
        let before = self.world.states();
        match *step {
            Step::Recommend(ref file) => {
                let values =
                    |values: &Vec<_>| values.iter().map(|value: &steps::Value| (value.0, quantity(*value))).collect();
                self.file = file.iter().map(|(workload, list)| (*workload, values(list))).collect();
                return;
            }
            Step::Kapr(verb, kill) => self.kapr(verb, kill, &before).await,
            Step::Review(ref action) => Box::pin(self.take_review(action)).await,
            Step::Past(_) => unreachable!("a past needs a workload to undo"),
            Step::Sync => self.sync(&before).await,
            Step::Release { workload, value, is_broken } => {
                let values = value.map(|value| (value.0, quantity(value))).into_iter().collect::<Values>();
                self.release(workload, &values, is_broken);
                self.intents[workload].note_release(values);
                self.sync(&before).await;
            }
            Step::Revert { workload, is_deployed } => {
                let Some(old) = self.intents[workload].revert(&before[workload]) else { return };
                self.world.edit(workload, |manifest| old.iter().for_each(|(slot, old)| set(manifest, *slot, old)));
                self.verdict.coverage.insert("months: revert".to_owned());
                if is_deployed {
                    self.sync(&before).await;
                }
            }
            Step::Scale { workload, replicas } => {
                self.world.edit(workload, |manifest| manifest["spec"]["replicas"] = replicas.into());
                self.sync(&before).await;
            }
        }
        self.log(format!("after {step:?}:{}", self.describe()));
    }

    fn describe(&self) -> String {
        let line = |(name, state): (&&str, State)| {
            let pods = state.pods.iter().map(|pod| pod.join("/")).collect::<Vec<_>>().join(" ");
            format!("\n{name:>18}: git {}, template {}, pods {pods}", state.git.join("/"), state.template.join("/"))
        };
        NAMES.iter().zip(self.world.states()).map(line).collect::<Vec<_>>().concat()
    }

    fn release(&self, workload: usize, values: &Values, is_broken: bool) {
        self.world.edit(workload, |manifest| {
            for (slot, quantity) in values {
                set(manifest, *slot, quantity);
            }
            let pod = &mut manifest["spec"]["template"]["spec"];
            pod["containers"][0]["image"] = format!("app:{}", self.started.elapsed().as_secs() + 1).into();
            pod["nodeSelector"][HOSTNAME] = if is_broken { "none" } else { NODE }.into();
        });
    }

    async fn sync(&mut self, before: &[State]) {
        self.world.sync().await;
        self.world.settle().await;
        for ((intent, before), after) in self.intents.iter_mut().zip(before).zip(self.world.states()) {
            intent.note_sync(before, &after);
        }
    }

    fn launch(&mut self, program: Program) -> Launch {
        let document = |(workload, values): &(usize, Values)| {
            let assignments = |name| {
                let own = values.iter().filter(|(slot, _)| SLOTS[**slot][0] == name);
                let own = own.map(|(slot, quantity)| format!("{}={quantity}", SLOTS[*slot][1..].join(".")));
                let has_lone_limit = name == "app" && self.world.layout.has_lone_limits;
                let limit = if has_lone_limit { values.get(&1) } else { None };
                let own = own.chain(limit.map(|limit| format!("requests.memory={limit}")));
                own.reduce(|all, next| format!("{all},{next}")).map(|all| format!("{name}={all}"))
            };
            let changes = ["app", "proxy"].into_iter().filter_map(assignments).collect::<Vec<_>>();
            recommendation(kind(*workload), NAMES[*workload], &changes.iter().map(String::as_str).collect::<Vec<_>>())
        };
        self.processes += 1;
        let launch = Launch::new(self.processes, &self.clock, std::slice::from_ref(&self.world.sandbox));
        let stdin = self.stdin.clone().unwrap_or_else(|| self.file.iter().map(document).collect());
        Launch { stdin, program: Some(program), working_directory: self.working_directory.clone(), ..launch }
    }

    /// Runs a command line. Its deploy command is a sync.
    async fn run(&mut self, line: &str, kill: Option<usize>) -> Ran {
        let world = self.world.clone();
        let sync = Arc::new(move || -> futures::future::BoxFuture<'static, bool> {
            let world = world.clone();
            Box::pin(async move { (world.sync().await, true).1 })
        });
        let line = line.replacen("commit", &format!("commit --repo {}", self.world.repository.path().display()), 1);
        let before = self.world.states();
        let ran = self.run_with(&line, kill, sync).await;
        self.world.redate(before.iter().zip(self.world.states()).filter(|(old, new)| old.git != new.git).count());
        ran
    }

    fn in_scope(&mut self, line: &str) -> String {
        if !self.uses_all_namespaces || !line.contains("--from git") || line.contains(" -A") {
            return line.to_owned();
        }
        self.verdict.coverage.insert("months: a branch is read for all namespaces".to_owned());
        line.replacen("--from git", "-A --from git", 1)
    }

    async fn run_with(&mut self, line: &str, kill: Option<usize>, deploy: Program) -> Ran {
        let line = &self.in_scope(line);
        let (handle, before_deploy) = (Arc::new(OnceLock::<Handle>::new()), Arc::new(OnceLock::new()));
        let (own_handle, printed) = (handle.clone(), before_deploy.clone());
        let program = Arc::new(move || {
            printed.get_or_init(|| own_handle.wait().output().stderr);
            deploy()
        });
        let killed = Arc::new(Notify::new());
        let kill_now = killed.clone();
        let writes = AtomicUsize::new(0);
        let has_written_twin = Arc::new(AtomicBool::new(false));
        let wrote_twin = has_written_twin.clone();
        self.world.sandbox.intercept(Some(Arc::new(move |phase, request| {
            if request.is_write()
                && request.user_agent.starts_with(ACTOR_PREFIX)
                && request.path.contains(OTHER_NAMESPACE)
            {
                wrote_twin.store(true, Ordering::Relaxed);
            }
            let counts = phase == Phase::Before && request.is_write() && request.user_agent.starts_with(ACTOR_PREFIX);
            if counts && kill.is_some_and(|kill| writes.fetch_add(1, Ordering::Relaxed) + 1 >= kill) {
                kill_now.notify_one();
                return Fault::Hang;
            }
            Fault::None
        })));
        let mut process = self.launch(program).start(line);
        handle.get_or_init(|| process.handle.clone());
        let exit_code = tokio::select! { biased; () = killed.notified() => None, code = &mut process => Some(code) };
        let output = process.handle.output();
        drop(process);
        self.world.sandbox.intercept(None);
        if exit_code.is_none() {
            sleep(LEASE_EXPIRY).await;
        }
        self.log(format!("$ {line}: {exit_code:?}\n{}", output.stderr.trim_end()));
        if has_written_twin.load(Ordering::Relaxed) {
            self.violate(Invariant::OtherNamespaceNamed, 0, "a command writes in the namespace of the twins");
        }
        Ran {
            exit_code,
            output,
            has_deployed: before_deploy.get().is_some(),
            stderr_before_deploy: before_deploy.get().cloned().unwrap_or_default(),
        }
    }

    async fn kapr(&mut self, verb: Verb, kill: Option<usize>, before: &[State]) {
        let line = match verb {
            Verb::Rollout => format!("rollout -f - {PACE} --yes -o json"),
            Verb::Resume | Verb::Rollback | Verb::Abort | Verb::Adopt => {
                format!("{verb:?} -f - --yes -o json").to_lowercase()
            }
            Verb::RollbackOne(workload) => format!("rollback {} --yes -o json", reference(workload)),
            Verb::Commit => "commit --yes".to_owned(),
            Verb::Deploy => format!("adopt -f - --yes -o json {HOLD}"),
            Verb::DeployByLabel => format!("adopt -l team=shop --yes -o json {HOLD}"),
        };
        let is_other_run = |(workload, values): &&(usize, Values)| {
            verb == Verb::Rollback && self.intents[*workload].is_persisted_with_other_than(values, &before[*workload])
        };
        let of_other_files = self.file.iter().filter(is_other_run).map(|(workload, _)| *workload).collect::<Vec<_>>();
        let ran = Box::pin(self.run(&line, kill)).await;
        self.world.settle().await;
        let after = self.world.states();
        self.note_events(verb, &ran, before, &after);
        let name = line.split(' ').next().unwrap();
        self.verdict.coverage.insert(format!("months: {name}: {:?}", ran.exit_code));
        for workload in of_other_files {
            self.verdict.coverage.insert("months: a rollback meets the run of another file".to_owned());
            if before[workload] != after[workload] {
                self.violate(Invariant::OtherFileStays, workload, "it was rolled back");
            }
        }
        match verb {
            Verb::Commit => self.judge_commit(&ran, before, &after),
            Verb::Deploy | Verb::DeployByLabel => self.judge_deploy(&ran, before),
            _ => {}
        }
        let is_at_zero = self.file.iter().find(|(workload, _)| before[*workload].pods.is_empty());
        let blames_it = ran.exit_code == Some(7) && ran.output.stderr.contains("has no pods");
        if let Some((workload, _)) = is_at_zero.filter(|_| verb == Verb::Rollout && blames_it) {
            self.violate(Invariant::SelectionProceeds, *workload, "the rollout is refused for its zero replicas");
        }
    }

    fn note_events(&mut self, verb: Verb, ran: &Ran, before: &[State], after: &[State]) {
        for event in ran.output.stdout.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()) {
            if let Some(workload) = NAMES.iter().position(|name| event["workload"]["name"] == *name) {
                self.intents[workload].note_event(verb, &event, &before[workload], &after[workload]);
            }
        }
        for (workload, intent) in self.intents.iter_mut().enumerate() {
            if ran.exit_code.is_none() {
                intent.note_kill();
            }
            if ran.has_deployed {
                intent.note_sync(&before[workload], &after[workload]);
            }
        }
    }

    fn judge_commit(&mut self, ran: &Ran, before: &[State], after: &[State]) {
        if ran.exit_code != Some(0) {
            return self.violate(Invariant::SelectionProceeds, 0, &format!("commit exits with {:?}", ran.exit_code));
        }
        for (workload, (before, after)) in before.iter().zip(after).enumerate() {
            self.intents[workload].note_commit(before, after);
            if let Some(problem) = self.intents[workload].check_git(&after.git) {
                self.violate(Invariant::StandingValuesCommitted, workload, &problem);
            }
        }
    }

    /// A workload needs no hold if all of its pods have the values of its template and of git.
    fn judge_deploy(&mut self, ran: &Ran, before: &[State]) {
        let needs_no_hold =
            |state: &State| state.pods.iter().all(|pod| *pod == state.template) && state.git == state.template;
        if ran.exit_code == Some(7) && !ran.has_deployed && before.iter().all(needs_no_hold) {
            self.violate(Invariant::SelectionProceeds, 0, "no workload needs a hold, and the deploy is refused");
        }
    }

    /// Every workload gets a pod that can run.
    async fn heal(&mut self) {
        for workload in 0..self.world.workloads {
            self.world.edit(workload, |manifest| {
                manifest["spec"]["replicas"] = manifest["spec"]["replicas"].as_u64().max(Some(1)).into();
                manifest["spec"]["template"]["spec"]["nodeSelector"][HOSTNAME] = NODE.into();
            });
        }
        self.take(&Step::Sync).await;
    }

    /// Runs the first suggestion of `status` that changes something, or the next one if that was just run.
    async fn follow_suggestions(&mut self, workload: usize) {
        let mut followed = Vec::<String>::new();
        loop {
            let status = self.run(&format!("status {} --exit-code -o json", reference(workload)), None).await;
            if status.exit_code == Some(0) {
                self.verdict.coverage.insert(format!("months: {} suggestions followed", followed.len()));
                return;
            }
            let document = status.output.document();
            let lines =
                items(&document["run"]["next"]).iter().filter_map(|line| text(line).strip_prefix("kubectl kapr "));
            let is_read_only = |line: &str| ["history", "status", "export"].iter().any(|verb| line.starts_with(verb));
            let mut lines = lines.filter(|line| !is_read_only(line) && followed.last().is_none_or(|last| last != line));
            let Some(line) = lines.next().filter(|_| followed.len() < MAX_SUGGESTIONS) else {
                let message = format!("after {followed:?}, it suggests {}", document["run"]["next"]);
                return self.violate(Invariant::SuggestionsSettle, workload, &message);
            };
            followed.push(line.to_owned());
            let line = match line.split_once(" -- ").or_else(|| line.split_once(" --hold")) {
                Some((adopt, _)) => format!("{adopt} --yes {HOLD}"),
                None => format!("{line} --yes {}", if line.starts_with("rollout") { PACE } else { "" }),
            };
            Box::pin(self.run(&line, None)).await;
            self.world.settle().await;
            self.log(self.describe());
        }
    }
}
