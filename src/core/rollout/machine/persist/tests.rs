//! The persistence phase: requested once, and ended by the result.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;

use super::*;
use crate::core::base::exit::Exit;
use crate::core::base::level::Level;
use crate::core::model::pod::PodUid;
use crate::core::model::workload::{WorkloadKind, WorkloadRef, WorkloadView};
use crate::core::record::journal::{Append, CompactedHistory, Generations, Record, RunStarted, SCHEMA, SelectedPod};
use crate::core::record::persist::Persist;
use crate::core::record::run::outcome::{Conclusion, StopReason};
use crate::core::record::run::pause::ResizeEffect;
use crate::core::record::run::policy::Policy;
use crate::core::rollout::effect::Effect;
use crate::core::rollout::machine::{ReconcileOutput, reconcile};
use crate::core::rollout::observation::ObservedWorkload;
use crate::core::testing::{containers, pod, run_started, workload};

const SERVER_MINOR: u32 = 37;

fn web() -> WorkloadRef {
    WorkloadRef { kind: WorkloadKind::Deployment, namespace: "shop".into(), name: "web".into() }
}

/// A run whose last step has passed.
fn validated_run(persist: Persist) -> Rollout {
    let started = RunStarted {
        target: containers(&[("app", "requests.cpu=25m")]),
        policy: Policy { steps: "100%".parse().unwrap(), persist, ..Policy::default() },
        ..run_started()
    };
    let selected = SelectedPod {
        uid: PodUid::new("pod-uid-0"),
        name: "web-0".into(),
        baseline: 0,
        restarts: BTreeMap::new(),
        is_late: false,
        was_unwell: false,
        crash_looping: [].into(),
        effect: ResizeEffect::MayHarm,
    };
    let baselines = vec![containers(&[("app", "requests.cpu=20m,requests.memory=64Mi")])];
    let entries = vec![
        Entry::RunStarted(Box::new(started)),
        Entry::PodsSelected { step: 0, wanted: 1, baselines, pods: vec![selected] },
        Entry::AtTarget { has_unwell_pods: false, step: 0, pods: 1, generations: Generations::default() },
        Entry::Passed { step: 0, throttling: None },
    ];
    let append = Append { schema: SCHEMA, at: Timestamp::UNIX_EPOCH, by: "ana@laptop".into(), entries };
    Rollout::new(web(), Record::replay(CompactedHistory::default(), [append]).unwrap().run.unwrap(), SERVER_MINOR)
}

fn reconcile_once(
    rollout: Rollout,
    persist_outcome: Option<PersistOutcome>,
    stop: Option<StopReason>,
) -> ReconcileOutput {
    let pod = pod(&[("app", "requests.cpu=25m,requests.memory=64Mi")]);
    let pods = BTreeMap::from([(pod.uid.clone(), pod)]);
    let workload = WorkloadView { reference: web(), ..workload("requests.cpu=20m") };
    let workload = ObservedWorkload::Present(Box::new(workload));
    let observation =
        Observation { persist_outcome, stop, ..Observation::new(Timestamp::UNIX_EPOCH, &pods, &workload) };
    reconcile(rollout, &observation)
}

/// The names of the entries that the reconcile records.
fn written(output: &ReconcileOutput) -> Vec<&'static str> {
    let entries = output.effects.iter().filter_map(|effect| match effect {
        Effect::Record(entries) => Some(entries),
        Effect::Resize(_)
        | Effect::ReadBudgets
        | Effect::ReadHazards(_)
        | Effect::ReadCpu(_)
        | Effect::Evict(_)
        | Effect::QueryMetrics(_)
        | Effect::Persist(_)
        | Effect::Adopt(_)
        | Effect::StopAwaitingDeploy
        | Effect::Startup(_) => None,
    });
    entries.flatten().map(Entry::name).collect()
}

#[test]
fn without_persist_the_run_ends() {
    let output = reconcile_once(validated_run(Persist::None), None, None);
    assert_eq!(
        (written(&output), output.end.map(|end| end.conclusion)),
        (vec!["ended"], Some(Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence)))
    );
}

#[test]
fn persistence_is_recorded_first_and_requested_once() {
    let first = reconcile_once(validated_run(Persist::Pods), None, None);
    assert_eq!((written(&first), &first.end), (vec!["persisting"], &None));
    let [Effect::Record(_), Effect::Persist(request)] = first.effects.as_slice() else { panic!("{:?}", first.effects) };
    assert_eq!(
        (request.revision.as_str(), request.by.as_str(), request.mode),
        ("aaaaaaaaaa", "ana@laptop", Persist::Pods)
    );
    assert_eq!(request.validated, containers(&[("app", "requests.cpu=25m,requests.memory=64Mi")]));
    assert_eq!(request.owners, BTreeSet::from(["rs-uid".to_owned()]));
    let second = reconcile_once(first.rollout, None, None);
    assert_eq!(second.effects, []);
    let last = reconcile_once(second.rollout, Some(PersistOutcome::Pending), None);
    assert_eq!(
        (written(&last), last.end.map(|end| end.conclusion)),
        (vec!["ended"], Some(Conclusion::Ended(RunOutcome::ValidatedAwaitingPersistence)))
    );
}

#[test]
fn a_persistence_failure_leaves_the_run_validated() {
    let requested = reconcile_once(validated_run(Persist::AdmissionOnNextPodTemplateChange), None, None);
    let failed = PersistOutcome::Failed { message: "no".into(), policy_may_remain: false };
    let output = reconcile_once(requested.rollout, Some(failed), None);
    assert_eq!(written(&output), ["ended", "persistenceCleared"]);
    let result = output.end.as_ref().unwrap();
    assert_eq!(
        (result.exit_code(), &result.conclusion),
        (Exit::PartiallyDone.code(), &Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence))
    );
    assert!(
        matches!(&output.events[0], Event::Notice { level: Level::Warning, message } if message.to_data().ends_with(": no"))
    );
}

#[test]
fn an_interrupted_request_is_repeated_on_resume() {
    let requested = reconcile_once(validated_run(Persist::Pods), None, None);
    let stopped = reconcile_once(requested.rollout, None, Some(StopReason::Interrupted { signal: 2 }));
    assert_eq!(written(&stopped), ["stopped"]);
    let resumed = reconcile_once(Rollout::new(web(), stopped.rollout.run, SERVER_MINOR), None, None);
    assert!(matches!(resumed.effects.as_slice(), [Effect::Persist(_)]), "{:?}", resumed.effects);
}
