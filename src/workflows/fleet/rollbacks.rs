//! Notices that someone has rolled back a run of the fleet. The fleet then starts no further workload.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::survey::Surveyed;
use crate::core::model::workload::WorkloadRef;
use crate::core::record::journal::Record;
use crate::core::record::run::outcome::StopReason;
use crate::core::rollout::control::ControlAction;
use crate::core::rollout::fleet::WorkloadOutcome;
use crate::core::rollout::outcome::Outcome;
use crate::workflows::pipeline::Operation;

/// For how long one reading of the records serves all workloads that start.
const READING_LIFETIME: Duration = Duration::from_secs(2);

/// How long a process that has taken a run over gets to record what it wants.
const TAKEOVER_TIME: Duration = Duration::from_secs(20);

pub(super) struct RollbackWatch<'a> {
    workloads: &'a [Surveyed<'a>],
    /// By member.
    runs: Mutex<BTreeMap<usize, OwnRun>>,
    reading: tokio::sync::Mutex<Reading>,
    /// The member whose run was rolled back.
    found: OnceLock<usize>,
}

#[derive(Clone, Copy)]
struct OwnRun {
    number: u32,
    taken_over_at: Option<Instant>,
}

/// A context, and a namespace of its cluster.
type Place = (Option<String>, String);

#[derive(Default)]
struct Reading {
    at: Option<Instant>,
    versions: BTreeMap<Place, BTreeSet<String>>,
    records: BTreeMap<(Option<String>, WorkloadRef), Requests>,
}

/// What other processes have asked of a workload's runs.
#[derive(Clone, Copy, Default)]
struct Requests {
    last_rolled_back: Option<u32>,
    /// The unfinished run that no other process has continued yet.
    unclaimed: Option<u32>,
}

impl<'a> RollbackWatch<'a> {
    pub(super) fn new(workloads: &'a [Surveyed<'a>]) -> Self {
        Self { workloads, runs: Mutex::default(), reading: tokio::sync::Mutex::default(), found: OnceLock::new() }
    }

    pub(super) fn found(&self) -> Option<usize> {
        self.found.get().copied()
    }

    pub(super) fn add(&self, member: usize, ended: &WorkloadOutcome) {
        let Some(number) = ended.run.filter(|_| goes_forward(&self.workloads[member])) else { return };
        let is_taken_over = matches!(
            ended.outcome,
            Outcome::Unfinished(StopReason::SupersedeRequested { .. } | StopReason::LostLease { .. })
        );

        let run = OwnRun { number, taken_over_at: is_taken_over.then(Instant::now) };
        self.runs.lock().unwrap_or_else(PoisonError::into_inner).insert(member, run);
    }

    /// Whether the member must not start. A record that cannot be read stops nothing.
    pub(super) async fn stops(&self, member: usize) -> bool {
        if !goes_forward(&self.workloads[member]) {
            return false;
        }

        let mut reading = self.reading.lock().await;
        while self.found().is_none() {
            let runs = self.runs.lock().unwrap_or_else(PoisonError::into_inner).clone();
            let last_takeover = runs.values().filter_map(|run| run.taken_over_at).max();
            let is_fresh = reading.at.is_some_and(|at| at.elapsed() < READING_LIFETIME && Some(at) > last_takeover);
            if !is_fresh && !runs.is_empty() {
                reading.refresh(runs.keys().map(|member| &self.workloads[*member])).await;
            }

            let mut is_undecided = false;
            for (member, run) in runs {
                let requests = reading.requests_of(&self.workloads[member]);
                let is_recent = run.taken_over_at.is_some_and(|at| at.elapsed() < TAKEOVER_TIME);
                is_undecided |= is_recent && requests.unclaimed == Some(run.number);
                if requests.last_rolled_back >= Some(run.number) {
                    self.found.get_or_init(|| member);
                }
            }
            if !is_undecided {
                break;
            }
            sleep(READING_LIFETIME).await;
        }
        self.found().is_some()
    }
}

impl Reading {
    async fn refresh<'a>(&mut self, workloads: impl Iterator<Item = &'a Surveyed<'a>>) {
        let places =
            workloads.map(|one| ((context_of(one), one.member.workload.namespace.clone()), one.target.session));

        for (place, session) in places.collect::<BTreeMap<Place, _>>() {
            let versions = self.versions.entry(place.clone()).or_default();
            let (context, namespace) = place;
            for (owner, stored) in session.store.changed_records(&namespace, versions).await.unwrap_or_default() {
                let requests = stored.map_or_default(|stored| Requests::of(&stored.record));
                self.records.insert((context.clone(), owner.workload), requests);
            }
        }
        self.at = Some(Instant::now());
    }

    fn requests_of(&self, surveyed: &Surveyed<'_>) -> Requests {
        self.records.get(&(context_of(surveyed), surveyed.member.workload.clone())).copied().unwrap_or_default()
    }
}

impl Requests {
    fn of(record: &Record) -> Self {
        let under_way = record.active().filter(|run| run.is_undoing_on_request()).map(|run| run.started.run);
        let ended = record.last_requested_rollback().map(|run| run.started.run);
        let unclaimed = record.active().filter(|run| run.stopped.is_some() || run.resumed.is_none());

        Self { last_rolled_back: under_way.or(ended), unclaimed: unclaimed.map(|run| run.started.run) }
    }
}

fn context_of(surveyed: &Surveyed<'_>) -> Option<String> {
    surveyed.target.session.connection.context.clone()
}

/// A rollback or an abort is never stopped, and stops nothing.
fn goes_forward(surveyed: &Surveyed<'_>) -> bool {
    let is_ending =
        matches!(&surveyed.target.operation, Operation::Control(request, _) if request.action != ControlAction::Resume);
    !is_ending && !surveyed.member.is_rolling_back
}
