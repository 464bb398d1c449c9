//! The fitting of a recommender's values.

use rstest::rstest;

use super::*;
use crate::core::model::team_settings::Holder;
use crate::core::model::workload::hpa::UtilizationTarget;
use crate::core::testing::{annotations, containers, parse_resources, pod, workload};

fn inputs(workload: &WorkloadView) -> FitInputs<'_> {
    FitInputs {
        origin: "vpa.yaml",
        workload,
        pods: &[],
        delivery: Delivery::Resize,
        strict: false,
        limit_range: LimitRange::default(),
        hpas: Ok(Vec::new()),
        min: None,
        max: None,
        denied_cuts: Vec::new(),
        now: Timestamp::UNIX_EPOCH,
        own_run: None,
    }
}

#[rstest::rstest]
#[case::the_same("fail 200, days 89", 200, false)]
#[case::deeper("fail 200", 150, false)]
#[case::above_it("fail 200", 201, true)]
#[case::expired("fail 200, days 90", 200, true)]
#[case::allowed("fail 200, allow 1", 150, true)]
#[case::a_denied_raise("fail 2000", 150, true)]
fn a_cut_as_deep_as_a_denied_one_is_left_out(#[case] events: &str, #[case] millicores: u64, #[case] is_kept: bool) {
    let story = crate::core::record::standing::timeline::story::Story::of(events);
    let inputs = FitInputs { denied_cuts: story.timelines().denied_cuts(story.now), ..inputs(&story.workload) };
    let recommended = containers(&[("app", &format!("requests.cpu={millicores}m,requests.memory=1Gi"))]);
    let mut notices = Vec::new();
    let fitted = inputs.fit(&recommended, &RecommenderOptions::default(), &mut notices).unwrap();
    assert_eq!(*fitted.containers() == recommended, is_kept);
    assert_eq!(Hint::join(notices, "").to_data().contains("the decrease to 200m in run 1 was denied"), !is_kept);
}

#[rstest]
#[case::only_cuts(1, "requests.cpu=50m,requests.memory=256Mi", None)]
#[case::a_raise(1, "requests.cpu=2,requests.memory=256Mi", Some("requests.cpu=2"))]
#[case::a_day_later(0, "requests.memory=256Mi", Some("requests.memory=256Mi,limits.memory=512Mi"))]
fn a_new_vpa_only_raises(#[case] seconds_left: i64, #[case] target: &str, #[case] want: Option<&str>) {
    let template = containers(&[("app", "requests.cpu=1,requests.memory=1Gi,limits.memory=2Gi")]);
    let workload = WorkloadView { template, ..workload("") };
    let unsure_until = Some(Timestamp::constant(seconds_left, 0));
    let options =
        RecommenderOptions { proportional_limits: ["app".to_owned()].into(), caps_to_limit_range: true, unsure_until };

    let fitted = inputs(&workload).fit(&containers(&[("app", target)]), &options, &mut Vec::new());
    assert_eq!(fitted.ok().map(|fitted| fitted.containers()["app"]), want.map(parse_resources));
}

fn cpu_hpa() -> Hpa {
    let key = ResourceKey::RequestsCpu;
    let target = UtilizationTarget { key, container: None, percent: 80, current_percent: None };
    Hpa { name: "api".to_owned(), targets: vec![target], ..Hpa::default() }
}

#[test]
fn missing_containers_are_skipped_and_injected_ones_kept() {
    let (workload, mut notices) = (workload("requests.cpu=100m"), Vec::new());
    let pods = [pod(&[("app", "requests.cpu=100m"), ("mesh", "requests.cpu=15m")])];
    let inputs = FitInputs { pods: &pods, hpas: Err("forbidden".to_owned()), ..inputs(&workload) };
    let recommended = containers(&[("gone", "requests.cpu=1"), ("mesh", "requests.cpu=20m")]);
    let fitted = inputs.fit(&recommended, &RecommenderOptions::default(), &mut notices).unwrap();
    assert_eq!(fitted.containers(), &containers(&[("mesh", "requests.cpu=20m")]));
    assert_eq!(
        notices,
        [
            "skipped from vpa.yaml: containers not found in deployment/api: gone",
            "cannot check vpa.yaml for conflicts with an HPA of deployment/api: forbidden",
        ]
    );
}

#[test]
fn requests_are_capped_before_limits_are_scaled_and_autoscaled_values_dropped() {
    let workload = workload("requests.cpu=100m,limits.cpu=200m,requests.memory=64Mi,limits.memory=128Mi");
    let limit_range = LimitRange { max: parse_resources("limits.memory=512Mi").limits, ..LimitRange::default() };
    let inputs = FitInputs { limit_range, hpas: Ok(vec![cpu_hpa()]), ..inputs(&workload) };
    let options = RecommenderOptions {
        proportional_limits: ["app".to_owned()].into(),
        caps_to_limit_range: true,
        unsure_until: None,
    };
    let (recommended, mut notices) = (containers(&[("app", "requests.cpu=250m,requests.memory=1Gi")]), Vec::new());
    let fitted = inputs.fit(&recommended, &options, &mut notices).unwrap();
    assert_eq!(fitted.containers(), &containers(&[("app", "requests.memory=256Mi,limits.memory=512Mi")]));
    assert_eq!(notices.len(), 2, "{notices:?}");
    assert!(notices[0].to_data().starts_with("vpa.yaml adjusted to the LimitRange of namespace shop"), "{notices:?}");
    assert!(
        notices[1].to_data().starts_with("skipped from vpa.yaml: app: requests.cpu 250m, limits.cpu 500m"),
        "{notices:?}"
    );
}

#[test]
fn a_recommendation_of_only_autoscaled_values_is_refused() {
    let workload = workload("requests.cpu=100m");
    let inputs = FitInputs { hpas: Ok(vec![cpu_hpa()]), ..inputs(&workload) };
    let recommended = containers(&[("app", "requests.cpu=250m")]);
    let error = inputs.fit(&recommended, &RecommenderOptions::default(), &mut Vec::new()).unwrap_err();
    assert_eq!(
        error.message,
        "HorizontalPodAutoscaler \"api\" scales deployment/api on every value that vpa.yaml recommends: app: requests.cpu 250m"
    );
    let hint = "to change it anyway: kubectl kapr plan deployment/api -n shop --set app=requests.cpu=250m";
    assert_eq!(error.hint.unwrap().to_data(), hint);
}

#[test]
fn a_minimum_raises_a_request_and_makes_room_for_it() {
    let workload = workload("requests.cpu=1,limits.cpu=2,requests.memory=2Gi,limits.memory=2Gi");
    let recommended = containers(&[("app", "requests.cpu=10m,requests.memory=100Mi,limits.memory=100Mi")]);
    let fit = |name, text| {
        let settings = annotations(Holder::Namespace, &[(name, text)]).parse(&workload.template).unwrap();
        FitInputs { min: settings.min, ..inputs(&workload) }.fit(
            &recommended,
            &RecommenderOptions::default(),
            &mut Vec::new(),
        )
    };
    let want = containers(&[("app", "requests.cpu=10m,requests.memory=1Gi,limits.memory=1Gi")]);
    assert_eq!(fit("kapr.dev/min", "requests.memory=1Gi").unwrap().containers(), &want);
    let want = containers(&[("app", "requests.cpu=3,limits.cpu=3001m,requests.memory=100Mi,limits.memory=100Mi")]);
    assert_eq!(fit("kapr.dev/min", "requests.cpu=3").unwrap().containers(), &want);
}

#[test]
fn injected_containers_are_read_from_the_pods() {
    let mut pod = pod(&[("app", "requests.cpu=100m"), ("mesh", "requests.cpu=15m"), ("setup", "requests.cpu=1")]);
    pod.containers.get_mut("setup").unwrap().role = ContainerRole::Init;
    let template = containers(&[("app", "requests.cpu=100m")]);
    assert_eq!(injected(&template, [pod].iter()), containers(&[("mesh", "requests.cpu=15m")]));
}

#[rstest]
#[case::a_limit_of_0_is_none("requests.cpu=0,limits.cpu=0", "requests.cpu=250m")]
#[case("requests.cpu=100m,limits.cpu=200m", "requests.cpu=250m,limits.cpu=500m")]
#[case("requests.cpu=100m,limits.cpu=100m", "requests.cpu=250m,limits.cpu=250m")]
#[case("limits.cpu=100m", "requests.cpu=250m,limits.cpu=250m")]
#[case("requests.cpu=100m,limits.memory=1Gi", "requests.cpu=250m")]
#[case("requests.cpu=0,limits.cpu=2", "requests.cpu=250m,limits.cpu=250m")]
fn limits_keep_their_proportion(#[case] template: &str, #[case] want: &str) {
    let recommended = containers(&[("app", "requests.cpu=250m"), ("gone", "requests.cpu=1")]);
    let template = containers(&[("app", template), ("log", "")]);
    let options =
        RecommenderOptions { proportional_limits: ["app".to_owned()].into(), ..RecommenderOptions::default() };
    assert_eq!(options.adapt(&recommended, &template), containers(&[("app", want)]));
    let requests_only = RecommenderOptions::default().adapt(&recommended, &template);
    assert_eq!(requests_only["app"], parse_resources("requests.cpu=250m"));
}

/// The pods have no memory limit, and a resize that adds one cannot be undone.
#[rstest]
#[case::skipped(Delivery::Resize, false, Some("requests.cpu=50m"))]
#[case::strict(Delivery::Resize, true, None)]
#[case::one_way(Delivery::OneWayResize, true, Some("requests.cpu=50m,limits.memory=1Gi"))]
#[case::manifest(Delivery::Manifest, true, Some("requests.cpu=50m,limits.memory=1Gi"))]
fn the_delivery_decides_about_a_value_that_the_pods_lack(
    #[case] delivery: Delivery,
    #[case] strict: bool,
    #[case] want: Option<&str>,
) {
    let current = "requests.cpu=100m,requests.memory=64Mi";
    let (workload, pods) = (workload(current), [pod(&[("app", current)])]);
    let inputs = FitInputs { pods: &pods, delivery, strict, ..inputs(&workload) };
    let recommended = containers(&[("app", "requests.cpu=50m,limits.memory=1Gi")]);
    let fitted = inputs.fit(&recommended, &RecommenderOptions::default(), &mut Vec::new());
    assert_eq!(fitted.ok().map(|fitted| fitted.containers()["app"]), want.map(parse_resources));
}
