//! Preflight notes about persistence: values from an earlier run that admission policies keep, and drift from Git or a
//! Helm chart.

use super::Persist;
use crate::core::model::resources::{ContainerResources, format_values, template_differences};
use crate::core::model::suggestion::{Hint, command, hint};
use crate::core::model::workload::WorkloadView;
use crate::core::record::journal::{Persistence, Record};

/// Notes on what new pods get if an earlier run's values are persisted, and on drift if a deployment tool manages the
/// workload.
pub(crate) fn notes(
    record: &Record,
    workload: &WorkloadView,
    target: &ContainerResources,
    persist: Persist,
) -> Vec<Hint> {
    let note =
        record.compacted.persistence.as_ref().map(|persistence| new_pods_note(persistence, workload, target, persist));
    note.into_iter().map(Hint::from).chain(drift_warning(workload, persist)).collect()
}

fn new_pods_note(
    persistence: &Persistence,
    workload: &WorkloadView,
    target: &ContainerResources,
    persist: Persist,
) -> String {
    let Persistence { run, revision, .. } = persistence;
    let from_template = template_differences(target, &workload.template);
    let values = if from_template.is_empty() { "the values".to_owned() } else { format_values(&from_template) };
    let how_long = if persist.is_none() {
        "even after this run (use --persist to keep this run's values)"
    } else {
        "until this run's values are persisted"
    };
    let (state, on_rollback) = if persistence.is_pending() {
        ("is still pending, so this run removes its policy", ". A rollback restores the policy")
    } else {
        ("is persisted in the template", "")
    };
    format!("revision {revision} of run {run} {state}. New pods get {values} from the template {how_long}{on_rollback}")
}

/// Warns that a policy makes the template drift from the deployment tool's source.
fn drift_warning(workload: &WorkloadView, persist: Persist) -> Option<Hint> {
    let managed_by =
        workload.managed_by.filter(|_| matches!(persist, Persist::AdmissionOnNextPodTemplateChange | Persist::Pods))?;
    if workload.owner().is_some() {
        return None;
    }
    let (reference, source) = (&workload.reference, managed_by.source());
    Some(hint![
        format!(
            "{reference} is managed by {managed_by}: with this --persist, its template permanently drifts from {source}. \
             Instead, `"
        ),
        command("commit", reference),
        format!("` writes the validated values to {source}, and `"),
        command("adopt", reference),
        " -- COMMAND` deploys them without a restart"
    ])
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use rstest::rstest;

    use super::*;
    use crate::core::model::workload::managed_by::ManagedBy;
    use crate::core::testing::{containers, run_started, workload};

    const ON_NEXT_CHANGE: Persist = Persist::AdmissionOnNextPodTemplateChange;

    #[rstest]
    #[case::waiting(
        false,
        Persist::None,
        "revision aaaaaaaaaa of run 1 is still pending, so this run removes its policy. New pods get app: \
         requests.cpu 100m from the template even after this run (use --persist to keep this run's values). A rollback restores the policy"
    )]
    #[case::in_the_template(
        true,
        ON_NEXT_CHANGE,
        "revision aaaaaaaaaa of run 1 is persisted in the template. New pods get app: requests.cpu 100m from the template until this run's values are persisted"
    )]
    fn the_note_says_what_new_pods_get(#[case] is_in_template: bool, #[case] persist: Persist, #[case] want: &str) {
        let at = Timestamp::UNIX_EPOCH;
        let persisted = is_in_template.then_some(at);
        let revision = run_started().revision;
        let persistence = Persistence { run: 1, revision, mode: ON_NEXT_CHANGE, since: at, persisted };
        let mut record = Record::default();
        let target = containers(&[("app", "requests.cpu=250m")]);
        let reported = |record: &Record| notes(record, &workload("requests.cpu=100m"), &target, persist);
        assert_eq!(reported(&record), [""; 0]);
        record.compacted.persistence = Some(persistence);
        assert_eq!(reported(&record), [want]);
    }

    #[test]
    fn a_managed_template_gets_a_drift_warning() {
        let mut web = workload("requests.cpu=100m");
        web.managed_by = Some(ManagedBy::ArgoCd);
        let reported = |persist| notes(&Record::default(), &web, &ContainerResources::new(), persist);
        assert_eq!(reported(Persist::None), [""; 0]);
        assert_eq!(
            reported(Persist::Pods),
            [
                "deployment/api is managed by Argo CD: with this --persist, its template permanently drifts from git. Instead, \
              `kubectl kapr commit deployment/api -n shop` writes the validated values to git, and `kubectl kapr adopt \
              deployment/api -n shop -- COMMAND` deploys them without a restart"
            ]
        );
    }
}
