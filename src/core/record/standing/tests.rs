//! Records of one pod, whose container `app` starts with 100m and a limit of 128Mi, and `proxy` with 100m.

use jiff::Timestamp;
use rstest::rstest;

use super::ledger::Validated;
use super::*;
use crate::core::model::pod::PodUid;
use crate::core::model::recommendation::revision::Revision;
use crate::core::model::resources::{ResourceKey, Slot};
use crate::core::record::journal::{Append, CompactedHistory, Entry, RunStarted, SCHEMA, SelectedPod};
use crate::core::record::run::cause::Cause;
use crate::core::record::run::pause::ResizeEffect;
use crate::core::record::run::policy::Policy;
use crate::core::testing::{self, parse_resources, run_started};

/// `cpu=50m mem=96Mi proxy=20m`, over `base`.
fn values(base: &str, text: &str) -> ContainerResources {
    let mut values = ContainerResources::new();
    for (slot, amount) in base.split_whitespace().chain(text.split_whitespace()).filter_map(|word| word.split_once('='))
    {
        let (name, key) = match slot {
            "cpu" => ("app", "requests.cpu"),
            "mem" => ("app", "limits.memory"),
            _ => (slot, "requests.cpu"),
        };
        let known = values.entry(name.to_owned()).or_default();
        *known = known.overlaid(&parse_resources(&format!("{key}={amount}")));
    }
    values
}

fn whole(text: &str) -> ContainerResources {
    values("cpu=100m mem=128Mi proxy=100m", text)
}

/// Each run is `ENDING TARGET / BASELINE / TEMPLATE`. A template of `-` was not recorded.
fn record(runs: &[&str]) -> Record {
    let entries = runs.iter().zip(1..).flat_map(|(run, number)| {
        let (ending, rest) = run.split_once(' ').unwrap();
        let mut parts = rest.split('/').map(str::trim).chain(["", ""]);
        let [target, baseline, template] = [(); 3].map(|()| parts.next().unwrap());
        let target = values("", target);
        let own = |text| {
            whole(text).into_iter().filter(|(name, _)| target.contains_key(name)).collect::<ContainerResources>()
        };
        let (template, baselines) = (if template == "-" { [].into() } else { own(template) }, vec![own(baseline)]);
        let revision = Revision::try_from(number.to_string().repeat(64)).unwrap();
        let policy = Policy { steps: "100%".parse().unwrap(), ..Policy::default() };
        let started = RunStarted { run: number, target, template, revision, policy, ..run_started() };
        let pod = SelectedPod {
            uid: PodUid::new("u"),
            name: "web-0".into(),
            baseline: 0,
            restarts: [].into(),
            is_late: false,
            was_unwell: false,
            crash_looping: [].into(),
            effect: ResizeEffect::MayHarm,
        };
        let selected = Entry::PodsSelected { step: 0, wanted: 1, baselines, pods: vec![pod] };
        [vec![Entry::RunStarted(Box::new(started)), selected], ending_entries(ending)].concat()
    });
    let append =
        Append { schema: SCHEMA, at: Timestamp::UNIX_EPOCH, by: "ana@laptop".into(), entries: entries.collect() };
    Record::replay(CompactedHistory::default(), [append]).unwrap()
}

fn ending_entries(ending: &str) -> Vec<Entry> {
    let end = |ending| Entry::Ended { ending, not_restored: Vec::new(), preempted: Vec::new() };
    let (passed, cause) = (Entry::Passed { step: 0, throttling: None }, Cause::Requested { by: "ana@laptop".into() });
    let start = |is_abort| Entry::RollbackStarted { cause: cause.clone(), is_abort };
    let (abort, undone) =
        (end(RunOutcome::Aborted { by: "ana@laptop".into() }), end(RunOutcome::RolledBack { cause: cause.clone() }));
    let adopt = Entry::Adopt { until: None, allow_unhealthy: false };
    match ending {
        "validated" => vec![passed, end(RunOutcome::ValidatedWithoutPersistence)],
        "persisted" => vec![passed, end(RunOutcome::Persisted)],
        "undone" => vec![passed, undone],
        "failed" => vec![undone],
        "aborted" => vec![abort],
        "adoption-aborted" => vec![passed, adopt, start(true), abort],
        "rollback-aborted" => vec![passed, adopt, start(false), start(true), abort],
        "denied" => {
            let revision = Revision::try_from("1".repeat(64)).unwrap();
            vec![undone, Entry::Denied { revision, cause }]
        }
        _ => Vec::new(),
    }
}

fn standing(record: &Record, template: &str, on_pod: &str) -> Standing {
    let workload =
        WorkloadView { template: whole(template), pod_owners: ["owner".to_owned()].into(), ..testing::workload("") };
    let on_pod = whole(on_pod).into_iter().map(|(name, values)| (name, values.to_string())).collect::<Vec<_>>();
    let pod = testing::pod(&on_pod.iter().map(|(name, values)| (name.as_str(), values.as_str())).collect::<Vec<_>>());
    WorkloadFacts::of(&workload, &[PodView { owner_uid: Some("owner".into()), ..pod }], record).into_standing()
}

#[rstest]
#[case::not_deployed_yet(&["validated cpu=50m"], "", "cpu=50m", "cpu=50m", Todo::Keep)]
#[case::delivered(&["validated cpu=50m"], "cpu=50m", "cpu=50m", "cpu=50m", Todo::Nothing)]
#[case::pods_replaced(&["validated cpu=50m"], "", "", "cpu=50m", Todo::Keep)]
#[case::pods_were_mutated(&["validated cpu=50m / cpu=80m"], "", "cpu=50m", "cpu=50m", Todo::Keep)]
#[case::release_during_the_run(&["validated cpu=50m / cpu=300m"], "cpu=300m", "cpu=50m", "cpu=50m", Todo::Keep)]
#[case::older_record(&["validated cpu=70m // -", "validated cpu=50m / cpu=70m / -"], "", "cpu=50m", "cpu=50m", Todo::Keep)]
#[case::keys_add_up(&["validated cpu=50m", "validated mem=96Mi / cpu=50m"], "", "cpu=50m mem=96Mi", "cpu=50m mem=96Mi", Todo::Keep)]
#[case::containers_add_up(&["validated mem=512Mi", "validated proxy=20m"], "", "mem=512Mi proxy=20m", "mem=512Mi proxy=20m", Todo::Keep)]
#[case::key_lost_before_the_next_run(&["validated cpu=50m", "validated mem=96Mi"], "", "mem=96Mi", "mem=96Mi", Todo::Keep)]
#[case::container_lost_before_the_next_run(&["validated cpu=50m", "validated proxy=20m"], "", "proxy=20m", "proxy=20m", Todo::Keep)]
#[case::earlier_key_overtaken(&["validated mem=96Mi", "validated cpu=50m / mem=96Mi"], "mem=1Gi", "cpu=50m mem=96Mi", "cpu=50m", Todo::Keep)]
#[case::earlier_key_reverted(&["persisted mem=96Mi", "validated cpu=50m / mem=96Mi / mem=96Mi"], "", "", "cpu=50m", Todo::Keep)]
#[case::one_container_overtaken(&["validated cpu=50m proxy=20m"], "cpu=300m", "cpu=300m", "proxy=20m", Todo::Accept(values("", "cpu=300m")))]
#[case::aborted_values_validated_later(&["aborted cpu=50m", "validated mem=96Mi / cpu=50m"], "", "cpu=50m mem=96Mi", "cpu=50m mem=96Mi", Todo::Keep)]
#[case::adoption_aborted(&["adoption-aborted cpu=50m"], "", "cpu=50m", "cpu=50m", Todo::Keep)]
#[case::earlier_run_outlasts_a_failure(&["validated cpu=50m", "failed cpu=40m / cpu=50m"], "", "cpu=50m", "cpu=50m", Todo::Keep)]
#[case::rollback_under_gitops(&["undone cpu=50m"], "cpu=50m", "", "cpu=100m", Todo::Restore)]
#[case::rollback_to_an_earlier_run(&["persisted cpu=50m", "undone cpu=40m / cpu=50m / cpu=50m"], "cpu=40m", "cpu=50m", "cpu=50m", Todo::Restore)]
#[case::rollback_to_lost_values(&["validated cpu=50m", "undone cpu=40m"], "cpu=40m", "", "cpu=100m", Todo::Restore)]
#[case::rollback_to_aborted_values(&["aborted cpu=50m", "undone cpu=40m / cpu=50m"], "cpu=40m", "cpu=50m", "cpu=100m", Todo::Restore)]
#[case::rollback_and_release(&["undone cpu=50m mem=96Mi"], "cpu=300m mem=96Mi", "cpu=300m", "mem=128Mi", Todo::Restore)]
#[case::rollback_after_a_hotfix(&["undone cpu=50m mem=96Mi"], "cpu=50m", "", "cpu=100m", Todo::Restore)]
#[case::lost_value_stays_lost(&["validated mem=96Mi", "undone cpu=50m"], "cpu=50m", "", "cpu=100m", Todo::Restore)]
#[case::rollback_outlasts_a_run(&["undone cpu=50m", "validated proxy=20m"], "cpu=50m", "proxy=20m", "cpu=100m proxy=20m", Todo::Restore)]
#[case::rejected_value_released_later(&["undone cpu=300m", "undone cpu=200m / cpu=300m / cpu=300m"], "cpu=200m", "cpu=300m", "cpu=300m", Todo::Restore)]
#[case::run_after_a_rollback(&["undone cpu=50m", "validated cpu=70m"], "", "cpu=70m", "cpu=70m", Todo::Keep)]
#[case::release_accepted(&["persisted cpu=50m", "validated cpu=300m / cpu=300m / cpu=300m"], "cpu=300m", "cpu=300m", "cpu=300m", Todo::Nothing)]
fn these_values_stand(
    #[case] runs: &[&str],
    #[case] template: &str,
    #[case] on_pod: &str,
    #[case] expected: &str,
    #[case] todo: Todo,
) {
    let standing = standing(&record(runs), template, on_pod);
    assert_eq!((standing.values(), standing.todo), (values("", expected), todo));
}

#[rstest]
#[case::aborted(&["aborted cpu=50m"], "", "run 1 did not validate its values", "")]
#[case::rollback_aborted(&["rollback-aborted cpu=50m"], "", "run 1 did not validate its values", "")]
#[case::unfinished(&["active cpu=50m"], "", "run 1 has not finished", "")]
#[case::rolled_back(&["undone cpu=50m"], "", "run 1 was rolled back", "")]
#[case::adoption_rolled_back(&["validated cpu=50m", "undone cpu=50m / cpu=50m"], "", "run 2 was rolled back", "")]
#[case::partly_kept_on_purpose(&["failed cpu=50m mem=96Mi"], "cpu=50m", "run 1 was rolled back", "")]
#[case::denied(&["validated cpu=50m", "denied cpu=50m / cpu=50m"], "", "run 2 denied its values", "")]
#[case::reverted(&["persisted cpu=50m"], "", "was reverted", "cpu=100m")]
#[case::release(&["validated cpu=50m"], "cpu=300m", "now sets app: requests.cpu 300m", "cpu=300m")]
#[case::release_in_an_older_record(&["persisted cpu=50m // -"], "cpu=300m", "has changed since run 1", "cpu=300m")]
#[case::release_before_a_failure(&["validated cpu=50m", "failed cpu=60m / cpu=300m / cpu=300m"], "cpu=300m", "since run 1", "cpu=300m")]
fn none_stand(#[case] runs: &[&str], #[case] template: &str, #[case] reason: &str, #[case] to_accept: &str) {
    let standing = standing(&record(runs), template, template);
    let todo = if to_accept.is_empty() { Todo::Nothing } else { Todo::Accept(values("", to_accept)) };
    assert_eq!((standing.values(), &standing.todo), (ContainerResources::new(), &todo));
    assert!(standing.last_lapse().unwrap().to_string().contains(reason), "{:?}", standing.lapsed);
}

#[test]
fn only_the_reverted_values_of_the_last_run_are_revived() {
    let revived = |runs: &[&str]| standing(&record(runs), "", "").revived(&record(runs)).values();
    assert_eq!(revived(&["persisted cpu=50m"]), values("", "cpu=50m"));
    assert_eq!(revived(&["persisted cpu=50m", "failed cpu=60m"]), ContainerResources::new());
}

#[rstest]
#[case::overtaken(&["validated cpu=50m proxy=20m"], "cpu=300m", "", false)]
#[case::overtaken_in_another_run(&["validated cpu=50m", "validated proxy=20m"], "cpu=300m", "", false)]
#[case::beside_other_values(&["validated cpu=50m proxy=20m"], "", "cpu=50m proxy=20m", true)]
#[case::alone(&["validated proxy=20m"], "", "proxy=20m", false)]
fn an_injected_container_does_not_hide_a_lapse(
    #[case] runs: &[&str],
    #[case] release: &str,
    #[case] expected: &str,
    #[case] has_values_for_template: bool,
) {
    let template = values("cpu=100m mem=128Mi", release);
    let pod = testing::pod(&[("app", "requests.cpu=50m"), ("proxy", "requests.cpu=20m")]);
    let facts = Facts {
        runs: &record(runs).all_runs(),
        unfinished: None,
        history: &CompactedHistory::default(),
        revisions: &[],
        template: &template,
        pods: &[&pod],
    };
    let standing = Standing::of_facts(&facts).for_template(&template);
    assert_eq!(standing.values(), values("", expected));
    assert_eq!(standing.has_values_for(&template), has_values_for_template);
}

#[test]
fn a_manifest_raises_only_where_no_run_has_seen_its_higher_values() {
    let record = record(&["persisted cpu=50m", "validated cpu=40m / cpu=50m / cpu=50m"]);
    let raises = |manifest| unseen_raises(&record, &values("", manifest), &values("", "cpu=40m mem=512Mi"));
    assert_eq!(raises("cpu=100m mem=1Gi"), values("", "mem=1Gi"));
    assert_eq!(raises("cpu=30m mem=256Mi"), ContainerResources::new());
}

#[rstest]
#[case::rolled_back(2, 50, Some("cpu=50m"))]
#[case::replaced(3, 60, None)]
#[case::validated_later(4, 40, None)]
fn a_rejection_lasts_until_a_later_run_validates_the_slot(
    #[case] run_count: usize,
    #[case] millicores: u64,
    #[case] restored: Option<&str>,
) {
    let runs =
        ["validated cpu=50m", "undone cpu=40m / cpu=50m", "validated cpu=60m / cpu=50m", "validated cpu=40m / cpu=60m"];
    let ledger = Ledger::of(&record(&runs[..run_count]).all_runs(), None);
    let amounts = ledger.validated.values().map(|validated| validated.amount).collect::<Vec<_>>();
    assert_eq!(amounts, [millicores]);
    let expected = restored.map(|text| Restored { run: 2, values: values("", text) });
    assert_eq!(ledger.restored(Rejected::InTemplate(&whole("cpu=40m"))), expected);
}

#[test]
fn a_pod_that_was_added_between_two_runs_costs_no_value() {
    let mut runs = record(&["validated cpu=50m", "validated mem=96Mi / cpu=50m"]).all_runs();
    runs[1].baselines.insert(0, (whole(""), 2));
    let slot = Slot { container: "app".to_owned(), key: ResourceKey::RequestsCpu };
    assert_eq!(Ledger::of(&runs, None).validated[&slot], Validated { amount: 50, run: 1 });
}

#[rstest]
#[case::no_run(&[], "cpu=50m", ProposalVerdict::Open)]
#[case::in_the_template(&[], "cpu=100m", ProposalVerdict::Accepted)]
#[case::validated(&["validated cpu=50m"], "cpu=50m", ProposalVerdict::Accepted)]
#[case::partly_validated(&["validated cpu=50m"], "cpu=50m mem=96Mi", ProposalVerdict::Open)]
#[case::aborted(&["aborted cpu=50m"], "cpu=50m", ProposalVerdict::Open)]
#[case::rolled_back(&["undone cpu=50m"], "cpu=50m mem=96Mi", ProposalVerdict::Failed("run 1 was rolled back".into()))]
#[case::failed_with_another_value(&["failed cpu=50m mem=96Mi"], "cpu=50m", ProposalVerdict::Open)]
#[case::validated_later(&["failed cpu=50m", "validated cpu=50m"], "cpu=50m", ProposalVerdict::Accepted)]
fn proposed_values_are_judged_as_a_whole(
    #[case] runs: &[&str],
    #[case] proposed: &str,
    #[case] expected: ProposalVerdict,
) {
    let record = if runs.is_empty() { Record::default() } else { record(runs) };
    assert_eq!(standing(&record, "", "cpu=50m").verdict(&whole(""), &values("", proposed)), expected);
}
