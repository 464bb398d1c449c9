//! Judges a command by its exit code, its output and the cluster's objects. It uses none of kapr's code.

use std::time::Duration;

use serde_json::Value;

use super::cluster::{Pod, Snapshot};
use super::execution::{End, Observed, Target};
use super::history::{LastRun, is_validated};
use super::steps::{Command, Deploy, Fleet, NAMES, Persist, Rollout, SIDECAR, Startup, Trouble, Verb};
use crate::command_line::{items, parse_change, text};
use crate::invariants::{Invariant, Violation, contains};
use crate::world::process::CONTEXTS;

/// After a signal or its timeout, a command may wait for one request to time out (30 s), and then clean up.
const STOP_TIME: Duration = Duration::from_secs(45);
/// A command that holds a workload retries the release for another 30 s.
const RELEASE_TIME: Duration = Duration::from_secs(30);
/// A change this shortly before a result may have come after the last read.
const RACE: Duration = Duration::from_millis(200);
/// A pod of this age may still be starting.
const STARTUP_TIME: Duration = Duration::from_secs(3);

/// What is wrong, if anything.
type Finding = Result<(), String>;

fn require(holds: bool, message: impl FnOnce() -> String) -> Finding {
    if holds { Ok(()) } else { Err(message()) }
}

fn no_pod(snapshot: &Snapshot, problem: &str, has_problem: impl Fn(&Pod) -> bool) -> Finding {
    let pod = snapshot.pods.iter().find(|pod| has_problem(pod));
    pod.map_or(Ok(()), |pod| Err(format!("{} {problem}; it has {}", pod.name, pod.actual)))
}

/// In the only units that sequences use: millicores, or mebibytes.
fn amount(resources: &Value, pointer: &str) -> Option<u64> {
    let quantity = resources.pointer(pointer)?.as_str()?;
    quantity.strip_suffix('m').or(quantity.strip_suffix("Mi"))?.parse().ok()
}

fn has_higher_value(new: &Value, old: &Value) -> bool {
    let pointers = ["/requests/cpu", "/requests/memory", "/limits/memory"];
    pointers.iter().any(|pointer| amount(new, pointer).zip(amount(old, pointer)).is_some_and(|(new, old)| new > old))
}

/// One workload of one command.
pub struct Oracle<'a> {
    pub command: &'a Command,
    pub observed: &'a Observed,
    pub target: Target,
    pub before: &'a Snapshot,
    pub after: &'a Snapshot,
    /// The workload once its controller has reacted.
    pub settled: &'a Snapshot,
    pub fewest_ready: usize,
    pub earlier_run: Option<&'a LastRun>,
    /// The last run, with this command.
    pub run: Option<&'a LastRun>,
}

impl Oracle<'_> {
    pub fn violations(&self) -> Vec<Violation> {
        let mut findings =
            vec![(Invariant::NotLeftHeld, self.hold_is_named()), (Invariant::StopsSoon, self.signal_starts_nothing())];
        let is_success = self.observed.end == End::Exit(0);
        match self.command.verb {
            Verb::Rollout(rollout) => {
                findings.push((Invariant::WaveOrder, self.wave_is_allowed(rollout)));
                let values = parse_change(rollout.values.change()).1;
                let check = |now: &Snapshot| self.rolled_out(now, &values, rollout.persist);
                findings.extend(is_success.then(|| (Invariant::RolloutSucceeded, self.at_the_end(check))));
            }
            Verb::Resume if is_success => findings.push((Invariant::ResumeSucceeded, self.resumed())),
            Verb::Rollback if is_success => findings.push((Invariant::RollbackSucceeded, self.rolled_back())),
            Verb::Abort if is_success => findings.push((Invariant::AbortSucceeded, self.aborted())),
            Verb::Adopt { deploy, startup, .. } => {
                findings.push((Invariant::ChosenValues, self.adopts_current_values()));
                findings.push(if is_success {
                    (Invariant::AdoptSucceeded, self.adopted(startup))
                } else {
                    (Invariant::FailureUndone, self.adoption_is_undone(deploy))
                });
            }
            Verb::PersistPolicy => findings.push((Invariant::ChosenValues, self.prints_current_values())),
            Verb::Evict { max_unavailable } => {
                findings.push((Invariant::EvictSucceeded, self.evicted(max_unavailable)));
            }
            Verb::Resume | Verb::Rollback | Verb::Abort => {}
        }
        let (context, name) = (CONTEXTS[self.target.0], NAMES[self.target.1]);
        let violation = |(invariant, finding): (Invariant, Finding)| {
            let message = format!("{:?}, {name} in {context}: {}", self.observed.end, finding.err()?);
            Some(Violation { invariant, message })
        };
        findings.into_iter().filter_map(violation).collect()
    }

    fn is_disturbed(&self) -> bool {
        self.observed.disturbed_at(self.target).is_some()
    }

    fn has_started(&self) -> bool {
        self.observed.event(self.target, "Started").is_some()
    }

    /// Checks the workload as the command leaves it. If something else changed it, the moment of its own result counts
    /// too, or without a run the start of the command.
    fn at_the_end(&self, check: impl Fn(&Snapshot) -> Finding) -> Finding {
        let Some(disturbed_at) = self.observed.disturbed_at(self.target) else { return check(self.after) };
        check(self.after).or_else(|_| match self.observed.event(self.target, "Result") {
            Some(result) if result.at.max(disturbed_at) - result.at.min(disturbed_at) < RACE => Ok(()),
            Some(result) => result.snapshot.as_ref().map_or(Ok(()), &check),
            None => check(self.before),
        })
    }

    /// Whether this command changed the pod's spec to these values.
    fn was_resized_to(&self, pod: &Pod, values: &Value) -> bool {
        contains(&pod.spec, values) && self.before.pod(&pod.uid).is_some_and(|old| !contains(&old.spec, values))
    }

    /// A pod that is starting, or was unready before the command and is left alone, is not eligible.
    fn pods_are_ready_with(&self, now: &Snapshot, values: &Value) -> Finding {
        let is_starting = |pod: &Pod| self.is_disturbed() && pod.age <= STARTUP_TIME;
        no_pod(now, "lacks the values", |pod| pod.is_ready && !pod.has(values) && !is_starting(pod))?;
        no_pod(now, "is not ready", |pod| !pod.is_ready && self.was_resized_to(pod, values))
    }

    fn rolled_out(&self, now: &Snapshot, values: &Value, persist: Option<Persist>) -> Finding {
        self.pods_are_ready_with(now, values)?;
        // A resumed run keeps the settings that it was started with, and says so.
        let Some(persist) = persist.filter(|_| !self.observed.says(&["keeps the settings"])) else { return Ok(()) };
        let quantities = ["requests", "limits"].into_iter().filter_map(|section| values[section].as_object());
        let quantities = quantities.flat_map(|section| section.values()).filter_map(Value::as_str).collect::<Vec<_>>();
        let has_policy = now.policies.iter().any(|policy| quantities.iter().all(|quantity| policy.contains(quantity)));
        require(contains(&now.template, values) || persist != Persist::Adopt && has_policy, || {
            format!("the values are not persisted; the template has {}", now.template)
        })
    }

    fn resumed(&self) -> Finding {
        let (outcome, Some(run)) = (self.observed.outcome(self.target), self.run) else { return Ok(()) };
        if is_validated(outcome) {
            let undoes_request = self.earlier_run.is_some_and(|earlier| earlier.awaits_rollback);
            require(!undoes_request, || "it continued a rollback by rolling forward".to_owned())?;
            let persist = (outcome == "Persisted").then_some(Persist::Adopt);
            return self.at_the_end(|now| self.rolled_out(now, &run.values, persist));
        }
        match outcome {
            "RolledBack" => self.rolled_back(),
            "Aborted" => self.aborted(),
            _ => require(outcome.is_empty(), || format!("the outcome is {outcome}")),
        }
    }

    fn rolled_back(&self) -> Finding {
        let Some(run) = self.run.filter(|run| !run.had_values_before && run.owner == self.after.uid) else {
            return Ok(());
        };
        // Without a result, a command that was not seen to its end may have started another run.
        if run.outcome.is_empty() {
            return Ok(());
        }
        let is_starting = |pod: &Pod| self.is_disturbed() && pod.age <= STARTUP_TIME;
        self.at_the_end(|now| no_pod(now, "still has the values", |pod| pod.has(&run.values) && !is_starting(pod)))
    }

    fn aborted(&self) -> Finding {
        require(!self.after.is_held, || "it is still held".to_owned())?;
        no_pod(self.after, "has a pending resize", |pod| pod.has_pending_resize)
    }

    fn adopted(&self, startup: Option<Startup>) -> Finding {
        // A selection of several may skip a workload, and says so or leaves it out of the list.
        let is_named = self.command.workloads == [self.target.1];
        let is_selected =
            self.has_started() || is_named && matches!(self.command.verb, Verb::Adopt { by_label: false, .. });
        let Some(run) = self.run.filter(|run| is_selected && run.is_validated()) else { return Ok(()) };
        self.at_the_end(|now| {
            require(!now.is_held, || "it is still held".to_owned())?;
            require(contains(&now.template, &run.values), || format!("the template has {}", now.template))?;
            self.pods_are_ready_with(now, &run.values)
        })?;
        let replaced = self.before.pods.iter().filter(|pod| self.settled.pod(&pod.uid).is_none()).count();
        let is_excused = self.is_disturbed();
        require(replaced <= usize::from(startup == Some(Startup::Replace)) || is_excused, || {
            format!("{replaced} pods were replaced")
        })
    }

    /// A failed adoption leaves pods, template and policies as they were, unless it reports what else became of them.
    fn adoption_is_undone(&self, deploy: Option<Deploy>) -> Finding {
        let outcome = self.observed.outcome(self.target);
        let is_reported = matches!(outcome, "Persisted" | "RolledBack" | "RollbackIncomplete");
        let was_unfinished = self.before.is_held || self.earlier_run.is_none_or(|run| !run.is_validated());
        if is_reported || was_unfinished || deploy == Some(Deploy::Applies) || !self.observed.troubles.is_empty() {
            return Ok(());
        }
        let listed = self.observed.event(self.target, "Result").map_or(&[][..], |result| items(&result.json["pods"]));
        let is_named = |pod: &Pod| listed.iter().any(|item| item["uid"] == pod.uid && item["state"] == "NotRestored");
        let has_changed = |pod: &Pod| self.before.pod(&pod.uid).is_some_and(|old| old.spec != pod.spec);
        no_pod(self.settled, "stays resized", |pod| {
            has_changed(pod) && !is_named(pod) && !self.keeps_named_raise(pod)
        })?;
        require(self.after.template == self.before.template, || format!("the template has {}", self.after.template))?;
        require(self.after.policies.len() >= self.before.policies.len(), || "its policy is gone".to_owned())
    }

    /// A failed adoption takes no validated increase away from a pod, but a notice must have that pod's name.
    fn keeps_named_raise(&self, pod: &Pod) -> bool {
        let is_raised = self.before.pod(&pod.uid).is_some_and(|old| has_higher_value(&pod.spec, &old.spec));
        let has_run_values = self.earlier_run.is_some_and(|run| pod.has(&run.values));
        let mut notices = self.observed.events.iter().filter(|event| event.json["kind"] == "Notice");
        is_raised && has_run_values && notices.any(|notice| text(&notice.json["message"]).contains(&pod.name))
    }

    fn adopts_current_values(&self) -> Finding {
        if let Some(run) = self.earlier_run.filter(|run| run.is_overtaken) {
            let problem = "got the values of a run that a release has overtaken";
            no_pod(self.after, problem, |pod| self.was_resized_to(pod, &run.values))?;
        }
        let blames_sidecar = |json: &Value| json["kind"] == "Error" && json["message"].to_string().contains(SIDECAR);
        let is_refused = self.observed.events.iter().any(|event| blames_sidecar(&event.json));
        require(!is_refused, || "it was refused because of an injected sidecar".to_owned())
    }

    fn prints_current_values(&self) -> Finding {
        let policy = &self.observed.output.stdout;
        let is_overtaken = self.earlier_run.is_some_and(|run| run.is_overtaken) && !self.is_disturbed();
        require(policy.is_empty() || !is_overtaken, || "it printed a policy for an overtaken run".to_owned())?;
        require(!policy.contains(SIDECAR), || "the policy has an injected sidecar".to_owned())
    }

    fn evicted(&self, max_unavailable: usize) -> Finding {
        if self.is_disturbed() {
            return Ok(());
        }
        let ready = self.before.pods.iter().filter(|pod| pod.is_ready).count();
        let allowed = ready.min(self.before.replicas.saturating_sub(max_unavailable));
        require(self.fewest_ready >= allowed, || format!("only {} pods were ready", self.fewest_ready))?;
        let is_success = self.observed.end == End::Exit(0);
        no_pod(self.after, "was not evicted", |pod| is_success && self.before.pod(&pod.uid).is_some())
    }

    fn wave_is_allowed(&self, rollout: Rollout) -> Finding {
        let (staging, values) = ((1, self.target.1), parse_change(rollout.values.change()).1);
        let needs_no_change = |earlier: &Snapshot| earlier.pods.iter().all(|pod| pod.has(&values));
        let is_allowed = match rollout.fleet {
            Some(Fleet::MisspelledWaves) => false,
            Some(Fleet::Waves) if self.target != staging => {
                is_validated(self.observed.outcome(staging))
                    || self.observed.before(staging).is_none_or(needs_no_change)
            }
            _ => true,
        };
        let problem = "was resized without a validation in the earlier wave";
        no_pod(self.after, problem, |pod| !is_allowed && self.was_resized_to(pod, &values))
    }

    fn hold_is_named(&self) -> Finding {
        let is_left_held = self.after.is_held && !self.before.is_held && matches!(self.observed.end, End::Exit(_));
        require(
            !is_left_held || self.observed.says(&["held", "holdsworkload", "paused", "partition", "ondelete"]),
            || "it stays held, and the output does not say so".to_owned(),
        )
    }

    fn signal_starts_nothing(&self) -> Finding {
        let Some(signalled) = self.observed.first_trouble(|trouble| *trouble == Trouble::Signal) else { return Ok(()) };
        let starts_later = self.observed.event(self.target, "Started").is_some_and(|event| event.at > signalled);
        let Verb::Rollout(rollout) = self.command.verb else { return Ok(()) };
        let values = parse_change(rollout.values.change()).1;
        no_pod(self.after, "was resized by a run that began after the signal", |pod| {
            starts_later && self.was_resized_to(pod, &values)
        })
    }
}

/// Checks that the command ended, and did so soon after its timeout or a signal.
pub fn check_stop(command: &Command, observed: &Observed) -> Option<Violation> {
    // Each workload has the whole timeout.
    let runs = observed.events.iter().filter(|event| event.json["kind"] == "Started");
    let last_start = runs.map(|event| event.at).max().unwrap_or(observed.began);
    let deadline = command.timeout.map(|seconds| last_start + Duration::from_secs(seconds));
    let signalled = observed.first_trouble(|trouble| *trouble == Trouble::Signal);
    let may_hold = !matches!(command.verb, Verb::Rollout(Rollout { persist: None, .. }) | Verb::Evict { .. });
    let limit = STOP_TIME + if may_hold { RELEASE_TIME } else { Duration::ZERO };
    let late = deadline.into_iter().chain(signalled).min().map(|at| observed.ended - at).filter(|late| *late > limit);
    let cause = if signalled.is_some() { "the signal" } else { "its timeout" };
    let (invariant, message) = match late {
        Some(late) => (Invariant::StopsSoon, format!("{:?} {} s after {cause}", observed.end, late.as_secs())),
        None if observed.end == End::Stuck => (Invariant::Terminates, "the command does not end".to_owned()),
        None => return None,
    };
    Some(Violation { invariant, message })
}
