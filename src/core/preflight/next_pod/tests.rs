//! The judgment of each pair of dry runs.

use rstest::rstest;
use serde_json::json;

use super::*;
use crate::core::testing::{containers, parse_resources, pod};

const TODAY: &str = "requests.cpu=500m,requests.memory=512Mi,limits.cpu=1";
const FUTURE: &str = "requests.cpu=10m,requests.memory=512Mi,limits.cpu=1";

fn app(values: &str) -> ContainerResources {
    containers(&[("app", values)])
}

fn admitted(values: &str) -> Answer<PodView> {
    Answer::Admitted(pod(&[("app", values)]))
}

fn rejected() -> Answer<PodView> {
    Answer::Rejected("ratio".to_owned())
}

fn over_quota() -> Answer<PodView> {
    Answer::OverQuota("exceeded quota: team".to_owned())
}

fn template(values: &str) -> Answer<TemplateResources> {
    let spec = json!({"containers": [{"name": "app", "resources": parse_resources(values)}]});
    let workload = json!({"metadata": {"uid": "uid"}, "spec": {"template": {"spec": spec}}});
    Answer::Admitted(TemplateResources::of(&workload).unwrap())
}

fn judge_pods(future: Answer<PodView>, today: Answer<PodView>) -> NextPod {
    let template = DryRuns { sent: app(FUTURE), future: template(FUTURE), today: template(TODAY) };
    NextPod::judge(&app("requests.cpu=10m"), &template, &DryRuns { sent: app(FUTURE), future, today })
}

#[rstest]
#[case::rejected(rejected(), admitted(TODAY), "new pods would be rejected: ratio")]
#[case::rejected_while_a_quota_is_full(rejected(), over_quota(), "new pods would be rejected: ratio")]
#[case::minimum(
    admitted("requests.cpu=50m,requests.memory=512Mi,limits.cpu=1"),
    over_quota(),
    "admission would change new pods to app: requests.cpu 50m"
)]
#[case::override_of_every_request(
    admitted("requests.cpu=250m,requests.memory=512Mi,limits.cpu=1"),
    admitted("requests.cpu=250m,requests.memory=512Mi,limits.cpu=1"),
    "admission would change new pods to app: requests.cpu 250m"
)]
#[case::another_value_follows(
    admitted("requests.cpu=10m,requests.memory=64Mi,limits.cpu=1"),
    admitted(TODAY),
    "admission would change new pods to app: requests.memory 64Mi"
)]
#[case::removed(
    admitted("requests.memory=512Mi,limits.cpu=1"),
    admitted(TODAY),
    "admission would remove requests.cpu of container app from new pods"
)]
fn objections(#[case] future: Answer<PodView>, #[case] today: Answer<PodView>, #[case] want: &str) {
    assert_eq!(judge_pods(future, today).objection.unwrap().to_string(), want);
}

#[rstest]
#[case::rejected_today_too(rejected(), rejected(), "today's values are rejected too: ratio")]
#[case::rejected_today_for_another_reason(
    rejected(),
    Answer::Rejected("only controllers".to_owned()),
    "today's values are rejected too: only controllers; the new ones: ratio"
)]
#[case::full_quota(over_quota(), admitted(TODAY), "exceeded quota: team")]
#[case::forbidden(Answer::Forbidden("create pods".to_owned()), rejected(), "no permission to create pods")]
#[case::nothing_to_compare_with(
    admitted("requests.cpu=10m,requests.memory=64Mi,limits.cpu=1"),
    over_quota(),
    "admission changes requests.memory, and does not admit today's values for a comparison"
)]
fn not_checked(#[case] future: Answer<PodView>, #[case] today: Answer<PodView>, #[case] reason: &str) {
    let next_pod = judge_pods(future, today);
    assert_eq!(next_pod.objection, None);
    assert_eq!(next_pod.not_checked, [format!("admission of new pods is not checked: {reason}")]);
}

#[rstest]
#[case::unchanged(admitted(FUTURE), admitted(TODAY))]
#[case::limit_range_default(
    admitted(&format!("{FUTURE},limits.memory=1Gi")),
    admitted(&format!("{TODAY},limits.memory=1Gi"))
)]
#[case::limit_range_default_and_full_quota(admitted(&format!("{FUTURE},limits.memory=1Gi")), over_quota())]
#[case::every_cpu_limit_is_removed(
    admitted("requests.cpu=10m,requests.memory=512Mi"),
    admitted("requests.cpu=500m,requests.memory=512Mi")
)]
fn what_admission_does_anyway_is_accepted(#[case] future: Answer<PodView>, #[case] today: Answer<PodView>) {
    let next_pod = judge_pods(future, today);
    assert_eq!((next_pod.objection, next_pod.not_checked), (None, Vec::new()));
}

#[test]
fn a_startup_boost_is_accepted_and_counts_for_the_size() {
    let mut boosted = pod(&[("app", "requests.cpu=2,requests.memory=512Mi"), ("mesh", "requests.cpu=100m")]);
    boosted.containers.get_mut("app").unwrap().is_boosted = true;
    let next_pod = judge_pods(Answer::Admitted(boosted), admitted(TODAY));
    assert_eq!(next_pod.objection, None);
    assert_eq!(next_pod.future_size, Some(parse_resources("requests.cpu=2100m,requests.memory=512Mi")));
}

#[test]
fn a_changed_template_is_an_objection_without_a_pod() {
    let raised = template("requests.cpu=50m,requests.memory=512Mi,limits.cpu=1");
    let template = DryRuns { sent: app(FUTURE), future: raised, today: template(TODAY) };
    let forbidden = || Answer::Forbidden("create pods".to_owned());
    let pod = DryRuns { sent: app(FUTURE), future: forbidden(), today: forbidden() };
    let want = AdmissionObjection::Changed { object: Object::Template, values: app("requests.cpu=50m") };
    assert_eq!(NextPod::judge(&app("requests.cpu=10m"), &template, &pod).objection, Some(want));
}
