//! Tests of the annotations.

use rstest::rstest;

use super::*;
use crate::core::testing::{annotations, containers};

fn template() -> ContainerResources {
    containers(&[("app", ""), ("log", "")])
}

#[rstest]
#[case::named("app=requests.cpu=500m, requests.memory=1Gi", "requests.cpu=500m,requests.memory=1Gi", "")]
#[case::every_container("requests.cpu=50m", "requests.cpu=50m", "requests.cpu=50m")]
#[case::a_name_overrides("log=requests.cpu=5m; requests.cpu=50m", "requests.cpu=50m", "requests.cpu=5m")]
#[case::empty("", "", "")]
fn minimums_are_written_as_for_set(#[case] text: &str, #[case] app: &str, #[case] log: &str) {
    let settings = annotations(Holder::Workload, &[(MIN, text)]).parse(&template()).unwrap();
    assert_eq!(settings.min.unwrap().values, containers(&[("app", app), ("log", log)]));
}

#[rstest]
#[case(IGNORE, "yes", r#"expected "true" or "false""#)]
#[case(MIN, "cpu=500m", r#"unknown key "cpu""#)]
#[case(MIN, "cpu=500m,memory=1Gi", "as in requests.cpu=500m")]
#[case(MIN, "app=memory=1Gi", "as in requests.memory=1Gi")]
#[case(MIN, "requests.memory=1\u{a0}Gi", "no-break space")]
#[case(MIN, &format!("requests.cpu={}", "9".repeat(500)), r#"9..." is too large"#)]
#[case(MIN, "ap=requests.cpu=1", r#"no container "ap""#)]
#[case(MIN, "requests.cpu=lots", "is not a quantity")]
#[case(MIN, "requests.memory=512", "write its unit")]
#[case(MIN, "requests.cpu=1,requests.cpu=2", "is duplicated")]
#[case(CPU_PERCENTILE, "49", "from 50 to 100")]
#[case(LIMIT_MARGIN, "-5", "whole percentage")]
fn an_invalid_annotation_is_named(#[case] name: &str, #[case] text: &str, #[case] want: &str) {
    let error = annotations(Holder::PodTemplate, &[(name, text)]).parse(&template()).unwrap_err().to_string();
    assert!(error.contains(&format!("{name} of its pod template")) && error.contains(want), "{error}");
}

#[test]
fn each_annotation_comes_from_the_first_holder_that_has_it() {
    let namespace = [(IGNORE, "true"), (LIMIT_MARGIN, "50"), (MIN, "other=requests.cpu=1")];
    let all = annotations(Holder::Workload, &[(IGNORE, "false")]).or(&annotations(Holder::Namespace, &namespace));
    let settings = all.parse(&template()).unwrap();
    assert_eq!((settings.ignored_by, settings.limit_margin), (None, Some(50)));
}

#[test]
fn ignored_keys_are_named_and_change_no_setting() {
    let pod = serde_json::json!({"metadata": {"labels": {"kapr.dev/ignore": "true"}}});
    let job = serde_json::json!({"metadata": {"annotations": {"kapr.dev/min": "x"}}});
    let namespace = annotations(Holder::Namespace, &[("kapr.dev/min-cpu", "1")]);
    let all = TeamAnnotations::of_pod(&pod).with_job_template(&job).or(&namespace);
    assert_eq!(all.parse(&template()), Ok(TeamSettings::default()));
    let want = [
        "the label kapr.dev/ignore of its pod template has no effect: write kapr.dev/ignore as an annotation",
        "the annotation kapr.dev/min of its jobTemplate has no effect: write kapr.dev/min as an annotation of \
         the CronJob or its pod template",
        "the annotation kapr.dev/min-cpu of its namespace has no effect: did you mean kapr.dev/min?",
    ];
    assert_eq!(all.warnings(), want);
}

#[rstest]
#[case::capped("requests.cpu=500m", "requests.cpu=3", "requests.cpu=1")]
#[case::no_cut("requests.cpu=2", "requests.cpu=3", "requests.cpu=2")]
#[case::stays_equal("limits.cpu=500m", "requests.cpu=3,limits.cpu=3", "requests.cpu=1,limits.cpu=1")]
fn a_maximum_caps_the_raises_of_other_tools(#[case] current: &str, #[case] values: &str, #[case] want: &str) {
    let max = annotations(Holder::Workload, &[(MAX, "requests.cpu=1")]).parse(&template()).unwrap().max.unwrap();
    let mut values = containers(&[("app", values)]);
    max.cap(&mut values, &containers(&[("app", current)]));
    assert_eq!(values, containers(&[("app", want)]));
}

#[test]
fn the_maximum_of_a_missing_limit_cuts_no_request() {
    let max = annotations(Holder::Workload, &[(MAX, "limits.cpu=1")]).parse(&template()).unwrap().max.unwrap();
    let capped = max.cap(&mut containers(&[("app", "requests.cpu=3")]), &containers(&[("app", "requests.cpu=2")]));
    assert_eq!(capped, ContainerResources::new());
}

#[test]
fn explicit_values_get_warnings() {
    let all = annotations(Holder::Namespace, &[(IGNORE, "true"), (MIN, "requests.cpu=500m")]);
    let warnings =
        all.disregarded_by(&template(), &containers(&[("app", "requests.cpu=1m"), ("log", "requests.cpu=1")]));
    assert_eq!(warnings[1..], ["requests.cpu of container app is below the 500m in kapr.dev/min of its namespace"]);
}
