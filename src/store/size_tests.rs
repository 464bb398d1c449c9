//! A check that the largest supported record fits in a ConfigMap, with random UIDs and names for realistic compression.

use std::collections::BTreeMap;

use jiff::Timestamp;
use sha2::{Digest, Sha256};

use super::encoding::pack;
use crate::core::base::digest::hex_digest;
use crate::core::model::pod::PodUid;
use crate::core::model::recommendation::revision::Revision;
use crate::core::model::resources::ContainerResources;
use crate::core::record::journal::{
    Append, CompactedHistory, Entry, ExclusionReason, Generations, Record, RunStarted, RunTask, SCHEMA, SelectedPod,
    UnwellPods,
};
use crate::core::record::run::cause::Cause;
use crate::core::record::run::outcome::RunOutcome;
use crate::core::record::run::pause::ResizeEffect;
use crate::core::record::run::policy::Policy;
use crate::core::testing;

const PODS: usize = 10_000;
const DISTINCT_BASELINES: usize = 200;
/// A ConfigMap's total data limit (the API server's `MaxSecretSize`).
const MAX_CONFIG_MAP_BYTES: usize = 1 << 20;

/// A pod UID and name that are as random as real ones.
fn pod(n: usize) -> (PodUid, Box<str>) {
    const LETTERS: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
    let hash = Sha256::digest(n.to_le_bytes());
    let hex = hex_digest(n.to_le_bytes(), 32);
    let uid = [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-");
    let suffix = hash[16..21].iter().map(|byte| char::from(LETTERS[usize::from(*byte) % LETTERS.len()]));
    let template_hash = ["5d9c7b6f4", "7f8b6c5d9b", "66f4d8c7bd"][n % 3];
    (PodUid::new(&uid), format!("payments-api-{template_hash}-{}", suffix.collect::<String>()).into())
}

fn distinct_baselines() -> Vec<ContainerResources> {
    let baseline = |n: usize| {
        let app = format!("requests.cpu={}m,requests.memory={}Mi,limits.memory={}Mi", 100 + n * 7, 64 + n, 512 + n * 3);
        testing::containers(&[("app", &app), ("istio-proxy", "requests.cpu=10m,limits.memory=128Mi")])
    };
    (0..DISTINCT_BASELINES).map(baseline).collect()
}

fn revision(run: u32) -> Revision {
    hex_digest(run.to_le_bytes(), 64).try_into().unwrap()
}

fn started(run: u32, supersedes: Option<u32>) -> Entry {
    Entry::RunStarted(Box::new(RunStarted {
        run,
        revision: revision(run),
        workload_uid: pod(PODS).0.to_string(),
        target: distinct_baselines().swap_remove(0),
        policy: Policy::default(),
        eligible: PODS,
        reason: Some("cpu requests after the load test of last week".into()),
        origin: "payments.yaml".into(),
        supersedes,
        metrics: None,
        history: Vec::new(),
        reference: None,
        has_pod_level_resources: false,
        restarting: [].into(),
        crash_looping: [].into(),
        rescue: None,
        overruled: [].into(),
        not_admitted: None,
        task: RunTask::Rollout,
        limits_fit_usage: false,
        confirmed: None,
        judgement: crate::core::record::journal::Judgement::default(),
        keeps_superseded: false,
        kept: Vec::new(),
        replaced_queries: Vec::new(),
        contested_nodes: [].into(),
        resized_by_hand: ContainerResources::new(),
        unwell_pods: UnwellPods::Skipped,
        job: None,
        known_rollback: None,
        template_revisions: Vec::new(),
        not_checked: Vec::new(),
        template: ContainerResources::new(),
        version: "0.1.0".into(),
    }))
}

struct SizedRecord {
    record: Record,
    /// The compressed bytes in the ConfigMap, by a label for the failure message.
    sizes: BTreeMap<&'static str, usize>,
}

impl SizedRecord {
    fn append(&mut self, label: &'static str, entries: Vec<Entry>) {
        let append = Append { schema: SCHEMA, at: Timestamp::UNIX_EPOCH, by: "ann@desk.example.com".into(), entries };
        *self.sizes.entry(label).or_default() += pack(&append).len();
        self.record = std::mem::take(&mut self.record).append(append).unwrap();
    }

    /// Selects every pod in four steps. One pod in ten has a restart count.
    fn append_steps(&mut self) {
        let mut selected = 0;
        for (step, desired) in [PODS / 10, PODS / 4, PODS / 2, PODS].into_iter().enumerate() {
            let build_pod = |n: usize| {
                let (uid, name) = pod(n);
                let restarts = if n.is_multiple_of(10) { BTreeMap::from([("app".into(), 3)]) } else { BTreeMap::new() };
                SelectedPod {
                    uid,
                    name,
                    baseline: n * 7 % DISTINCT_BASELINES,
                    restarts,
                    is_late: false,
                    was_unwell: false,
                    crash_looping: [].into(),
                    effect: ResizeEffect::MayHarm,
                }
            };
            let pods = (selected..desired).map(build_pod).collect();
            selected = desired;
            self.append(
                "selected",
                vec![Entry::PodsSelected { step, wanted: desired, baselines: distinct_baselines(), pods }],
            );
            self.append(
                "steps",
                vec![Entry::AtTarget {
                    has_unwell_pods: false,
                    step,
                    pods: desired,
                    generations: Generations { common: 2, ..Generations::default() },
                }],
            );
            self.append("steps", vec![Entry::Passed { step, throttling: None }]);
        }
    }
}

#[test]
fn the_largest_supported_record_fits_in_a_config_map() {
    let mut written = SizedRecord { record: Record::default(), sizes: BTreeMap::new() };
    let mut compacted = CompactedHistory::default();
    let cause = Cause::Infeasible { pod: pod(1).1, message: "Node didn't have enough capacity: cpu".into() };
    // Ten denied runs fill the compacted history.
    for run in 1..=10 {
        written.append("earlier", vec![started(run, None)]);
        written.append_steps();
        let denial_cause = Cause::Infeasible { pod: pod(2).1, message: format!("no capacity in run {run}") };
        written.append("earlier", vec![Entry::Denied { revision: revision(run), cause: denial_cause }]);
        let outcome = RunOutcome::RolledBack { cause: cause.clone() };
        written
            .append("earlier", vec![Entry::Ended { ending: outcome, not_restored: Vec::new(), preempted: Vec::new() }]);
        compacted = written.record.compact(run + 1, Timestamp::UNIX_EPOCH);
        written.record = Record::replay(compacted.clone(), []).unwrap();
    }
    assert_eq!((compacted.runs.len(), compacted.denied.len()), (10, 10));
    assert_eq!(compacted.runs[0].baselines.len(), DISTINCT_BASELINES);

    // A new run replaces all earlier entries with the compacted history, so the sizes start again.
    written.sizes = BTreeMap::from([("folded", pack(&compacted).len())]);
    written.append("started", vec![started(11, None)]);
    written.append_steps();
    let baselines = written.record.active().unwrap().baselines();
    // Three runs supersede each other in turn. Each keeps the baselines of run 11, without adding a copy.
    for run in 12..=14 {
        let snapshot = written.record.snapshot();
        assert_eq!(Record::replay(snapshot.clone(), []).unwrap(), written.record);
        written.sizes = BTreeMap::from([("folded", pack(&snapshot).len())]);
        written.append("started", vec![started(run, Some(run - 1))]);
        written.append_steps();
        assert_eq!(written.record.active().unwrap().superseded_targets.len(), run as usize - 11);
        assert_eq!(written.record.active().unwrap().baselines(), baselines);
    }
    let foreign = (0..PODS / 10).map(|n| pod(n).0).collect();
    written.append("excluded", vec![Entry::PodsExcluded { why: ExclusionReason::Foreign, pods: foreign }]);
    written.append("end", vec![Entry::RollbackStarted { cause: cause.clone(), is_abort: false }]);
    let not_restored = (0..PODS / 10).map(|n| pod(n).1).collect();
    written.append(
        "end",
        vec![Entry::Ended { ending: RunOutcome::RollbackIncomplete { cause }, not_restored, preempted: Vec::new() }],
    );

    let total = written.sizes.values().sum::<usize>();
    assert!(total < MAX_CONFIG_MAP_BYTES * 3 / 4, "{total} bytes: {:?}", written.sizes);
}
