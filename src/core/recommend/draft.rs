//! The draft of a workload's recommendation: each container's values, from its usage and its constraints.

use std::collections::BTreeMap;
use std::time::Duration;

use super::demand::with_memory_volumes;
use super::findings::{busier_pod_notes, risk_note, take_busy_nodes};
use super::past_runs::{self, HeldValue};
use super::proposal::Proposal;
use super::result::Overcommit;
use super::sizing::{Sizing, Unused};
use super::{
    Candidate, Constraints, ContainerRecommendation, MIN_HISTORY, Note, NoteKind, SkipReason, WorkloadRecommendation,
    autoscaler, saturation,
};
use crate::core::analysis::source::coverage::Coverage;
use crate::core::analysis::usage::{UsageSummary, WorkloadUsage};
use crate::core::model::pod::mesh::Mesh;
use crate::core::model::pod::{ContainerTermination, ContainerView};
use crate::core::model::resources::{ContainerResources, ResourceKey, Resources, Setting, Slot, format_set_flags};
use crate::core::model::suggestion::{Hint, command, hint};
use crate::core::model::team_settings::{Minimums, TeamSettings};
use crate::core::model::workload::WorkloadKind;
use crate::core::model::workload::hpa::Hpa;
use crate::core::preflight::hazards::{Past, highest_killed_limit, suspected_amounts};
use crate::core::preflight::limit_range::LimitRanges;
use crate::core::preflight::oom_raise::limit_after_kill;
use crate::core::preflight::reversibility::forbids_memory_limit_decrease;
use crate::core::record::evidence::last_kill::LastKill;
use crate::core::record::journal::{Record, RunSummary};
use crate::core::record::standing::{WorkloadFacts, is_on_pod};
use crate::core::rollout::fleet::RequestsDelta;

pub(super) type Summaries = BTreeMap<String, UsageSummary>;

/// One pod in this many may lack data without stopping a decrease.
const PODS_PER_UNMEASURED_POD: usize = 20;

/// What holds for all containers of a workload.
#[derive(Default)]
struct Context {
    span: Duration,
    holds: Vec<HeldValue>,
    denied: Vec<(Setting, u32)>,
    before_increases: ContainerResources,
    last_raised: Vec<Slot>,
    unused_reason: Option<&'static str>,
}

/// Adds the bounds with which `hpa` meets its targets, if it misses one at `maxReplicas`.
fn relieve(
    hpa: &Hpa,
    current: &ContainerResources,
    sizings: &mut BTreeMap<String, Sizing<'_>>,
    usage: &Summaries,
    margin: u32,
) {
    let mut ceilings = ContainerResources::new();
    let mut earlier = ContainerResources::new();
    for (name, sizing) in &*sizings {
        earlier.insert(name.clone(), sizing.before_increases);
        for key in ResourceKey::REQUESTS {
            ceilings.entry(name.clone()).or_default().set(key, sizing.team_ceiling(key).map(|ceiling| ceiling.value));
        }
    }

    let pods = saturation::Pods { hpa, current, ceilings: &ceilings, usage, margin };
    let relief = pods.relief();
    let loses_pods = relief.removes_pods || pods.were_more_with(&earlier);
    for sizing in sizings.values_mut() {
        sizing.loses_pods |= loses_pods;
    }
    for (name, key, minimum) in relief.minimums {
        if let Some(sizing) = sizings.get_mut(&name) {
            sizing.saturated.push((key, minimum));
        }
    }
}

impl Candidate {
    /// Drafts a recommendation, which [`WorkloadRecommendation::verified`] then checks against preflight.
    pub fn recommend(&self, usage: &WorkloadUsage, constraints: &Constraints<'_>) -> WorkloadRecommendation {
        // Another cluster's peaks and OOM kills are no risks of this workload.
        let own = if usage.may_be_foreign { &WorkloadUsage::new(usage.period) } else { usage };
        let runs = constraints.record.all_runs();
        let summaries = self.current().into_keys().map(|name| (self.summary(&name, own, &runs), name));
        let summaries = summaries.map(|(summary, name)| (name, summary)).collect();
        let mut draft = self.recommend_from(&summaries, usage.period.span, constraints);
        if draft.skipped.is_none() {
            for container in &mut draft.containers {
                let mut patterns = own.patterns(&container.name);
                if self.is_daemon_set() {
                    container.risks.extend(take_busy_nodes(container, &mut patterns, &self.pods));
                }
                draft.notes.extend(own.history(&container.name, &container.changes()).risks().iter().map(risk_note));
                draft.notes.extend(busier_pod_notes(container, patterns));
            }
            draft.notes.extend(NoteKind::Warning.notes(usage.warning.clone()));
        }
        draft.notes.extend(NoteKind::Warning.notes(self.annotations.warnings()));
        if constraints.options.overcommit_memory {
            for container in &mut draft.containers {
                let share_above =
                    |request| Overcommit { above_request_permille: own.memory_above(&container.name, request) };
                container.overcommit = container.overcommitted_request().map(share_above);
            }
        }
        if let Some(SkipReason::NoHistory(span)) = draft.skipped
            && usage.coverage != Coverage::ThesePods
        {
            draft.skipped = Some(SkipReason::NotInStore { span, coverage: usage.coverage });
        }
        if let Some(reason) = &usage.incomplete {
            draft.skip(SkipReason::IncompleteHistory(reason.clone()));
        }
        draft
    }

    /// The pods of a StatefulSet have their own roles and data, so none can stand in for another.
    fn tolerated_unmeasured_pods(&self) -> usize {
        let has_roles = self.workload().is_none_or(|workload| workload.reference.kind == WorkloadKind::StatefulSet);
        if has_roles { 0 } else { self.pods.len() / PODS_PER_UNMEASURED_POD }
    }

    /// Drops CPU figures that rest on too little data, and adds the OOM kills that pod status shows.
    pub(super) fn summary(&self, name: &str, usage: &WorkloadUsage, runs: &[RunSummary]) -> UsageSummary {
        let (mut summary, mut kills) = (usage.summary(name), 0);
        summary.lacks_pods = usage.unmeasured_pods > self.tolerated_unmeasured_pods();
        if self.pod_template.is_some() {
            summary.covered = summary.covered.max(usage.extent(name));
        } else {
            summary.without_cpu_rates = summary.covered.saturating_sub(usage.cpu_covered(name));
            if usage.cpu_covered(name) < MIN_HISTORY {
                (summary.cpu_p95, summary.cpu_peak, summary.cpu_busiest) = (None, None, None);
            }
        }
        for (pod, view) in self.instances(name) {
            let oom_kill = view.last_termination().filter(|termination| termination.is_oom_kill());
            if oom_kill.is_some_and(|termination| termination.finished_at >= Some(usage.period.start())) {
                kills += 1;
                summary.oom_kills = summary.oom_kills.max(Some(kills));
                let kill = LastKill::of(runs, pod, name, self.resizable(), usage.period.start());
                summary.oom_limit = summary.oom_limit.max(kill.and_then(|kill| kill.highest_limit()));
            }
        }
        summary
    }

    pub(super) fn recommend_from(
        &self,
        summaries: &Summaries,
        span: Duration,
        constraints: &Constraints<'_>,
    ) -> WorkloadRecommendation {
        let draft = self.draft(summaries, span, constraints);
        WorkloadRecommendation { alternatives: self.alternatives(&draft, summaries, span, constraints), ..draft }
    }

    pub(super) fn draft(
        &self,
        summaries: &Summaries,
        span: Duration,
        constraints: &Constraints<'_>,
    ) -> WorkloadRecommendation {
        let constraints = &Constraints { options: self.options(constraints.options), ..*constraints };
        let (mut draft, current) = (WorkloadRecommendation::new(self, self.skip_reason()), self.current());
        let usage_of = |name: &String| summaries.get(name).copied().unwrap_or_default();
        let next_step = |(name, values): (&String, _)| {
            Some((name.clone(), self.oom_step(name, values, &usage_of(name), constraints)?))
        };
        draft.oom_kills = current.iter().filter_map(next_step).collect();
        if !draft.is_ignored() {
            draft.unadopted = self.unadopted(constraints.record);
        }
        if draft.skipped.is_some() {
            return draft;
        }
        let context = self.context(summaries, span, constraints);
        draft.notes.extend(context.unused_reason.map(|reason| NoteKind::Unused.note(self.unused_note(reason))));
        let (mut sizings, mut no_data_reason) = (BTreeMap::new(), None);
        let mut sidecars = BTreeMap::new();
        for (name, values) in &current {
            let usage = usage_of(name);
            let is_injected = !self.template.contains_key(name);
            if is_injected && Mesh::of_container(name).is_some() && usage.covered >= MIN_HISTORY {
                sidecars.insert(name.clone(), self.sizing(name, *values, &usage, &context, constraints));
            } else if is_injected {
                draft.notes.push(
                    NoteKind::Injected.note(format!("container {name} is injected, so its injector sets its values")),
                );
            } else if usage.covered < MIN_HISTORY {
                let has_data = usage.memory_peak.is_some();
                let reason = if has_data { SkipReason::ShortHistory } else { SkipReason::NoHistory(span) };
                draft.notes.push(NoteKind::Unmeasured.note(format!("container {name} is not changed: {reason}")));
                no_data_reason = Some(reason);
            } else {
                sizings.insert(name.clone(), self.sizing(name, *values, &usage, &context, constraints));
            }
        }
        draft.sidecars = self.recommend_sidecars(sidecars, &sizings, summaries, constraints);
        self.bound_by_autoscalers(&mut sizings, summaries, constraints);
        draft.loses_pods = sizings.values().any(|sizing| sizing.loses_pods);
        for (name, sizing) in &sizings {
            draft.containers.push(self.recommend_container(name, sizing, &mut draft.notes));
        }
        draft.balance = self.balance(&draft, None);
        draft.not_resizable_delta = self.not_resizable_delta(&draft.containers);
        if let Some(reason) = no_data_reason.filter(|_| draft.containers.is_empty()) {
            draft.notes.clear();
            draft.skip(reason);
        } else if let Some(run) = constraints.record.active() {
            draft.skip(SkipReason::RunUnfinished(run.started.run));
        } else if let Some(key) = self.limit_range_violation(&draft.target(), &constraints.limit_ranges) {
            draft.skip(SkipReason::LimitRange(key));
        }
        draft.notes.extend(self.unadopted_note(constraints.record));
        draft
    }

    fn context(&self, summaries: &Summaries, span: Duration, constraints: &Constraints<'_>) -> Context {
        let context = Context { span, unused_reason: self.unused_reason(summaries), ..Context::default() };
        let Some(workload) = self.workload() else { return context };

        let timelines = WorkloadFacts::of(workload, &self.pods, constraints.record).into_standing().timelines;
        let past = Past { runs: &constraints.record.all_runs(), template: &workload.template };
        Context {
            denied: suspected_amounts(constraints.record.compacted.denied.values(), past),
            holds: past_runs::holds(&timelines, &workload.reference, constraints.now),
            before_increases: past_runs::before_recent_increases(&timelines, constraints.now),
            last_raised: past_runs::last_raised(&timelines),
            ..context
        }
    }

    fn unadopted_note(&self, record: &Record) -> Option<Note> {
        let keep = |owner| format!("set them in {owner}, which controls it");
        let next = self.operator().map_or_else(|| "see `commit` and `adopt`".to_owned(), keep);
        (self.is_ahead_of_template() && record.active().is_none())
            .then(|| NoteKind::Unadopted.note(format!("the pods have values that the template lacks: {next}")))
    }

    fn sizing<'a>(
        &'a self,
        name: &str,
        current: Resources,
        usage: &UsageSummary,
        context: &Context,
        constraints: &Constraints<'a>,
    ) -> Sizing<'a> {
        let TeamSettings { min: minimums, max: maximums, .. } = self.settings().unwrap_or_default();
        let listed = minimums.as_ref().and_then(|min| min.values.get(name)).copied().unwrap_or_default();
        let released = if minimums.as_ref().is_some_and(Minimums::is_own) { listed } else { Resources::default() };
        let volumes = constraints.memory_volumes.iter().filter(|(container, _)| container == name);
        let assumed = with_memory_volumes(usage, volumes.map(|(_, size)| *size).max().unwrap_or(0));
        let targets = self.hpas().flat_map(|hpa| hpa.targets.iter().map(move |target| (hpa, target)));
        Sizing {
            current,
            assumes_full_volumes: assumed.uncached_peak != usage.uncached_peak,
            usage: assumed,
            options: constraints.options,
            is_guaranteed: self.is_guaranteed(),
            is_daemon_set: self.is_daemon_set(),
            is_intermittent: self.pod_template.is_some(),
            has_operator: self.operator().is_some(),
            has_killed_pod: self
                .instances(name)
                .any(|(_, view)| view.last_termination().is_some_and(ContainerTermination::is_oom_kill)),
            is_left_to_provider: !self.is_named && self.workload().is_some_and(|workload| workload.add_on.is_some()),
            limit_range: constraints.limit_ranges.container,
            heaps: constraints.heaps.iter().filter(|(container, _)| container == name).map(|(_, heap)| heap).collect(),
            autoscaled: Vec::new(),
            saturated: Vec::new(),
            loses_pods: false,
            before_increases: context.before_increases.get(name).copied().unwrap_or_default(),
            has_raised_cpu_limit: context
                .last_raised
                .contains(&Slot { container: name.to_owned(), key: ResourceKey::LimitsCpu }),
            utilization_targets: targets.filter(|(_, target)| target.applies_to(name)).collect(),
            average_value_floors: Vec::new(),
            pods: u64::try_from(self.pods.len().max(1)).unwrap_or(u64::MAX),
            span: context.span,
            team_minimum: minimums.map(|min| (min.origin, listed)),
            team_maximum: maximums.and_then(|max| Some((max.origin, *max.values.get(name)?))),
            holds: context.holds.iter().filter(|hold| hold.slot.container == name).cloned().collect(),
            regressed: constraints.regressed.iter().filter(|value| value.cut.slot.container == name).collect(),
            unused: if self.is_named { None } else { context.unused_reason.map(|reason| Unused { reason, released }) },
            denied: context.denied.iter().filter(|(value, _)| value.slot.container == name).cloned().collect(),
            denied_limit: highest_killed_limit(constraints.record.compacted.denied.values(), name),
            is_memory_limit_fixed: self.resizable().is_some()
                && forbids_memory_limit_decrease(constraints.server_minor)
                && self.instances(name).any(|(_, view)| !view.restarts_on.memory),
        }
    }

    /// One container's bound depends on the others' requests, so they are first sized with no measured one lowered.
    pub(super) fn bound_by_autoscalers(
        &self,
        sizings: &mut BTreeMap<String, Sizing<'_>>,
        summaries: &Summaries,
        constraints: &Constraints<'_>,
    ) {
        let mut requests = self.current();
        for hpa in self.hpas() {
            relieve(hpa, &requests, sizings, summaries, constraints.options.margins.request);
        }
        for summaries in [&Summaries::new(), summaries].into_iter().filter(|_| self.hpas().next().is_some()) {
            let floors = self
                .hpas()
                .flat_map(|hpa| autoscaler::floors(hpa, &requests, summaries, constraints.options.margins.request));
            let floors = floors.collect::<Vec<_>>();
            for (name, sizing) in &mut *sizings {
                let own = floors.iter().filter(|(container, ..)| container == name);
                sizing.autoscaled = own.map(|(_, key, floor)| (*key, floor.clone())).collect();
                sizing
                    .autoscaled
                    .extend(self.missing_requests.iter().map(|one| (one.key, autoscaler::until_repaired(one))));
                let values = requests.entry(name.clone()).or_default();
                for (key, proposal) in sizing.proposals() {
                    values.set(key, sizing.current.get(key).map(|_| proposal.value));
                }
            }
        }
        for (name, current) in self.current() {
            requests.entry(name).and_modify(|values| *values = values.combine(&current, u64::max));
        }
        for (name, key, floor) in
            self.hpas().flat_map(|hpa| autoscaler::average_value_floors(hpa, &requests, summaries))
        {
            if let Some(sizing) = sizings.get_mut(&name) {
                sizing.average_value_floors.push((key, floor));
            }
        }
    }

    pub(super) fn recommend_container(
        &self,
        name: &str,
        sizing: &Sizing<'_>,
        notes: &mut Vec<Note>,
    ) -> ContainerRecommendation {
        let (mut in_place, mut others, mut reasons) = (Resources::default(), Resources::default(), BTreeMap::new());
        let Sizing { current, usage, .. } = *sizing;
        let mut unrounded = Resources::default();
        let mut bases = BTreeMap::new();
        for (key, Proposal { value, unrounded: exact, reason, rule }) in sizing.proposals() {
            bases.extend(sizing.basis(key, rule).map(|basis| (key, basis)));
            let is_set = current.get(key).is_some();
            if !is_set && self.pods.iter().any(|pod| pod.pod_level.get(key).is_some()) {
                notes.push(
                    NoteKind::PodLevelRequest
                        .note(format!("{key} of container {name} is not set: it shares the pod-level request")),
                );
                continue;
            }
            // A request that is added cannot be removed in place, not even by a rollback.
            let values = if is_set && self.resizable().is_some() { &mut in_place } else { &mut others };
            values.set(key, Some(value));
            unrounded.set(key, Some(exact));
            reasons.insert(key, reason);
        }
        notes.extend(sizing.notes(name, &in_place.overlaid(&others)));
        let changes = self.instances(name).map(|(_, view)| in_place.changes_from(&view.desired));
        let others = others.changes_from(&current);
        ContainerRecommendation {
            name: name.to_owned(),
            usage,
            current,
            recommended: changes.fold(Resources::default(), |merged, changes| merged.overlaid(&changes)),
            not_resizable: (!others.is_empty()).then(|| self.not_resizable(name, others)),
            unrounded,
            reasons,
            bases,
            overcommit: None,
            risks: sizing.risks(),
        }
    }

    /// What to do about an OOM kill if no higher limit is recommended. `None` if the limit has been raised since.
    fn oom_step(
        &self,
        name: &str,
        current: &Resources,
        usage: &UsageSummary,
        constraints: &Constraints<'_>,
    ) -> Option<Hint> {
        let key = ResourceKey::LimitsMemory;
        let limit = current.get(key);
        if !usage.was_oom_killed()
            || usage.oom_limit.is_some_and(|killed_at| limit.is_none_or(|limit| limit > killed_at))
        {
            return None;
        }
        let Some(limit) = limit else {
            return Some(format!(
                "container {name} was OOM-killed without a limit of its own: check the memory of its node, and raise requests.memory"
            ).into());
        };
        let mut cuts = constraints.regressed.iter().map(|value| &value.cut);
        let before_cut = cuts.find(|cut| cut.slot.container == name && cut.slot.key == key).and_then(|cut| cut.old);

        let mut raised = Resources::default();
        let heaps = constraints.heaps.iter().filter(|(container, _)| container == name).map(|(_, heap)| heap);
        raised.set(key, Some(limit_after_kill(limit, before_cut, heaps)));
        if current.get(ResourceKey::RequestsMemory) == Some(limit) {
            raised.set(ResourceKey::RequestsMemory, raised.get(key));
        }
        let max = self.settings().unwrap_or_default().max.and_then(|max| max.values.get(name)?.get(key));
        let how = match self.resizable() {
            _ if max.is_some_and(|max| max <= limit) => "first raise its kapr.dev/max".into(),
            _ if !self.template.contains_key(name) => "change the settings of its injector".into(),
            Some(workload) => {
                let flags = format_set_flags(&[(name.to_owned(), raised)].into());
                command("plan", &workload.reference).with_flags(&flags).into()
            }
            None => self.set_with(name, &raised),
        };
        let condition = if usage.oom_limit.is_some() { "" } else { ", unless that was done since" };
        Some(hint![format!("container {name} was OOM-killed, so raise its limit{condition}: "), how])
    }

    fn not_resizable_delta(&self, containers: &[ContainerRecommendation]) -> RequestsDelta {
        let mut total = RequestsDelta::default();
        for container in containers {
            let Some(values) = container.not_resizable.as_ref().map(|other| other.values) else { continue };
            for (_, view) in self.instances(&container.name) {
                let delta = |key| {
                    values
                        .get(key)
                        .map_or(0, |new| new.cast_signed() - view.desired.get(key).unwrap_or(0).cast_signed())
                };
                let [millicores, bytes] = ResourceKey::REQUESTS.map(delta);
                total = total.plus(RequestsDelta { millicores, bytes });
            }
        }
        total
    }

    /// The validated values that a pod has and the template lacks. A weekly pull request must not lose them.
    fn unadopted(&self, record: &Record) -> ContainerResources {
        let Some(workload) = self.resizable() else { return ContainerResources::new() };
        if record.active().is_some() {
            return ContainerResources::new();
        }
        let validated = WorkloadFacts::of(workload, &self.pods, record).standing().values_with(None);
        let is_on_a_pod = |setting: &Setting| self.pods.iter().any(|pod| is_on_pod(pod, setting));
        let is_unadopted = |setting: &Setting| {
            self.template.contains_key(&setting.slot.container) && !self.template.gives(setting) && is_on_a_pod(setting)
        };
        validated.settings().filter(is_unadopted).collect()
    }

    /// Whether a pod was resized to values that new pods do not get.
    fn is_ahead_of_template(&self) -> bool {
        let mut resized = self.pods.iter().filter(|pod| pod.resized_by.is_some() && self.workload().is_some());
        resized.any(|pod| {
            let differs = |(name, values): (&String, &Resources)| {
                let values = values.with_implied_requests();
                pod.containers.get(name).is_some_and(|view| !values.changes_from(&view.desired).is_empty())
            };
            self.template.iter().any(differs)
        })
    }

    /// Admission checks the whole pod, so a value that predates a `LimitRange` blocks every resize.
    fn limit_range_violation(&self, target: &ContainerResources, ranges: &LimitRanges) -> Option<ResourceKey> {
        let after =
            |name: &str, view: &ContainerView| view.desired.overlaid(&target.get(name).copied().unwrap_or_default());
        self.pods.iter().filter(|_| !target.is_empty()).find_map(|pod| {
            let container =
                pod.containers.iter().find_map(|(name, view)| ranges.container.violation(&after(name, view)));
            container.or_else(|| ranges.pod.violation(&pod.effective_container_resources(after)))
        })
    }
}
