//! A run's adoption stage: `--persist=adopt` writes the validated values into the template, and a rollback or abort
//! removes them. One task is in flight at a time, and its plan is recorded before any write.

use super::choose;
use super::event::{Event, Level, PodState};
use super::observation::{Observation, WorkloadSighting};
use super::outcome::{Ending, Stop};
use super::pod::{Asks, Pod, Stand};
use super::result::current_template;
use super::step::{Out, Rollout, Work, warning};
use crate::core::adopt::{Adoption, Answer, Order, Progress, Task, with_live_requests};
use crate::core::journal::{Entry, Fate, LeftAlone, Stage, TakenPod};
use crate::core::persist::with_earlier;
use crate::core::pod::{PodUid, PodView};
use crate::core::resources::{ContainerResources, Key, carries};
use crate::core::time::Steady;
use crate::core::workload::WorkloadRef;
use crate::core::{health, resize};

/// Adoption state that is kept in memory only.
#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Adopting {
    /// The adoption has failed, and the template is being restored.
    pub gives_up: bool,
    /// A stop that is deferred until the workload is released.
    pub stop: Option<Stop>,
    /// When the template got the values.
    pub since: Option<Steady>,
    /// The pods that are resized before the workload is held, and since when.
    resizing: Option<(Steady, Vec<PodUid>)>,
    /// Some pods were created during the adoption and lack the values.
    pub lacks: bool,
    /// The old values, if the template could not be restored to them.
    pub stays: ContainerResources,
    /// The template has its old values again.
    pub is_back: bool,
    /// The resources that this process has written to the template.
    pub written: ContainerResources,
}

impl Rollout {
    /// Advances the adoption after the last step. Returns whether the state changed.
    pub(super) fn adopt(&mut self, observation: &Observation<'_>, out: &mut Out) -> bool {
        if let WorkloadSighting::Gone(_) = observation.workload {
            self.end(Ending::ValidatedWithoutPersistence, observation.now, out);
            return true;
        }
        if let Some(since) = self.adopting.since {
            return self.give_to_born(since, observation, out);
        }
        if self.work == Work::On
            && matches!(self.run.adoption, Some(Progress::Wanted { .. }))
            && let Some(changed) = self.resize_new_pods(observation, out)
        {
            return changed;
        }
        self.adopting.gives_up |= matches!(&self.run.adoption, Some(Progress::Begun(adoption)) if adoption.undoes);
        let backs = self.adopting.gives_up;
        let Some(answer) = self.answer(backs, observation, out) else { return false };
        let ending = match answer {
            Answer::Begun(adoption) => {
                self.record(out, Entry::Adopting(adoption), observation.now);
                return true;
            }
            Answer::Stuck(message) if backs => {
                self.stop(Stop::Refused { message }, observation);
                return false;
            }
            Answer::Stuck(message) => return self.give_up(&message, out),
            Answer::NotDelivered => {
                self.adopting.stop.get_or_insert(Stop::TimedOut);
                return self.give_up("no manifest with these values was applied", out);
            }
            Answer::Refused(message) => {
                out.events.push(unkept(&message));
                Ending::ValidatedWithoutPersistence
            }
            Answer::Released { why, .. } => {
                out.events.push(released(&self.workload, &why));
                Ending::ValidatedWithoutPersistence
            }
            Answer::Done | Answer::Nothing | Answer::Rolls { .. } if backs => Ending::ValidatedWithoutPersistence,
            Answer::Nothing => Ending::ValidatedWithoutPersistence,
            Answer::Done => {
                self.note_written();
                self.announce_consequences(out);
                self.adopting.since = Some(observation.steady);
                return true;
            }
            Answer::Rolls { why, has } => {
                out.events.push(rolls(&why));
                if has { Ending::Persisted } else { Ending::ValidatedWithoutPersistence }
            }
        };
        self.end(ending, observation.now, out);
        true
    }

    /// Resizes the pods that were created since the run, before anything else changes. Returns whether the state changed, or `None`
    /// once the adoption may begin.
    fn resize_new_pods(&mut self, observation: &Observation<'_>, out: &mut Out) -> Option<bool> {
        let resizing = self.adopting.resizing.clone();
        let (since, uids) =
            resizing.unwrap_or_else(|| (observation.steady, self.select_outdated_pods(observation, out)));
        if uids.is_empty() {
            return None;
        }
        let in_flight = self.finish_resizes(since, observation, out);
        let mut pods = uids.iter().filter_map(|uid| Some((uid, self.pods.get(uid)?)));
        if in_flight
            || pods.clone().any(|(_, pod)| is_coming(pod))
                && !out.limits.over(since, self.run.started.policy.resize_timeout)
        {
            self.adopting.resizing = Some((since, uids));
            return Some(false);
        }
        if let Some((uid, _)) = pods.find(|(_, pod)| lacks(pod) || pod.fate == Some(Fate::Skipped) && !pod.is_gone()) {
            let name = &self.run.intents[uid].name;
            out.events.push(unkept(&format!("pod {name} was created since the run and could not be resized")));
            self.end(Ending::ValidatedWithoutPersistence, observation.now, out);
        } else {
            // Pods that are created from now on are resized after the adoption.
            self.adopting.resizing = Some((since, Vec::new()));
            self.restart_hold_timeout(observation, out);
        }
        Some(true)
    }

    /// Skips the new pods that were not resized in time. That withdraws their resizes, which a kubelet could otherwise apply much
    /// later. Returns whether any resize is still in flight; each one has its own timeout.
    fn finish_resizes(&mut self, since: Steady, observation: &Observation<'_>, out: &mut Out) -> bool {
        let timed_out = out.limits.over(since, self.run.started.policy.resize_timeout);
        let is_stuck = |pod: &Pod| {
            let has_failed = matches!(pod.stand, Stand::Bad(state, _) if state != PodState::Unhealthy);
            has_failed && pod.seen.busy || timed_out && matches!(pod.stand, Stand::Due { .. })
        };
        let stuck = self.pods.iter().filter(|(_, pod)| matches!(pod.fate, Some(Fate::Taken { .. })) && is_stuck(pod));
        let pods = stuck.map(|(uid, _)| uid.clone()).collect::<Vec<_>>();
        if !pods.is_empty() {
            self.record(out, Entry::LeftAlone { why: LeftAlone::Skipped, pods: pods.clone() }, observation.now);
            self.look_at(pods.into_iter().collect(), observation, out);
        }
        self.sum.open > 0 || self.pods.values().any(|pod| matches!(pod.stand, Stand::Sent { .. } | Stand::Moving(_)))
    }

    /// Adds the eligible pods that lack the values to the last step, and returns them.
    fn select_outdated_pods(&mut self, observation: &Observation<'_>, out: &mut Out) -> Vec<PodUid> {
        let outdated = self.pods.iter().filter(|(_, pod)| pod.stand == Stand::Free && pod.seen.asks != Asks::Target);
        let uids = outdated.map(|(uid, _)| uid.clone()).collect::<Vec<_>>();
        if !uids.is_empty() {
            let last = self.run.started.policy.steps.shares().len() - 1;
            let (entry, _) = choose::taken(&self.run, last, uids.len(), &uids, observation.pods);
            self.record(out, entry, observation.now);
            self.look_at(uids.iter().cloned().collect(), observation, out);
        }
        uids
    }

    /// Reports how an adoption differs from a normal template change.
    fn announce_consequences(&self, out: &mut Out) {
        let Some(Progress::Begun(adoption)) = &self.run.adoption else { return };
        let undo = self.workload.kind.has_replica_sets().then_some(
            "no revision was created, so `rollout undo` would return to the previous release, not to the old values",
        );
        let conflict =
            adoption.until.is_none().then_some("a server-side apply that changes these values needs --force-conflicts");
        let adds_keys = adoption.want.iter().any(|(name, want)| {
            adoption.had.get(name).is_some_and(|had| !want.values().added_to(&had.values()).is_empty())
        });
        let added = (adds_keys && adoption.until.is_none())
            .then_some("the template has new resource fields, which applying the old manifest does not remove");
        for message in undo.into_iter().chain(conflict).chain(added).filter(|_| adoption.want != adoption.had) {
            out.events.push(Event::Notice { level: Level::Info, message: message.to_owned() });
        }
    }

    /// Resizes the pods that the old template created during the hold, and warns about any that still lack the values.
    fn give_to_born(&mut self, since: Steady, observation: &Observation<'_>, out: &mut Out) -> bool {
        self.select_outdated_pods(observation, out);
        let timeout = self.run.started.policy.resize_timeout;
        if self.finish_resizes(since, observation, out)
            || self.pods.values().any(is_coming) && !out.limits.over(since, timeout)
        {
            return false;
        }
        let name = |uid| observation.pods.get(uid).map(|view| view.name.clone());
        let lacking = self.pods.iter().filter(|(_, pod)| lacks(pod)).filter_map(|(uid, _)| name(uid));
        let told = lacking
            .map(|pod| warning(format!("pod {pod} was created during the adoption and does not have the values")));
        let before = out.events.len();
        out.events.extend(told);
        self.adopting.lacks = out.events.len() > before;
        self.finish_adoption(observation, out);
        true
    }

    fn give_up(&mut self, message: &str, out: &mut Out) -> bool {
        out.events.push(unkept(message));
        self.adopting.gives_up = true;
        true
    }

    /// Restores the template before the pods, so that new pods do not get the values again. Returns whether the state
    /// changed, or `None` once the template is restored.
    pub(super) fn take_template_back(&mut self, observation: &Observation<'_>, out: &mut Out) -> Option<bool> {
        let (Progress::Begun(adoption) | Progress::Over(adoption)) = self.run.adoption.clone()? else {
            self.record(out, Entry::TemplateRestored, observation.now);
            return Some(true);
        };
        let Some(answer) = self.answer(true, observation, out) else { return Some(false) };
        match answer {
            Answer::Begun(adoption) => self.record(out, Entry::Adopting(adoption), observation.now),
            Answer::Stuck(message) => {
                self.stop(Stop::Refused { message }, observation);
                return Some(false);
            }
            Answer::Done | Answer::Rolls { has: true, .. } => {
                self.note_written();
                self.record(out, Entry::TemplateRestored, observation.now);
                let workload = &self.workload;
                let message = if adoption.until.is_some() {
                    format!("{workload} is released")
                } else {
                    self.adopting.is_back = true;
                    format!(
                        "the template of {workload} is back at its old values. Applying a manifest with the new ones would \
                         replace the pods: revert it first"
                    )
                };
                out.events.push(Event::Notice { level: Level::Info, message });
                self.take_born(&adoption, observation, out);
            }
            // A stopping process does not retry failed requests, so it leaves the undo to the next one.
            Answer::Released { has: false, .. } if self.adopting.stop.is_some() => {}
            Answer::Released { why, has } => {
                out.events.push(released(&self.workload, &why));
                if has {
                    self.note_written();
                } else {
                    self.note_not_restored(&adoption);
                }
                self.record(out, Entry::TemplateRestored, observation.now);
            }
            Answer::Nothing | Answer::NotDelivered => self.record(out, Entry::TemplateRestored, observation.now),
            Answer::Rolls { why, .. } => {
                self.record(out, Entry::TemplateRestored, observation.now);
                out.events.push(warning(format!("the template was not restored: {why}")));
                self.note_not_restored(&adoption);
            }
            Answer::Refused(message) => {
                self.record(out, Entry::TemplateRestored, observation.now);
                out.events.push(warning(format!("the template is unchanged: {message}")));
                if observation.workload.delivery().is_none() {
                    self.adopting.stays = adoption.had.iter().map(|(name, had)| (name.clone(), had.values())).collect();
                }
            }
        }
        if let Some(stop) = self.adopting.stop.take() {
            self.stop(stop, observation);
        }
        Some(true)
    }

    fn note_not_restored(&mut self, adoption: &Adoption) {
        if adoption.until.is_none() {
            let old = if adoption.undoes { &adoption.want } else { &adoption.had };
            self.adopting.stays = old.iter().map(|(name, old)| (name.clone(), old.values())).collect();
        }
    }

    fn note_written(&mut self) {
        if let Some(Progress::Begun(adoption)) = &self.run.adoption {
            self.adopting.written = adoption.want.iter().map(|(name, block)| (name.clone(), block.values())).collect();
        }
    }

    /// Requests the next task, and returns its result once there is one.
    fn answer(&mut self, backs: bool, observation: &Observation<'_>, out: &mut Out) -> Option<Answer> {
        if let Some(answer) = out.adopted.take() {
            self.work = Work::On;
            return Some(answer);
        }
        if self.work == Work::On {
            self.work = Work::Ordered;
            let task = match self.run.adoption.clone() {
                None => Task::Begin { until: None },
                Some(Progress::Wanted { until }) => Task::Begin { until },
                Some(Progress::Over(adoption)) => Task::Undo(adoption),
                Some(Progress::Begun(adoption)) if backs && !adoption.undoes => {
                    self.work = Work::On;
                    return Some(Answer::Begun(Box::new(adoption.back())));
                }
                Some(Progress::Begun(adoption)) => Task::Perform(adoption),
            };
            out.template = Some(self.template_order(task, observation));
        }
        None
    }

    fn template_order(&self, task: Task, observation: &Observation<'_>) -> Order {
        let started = &self.run.started;
        let values = with_earlier(&started.target, &self.run.baseline_blocks(), &self.earlier);
        Order {
            workload: self.workload.clone(),
            uid: started.workload_uid.clone(),
            task,
            values: with_live_requests(values, &current_template(self, observation), observation.pods.values()),
        }
    }

    /// Adds the pods that the adopted template created to the rollback. `adoption` is the undo. A run that
    /// supersedes the adoption restores only the unready ones, which its steps would never select.
    fn take_born(&mut self, adoption: &Adoption, observation: &Observation<'_>, out: &mut Out) {
        let is_undone = matches!(&self.run.stage, Stage::RollingBack { keeps: false, .. });
        let WorkloadSighting::Present(workload) = observation.workload else { return };
        let superseding_step = if let Stage::Stepping { step } = self.run.stage { Some(step) } else { None };
        if !is_undone && superseding_step.is_none() {
            return;
        }
        let adopted =
            adoption.had.iter().map(|(name, had)| (name.clone(), had.values())).collect::<ContainerResources>();
        let values = if is_undone { &self.run.started.target } else { &adopted };
        let born = observation.pods.values().filter(|pod| {
            let is_new = !self.run.intents.contains_key(&pod.uid) && workload.owns(pod) && resize::gone(pod).is_none();
            let is_down = !pod.is_ready() && before(pod, adoption) != pod.desired_of(adoption.want.keys());
            is_new && carries(&pod.desired_of(values.keys()), values) && (is_undone || is_down)
        });
        let (mut blocks, mut pods) = (Vec::new(), Vec::new());
        for pod in born {
            let before = before(pod, adoption);
            let baseline = blocks.iter().position(|block| *block == before).unwrap_or_else(|| {
                blocks.push(before);
                blocks.len() - 1
            });
            pods.push(TakenPod {
                uid: pod.uid.clone(),
                name: pod.name.clone(),
                baseline,
                restarts: health::restarts(pod),
            });
        }
        if pods.is_empty() {
            return;
        }
        let uids = pods.iter().map(|pod| pod.uid.clone()).collect::<Vec<_>>();
        let step = superseding_step.unwrap_or(self.run.started.policy.steps.shares().len() - 1);
        self.record(out, Entry::Taken { step, wanted: pods.len(), blocks, pods }, observation.now);
        if !is_undone {
            self.record(out, Entry::LeftAlone { why: LeftAlone::Skipped, pods: uids.clone() }, observation.now);
        }
        self.look_at(uids.into_iter().collect(), observation, out);
    }
}

/// Whether the pod's resize is in flight, or can start as soon as the pod runs.
fn is_coming(pod: &Pod) -> bool {
    matches!(pod.stand, Stand::Due { .. } | Stand::Sent { .. } | Stand::Moving(_))
        || pod.stand == Stand::Barred { soon: true } && pod.seen.asks != Asks::Target
}

/// Whether the pod lacks the values and the result does not report that already.
fn lacks(pod: &Pod) -> bool {
    let is_reported = matches!(pod.fate, Some(Fate::Foreign | Fate::Skipped)) || pod.is_gone();
    // A pod that has restarted since the run still has the values.
    let has_failed = matches!(pod.stand, Stand::Bad(state, _) if state != PodState::Unhealthy);
    !is_reported && (pod.seen.asks != Asks::Target || is_coming(pod) || has_failed)
}

/// The values that the pod would have without the adoption that `back` undoes.
fn before(pod: &PodView, back: &Adoption) -> ContainerResources {
    let mut before = pod.desired_of(back.want.keys());
    for (name, block) in &mut before {
        let (old, new) =
            (back.want[name].values().with_implied_requests(), back.had[name].values().with_implied_requests());
        for key in Key::ALL.into_iter().filter(|key| old.get(*key) != new.get(*key)) {
            block.set(key, old.get(key));
        }
    }
    before
}

fn rolls(why: &str) -> Event {
    warning(format!("{why}: a normal rollout replaces the pods"))
}

fn released(workload: &WorkloadRef, why: &str) -> Event {
    warning(format!("{workload} was released before the undo finished, so its pods may be replaced: {why}"))
}

fn unkept(message: &str) -> Event {
    warning(format!("the values are not persisted: {message}"))
}
