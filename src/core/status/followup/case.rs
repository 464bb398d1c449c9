//! One cut with its data, and the verdict that its symptoms give.

use std::time::Duration;

use jiff::Timestamp;

use super::autoscaler;
use super::baseline::Baseline;
use super::symptoms::{Evidence, Share};
use super::windows::{OtherTimes, Sides, length, recurring_level};
use super::{Attention, BASELINE, Basis, ChangedWorkload, CheckedCut, Cut, CutVerdict, Missing, Symptom};
use crate::core::analysis::usage::{MIN_HISTORY, Signal, Timeline, Timelines, WorkloadUsage};
use crate::core::base::time::elapsed;
use crate::core::model::pod::ContainerState;
use crate::core::model::resources::ResourceKey;

/// For this long after a start, the rates of the last minutes may include it.
const STARTING: Duration = Duration::from_mins(15);

pub(super) struct Case<'a> {
    pub workload: &'a ChangedWorkload,
    pub cut: &'a Cut,
    pub usage: &'a WorkloadUsage,
    pub other_times: OtherTimes,
    /// Without the other times.
    pub timelines: Timelines,
    pub baseline: Baseline,
}

/// Under cgroup v2, a throttled container also counts as waiting, and its request is not the cause of that. Throttling up
/// to the `usual` level is in the pressure before the cut too.
fn without_new_throttling(pressure: &Timeline, throttling: &Timeline, usual: u64) -> Timeline {
    let rise = |at| throttling.get(at).map_or(0, |share| share.saturating_sub(usual));
    pressure.iter().map(|(at, share)| (*at, share.saturating_sub(rise(at)))).collect()
}

impl<'a> Case<'a> {
    pub(super) fn new(workload: &'a ChangedWorkload, cut: &'a Cut, usage: &'a WorkloadUsage) -> Self {
        let now = usage.period.end;
        let mut other_times = workload.times_below(cut);
        let mut timelines = other_times.remove_from(usage.timelines(&cut.slot.container));
        let baseline = Baseline::of(&timelines, cut, now);
        if baseline == Baseline::Gone && elapsed(cut.started, now) >= BASELINE {
            other_times.0.push(Timestamp::MIN..now - BASELINE);
            timelines = other_times.remove_from(&timelines);
        }
        Self { workload, cut, usage, other_times, timelines, baseline }
    }

    /// Whether the amount has met the earlier load for a day, and had no symptom.
    pub(super) fn has_held_up(&self) -> bool {
        let hours = self.observed_hours();
        let is_serious = |evidence: &Evidence| !matches!(evidence, Evidence::Absent | Evidence::Doubtful(_));
        length(&hours) >= MIN_HISTORY
            && self.missing_load(&hours, None).is_none()
            && !self.evidence().iter().any(is_serious)
    }

    pub(super) fn check(&self) -> CheckedCut {
        let checked = |verdict, attention| CheckedCut {
            cut: self.cut.clone(),
            compared_with: self.cut.by,
            verdict,
            attention,
            open_findings: Vec::new(),
        };
        let evidence = if self.usage.may_be_foreign { Vec::new() } else { self.evidence() };

        let mut open = evidence.iter().filter_map(|one| self.unaccepted(one)).collect::<Vec<_>>();
        open.retain(Evidence::needs_attention);
        open.sort_by_key(Evidence::rank);
        if !open.is_empty() {
            let open_findings = open.iter().cloned().filter_map(Evidence::into_finding).collect();
            return CheckedCut { open_findings, ..checked(self.verdict(open), Attention::Symptom) };
        }

        if let Some(reason) = self.blindness() {
            return checked(CutVerdict::Unconfirmed { missing: vec![reason], doubt: None }, Attention::Blind);
        }
        let attention =
            if evidence.iter().any(Evidence::needs_attention) { Attention::Accepted } else { Attention::None };
        checked(self.verdict(evidence), attention)
    }

    /// What `allow` has left of the evidence. It accepts a lasting symptom, but only the incidents so far.
    fn unaccepted(&self, evidence: &Evidence) -> Option<Evidence> {
        let finding = evidence.clone().into_finding()?;
        let Some(accepted) = self.workload.values.accepted_at(&self.cut.setting(), finding.symptom) else {
            return Some(evidence.clone());
        };

        let is_same_kind =
            |one: &Evidence| one.clone().into_finding().is_some_and(|new| new.symptom == finding.symptom);
        let later = self.incident_evidence(accepted).into_iter().find(is_same_kind);
        // One more incident reopens a series that needed attention.
        let is_incident = matches!(finding.symptom, Symptom::OomKills | Symptom::Evictions | Symptom::Restarts);
        let continued = (is_incident && finding.at > accepted).then(|| evidence.clone());
        later.into_iter().chain(continued).min_by_key(Evidence::rank)
    }

    fn verdict(&self, evidence: Vec<Evidence>) -> CutVerdict {
        let unread = self.usage.incomplete.iter().map(|reason| Missing::Read { reason: reason.clone() });
        let mut missing = unread.collect::<Vec<_>>();
        if self.usage.may_be_foreign {
            return CutVerdict::Unconfirmed { missing, doubt: None };
        }
        let strongest = evidence.into_iter().min_by_key(Evidence::rank).unwrap_or(Evidence::Absent);
        match &strongest {
            Evidence::Harm(finding) => return CutVerdict::Regressed(finding.clone()),
            Evidence::Unattributed(_) => missing.push(Missing::Baseline),
            Evidence::Suspect(finding) if finding.symptom == Symptom::UsageAtRequest => {
                missing.extend(self.missing_series());
            }
            Evidence::Suspect(_) => missing.push(Missing::Cause),
            Evidence::Unexplained(_) => missing.extend(self.missing(None).into_iter().chain([Missing::Cause])),
            Evidence::Doubtful(finding) => missing.extend(self.missing(Some(finding))),
            Evidence::Absent => missing.extend(self.missing(None)),
        }
        let doubt = strongest.into_finding();
        if !missing.is_empty() {
            return CutVerdict::Unconfirmed { missing, doubt };
        }
        let basis = if !self.measures_symptom() {
            Basis::Usage
        } else if self.baseline == Baseline::Gone {
            Basis::LastWeek
        } else {
            Basis::Baseline
        };
        CutVerdict::Confirmed { observed: length(&self.observed_hours()), basis, doubt }
    }

    fn evidence(&self) -> Vec<Evidence> {
        let mut evidence = self.incident_evidence(self.cut.started);
        evidence.push(self.share_evidence());
        evidence.extend(self.usage_at_request());
        let scaling = self.workload.scaling_on(&self.cut.slot);
        evidence.extend(scaling.map(|(hpa, target)| autoscaler::evidence(hpa, target, self)));
        evidence
    }

    /// From the incidents after `from`.
    fn incident_evidence(&self, from: Timestamp) -> Vec<Evidence> {
        let kills = || self.compare(Symptom::OomKills, &self.oom_kills(), from);
        let mut evidence = match self.cut.slot.key {
            ResourceKey::RequestsMemory => {
                vec![self.compare(Symptom::Evictions, &self.evictions(), from), self.kills_above_request(kills())]
            }
            ResourceKey::LimitsMemory => vec![kills()],
            ResourceKey::RequestsCpu | ResourceKey::LimitsCpu => Vec::new(),
        };
        evidence.push(self.restarts(from));
        evidence
    }

    /// From pressure or throttling.
    fn share_evidence(&self) -> Evidence {
        let (symptom, signal) = match self.cut.slot.key {
            ResourceKey::RequestsCpu => (Symptom::CpuPressure, Signal::CpuPressure),
            ResourceKey::LimitsCpu => (Symptom::Throttling, Signal::Throttling),
            ResourceKey::RequestsMemory | ResourceKey::LimitsMemory => {
                (Symptom::MemoryPressure, Signal::MemoryPressure)
            }
        };
        let usual = recurring_level(&self.hours(Signal::Throttling).before);
        let [hourly, recent] = [Timelines::hourly, Timelines::recent].map(|timeline| {
            let shares = timeline(&self.timelines, signal);
            if symptom == Symptom::CpuPressure {
                without_new_throttling(shares, timeline(&self.timelines, Signal::Throttling), usual)
            } else {
                shares.clone()
            }
        });

        let share = Share { symptom, hourly: &hourly, recent: &recent, is_starting: self.is_starting() };
        share.evidence(self.cut, &self.baseline, self.now()).if_caused(|all| self.caused_part(&share, all))
    }

    /// Whether a running pod has started the container since the cut, and in the last minutes.
    fn is_starting(&self) -> bool {
        let mut containers =
            self.workload.running_pods().filter_map(|pod| pod.containers.get(&self.cut.slot.container));
        containers.any(|container| {
            let ContainerState::Running { since: Some(since), .. } = container.state else { return false };
            since > self.cut.started && elapsed(since, self.usage.period.end) < STARTING
        })
    }

    pub(super) const fn now(&self) -> Timestamp {
        self.usage.period.end
    }

    pub(super) fn hours(&self, signal: Signal) -> Sides {
        Sides::of(self.timelines.hourly(signal), self.cut)
    }
}
