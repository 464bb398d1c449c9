//! The findings for objects that the kubelet and the controllers of Kubernetes 1.38 have written.

use rstest::rstest;
use serde::de::DeserializeOwned;

use super::*;
use crate::cluster::resources::workloads::{ReplicaSetInfo, listed_view, view_of_json, with_replica_sets};
use crate::cluster::wire::convert::pod_view;
use crate::cluster::wire::partial_pod::StringInterner;
use crate::core::model::workload::WorkloadView;
use crate::core::record::journal::Record;
use crate::core::status::trouble::Subject;

fn of_kind<T: DeserializeOwned>(fixture: &Value, kind: &str) -> Vec<T> {
    let items = fixture["items"].as_array().unwrap().iter().filter(|item| item["kind"] == kind);
    items.map(|item| serde_json::from_str(&item.to_string()).unwrap()).collect()
}

fn workload(fixture: &Value) -> WorkloadView {
    let Some(cron_job) = of_kind::<Value>(fixture, "CronJob").pop() else {
        let sets = of_kind(fixture, "ReplicaSet").iter().filter_map(ReplicaSetInfo::of).collect();
        let deployment = listed_view(WorkloadKind::Deployment, &of_kind(fixture, "Deployment")[0]).unwrap();
        return with_replica_sets(deployment, sets);
    };

    let reference = WorkloadRef { kind: WorkloadKind::CronJob, namespace: String::new(), name: String::new() };
    let jobs = of_kind(fixture, "Job");
    let jobs = jobs.iter().filter_map(|job| listed_view(WorkloadKind::Job, job)).collect::<Vec<_>>();
    view_of_json(&reference, &cron_job).unwrap().with_jobs(&jobs.iter().collect::<Vec<_>>())
}

/// Each case has a finding and a part of its JSON, or nothing.
#[rstest]
#[case("quota", Some(("MissingPods", "exceeded quota")))]
#[case("evicted", Some(("Evicted", "ephemeral")))]
#[case("restarting", Some(("NotRunning", "restarts")))]
#[case("liveness", Some(("NotRunning", "liveness")))]
#[case("cronjob-failed", Some(("JobFailed", "BackoffLimitExceeded")))]
#[case("hpa", Some(("HpaAtMaximum", "cpu is at")))]
#[case("oom-killed", Some(("OomKilled", "limit")))]
#[case("evicted-after-fix", None)]
#[case("cronjob-mended", None)]
#[case("normal-start", None)]
#[case("rolling-update", None)]
#[case("oom-template-raised-settled", None)]
fn real_objects_give_their_finding(#[case] name: &str, #[case] want: Option<(&str, &str)>) {
    let text = std::fs::read_to_string(format!("tests/fixtures/findings/{name}.json")).unwrap();
    let fixture = serde_json::from_str::<Value>(&text).unwrap();
    let workload = workload(&fixture);
    let pods = of_kind(&fixture, "Pod");
    let pods = pods.iter().filter_map(|pod| pod_view(pod, &StringInterner::default())).collect::<Vec<_>>();
    let mut warnings = Warnings::default();
    for event in of_kind(&fixture, "Event") {
        add_event(&mut warnings, event);
    }

    let hpa = of_kind(&fixture, "HorizontalPodAutoscaler").iter().find_map(if_saturated).map(|(_, hpa)| hpa);
    let subject = Subject {
        workload: Some(&workload),
        pods: &pods.iter().filter(|pod| workload.owns(pod)).collect::<Vec<_>>(),
        reports: &Reports { warnings: Arc::new(warnings), hpa, ..Reports::default() },
        now: fixture["now"].as_str().unwrap().parse().unwrap(),
    };
    let findings = subject.troubles(&Record::default(), &[]).iter().map(|one| json!(one)).collect::<Vec<_>>();

    match want {
        None => assert_eq!(findings, [] as [Value; 0]),
        Some((kind, part)) => {
            let is_wanted = |one: &Value| one["finding"] == kind && one.to_string().contains(part);
            assert!(findings.iter().any(is_wanted), "{findings:?}");
        }
    }
}
