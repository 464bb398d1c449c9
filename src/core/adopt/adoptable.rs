//! The check of a workload's pods before an adoption, and whether there is anything to adopt.

use std::collections::BTreeSet;

use jiff::Timestamp;

use super::options::AdoptOptions;
use super::preflight::{AdoptableValues, count_pods_to_resize, hold_warnings, is_created_since};
use crate::core::evidence::preflight::{startup_note, unhealthy_refusal};
use crate::core::evidence::recheck;
use crate::core::evidence::scope::Gap;
use crate::core::journal::Record;
use crate::core::model::operator_owner::unknown_owner_warning;
use crate::core::model::pod::PodView;
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::WorkloadView;
use crate::core::preflight::error::PreflightError;
use crate::core::preflight::plan::plan;
use crate::core::run::policy::Policy;
use crate::core::startup::{StartupMode, preflight as startup};

/// A workload whose pods allow an adoption.
pub struct Adoptable {
    pub workload: WorkloadView,
    /// The values according to the record.
    pub validated: AdoptableValues,
    /// The part of them that the template gets.
    pub values: ContainerResources,
    /// The number of pods that were created since the run and must be resized before the adoption.
    pub new_pods: usize,
    pub warnings: Vec<String>,
    /// What the requested startup check cannot cover.
    pub startup_gap: Option<Gap>,
}

impl Adoptable {
    /// Refuses unhealthy pods and pods that lack the values, and collects the warnings.
    pub(crate) fn check(
        workload: WorkloadView,
        record: &Record,
        validated: AdoptableValues,
        pods: &[PodView],
        options: AdoptOptions,
        server_minor: u32,
        now: Timestamp,
    ) -> Result<Self, PreflightError> {
        let owned = pods.iter().filter(|pod| workload.owns(pod) && !pod.terminating);
        let (kept, sidecar_note) =
            validated.for_template(record, &workload, owned.clone()).map_err(PreflightError::Values)?;
        let (reference, target) = (&workload.reference, &kept.target);
        let unhealthy = recheck::unhealthy_pods(&record.summaries(now), target, owned.clone(), now);
        if let Some(refusal) = unhealthy_refusal(reference, record, &unhealthy).filter(|_| !options.allow_unhealthy) {
            return Err(refusal);
        }
        // Leave unhealthy pods out of the plan: they have the values, but it would report them as ineligible.
        let healthy = owned.filter(|pod| unhealthy.iter().all(|entry| entry.pod != pod.name));
        let plan = plan(&workload, healthy.clone(), target, &Policy::default(), server_minor);
        let created_since_run = healthy.filter(|pod| is_created_since(record, pod));
        let new_uids = created_since_run.map(|pod| &pod.uid).collect::<BTreeSet<_>>();
        let new_pods = count_pods_to_resize(&plan, reference, &kept, |uid| new_uids.contains(uid))?;
        let startup_warning = startup::warning(options.verify_startup, &workload, target, pods).and_then(|warning| {
            if options.verify_startup.is_some() {
                Some(warning)
            } else {
                startup_note(record, &validated.revision, warning)
            }
        });
        let mut warnings =
            sidecar_note.into_iter().chain(startup_warning).chain(recheck::describe(&unhealthy)).collect::<Vec<_>>();
        let waits_for_external_apply = options.manifest_deadline.is_some();
        if waits_for_external_apply {
            warnings.extend(hold_warnings(&workload, &kept.target_with_earlier_values, pods));
        }
        warnings.extend(unknown_owner_warning(&workload));
        Ok(Self { workload, validated, values: kept.target, new_pods, warnings, startup_gap: None })
    }

    /// Whether the template has the values, and no pod has to be resized first.
    pub(crate) fn is_in_template(&self) -> bool {
        self.workload.new_pods_have(&self.values) && self.new_pods == 0
    }

    /// Whether there is nothing to write, record or verify.
    pub(crate) fn is_already_adopted(&self, verify_startup: Option<StartupMode>) -> bool {
        // After a rollback (`new_run`), restored values that the template already has need no entry either.
        let needs_no_entry = self.validated.ended_as_persisted || self.validated.new_run.is_some();
        self.is_in_template() && needs_no_entry && verify_startup.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::adopt::preflight::adoptable_values;
    use crate::core::journal::{Append, CompactedHistory, Entry, RunStarted, SCHEMA};
    use crate::core::run::outcome::RunOutcome;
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
        let validated = adoptable_values(&record, &web.reference).unwrap();
        let pods = [pod(&[("app", "requests.cpu=50m"), ("mesh", "requests.cpu=100m")])];
        let adoptable = Adoptable::check(web, &record, validated, &pods, AdoptOptions::default(), 37, at).unwrap();
        assert_eq!(adoptable.values, containers(&[("app", "requests.cpu=50m")]));
        assert!(adoptable.warnings[0].contains("sidecars: mesh"), "{:?}", adoptable.warnings);
        assert!(adoptable.is_already_adopted(None));
    }
}
