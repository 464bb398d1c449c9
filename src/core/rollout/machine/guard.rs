//! The hazards of a run that is under way, and its response to them.
//!
//! Facts that take requests are read when a process resumes a run, before each selection of pods, after the last step,
//! before the values are kept, and before a requested rollback lowers anything or writes the template. An automatic
//! rollback reads them while its patches are under way. The template and the pods are watched anyway, so they are judged
//! whenever they change.

use std::time::Duration;

use super::progress::Progress;
use super::reconciler::{PendingOutput, Rollout};
use crate::core::base::time::ConnectedInstant;
use crate::core::model::pod::PodView;
use crate::core::model::workload::WorkloadView;
use crate::core::preflight::hazards::{
    Facts, Hazard, HazardId, Readings, Response, Seen, Wanted, Write, WritePath, hazards, kept_values, warnings,
    was_killed_since,
};
use crate::core::record::evidence::recheck::unhealthy_pods;
use crate::core::record::journal::adoption::{Adoption, AdoptionState};
use crate::core::record::journal::{Entry, Nature, Stage};
use crate::core::record::run::cause::Cause;
use crate::core::record::run::outcome::StopReason;
use crate::core::record::standing::UndoPlan;
use crate::core::rollout::effect::HazardQuery;
use crate::core::rollout::machine::adopt::{NewPods, block_values};
use crate::core::rollout::machine::reconciler::ProcessState;
use crate::core::rollout::observation::Observation;
use crate::core::rollout::undo::rollback_write;

/// For how long the facts are not read again.
pub(crate) const FACTS_LIFETIME: Duration = Duration::from_secs(2);

/// What is about to be written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Checkpoint {
    Step,
    /// The run is about to call its values validated.
    AfterSteps,
    Persist,
    Undo,
}

#[derive(Clone, Debug, Default)]
enum Reading {
    #[default]
    None,
    Awaited(Checkpoint),
    Received {
        checkpoint: Checkpoint,
        at: ConnectedInstant,
        readings: Box<Readings>,
    },
}

/// How far an automatic rollback is with naming its hazards.
#[derive(Clone, Debug, Default)]
enum Naming {
    #[default]
    NotBegun,
    /// The pods soon stop showing what the rollback lowers.
    Reading(Box<Write>),
    Done,
}

/// Kept in memory only.
#[derive(Clone, Debug, Default)]
pub(super) struct Guard {
    reading: Reading,
    /// Another process has started the run.
    is_resumed: bool,
    /// The last checkpoint that this process has passed, and when.
    passed: Option<(Checkpoint, ConnectedInstant)>,
    /// Each hazard gets one warning.
    named: Vec<HazardId>,
    /// What the requested rollback writes, once that is judged.
    pub undo: Option<Write>,
    automatic: Naming,
}

impl Guard {
    pub(super) fn receive(&mut self, observation: &Observation<'_>) {
        if let (Reading::Awaited(checkpoint), Some(readings)) = (&self.reading, &observation.readings) {
            let readings = Box::new(readings.clone());
            self.reading = Reading::Received { checkpoint: *checkpoint, at: observation.connected_now, readings };
        }
    }

    /// `None` until they have arrived.
    fn take_readings(
        &mut self,
        wanted_for: Checkpoint,
        query: HazardQuery,
        now: ConnectedInstant,
        out: &mut PendingOutput,
    ) -> Option<Readings> {
        if matches!(self.reading, Reading::Awaited(_)) {
            return None;
        }
        match std::mem::take(&mut self.reading) {
            Reading::Received { checkpoint, at, readings }
                if checkpoint == wanted_for && now.since(at) < FACTS_LIFETIME =>
            {
                Some(*readings)
            }
            Reading::None | Reading::Awaited(_) | Reading::Received { .. } if query.write.is_harmless() => {
                Some(Readings::default())
            }
            Reading::None | Reading::Awaited(_) | Reading::Received { .. } => {
                self.reading = Reading::Awaited(wanted_for);
                out.hazard_query = Some(query);
                None
            }
        }
    }

    fn has_just_passed(&self, checkpoint: Checkpoint, now: ConnectedInstant) -> bool {
        self.passed.is_some_and(|(passed, at)| {
            let is_covered =
                passed == checkpoint || (passed == Checkpoint::Step && checkpoint == Checkpoint::AfterSteps);
            is_covered && now.since(at) < FACTS_LIFETIME
        })
    }
}

impl Checkpoint {
    const fn query(self, write: Write) -> HazardQuery {
        let wanted = match self {
            Self::Step => Wanted::STEP,
            Self::AfterSteps | Self::Persist => Wanted::HEAPS,
            Self::Undo => Wanted::ALL,
        };
        HazardQuery { write, wanted, rereads_workload: matches!(self, Self::Step | Self::Persist) }
    }
}

impl Rollout {
    /// Makes the run judge its decreases. The user has seen the `named` hazards. `is_preflight_fresh` says that the
    /// preflight of a new run has only just read the facts.
    #[must_use]
    pub(crate) fn guarded(mut self, named: &[Hazard], is_resumed: bool, is_preflight_fresh: bool) -> Self {
        let of_preflight = Reading::Received {
            checkpoint: Checkpoint::Step,
            at: ConnectedInstant::default(),
            readings: Box::default(),
        };
        let reading = if is_preflight_fresh { of_preflight } else { Reading::None };
        self.guard =
            Some(Guard { reading, is_resumed, named: named.iter().map(Hazard::id).collect(), ..Guard::default() });
        self
    }

    /// Whether no patch may lower a value yet. An automatic rollback and an abort never wait.
    pub(super) fn holds_decreases(&self) -> bool {
        self.guard.as_ref().is_some_and(|guard| {
            if self.run.is_rolling_back() {
                self.run.is_undoing_on_request() && guard.undo.is_none()
            } else {
                matches!(guard.reading, Reading::Awaited(_))
            }
        })
    }

    /// Judges the steps once in each process, because a resumed run may have selected pods that it has yet to patch.
    pub(super) fn guard_first_patches(&mut self, observation: &Observation<'_>, out: &mut PendingOutput) -> Progress {
        let is_in_steps =
            matches!(self.run.stage, Stage::Stepping { .. } | Stage::Pausing { .. } | Stage::Analyzing { .. });
        let is_first = self.guard.as_ref().is_some_and(|guard| guard.passed.is_none());
        if is_in_steps && is_first { self.guard(Checkpoint::Step, observation, out) } else { Progress::Continue }
    }

    /// A template change that has begun is always completed, and the steps of an adoption are not interrupted.
    pub(super) fn guard_persisting(&mut self, observation: &Observation<'_>, out: &mut PendingOutput) -> Progress {
        let has_begun =
            self.process != ProcessState::Running || matches!(self.run.adoption, Some(AdoptionState::InProgress(_)));
        if has_begun || !matches!(self.adopting.new_pods, NewPods::Unchecked | NewPods::Passed) {
            return Progress::Continue;
        }
        self.guard(Checkpoint::Persist, observation, out)
    }

    /// The plan of an adoption has a newer template than any observation.
    pub(super) fn guard_plan(
        &mut self,
        plan: &Adoption,
        observation: &Observation<'_>,
        out: &mut PendingOutput,
    ) -> Progress {
        let Some(workload) = observation.workload.view().filter(|_| self.guard.is_some() && !plan.is_undo) else {
            return Progress::Continue;
        };

        let mut current = workload.clone();
        current.template.extend(block_values(&plan.previous));
        let write = self.write_at(Checkpoint::Persist, &current, observation);
        let found = self.find_hazards(&write, &current, &Readings::default(), observation);
        self.respond(&found, self.path_at(Checkpoint::Persist), observation, out)
    }

    /// Reads the facts, and responds to the hazards.
    pub(super) fn guard(
        &mut self,
        checkpoint: Checkpoint,
        observation: &Observation<'_>,
        out: &mut PendingOutput,
    ) -> Progress {
        let now = observation.connected_now;
        let is_due =
            self.guard.as_ref().is_some_and(|guard| guard.undo.is_none() && !guard.has_just_passed(checkpoint, now));
        if !is_due {
            return Progress::Continue;
        }

        let workload = observation.workload.view();
        let write = workload.map_or_default(|workload| self.write_at(checkpoint, workload, observation));
        let mut query = checkpoint.query(write.clone());
        if self.lacks_preflight(checkpoint, &write) {
            query.wanted = Wanted::HARM;
        }
        let Some(readings) = self.guard.as_mut().and_then(|guard| guard.take_readings(checkpoint, query, now, out))
        else {
            return Progress::Waiting;
        };

        let path = self.path_at(checkpoint);
        let found = workload.map_or_default(|workload| self.find_hazards(&write, workload, &readings, observation));
        let progress = self.respond(&found, path, observation, out);
        if checkpoint == Checkpoint::Undo {
            return self.keep_values(&found, write, observation, out);
        }
        if let Some(guard) = &mut self.guard {
            guard.passed = Some((checkpoint, now));
        }
        progress
    }

    /// Whether harm may have become known since a preflight has last looked at this decrease.
    fn lacks_preflight(&self, checkpoint: Checkpoint, write: &Write) -> bool {
        let started = &self.run.started;
        let is_decrease = started.judgement.nature == Nature::Decrease;
        let lowers_earlier_value = write.lowered.settings().any(|value| started.target.amount(&value.slot).is_none());

        match checkpoint {
            Checkpoint::Step => {
                is_decrease && self.guard.as_ref().is_some_and(|guard| guard.is_resumed && guard.passed.is_none())
            }
            // `adopt` has just had its own.
            Checkpoint::Persist => {
                started.task.is_rollout() && self.run.first_ended.is_none() && (is_decrease || lowers_earlier_value)
            }
            Checkpoint::AfterSteps | Checkpoint::Undo => false,
        }
    }

    /// Names the hazards of an automatic rollback. Only its end waits for that.
    pub(super) fn name_rollback_hazards(&mut self, observation: &Observation<'_>, out: &mut PendingOutput) -> Progress {
        let (Some(guard), Some(workload)) = (&mut self.guard, observation.workload.view()) else {
            return Progress::Continue;
        };
        let write = match std::mem::replace(&mut guard.automatic, Naming::Done) {
            Naming::NotBegun => {
                let plan = UndoPlan::of_rollback(&self.run, &self.history.runs);
                rollback_write(&self.run, &plan, workload, &replicas(workload, observation))
            }
            Naming::Reading(write) => *write,
            Naming::Done => return Progress::Continue,
        };
        if write.lowered.is_empty() {
            return Progress::Continue;
        }

        let Some(readings) = guard.take_readings(
            Checkpoint::Undo,
            Checkpoint::Undo.query(write.clone()),
            observation.connected_now,
            out,
        ) else {
            guard.automatic = Naming::Reading(Box::new(write));
            return Progress::Waiting;
        };
        let found = self.find_hazards(&write, workload, &readings, observation);
        self.respond(&found, WritePath::AutomaticRollback, observation, out)
    }

    /// Judges the steps by the template and the pods, if those have news.
    pub(super) fn watch_for_hazards(&mut self, observation: &Observation<'_>, out: &mut PendingOutput) {
        let has_passed = self.guard.as_ref().is_some_and(|guard| guard.passed.is_some());
        let Some(workload) = observation.workload.view().filter(|_| has_passed && self.has_news(observation)) else {
            return;
        };

        let write = self.write_at(Checkpoint::Step, workload, observation);
        let found = self.find_hazards(&write, workload, &Readings::default(), observation);
        let _ = self.respond(&found, WritePath::Continue, observation, out);
    }

    fn has_news(&self, observation: &Observation<'_>) -> bool {
        let last_kill = self.run.started.confirmed.as_ref().map_or(Some(self.run.at), |confirmed| confirmed.last_kill);
        let is_news = |pod: &PodView| was_killed_since(pod, last_kill) || self.run.raised_by_hand(pod).is_some();
        observation
            .changed
            .is_none_or(|changed| changed.iter().filter_map(|uid| observation.pods.get(uid)).any(is_news))
    }

    fn write_at(&self, checkpoint: Checkpoint, workload: &WorkloadView, observation: &Observation<'_>) -> Write {
        let replicas = replicas(workload, observation);
        match checkpoint {
            Checkpoint::Step | Checkpoint::AfterSteps => Write::of_steps(&self.run, &replicas),
            Checkpoint::Persist => {
                Write::new(&self.values_for_template(observation), [], std::slice::from_ref(&workload.template))
            }
            Checkpoint::Undo => rollback_write(&self.run, &self.undo_plan(), workload, &replicas),
        }
    }

    /// The preflight has refused a denied value, and a run that has begun is not asked again.
    fn path_at(&self, checkpoint: Checkpoint) -> WritePath {
        let follows_rollback = self.history.runs.last().is_some_and(|run| run.outcome.cause().is_some());
        match checkpoint {
            Checkpoint::Step | Checkpoint::AfterSteps => WritePath::Continue,
            Checkpoint::Persist if follows_rollback && self.run.started.task.is_adoption() => {
                WritePath::DeployUndo { returns_to_run: false }
            }
            Checkpoint::Persist => WritePath::Persist,
            Checkpoint::Undo => WritePath::Undo { returns_to_run: false },
        }
    }

    fn find_hazards(
        &self,
        write: &Write,
        workload: &WorkloadView,
        readings: &Readings,
        observation: &Observation<'_>,
    ) -> Vec<Hazard> {
        let mut runs = self.history.runs.clone();
        runs.push(self.run.summary(self.run.started.run, observation.now));
        // `adopt` and `rollback` have had a confirmation of their own.
        let is_confirmed_run =
            self.run.started.task.is_rollout() && self.run.first_ended.is_none() && !self.run.is_rolling_back();
        let seen = is_confirmed_run.then(|| Seen::at_confirmation(&self.run));

        let pods = &replicas(workload, observation);
        let is_keeping = matches!(self.run.stage, Stage::Persisting { .. });
        let rechecked = if is_keeping {
            unhealthy_pods(&runs, &self.run.started.target, pods.iter().copied(), observation.now)
        } else {
            Vec::new()
        };

        let facts = Facts {
            workload,
            pods,
            runs: &runs,
            denied: &self.history.denied,
            seen: seen.as_ref(),
            rechecked: &rechecked,
            readings,
            now: observation.now,
        };
        hazards(write, &facts)
    }

    fn respond(
        &mut self,
        found: &[Hazard],
        path: WritePath,
        observation: &Observation<'_>,
        out: &mut PendingOutput,
    ) -> Progress {
        // Those of a memory limit come last, and are the most serious.
        let last_with = |response| found.iter().rfind(|hazard| hazard.response(path) == response);

        if let Some(hazard) = last_with(Response::RollBack) {
            self.roll_back(Cause::UnsafeDecrease { message: hazard.to_string() }, observation, out);
            return Progress::Changed;
        }
        if let Some(hazard) = last_with(Response::Stop) {
            self.stop(StopReason::Refused { message: hazard.with_remedy() }, observation);
            return Progress::Waiting;
        }
        if let Some(hazard) = last_with(Response::Refuse) {
            let way_on = if hazard.harm().is_some() { "; `adopt --force` keeps the values anyway" } else { "" };
            return self.refuse_to_keep(hazard.with_remedy() + way_on, "", observation, out);
        }

        if let Some(guard) = &mut self.guard {
            let unnamed = found.iter().filter(|hazard| !guard.named.contains(&hazard.id()));
            for warning in warnings(unnamed, path) {
                out.warn(warning);
            }
            let ids = found.iter().map(Hazard::id).filter(|id| !guard.named.contains(id)).collect::<Vec<_>>();
            guard.named.extend(ids);
        }
        Progress::Continue
    }

    /// Records what the rollback must not lower. The rest is then judged again, because admission may reject a lower request
    /// beside a limit that stays.
    fn keep_values(
        &mut self,
        found: &[Hazard],
        write: Write,
        observation: &Observation<'_>,
        out: &mut PendingOutput,
    ) -> Progress {
        let pods = observation.pods.values().collect::<Vec<_>>();
        let values = kept_values(found, self.path_at(Checkpoint::Undo), &write, &pods);
        if !values.is_empty() {
            self.record(out, Entry::ValuesKept { values });
            self.reconcile_pods(self.run.pods.keys().cloned().collect(), observation, out);
            return Progress::Changed;
        }

        if let Some(guard) = &mut self.guard {
            guard.undo = Some(write);
        }
        Progress::Continue
    }
}

fn replicas<'a>(workload: &WorkloadView, observation: &Observation<'a>) -> Vec<&'a PodView> {
    observation.pods.values().filter(|pod| workload.has_replica(pod)).collect()
}
