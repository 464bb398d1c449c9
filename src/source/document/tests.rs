//! Parsing and diagnostics of recommendation files.

use insta::assert_snapshot;
use proptest::prelude::*;

use super::*;
use crate::core::analysis::policy::AnalysisPatch;

const VALID: &str = "\
apiVersion: kapr.dev/v1alpha1
kind: Recommendation
metadata: {name: web, namespace: shop}
spec:
  workload: {apiVersion: apps/v1, kind: Deployment, name: web}
  containers:
  - name: app
    requests: {cpu: 250m, memory: 256Mi}
    limits: {memory: 512Mi}
  policy:
    steps: [10%, 3, '100%']
    pause: 1m
    maxInFlight: 8
    allowOneWay: true
    onDeferred: skip
";

/// Parses `content` and returns the diagnostic, or one line per recommendation.
fn show(content: &str) -> String {
    match read("web.yaml", content, "default") {
        Err(diagnostic) => diagnostic.to_string(),
        Ok(contents) => contents.recommendations.iter().map(show_one).collect::<Vec<_>>().join("\n"),
    }
}

fn show_one(loaded: &LoadedRecommendation) -> String {
    let recommendation = &loaded.recommendation;
    let containers =
        recommendation.containers().iter().map(|(name, values)| format!("{name}={values}")).collect::<Vec<_>>();
    format!(
        "{} {}/{} {}",
        loaded.origin,
        recommendation.workload.namespace,
        recommendation.workload,
        containers.join(" ")
    )
}

/// Like `show`, for `VALID` with the first `old` replaced by `new`.
fn show_edited(old: &str, new: &str) -> String {
    assert!(VALID.contains(old), "{old:?} is not in the file");
    show(&VALID.replacen(old, new, 1))
}

#[test]
fn a_valid_file_is_read() {
    assert_eq!(
        show(VALID),
        "web.yaml:1 shop/deployment/web app=requests.cpu=250m,requests.memory=256Mi,limits.memory=512Mi"
    );
    let policy = read("web.yaml", VALID, "default").unwrap().recommendations.remove(0).policy;
    assert_eq!(policy.steps.unwrap().to_string(), "10%,3,100%");
    assert_eq!(policy.pause, Some(std::time::Duration::from_mins(1).into()));
    assert_eq!((policy.max_in_flight, policy.allow_one_way), (Some(8), Some(true)));
}

#[test]
fn the_reference_page_has_a_valid_example_and_lists_every_policy_field() {
    let page = include_str!("../../../docs/reference/recommendation.md");
    let example = page.split("```yaml\n").nth(1).and_then(|rest| rest.split("```").next()).unwrap();
    assert_eq!(show(example), show(VALID));
    let defaults = [serde_json::json!(PolicyPatch::default()), serde_json::json!(AnalysisPatch::default())];
    for field in defaults.iter().filter_map(serde_json::Value::as_object).flat_map(serde_json::Map::keys) {
        assert!(page.contains(&format!("| `{field}` | `--")), "{field} is not in docs/reference/recommendation.md");
    }
}

#[test]
fn analysis_settings_are_read_and_typos_are_rejected() {
    let policy = "policy:\n    analysis:\n      evaluators: [cpu-throttling, \"memory-headroom:0.9\"]\n      threshold: 30%\n      looks: 1\n      prometheus: {url: \"https://p.example\", headers: {X-Scope-OrgID: a}}\n";
    let text = VALID.split("  policy:").next().unwrap().to_owned() + "  " + policy;
    let analysis = read("web.yaml", &text, "default").unwrap().recommendations.remove(0).policy.analysis.unwrap();
    assert_eq!((analysis.evaluators.unwrap().len(), analysis.looks), (2, Some(1)));
    assert_eq!(analysis.threshold, Some("0.3".parse().unwrap()));
    let message = show(&text.replace("looks:", "loks:"));
    assert!(message.contains("unknown field \"loks\"; did you mean \"looks\"?"), "{message}");
    let message = show(&text.replace("cpu-throttling", "cpu-throtling"));
    assert!(message.contains("unknown evaluator \"cpu-throtling\""), "{message}");
}

#[test]
fn a_diagnostic_omits_a_line_that_contains_a_password() {
    let text = VALID.split("  policy:").next().unwrap().to_owned();
    let shown = show(&format!("{text}  policy:\n    analysis:\n      prometheus: http://ann:hunter2@p.example/\n"));
    assert_snapshot!(shown, @"web.yaml:12:19: a mapping is expected here");
}

#[test]
fn json_is_read() {
    let json = r#"{"apiVersion":"kapr.dev/v1alpha1","kind":"Recommendation",
	"spec":{"workload":{"kind":"StatefulSet","name":"db"},"containers":[{"name":"app","requests":{"cpu":0.5}}],
	"policy":{"minReady":"10s","onlyCurrent":false}}}"#;
    assert_eq!(show(json), "web.yaml:1 default/statefulset/db app=requests.cpu=500m");
}

#[test]
fn quantities_are_exact_whether_text_or_number() {
    for (text, want) in
        [("0.1", "100m"), ("1", "1"), ("1e3", "1000"), ("\"2\"", "2"), ("0.0001", "1m"), ("+.5", "500m")]
    {
        assert!(
            show_edited("cpu: 250m", &format!("cpu: {text}")).contains(&format!("app=requests.cpu={want},")),
            "{text}"
        );
    }
    // Parsing as a float would yield 9007199254740992.
    assert!(
        show_edited("limits: {memory: 512Mi}", "limits: {memory: 9007199254740993}")
            .contains("limits.memory=9007199254740993")
    );
}

#[test]
fn several_documents_and_lists_are_read() {
    let second = VALID.replace("name: web}\n  cont", "name: api}\n  cont");
    assert_snapshot!(show(&format!("---\n---\n{VALID}---\n{second}")), @r"
    web.yaml:3 shop/deployment/web app=requests.cpu=250m,requests.memory=256Mi,limits.memory=512Mi
    web.yaml:19 shop/deployment/api app=requests.cpu=250m,requests.memory=256Mi,limits.memory=512Mi
    ");
    let items = format!("- {}", VALID.trim_end().replace('\n', "\n  "));
    assert_snapshot!(show(&format!("apiVersion: v1\nkind: List\nmetadata: {{}}\nitems:\n{items}")), @"web.yaml:5 shop/deployment/web app=requests.cpu=250m,requests.memory=256Mi,limits.memory=512Mi");
    assert_eq!(show(""), "");
}

#[test]
fn unknown_fields_are_rejected_with_a_hint() {
    assert_snapshot!(show_edited("cpu:", "cpuu:"), @r#"
    web.yaml:8:16: unknown field "cpuu"; did you mean "cpu"?
      |
    8 |     requests: {cpuu: 250m, memory: 256Mi}
      |                ^^^^
    "#);
    assert_snapshot!(show_edited("limits: {memory", "limits: {ephemeral-storage"), @r#"
    web.yaml:9:14: unknown field "ephemeral-storage"; valid fields are cpu, memory
      |
    9 |     limits: {ephemeral-storage: 512Mi}
      |              ^^^^^^^^^^^^^^^^^
    "#);
    assert_snapshot!(show_edited("limits: {", "resources: {"), @r"
    web.yaml:9:5: put requests and limits next to the container's name, not under resources
      |
    9 |     resources: {memory: 512Mi}
      |     ^^^^^^^^^
    ");
    assert_snapshot!(show_edited("pause:", "pauses:"), @r#"
    web.yaml:12:5: unknown field "pauses"; did you mean "pause"?
       |
    12 |     pauses: 1m
       |     ^^^^^^
    "#);
    assert_snapshot!(show_edited("spec:", "spce:"), @r#"
    web.yaml:4:1: unknown field "spce"; did you mean "spec"?
      |
    4 | spce:
      | ^^^^
    "#);
    assert_snapshot!(show_edited("kind: Deployment, name", "namespace: shop, kind: Deployment, name"), @r"
    web.yaml:5:35: the namespace of a recommendation is written as metadata.namespace
      |
    5 |   workload: {apiVersion: apps/v1, namespace: shop, kind: Deployment, name: web}
      |                                   ^^^^^^^^^
    ");
}

#[test]
fn wrong_values_are_shown_in_their_line() {
    assert_snapshot!(show_edited("250m", "250x"), @r#"
    web.yaml:8:21: requests.cpu: "250x" is not a quantity: unknown unit "x" (units are n u m k M G T P E, Ki Mi Gi Ti Pi Ei, or an exponent such as e3)
      |
    8 |     requests: {cpu: 250x, memory: 256Mi}
      |                     ^^^^
    "#);
    assert_snapshot!(show_edited("memory: 256Mi", "memory: 256m"), @r#"
    web.yaml:8:35: requests.memory: "256m" of memory is a fraction of a byte; did you mean 256Mi?
      |
    8 |     requests: {cpu: 250m, memory: 256m}
      |                                   ^^^^
    "#);
    assert_snapshot!(show_edited("cpu: 250m", "cpu: [1]"), @r"
    web.yaml:8:21: a single value is expected here
      |
    8 |     requests: {cpu: [1], memory: 256Mi}
      |                     ^
    ");
    assert_snapshot!(show_edited("cpu: 250m", "cpu: -1"), @r#"
    web.yaml:8:21: requests.cpu: "-1" is negative: an amount of CPU or memory is zero or more
      |
    8 |     requests: {cpu: -1, memory: 256Mi}
      |                     ^^
    "#);
    assert_snapshot!(show_edited("memory: 256Mi", "memory: 1Gi"), @r#"
    web.yaml:7:11: container "app": requests.memory 1Gi is above limits.memory 512Mi
      |
    7 |   - name: app
      |           ^^^
    "#);
    assert_snapshot!(show_edited("    requests: {cpu: 250m, memory: 256Mi}\n    limits: {memory: 512Mi}\n", ""), @r#"
    web.yaml:7:11: container "app": no request or limit is set; set at least one of requests.cpu, requests.memory, limits.cpu, limits.memory
      |
    7 |   - name: app
      |           ^^^
    "#);
}

#[test]
fn wrong_and_repeated_names_are_shown_in_their_line() {
    assert_snapshot!(show_edited("name: app", "name: App"), @r#"
    web.yaml:7:11: container name "App" is not a valid name: lower-case letters, digits, '-' and '.' only, at most 63 characters
      |
    7 |   - name: App
      |           ^^^
    "#);
    assert_snapshot!(show_edited("name: web}\n  cont", "name: We b}\n  cont"), @r#"
    web.yaml:5:59: workload name "We b" is not a valid name: lower-case letters, digits, '-' and '.' only, at most 253 characters
      |
    5 | ad: {apiVersion: apps/v1, kind: Deployment, name: We b}
      |                                                   ^^^^
    "#);
    assert_snapshot!(show_edited("namespace: shop", "namespace: Shop"), @r#"
    web.yaml:3:34: namespace "Shop" is not a valid name: lower-case letters, digits, '-' and '.' only, at most 63 characters
      |
    3 | metadata: {name: web, namespace: Shop}
      |                                  ^^^^
    "#);
    assert_snapshot!(show_edited("  - name: app", "  - name: app\n    limits: {cpu: 1}\n  - name: app"), @r#"
    web.yaml:9:11: container "app" is duplicated, first on line 7
      |
    9 |   - name: app
      |           ^^^
    "#);
    assert_snapshot!(show_edited("cpu: 250m", "cpu: 250m, cpu: 1"), @r#"
    web.yaml:8:27: field "cpu" is duplicated
      |
    8 |     requests: {cpu: 250m, cpu: 1, memory: 256Mi}
      |                           ^^^
    "#);
}

#[test]
fn wrong_policies_are_shown_in_their_line() {
    assert_snapshot!(show_edited("pause: 1m", "pause: 60"), @r#"
    web.yaml:12:12: "60" is not a duration: write a number with a unit, such as 30s, 5m or 1h30m, or manual
       |
    12 |     pause: 60
       |            ^^
    "#);
    assert_snapshot!(show_edited("[10%, 3, '100%']", "[50%, 25%]"), @r"
    web.yaml:11:12: step 25% comes after 50% but is smaller: steps must not decrease
       |
    11 |     steps: [50%, 25%]
       |            ^
    ");
    assert_snapshot!(show_edited("[10%, 3, '100%']", "10%,100%"), @r"
    web.yaml:11:12: a list is expected here
       |
    11 |     steps: 10%,100%
       |            ^^^^^^^^
    ");
    assert_snapshot!(show_edited("maxInFlight: 8", "maxInFlight: many"), @r"
    web.yaml:13:18: this is not a whole number
       |
    13 |     maxInFlight: many
       |                  ^^^^
    ");
    assert_snapshot!(show_edited("maxInFlight: 8", "maxInFlight: 0"), @r"
    web.yaml:11:5: spec.policy: maxInFlight: must be at least 1
       |
    11 |     steps: [10%, 3, '100%']
       |     ^
    ");
    // A quoted boolean is not an error.
    assert_snapshot!(show_edited("allowOneWay: true", "allowOneWay: 'true'"), @"web.yaml:1 shop/deployment/web app=requests.cpu=250m,requests.memory=256Mi,limits.memory=512Mi");
    assert_snapshot!(show_edited("onDeferred: skip", "onDeferred: skp"), @r#"
    web.yaml:15:17: "skp" is not a valid value; did you mean "skip"?
       |
    15 |     onDeferred: skp
       |                 ^^^
    "#);
    assert_snapshot!(show_edited("onDeferred: skip", "onDeferred: [skip]"), @r"
    web.yaml:15:17: a single word is expected here
       |
    15 |     onDeferred: [skip]
       |                 ^
    ");
}

#[test]
fn other_kinds_are_rejected_with_the_expected_kind() {
    assert_snapshot!(show("apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: web}\n"), @r#"
    web.yaml:2:7: document 1 is a "Deployment" of "apps/v1"; expected kind Recommendation of kapr.dev/v1alpha1
      |
    2 | kind: Deployment
      |       ^^^^^^^^^^
    "#);
    assert_snapshot!(show_edited("kind: Recommendation", "kind: Recomendation"), @r#"
    web.yaml:2:7: document 1 has kind "Recomendation", expected kind Recommendation of kapr.dev/v1alpha1; did you mean "Recommendation"?
      |
    2 | kind: Recomendation
      |       ^^^^^^^^^^^^^
    "#);
    assert_snapshot!(show_edited("v1alpha1", "v1"), @r#"
    web.yaml:1:13: document 1 has apiVersion "kapr.dev/v1", expected kind Recommendation of kapr.dev/v1alpha1
      |
    1 | apiVersion: kapr.dev/v1
      |             ^^^^^^^^^^^
    "#);
    assert_snapshot!(show_edited("kind: Recommendation\n", ""), @r"
    web.yaml:1:1: document 1 has no kind; expected kind Recommendation of kapr.dev/v1alpha1
      |
    1 | apiVersion: kapr.dev/v1alpha1
      | ^
    ");
    assert_snapshot!(show(&format!("{VALID}---\njust text\n")), @r"
    web.yaml:17:1: expected a Recommendation, a VerticalPodAutoscaler or a KRR report
       |
    17 | just text
       | ^^^^^^^^^
    ");
    assert_snapshot!(show("apiVersion: v1\nkind: List\nitems: [{apiVersion: v1, kind: List, items: []}]"), @r"
    web.yaml:3:9: item 1 of document 1 is a nested List
      |
    3 | items: [{apiVersion: v1, kind: List, items: []}]
      |         ^
    ");
}

#[test]
fn invalid_workloads_are_rejected_with_a_hint() {
    assert_snapshot!(show_edited("kind: Deployment", "kind: deployment"), @r#"
    web.yaml:5:41: spec.workload.kind "deployment" cannot be resized; did you mean "Deployment"?
      |
    5 |   workload: {apiVersion: apps/v1, kind: deployment, name: web}
      |                                         ^^^^^^^^^^
    "#);
    assert_snapshot!(show_edited("kind: Deployment", "kind: Service"), @r#"
    web.yaml:5:41: spec.workload.kind "Service" cannot be resized; supported kinds are Deployment, StatefulSet, DaemonSet, ReplicaSet, Rollout, CronJob, Job
      |
    5 |   workload: {apiVersion: apps/v1, kind: Service, name: web}
      |                                         ^^^^^^^
    "#);
    assert_snapshot!(show_edited("apps/v1", "apps/v1beta1"), @r#"
    web.yaml:5:26: spec.workload.apiVersion is "apps/v1beta1"; expected apps/v1
      |
    5 |   workload: {apiVersion: apps/v1beta1, kind: Deployment, name: web}
      |                          ^^^^^^^^^^^^
    "#);
    assert_snapshot!(show_edited("  workload: {apiVersion: apps/v1, kind: Deployment, name: web}\n", ""), @r"
    web.yaml:5:3: workload is missing here
      |
    5 |   containers:
      |   ^
    ");
    assert_snapshot!(show_edited("containers:\n  - name: app", "containers:\n  - nam: app"), @r#"
    web.yaml:7:5: unknown field "nam"; did you mean "name"?
      |
    7 |   - nam: app
      |     ^^^
    "#);
}

#[test]
fn text_that_is_not_yaml_is_shown_where_it_breaks() {
    assert_snapshot!(show_edited("{memory: 512Mi}", "{memory: 512Mi"), @r"
    web.yaml:10:9: not valid YAML: while parsing a flow mapping, did not find expected ',' or '}'
       |
    10 |   policy:
       |         ^
    ");
    assert_snapshot!(show("a: b: c\n"), @r"
    web.yaml:1:5: not valid YAML: mapping values are not allowed in this context
      |
    1 | a: b: c
      |     ^
    ");
    assert_snapshot!(show("a: 1\n\tb: 2\n"), @r"
    web.yaml:2:1: not valid YAML: while scanning a plain scalar, found a tab
      |
    2 |  b: 2
      | ^
    ");
    assert_snapshot!(show("kind: x\0y\n"), @r"
    web.yaml:1:8: not valid YAML: unexpected character: `\u{0}'
      |
    1 | kind: x y
      |        ^
    ");
    assert_snapshot!(show_edited("cpu: 250m", "cpu: \"\\e[31m\\u202e\""), @r#"
    web.yaml:8:21: requests.cpu: "\u{1b}[31m\u{202e}" is not a quantity: write a number with an optional unit, such as 250m, 0.5 or 256Mi
      |
    8 |     requests: {cpu: "\e[31m\u202e", memory: 256Mi}
      |                     ^^^^^^^^^^^^^^
    "#);
}

#[test]
fn ten_thousand_containers_are_refused() {
    let many = (0..10_000).map(|i| format!("{{name: c{i}, limits: {{cpu: 1}}}}")).collect::<Vec<_>>().join(", ");
    let diagnostic = show_edited(
        "\n  - name: app\n    requests: {cpu: 250m, memory: 256Mi}\n    limits: {memory: 512Mi}\n",
        &format!(" [{many}]\n"),
    );
    let first = diagnostic.lines().next().unwrap();
    assert_eq!(first, "web.yaml:6:15: spec.containers names 10000 containers: at most 256 are allowed");
}

proptest! {
    #[test]
    fn arbitrary_text_does_not_panic(text in "(.|\n){0,200}") {
        let _ = show(&text);
    }

    /// Mutating a valid file exercises the validation behind the YAML parser.
    #[test]
    fn errors_never_contain_control_characters(
        start in 0usize..400, length in 0usize..60, replacement in "(.|[\\x00-\\x1f]|: |- |\\{|\\[|&a |\\*a){0,12}",
    ) {
        let start = start.min(VALID.len());
        let end = (start + length).min(VALID.len());
        let text = show(&format!("{}{replacement}{}", &VALID[..start], &VALID[end..]));
        prop_assert!(!text.chars().any(|c| c.is_control() && c != '\n'), "{:?}", text);
    }
}
