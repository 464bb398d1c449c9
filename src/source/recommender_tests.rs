//! Parsing of `VerticalPodAutoscaler`s and KRR reports.

use std::cell::RefCell;

use insta::assert_snapshot;
use proptest::prelude::*;
use rstest::rstest;

use super::*;
use crate::core::model::workload::WorkloadKind;

thread_local! {
    static LAST_NOTICE: RefCell<String> = const { RefCell::new(String::new()) };
}

fn sources_in(scope: &SourceScope) -> Sources<'_> {
    let notice = |text: &str| LAST_NOTICE.with_borrow_mut(|output| *output = format!("{text}\n"));
    Sources {
        directory: "".as_ref(),
        files: &[],
        recursive: false,
        notice,
        scope,
        takes_all_values: false,
        validates_containers: true,
        strict: false,
        named: &[],
    }
}

/// Formats the recommendations and notices from loading `text` as a file named `input`.
fn show_with(sources: &Sources<'_>, text: &str) -> String {
    let result = read_text("input", text, sources).and_then(|contents| select_in_scope(contents, "input", sources));
    let shown = match result {
        Err(error) => error.to_string(),
        Ok(recommendations) => recommendations.iter().map(|loaded| show_one(loaded) + "\n").collect(),
    };
    shown + &LAST_NOTICE.take()
}

fn show_in(scope: &SourceScope, text: &str) -> String {
    show_with(&sources_in(scope), text)
}

fn show(text: &str) -> String {
    show_in(&SourceScope { namespace: "here".into(), ..SourceScope::default() }, text)
}

fn show_one(loaded: &LoadedRecommendation) -> String {
    let recommendation = &loaded.recommendation;
    let proportional = loaded
        .recommender_options
        .as_ref()
        .map(|options| options.proportional_limits.iter().cloned().collect::<Vec<_>>().join(","));
    let containers =
        recommendation.containers().iter().map(|(name, values)| format!("{name}={values}")).collect::<Vec<_>>();
    let (origin, namespace, workload) = (&loaded.origin, &recommendation.workload.namespace, &recommendation.workload);
    format!(
        "{origin} {namespace}/{workload} {} [proportional limits: {}]",
        containers.join(" "),
        proportional.unwrap_or_default()
    )
}

/// Output of the VPA 1.8 recommender.
const VPA: &str = r#"{"apiVersion": "autoscaling.k8s.io/v1", "kind": "VerticalPodAutoscaler",
 "metadata": {"name": "web", "namespace": "shop", "managedFields": []},
 "spec": {"targetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}, "updatePolicy": {"updateMode": "Off"},
  "resourcePolicy": {"containerPolicies": [{"containerName": "istio-proxy", "mode": "Off"}, {"containerName": "log", "controlledValues": "RequestsOnly"}]}},
 "status": {"conditions": [], "recommendation": {"containerRecommendations": [
  {"containerName": "app", "lowerBound": {"cpu": "25m"}, "target": {"cpu": "63m", "memory": "262144k"}, "upperBound": {}},
  {"containerName": "log", "target": {"cpu": "15m", "memory": "104857600"}},
  {"containerName": "istio-proxy", "target": {"cpu": "1"}}]}}}"#;

#[test]
fn a_vpa_is_read() {
    assert_snapshot!(show(VPA), @"input:1 shop/deployment/web app=requests.cpu=63m,requests.memory=250Mi log=requests.cpu=15m,requests.memory=100Mi [proportional limits: app]");
    let without_status = VPA.split_once(" \"status\"").unwrap().0.trim_end().trim_end_matches(',').to_owned() + "}";
    assert!(
        show(&without_status)
            .contains("deployment/web (its VerticalPodAutoscaler has no recommendation in its status yet")
    );
    assert!(
        show(&VPA.replace("\"Deployment\"", "\"CronJob\"")).contains("a \"CronJob\" of \"apps/v1\" cannot be resized")
    );
    assert!(show(&VPA.replace("63m", "x")).contains("target.cpu: \"x\" is not a quantity"));
}

/// The format used in KRR's own tests.
const REPORT: &str = r#"{"scans": [
 {"object": {"cluster": "c", "name": "web", "container": "app", "pods": [{"name": "web-1", "deleted": false}], "hpa": null, "namespace": "shop", "kind": "Deployment",
   "allocations": {"requests": {"cpu": 0.05, "memory": 2147483648.0}, "limits": {"cpu": 2.0, "memory": null}}, "warnings": []},
  "recommended": {"requests": {"cpu": {"value": 0.0065, "severity": "UNKNOWN"}, "memory": {"value": 104857600.0, "severity": "CRITICAL"}},
   "limits": {"cpu": {"value": null, "severity": "GOOD"}, "memory": {"value": 104857600.0, "severity": "CRITICAL"}}, "info": {"cpu": null}}, "severity": "CRITICAL"},
 {"object": {"cluster": "c", "name": "web", "container": "log", "pods": [], "namespace": "shop", "kind": "Deployment"},
  "recommended": {"requests": {"cpu": {"value": "?"}, "memory": {"value": "?"}}, "limits": {"cpu": {"value": "?"}, "memory": {"value": "?"}}}},
 {"object": {"name": "backup", "container": "app", "namespace": "shop", "kind": "CronJob"},
  "recommended": {"requests": {"cpu": {"value": 0.01}}}}], "score": 50, "strategy": {"name": "simple", "settings": {}}}"#;

#[test]
fn a_krr_report_is_read() {
    assert_snapshot!(show(REPORT), @r#"
    input:2 shop/deployment/web app=requests.cpu=7m,requests.memory=100Mi,limits.memory=100Mi [proportional limits: ]
    skipped from input: 2 entries: deployment/web (KRR has no values for a container); cronjob/backup (only `commit -f` with --all-values takes the values of a CronJob)
    "#);
    assert!(show(&REPORT.replace("\"log\"", "\"app\"").replace("\"?\"", "1e6")).contains("is duplicated"));
    assert!(show("scans: []\n").contains("contains no recommendation"));
}

/// KRR's `simple-limit` strategy can recommend a request above the limit.
#[test]
fn an_invalid_report_entry_is_named_and_skipped() {
    let limited_entry = |name: &str, cpu: &str| {
        format!(
            r#"{{"object": {{"name": "{name}", "container": "app", "namespace": "shop", "kind": "Deployment"}},
            "recommended": {{"requests": {{"cpu": {{"value": {cpu}}}}}, "limits": {{"cpu": {{"value": 0.08}}}}}}}}"#
        )
    };
    let mixed = report(&[limited_entry("api", "0.12"), limited_entry("web", "0.05"), limited_entry("log", "\"x\"")]);
    assert_snapshot!(show(&mixed), @r#"
    input:3 shop/deployment/web app=requests.cpu=50m,limits.cpu=80m [proportional limits: ]
    skipped from input: 2 entries: deployment/api (container "app": requests.cpu 120m is above limits.cpu 80m); deployment/log (container "app": requests.cpu: "x" is not a quantity: write a number with an optional unit, such as 250m, 0.5 or 256Mi)
    "#);
    let only_invalid = show(&report(&[limited_entry("api", "0.12")]));
    assert!(only_invalid.contains("deployment/api (container \"app\": requests.cpu 120m is above"), "{only_invalid}");
}

#[test]
fn krr_csv_formats_are_read() {
    let formatted_csv = "Namespace,Name,Pods,Old Pods,Type,Container,Severity,CPU Diff,CPU Requests,CPU Limits,Memory Diff,Memory Requests,Memory Limits\r\n\
                  shop,web,2,1,Deployment,app,CRITICAL,-87m,(-43m) 50m -> 6m,2.0 -> unset,-4096Mi,(-2048Mi) 2048Mi -> 100Mi,2Gi -> 100Mi\r\n\
                  ,,,,,log,GOOD,,\"unset -> 10m\",unset,,? -> ?,unset\r\n";
    assert_snapshot!(show(formatted_csv), @"input:2 shop/deployment/web app=requests.cpu=6m,requests.memory=100Mi,limits.memory=100Mi log=requests.cpu=10m [proportional limits: ]");
    let raw = "Cluster,Namespace,Name,Pods,Old Pods,Type,Container,CPU Requests Current,CPU Requests Recommended,CPU Limits Current,CPU Limits Recommended,Memory Requests Current,Memory Requests Recommended,Memory Limits Current,Memory Limits Recommended\n\
               c,shop,web,2,1,StatefulSet,app,0.05,0.0065,2,unset,2147483648,104857600,unset,104857600\n";
    assert_snapshot!(show(raw), @"input:2 shop/statefulset/web app=requests.cpu=7m,requests.memory=100Mi,limits.memory=100Mi [proportional limits: ]");
    assert_snapshot!(show(&raw.replace("0.0065", "x")), @r#"input has unusable entries: 1 entry: statefulset/web (container "app": requests.cpu: "x" is not a quantity: write a number with an optional unit, such as 250m, 0.5 or 256Mi)"#);
}

/// One container of a report.
fn entry(cluster: &str, namespace: &str, name: &str, cpu: &str) -> String {
    format!(
        r#"{{"object": {{"cluster": "{cluster}", "namespace": "{namespace}", "kind": "Deployment", "name": "{name}", "container": "app"}}, "recommended": {{"requests": {{"cpu": {{"value": {cpu}}}}}}}}}"#
    )
}

fn report(entries: &[String]) -> String {
    format!("{{\"scans\": [{}]}}", entries.join(",\n"))
}

/// The scope without `-n`, in context `eu`.
fn default_namespace(namespace: &str) -> SourceScope {
    SourceScope { namespace: namespace.into(), is_namespace_given: false, context: Some("eu".into()) }
}

/// The scope with `-n`, in context `eu`.
fn explicit_namespace(namespace: &str) -> SourceScope {
    SourceScope { is_namespace_given: true, ..default_namespace(namespace) }
}

fn in_context(context: &str) -> SourceScope {
    SourceScope { context: Some(context.into()), ..default_namespace("shop") }
}

#[test]
fn entries_of_other_clusters_are_ignored() {
    let both = report(&[entry("eu", "shop", "web", "\"?\""), entry("us", "shop", "web", "3.0")]);
    assert_snapshot!(show_in(&in_context("other"), &both), @r#"input: this report covers several clusters ("eu", "us"): choose one with --context (or, for a rollout, several with --contexts eu,us), or report on one with krr simple -c eu"#);
    assert_snapshot!(show_in(&in_context("us"), &both), @r#"
    input:2 shop/deployment/web app=requests.cpu=3 [proportional limits: ]
    input covers "eu", "us"; using only "us"
    "#);
    assert_snapshot!(show_in(&in_context("eu"), &both), @r#"input has unusable entries: 1 entry: deployment/web (KRR has no values for a container)input covers "eu", "us"; using only "eu""#);
}

#[test]
fn an_explicit_namespace_filters_entries() {
    let both = report(&[entry("eu", "shop", "web", "0.8"), entry("eu", "staging", "web", "0.02")]);
    assert_snapshot!(show_in(&explicit_namespace("shop"), &both), @r"
    input:1 shop/deployment/web app=requests.cpu=800m [proportional limits: ]
    skipped from input: 1 recommendation for other namespaces (staging)
    ");
    assert_snapshot!(show_in(&explicit_namespace("mail"), &both), @"input has no recommendation for namespace mail, only for shop, staging: omit -n, or use one of those");
    assert_snapshot!(show_in(&default_namespace("mail"), &both), @r"
    input:1 shop/deployment/web app=requests.cpu=800m [proportional limits: ]
    input:2 staging/deployment/web app=requests.cpu=20m [proportional limits: ]
    ");
}

/// `deployment/web` is usable in namespace `shop`, and unusable in `staging`.
#[rstest]
#[case::krr(&report(&[entry("eu", "shop", "web", "0.8"), entry("eu", "staging", "web", "null")]))]
#[case::vpa(&format!("{VPA}\n{}", VPA.replace("shop", "staging").replace("63m", "x")))]
#[case::vpa_of_an_unsupported_kind(&format!("{VPA}\n{}", VPA.replace("shop", "staging").replace("apps/v1", "x/v1")))]
fn strict_applies_only_to_the_selected_namespace(#[case] text: &str) {
    let show_strict = |scope: SourceScope, named: Option<&WorkloadRef>| {
        show_with(
            &Sources { strict: true, named: named.map_or_default(std::slice::from_ref), ..sources_in(&scope) },
            text,
        )
    };
    let shown = show_strict(explicit_namespace("shop"), None);
    assert!(shown.starts_with("input:1 shop/deployment/web "), "{shown}");
    assert!(shown.ends_with("skipped from input: 1 recommendation for other namespaces (staging)\n"), "{shown}");

    let web = WorkloadRef { kind: WorkloadKind::Deployment, namespace: "shop".into(), name: "web".into() };
    let shown = show_strict(default_namespace("shop"), Some(&web));
    assert!(shown.starts_with("input:1 shop/deployment/web "), "{shown}");

    for shown in [show_strict(explicit_namespace("staging"), None), show_strict(default_namespace("shop"), None)] {
        assert!(shown.starts_with("input has unusable entries: 1 entry: deployment/web "), "{shown}");
    }
}

#[test]
fn the_error_is_about_the_selected_namespace() {
    let unusable = entry("eu", "staging", "web", "null");
    let both = report(&[entry("eu", "shop", "web", "0.8"), unusable.clone()]);
    assert_snapshot!(show_in(&explicit_namespace("staging"), &both), @"input has unusable entries: 1 entry: deployment/web (KRR has no values for a container)");
    assert_snapshot!(show_in(&explicit_namespace("shop"), &report(&[unusable])), @"input has no recommendation for namespace shop, only for staging: omit -n, or use one of those");
}

#[test]
fn strict_rejects_an_unusable_entry_without_a_namespace() {
    let text = report(&[entry("eu", "shop", "web", "0.8"), entry("eu", "", "api", "null")]);
    let shown = show_with(&Sources { strict: true, ..sources_in(&explicit_namespace("shop")) }, &text);
    assert!(shown.starts_with("input has unusable entries: 1 entry: deployment/api "), "{shown}");
}

const COLUMNS: &str = "Namespace,Name,Type,Container,CPU Requests Recommended,Memory Limits Recommended";

/// The same recommendation in each format and export variant.
#[rstest]
#[case::json(&report(&[entry("eu", "shop", "web", "0.03")]))]
#[case::after_log_lines(&format!("{{\"level\": \"info\"}}\nReading eu [1/2]\n{}\nDone.", report(&[entry("eu", "shop", "web", "0.03")])))]
#[case::python_writes_nan(&report(&[entry("eu", "shop", "web", "0.03"), entry("eu", "shop", "api", "NaN")]))]
#[case::yaml(
    "clusterSummary: {}\nscans:\n- object: {cluster: eu, name: web, container: app, namespace: shop, kind: Deployment}\n  recommended: {requests: {cpu: {value: 0.03}}}\nscore: 5\n"
)]
#[case::yaml_after_log_lines(
    "Reading: eu: now\nscans:\n- {object: {name: web, container: app, namespace: shop, kind: Deployment}, recommended: {requests: {cpu: 0.03}}}\n"
)]
#[case::table(&format!("{COLUMNS}\nshop,web,Deployment,app,0.03,unset\n"))]
#[case::windows(&format!("{COLUMNS}\r\r\nshop,web,Deployment,app,0.03,unset\r\r\n"))]
#[case::semicolons(&format!("sep=;\n{}\nshop;web;Deployment;app;0,03;unset\n;;;;;\n", COLUMNS.replace(',', ";")))]
#[case::tabs_and_a_title(&format!("Report\n\n{}\nshop\tweb\tDeployment\tapp\t\"0,03\"\tunset\n", COLUMNS.replace(',', "\t")))]
#[case::totals(&format!("{COLUMNS}\nshop,web,Deployment,app,0.03,unset\nTotal,,,,0.03,\n"))]
#[case::quotes(&format!("\"{}\"\n\"shop\",\"web\",\"Deployment\",\"app\",\"0.03\",\"unset\"\n", COLUMNS.replace(',', "\",\"")))]
fn every_format_gives_the_same_recommendation(#[case] text: &str) {
    let shown = show(text);
    let (_origin, recommendation) = shown.lines().next().unwrap_or_default().split_once(' ').unwrap_or_default();
    assert_eq!(recommendation, "shop/deployment/web app=requests.cpu=30m [proportional limits: ]", "{shown}");
}

#[test]
fn the_last_column_of_a_table_from_windows_is_read() {
    let text = format!("{COLUMNS}\r\r\nshop,web,Deployment,app,0.03,209715200\r\r\n");
    assert_snapshot!(show(&text), @"input:2 shop/deployment/web app=requests.cpu=30m,limits.memory=200Mi [proportional limits: ]");
}

/// KRR's csv omits the kind for the second of two workloads with the same name.
#[test]
fn a_continuation_row_requires_container_validation() {
    let text = format!("{COLUMNS}\nshop,redis,Deployment,app,0.02,unset\n,,,server,0.8,unset\n");
    assert_snapshot!(show_in(&default_namespace("shop"), &text), @"input:2 shop/deployment/redis app=requests.cpu=20m server=requests.cpu=800m [proportional limits: ]");
    let scope = default_namespace("shop");
    let without_validation = Sources { validates_containers: false, ..sources_in(&scope) };
    assert_snapshot!(show_with(&without_validation, &text), @r#"
    input:3:1: container "server" may belong to another workload named "redis": this table omits the kind; use krr's csv-raw
      |
    3 | ,,,server,0.8,unset
      | ^
    "#);
}

#[test]
fn an_unusable_vpa_does_not_block_others() {
    let list = |items: &str| format!("apiVersion: v1\nkind: List\nitems:\n{items}");
    let without_status = "- apiVersion: autoscaling.k8s.io/v1\n  kind: VerticalPodAutoscaler\n  spec: {targetRef: {apiVersion: apps/v1, kind: Deployment, name: new}}\n";
    let kruise = "- apiVersion: autoscaling.k8s.io/v1\n  kind: VerticalPodAutoscaler\n  spec: {targetRef: {apiVersion: apps.kruise.io/v1beta1, kind: StatefulSet, name: db}}\n";
    assert_snapshot!(show(&list(&format!("{without_status}- {}\n{kruise}", VPA.replace('\n', " ")))), @r#"
    input:7 shop/deployment/web app=requests.cpu=63m,requests.memory=250Mi log=requests.cpu=15m,requests.memory=100Mi [proportional limits: app]
    skipped from input: 2 entries: statefulset/db (a "StatefulSet" of "apps.kruise.io/v1beta1" cannot be resized); deployment/new (its VerticalPodAutoscaler has no recommendation in its status yet)
    "#);
    assert_snapshot!(show(&list(kruise)), @r#"input has unusable entries: 1 entry: statefulset/db (a "StatefulSet" of "apps.kruise.io/v1beta1" cannot be resized)"#);
}

/// A report of 5,000 annotated workloads is about 20 MB, most of which the parser skips.
#[test]
fn a_large_report_is_read() {
    let notes = "x".repeat(3000);
    let large = |n: usize| {
        entry("eu", "shop", &format!("web-{n}"), "0.1")
            .replace("\"cluster\"", &format!("\"annotations\": {{\"a\": \"{notes}\"}}, \"cluster\""))
    };
    let shown = show(&report(&(0..5000).map(large).collect::<Vec<_>>()));
    assert_eq!(shown.lines().count(), 5000);
}

proptest! {
    #[test]
    fn arbitrary_reports_do_not_panic(text in "Namespace,Name,(Type,)?Container,(CPU Requests|Name|,|\"|\n|a|1|->|\r){0,40}|\\{\"scans\": (\\[|\\]|\\{|\\}|\"object\"|:|1|,){0,30}") {
        let _ = show(&text);
    }
}

#[rstest]
fn a_recommendation_and_a_report_may_share_a_stream(
    #[values("{\"scans\": [SCAN]}\n", "scans: [SCAN]\n")] report: &str,
    #[values("OWN---\nREPORT", "REPORT---\nOWN")] stream: &str,
) {
    let scan = r#"{"object": {"kind": "Deployment", "namespace": "a", "name": "api", "container": "app"}, "recommended": {"requests": {"cpu": 1}}}"#;
    let own = "apiVersion: kapr.dev/v1alpha1\nkind: Recommendation\n\
        spec: {workload: {kind: Deployment, name: web}, containers: [{name: app, requests: {cpu: 2}}]}\n";
    let text = stream.replace("OWN", own).replace("REPORT", &report.replace("SCAN", scan));
    let shown = show(&text);
    assert!(shown.contains("here/deployment/web app=") && shown.contains("a/deployment/api app="), "{shown}");
    // Without a separator, the stream is invalid.
    assert!(!show(&text.replace("---\n", "")).contains("app="));
}

#[rstest]
#[case::a_column("Namespace,Name,Container,CPU Requests\na,web,app,1\n", "has no column Type:")]
#[case::two_columns("Name;Container;CPU Requests\nweb;app;1\n", "has no column Type or Namespace:")]
#[case::values("Namespace,Name,Type,Container,CPU\na,web,Deployment,app,1\n", "none of the columns CPU Requests")]
#[case::in_a_cell("Namespace,Name,Type,Container,CPU Limits\na,web,Deployment,app,1\u{a0}m\n", "no-break space")]
#[case::in_yaml("apiVersion: kapr.dev/v1alpha1\nkind:\u{a0}Recommendation\n", "line 2 has a no-break space")]
#[case::no_new_amounts("Namespace,Kind,Name,Container,CPU\na,Deployment,web,app,1\n", "no column of new amounts")]
#[case::cr_after_a_comment("# Reasons.\rapiVersion: kapr.dev/v1alpha1\rkind: Recommendation\r", "CR-only")]
fn an_error_names_its_cause(#[case] text: &str, #[case] want: &str) {
    let shown = show(text);
    assert!(shown.contains(want), "{shown}");
}

#[test]
fn a_long_name_in_a_report_is_shortened() {
    let shown = show(&report(&[entry("eu", "shop", &"x".repeat(5000), "1")]));
    assert!(shown.len() < 400, "{shown}");
}
