//! The check of a workload's pods before an adoption, and whether there is anything to adopt.

use std::time::Duration;

use jiff::Timestamp;

use super::AdoptableValues;
use super::options::AdoptOptions;
use super::preflight::hold_warnings;
use crate::core::analysis::caveat::Gap;
use crate::core::base::name_list::name_list;
use crate::core::model::pod::PodView;
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::operator_owner::overwrite_risk;
use crate::core::model::workload::{WorkloadKind, WorkloadView};
use crate::core::preflight::error::PreflightError;
use crate::core::preflight::hazards::{Hazard, describe_kept};
use crate::core::preflight::safety::{startup_note, unhealthy_refusal};
use crate::core::preflight::startup;
use crate::core::record::evidence::cuts::UnmeasuredCuts;
use crate::core::record::evidence::recheck;
use crate::core::record::journal::{KeptValue, Record, RunSummary};
use crate::core::record::run::pause::ResizeEffect;
use crate::core::record::standing::{Standing, WorkloadFacts};
use crate::core::record::startup::StartupMode;
use crate::core::rollout::final_check::Live;

/// The most pods that a warning names.
const MAX_NAMES: usize = 3;

#[derive(Debug)]
pub(crate) enum Warning {
    Sentence(String),
    /// The rest of a sentence that starts with the workload's name.
    Predicate(String),
}

/// A workload whose pods allow an adoption.
pub(crate) struct Adoptable {
    pub workload: WorkloadView,
    pub validated: AdoptableValues,
    /// The runs whose values it keeps, and the last run.
    pub runs: Vec<RunSummary>,
    /// The number of pods that were created since the run and must be resized before the adoption.
    pub new_pods: usize,
    /// How long that takes at least.
    pub new_pods_time: Duration,
    warnings: Vec<Warning>,
    /// What the requested startup check cannot cover.
    pub startup_gap: Option<Gap>,
    /// Those that the warnings name.
    pub hazards: Vec<Hazard>,
    /// Its undo leaves a higher value in the template.
    pub keeps_values: bool,
    pub(crate) unmeasured: UnmeasuredCuts,
}

impl Adoptable {
    /// Refuses unhealthy pods and pods that lack the values, and collects the warnings.
    pub(crate) fn check(
        workload: WorkloadView,
        record: &Record,
        standing: &Standing,
        pods: &[PodView],
        options: AdoptOptions,
        server_minor: u32,
        now: Timestamp,
    ) -> Result<Self, PreflightError> {
        let owned = pods.iter().filter(|pod| workload.has_replica(pod));
        let validated = AdoptableValues::of(record, standing, &workload, owned.clone())?;
        let last = record.run.as_ref().map(|run| run.started.run);
        let mut runs = record.all_runs();
        runs.retain(|run| Some(run.started.run) == last || standing.validated.contains_key(&run.started.run));
        let (reference, target) = (&workload.reference, &validated.values);
        let unhealthy = Live::of(&WorkloadFacts::of(&workload, pods, record), now).unhealthy_at(target);
        if let Some(refusal) = unhealthy_refusal(reference, record, &unhealthy)
            && !options.allow_unhealthy
            && !validated.finishes_undo
        {
            return Err(refusal);
        }
        // Leave unhealthy pods out of the plan: they have the values, but it would report them as ineligible.
        let healthy = owned.filter(|pod| unhealthy.iter().all(|entry| entry.pod != pod.name));
        let healthy = healthy.filter(|pod| pod.is_ready() || !options.allow_unhealthy || !validated.is_on(pod));
        let is_deploy = options.hold_timeout.is_some() && !workload.template.gives_all(target);
        let (replaced, kept) = healthy.partition::<Vec<_>, _>(|pod| {
            is_deploy && is_left_to_controller(reference.kind, pod, validated.is_on(pod))
        });
        let effect = ResizeEffect::of_all(kept.iter().map(|pod| ResizeEffect::on(pod, target)));
        let new_pods = validated.count_pods_to_resize(record, &workload, kept.into_iter(), server_minor)?;
        let run = validated.new_run.as_deref().or(record.run.as_ref().map(|run| &run.started));
        let new_pods_time = run.map_or(Duration::ZERO, |run| run.policy.min_duration_for_new_pods(new_pods, effect));

        let startup_warning = startup::warning(options.verify_startup, &workload, target, pods).and_then(|warning| {
            if options.verify_startup.is_some() {
                Some(warning)
            } else {
                startup_note(record, &validated.revision, warning)
            }
        });
        let mut warnings = standing
            .notes()
            .chain(validated.note.clone())
            .chain(startup_warning.as_ref().map(ToString::to_string))
            .chain(replacement_warning(&replaced))
            .chain(recheck::describe(&unhealthy))
            .chain(record.throttling_warning(target))
            .map(Warning::Sentence)
            .collect::<Vec<_>>();
        let waits_for_external_apply = options.hold_timeout.is_some();
        if waits_for_external_apply {
            warnings.extend(hold_warnings(&workload, target, pods).into_iter().map(Warning::Sentence));
        }
        warnings.extend(overwrite_risk(&workload).map(Warning::Predicate));
        let of_runs =
            standing.validated.values().flat_map(ContainerResources::settings).filter(|value| target.has(value));
        let unmeasured = UnmeasuredCuts::of(&of_runs.collect(), &workload.template, &record.all_runs());
        Ok(Self {
            unmeasured,
            workload,
            validated,
            runs,
            new_pods,
            new_pods_time,
            warnings,
            startup_gap: None,
            hazards: Vec::new(),
            keeps_values: false,
        })
    }

    pub(crate) fn add_hazards(&mut self, hazards: Vec<Hazard>, warnings: Vec<String>, kept: &[KeptValue]) {
        self.hazards = hazards;
        self.keeps_values = !kept.is_empty();
        self.add_warnings(warnings.into_iter().chain(describe_kept(kept)));
    }

    pub(crate) fn add_warnings(&mut self, sentences: impl IntoIterator<Item = String>) {
        self.warnings.extend(sentences.into_iter().map(Warning::Sentence));
    }

    /// Each starts with `label`, which names the workload.
    pub(crate) fn warnings(&self) -> &[Warning] {
        &self.warnings
    }

    /// Whether the template has the values, and no pod has to be resized first.
    pub(crate) fn is_in_template(&self) -> bool {
        self.workload.new_pods_have(&self.validated.values) && self.new_pods == 0
    }

    /// Whether there is nothing to write, record or verify.
    pub(crate) fn is_already_adopted(&self, verify_startup: Option<StartupMode>) -> bool {
        // After a rollback (`new_run`), restored values that the template already has need no entry either.
        let needs_no_entry = self.validated.ended_as_persisted || self.validated.new_run.is_some();
        self.is_in_template() && needs_no_entry && verify_startup.is_none()
    }
}

/// A DaemonSet's controller can replace one pod and keep the others, so an adoption does not wait for a pod that cannot
/// be resized yet.
pub(super) fn is_left_to_controller(kind: WorkloadKind, pod: &PodView, has_values: bool) -> bool {
    kind == WorkloadKind::DaemonSet && !pod.is_ready() && !has_values
}

fn replacement_warning(pods: &[&PodView]) -> Option<String> {
    let names = name_list(pods.iter().map(|pod| &*pod.name), MAX_NAMES);
    (!pods.is_empty()).then(|| format!("the pods that are not ready and lack the values are not kept: {names}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::record::journal::{Append, CompactedHistory, Entry, RunStarted, SCHEMA};
    use crate::core::record::run::outcome::RunOutcome;
    use crate::core::testing::{containers, pod, run_started, workload};

    /// A pod of the adopted template has the injector's values for the sidecar, and needs no resize.
    #[test]
    fn an_injected_sidecar_is_left_out() {
        let target = containers(&[("app", "requests.cpu=50m"), ("mesh", "requests.cpu=20m")]);
        let started = Entry::RunStarted(Box::new(RunStarted { target, ..run_started() }));
        let ended = Entry::Ended { ending: RunOutcome::Persisted, not_restored: Vec::new(), preempted: Vec::new() };
        let (at, web) = (Timestamp::UNIX_EPOCH, workload("requests.cpu=50m"));
        let append = Append { schema: SCHEMA, at, by: "ana@laptop".into(), entries: vec![started, ended] };
        let record = Record::replay(CompactedHistory::default(), [append]).unwrap();
        let web = WorkloadView { pod_owners: ["owner".to_owned()].into(), ..web };
        let pods = [PodView {
            owner_uid: Some("owner".into()),
            ..pod(&[("app", "requests.cpu=50m"), ("mesh", "requests.cpu=100m")])
        }];
        let standing = WorkloadFacts::of(&web, &pods, &record).into_standing();
        let adoptable = Adoptable::check(web, &record, &standing, &pods, AdoptOptions::default(), 37, at).unwrap();
        assert_eq!(adoptable.validated.values, containers(&[("app", "requests.cpu=50m")]));
        assert!(
            matches!(&adoptable.warnings[0], Warning::Sentence(text) | Warning::Predicate(text) if text.contains("sidecars: mesh")),
            "{:?}",
            adoptable.warnings
        );
        assert!(adoptable.is_already_adopted(None));
    }
}
