//! Injection into manifests, compared as whole texts.

use insta::assert_snapshot;
use proptest::prelude::*;

use super::*;
use crate::core::model::workload::{WorkloadKind, WorkloadRef};
use crate::source::set;

fn recommendation(values: &[&str]) -> Recommendation {
    let values = values.iter().map(ToString::to_string).collect::<Vec<_>>();
    let web = WorkloadRef { kind: WorkloadKind::Deployment, namespace: "shop".into(), name: "web".into() };
    Recommendation::new(web, set::parse_all(&values).unwrap()).unwrap()
}

/// The resulting text, or the error in a file named `in`. If every container is skipped, the first reason is the error.
fn injected(text: &str, values: &[&str]) -> String {
    let recommendation = recommendation(values);
    let injections = [Injection { recommendation: &recommendation, any_namespace: true, recommender_options: None }];
    match inject(text, &injections) {
        Ok(Injected { skipped, applied: 0, .. }) if !skipped.is_empty() => {
            skipped[0].reason.clone().in_source("in", text).to_string()
        }
        Ok(injected) => injected.text,
        Err(error) => error.in_source("in", text).to_string(),
    }
}

/// A block-style Deployment whose only container has a name and these fields.
fn deployment(entries: &str) -> String {
    let entries = entries.lines().fold(String::new(), |text, line| text + "        " + line + "\n");
    format!(
        "apiVersion: apps/v1\nkind: Deployment\nmetadata:\n  name: web\nspec:\n  template:\n    spec:\n      containers:\n      \
         - name: app\n{entries}"
    )
}

/// The resulting fields of the container.
fn injected_fields(entries: &str, values: &[&str]) -> String {
    let out = injected(&deployment(entries), values);
    let Some((_, container)) = out.split_once("- name: app\n") else { return out };
    container.lines().map(|line| line.strip_prefix("        ").unwrap_or(line)).collect::<Vec<_>>().join("\n")
}

#[test]
fn a_value_is_replaced_in_place() {
    let entries = "image: web:1   # pinned\nresources:\n  requests:\n    cpu: 100m   # measured in June\n    memory: \"64Mi\"\n  limits: {memory: 128Mi}  # hard";
    assert_snapshot!(injected_fields(entries, &["app=requests.cpu=250m,requests.memory=96Mi,limits.memory=256Mi"]), @r#"
    image: web:1   # pinned
    resources:
      requests:
        cpu: 250m   # measured in June
        memory: "96Mi"
      limits: {memory: 256Mi}  # hard
    "#);
}

#[test]
fn missing_fields_are_inserted() {
    let values = &["app=requests.cpu=250m,requests.memory=96Mi,limits.memory=256Mi"];
    assert_snapshot!(injected_fields("image: web:1 # pinned\nports: []", values), @r"
    image: web:1 # pinned
    resources:
      requests:
        cpu: 250m
        memory: 96Mi
      limits:
        memory: 256Mi
    ports: []
    ");
    assert_snapshot!(injected_fields("resources:\n  requests:\n    cpu: 100m # why\n\n# end", values), @r"
    resources:
      requests:
        cpu: 250m # why
        memory: 96Mi
      limits:
        memory: 256Mi

    # end
    ");
    assert_snapshot!(injected_fields("resources:\n  limits: {cpu: 1}\nimage: x", values), @r"
    resources:
      limits: {cpu: 1, memory: 256Mi}
      requests:
        cpu: 250m
        memory: 96Mi
    image: x
    ");
    assert_snapshot!(injected_fields("resources: {}\nimage: x", values), @r"
    resources:
      requests:
        cpu: 250m
        memory: 96Mi
      limits:
        memory: 256Mi
    image: x
    ");
    assert_snapshot!(injected_fields("resources:\nimage: x", values), @r"
    resources:
      requests:
        cpu: 250m
        memory: 96Mi
      limits:
        memory: 256Mi
    image: x
    ");
    assert_snapshot!(injected_fields("resources:\n  requests:\n  limits:\n    memory:\n    cpu: ~", values), @r"
    resources:
      requests:
        cpu: 250m
        memory: 96Mi
      limits:
        memory: 256Mi
        cpu: ~
    ");
}

#[test]
fn a_key_without_a_value_gets_one() {
    let limits = &["app=limits.cpu=1,limits.memory=1Gi"];
    assert_snapshot!(injected_fields("resources:\n  limits: {memory: }", limits), @r"
    resources:
      limits: {memory: 1Gi, cpu: 1 }
    ");
    assert_snapshot!(injected_fields("resources:\n  limits:\n    memory:", limits), @r"
    resources:
      limits:
        memory: 1Gi
        cpu: 1
    ");
}

#[test]
fn json_stays_json() {
    let text = r#"{"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": {"template": {"spec": {"containers": [{"name": "app", "resources": {"requests": {"cpu": "1"}}}, {"name": "log"}]}}}}"#;
    let out = injected(text, &["app=requests.cpu=250m,requests.memory=96Mi,limits.cpu=2", "log=limits.memory=1Gi"]);
    let json: serde_json::Value = serde_json::from_str(&out).unwrap();
    assert_eq!(
        json["spec"]["template"]["spec"]["containers"].to_string(),
        r#"[{"name":"app","resources":{"limits":{"cpu":"2"},"requests":{"cpu":"250m","memory":"96Mi"}}},{"name":"log","resources":{"limits":{"memory":"1Gi"}}}]"#
    );
}

#[test]
fn only_the_matching_workload_changes() {
    let other = deployment("image: x").replace("name: web", "name: web-api");
    let text = format!(
        "# head\n---\n{other}---\nkind: Secret\ndata: &x {{a: !!binary aGk=}}\nb: *x\n---\n{}",
        deployment("image: x")
    );
    let out = injected(&text, &["app=requests.cpu=250m"]);
    assert_eq!(out, text.clone() + "        resources:\n          requests:\n            cpu: 250m\n");
}

#[test]
fn a_sidecar_in_a_list_is_updated_if_the_namespace_matches() {
    let text = "apiVersion: v1\nkind: List\nitems:\n- apiVersion: apps/v1\n  kind: Deployment\n  metadata: {name: web, namespace: other}\n  spec:\n    template:\n      spec:\n        initContainers:\n        - {name: setup}\n        - {name: proxy, restartPolicy: Always}\n";
    assert!(
        injected(text, &["proxy=requests.cpu=1"])
            .ends_with("- {name: proxy, restartPolicy: Always, resources: {requests: {cpu: 1}}}\n")
    );
    assert_snapshot!(injected(text, &["setup=requests.cpu=1"]), @r#"
    in:4:3: Deployment "web" has no container "setup"; it has "proxy"
      |
    4 | - apiVersion: apps/v1
      |   ^
    "#);
    let other_namespace = recommendation(&["proxy=requests.cpu=1"]);
    let injected = inject(
        text,
        &[Injection { recommendation: &other_namespace, any_namespace: false, recommender_options: None }],
    )
    .unwrap();
    assert_eq!((injected.text.as_str(), injected.found), (text, vec![false]));
}

#[test]
fn recommender_output_is_fitted_to_the_manifest() {
    let recommendation = recommendation(&["app=requests.cpu=250m", "gone=requests.cpu=1"]);
    let options =
        RecommenderOptions { proportional_limits: ["app".to_owned()].into(), ..RecommenderOptions::default() };
    let injection =
        Injection { recommendation: &recommendation, any_namespace: true, recommender_options: Some(&options) };
    let text = deployment("resources: {requests: {cpu: 100m}, limits: {cpu: 200m}}");
    let once = inject(&text, &[injection]).unwrap().text;
    assert_eq!(once, deployment("resources: {requests: {cpu: 250m}, limits: {cpu: 500m}}"));
    assert_eq!(inject(&once, &[injection]).unwrap().text, once);
}

#[test]
fn errors_have_a_position() {
    assert_snapshot!(injected(&deployment("image: x"), &["apn=requests.cpu=1"]), @r#"
    in:1:1: Deployment "web" has no container "apn"; did you mean "app"?
      |
    1 | apiVersion: apps/v1
      | ^
    "#);
    assert_snapshot!(injected(&deployment("resources: {limits: {cpu: 200m}}"), &["app=requests.cpu=250m"]), @r#"
    in:9:9: container "app": requests.cpu 250m would exceed limits.cpu 200m; set both in the recommendation
      |
    9 |       - name: app
      |         ^
    "#);
    assert_snapshot!(injected(&deployment("x: &r {requests: {cpu: 1}}\nresources: *r"), &["app=requests.cpu=250m"]), @r"
    in:11:20: cannot edit a YAML alias; replace it with its values
       |
    11 |         resources: *r
       |                    ^^
    ");
    assert_snapshot!(injected(&deployment("resources: &r {requests: {cpu: 1}}\nx: *r"), &["app=requests.cpu=250m"]), @r"
    in:10:23: a YAML alias refers to this node; replace the alias with its values
       |
    10 |         resources: &r {requests: {cpu: 1}}
       |                       ^
    ");
    assert_snapshot!(injected(&deployment("<<: *r"), &["app=requests.cpu=250m"]), @r"
    in:10:13: not valid YAML: while parsing node, found unknown anchor
       |
    10 |         <<: *r
       |             ^
    ");
    let merged = deployment("<<: *r").replace("metadata:", "x: &r {tty: true}\nmetadata:");
    assert_snapshot!(injected(&merged, &["app=requests.cpu=250m"]), @r#"
    in:11:9: cannot edit through a merge key (<<); replace it with its fields
       |
    11 |         <<: *r
       |         ^^
    "#);
}

#[test]
fn a_skipped_container_does_not_block_the_others() {
    let text = deployment("image: x\n").replace("- name: app\n", "- &log {name: log, image: b}\n      - <<: *log\n        name: second\n      - {name: full, resources: {limits: {cpu: 300m}}}\n      - name: app\n");
    let recommendation =
        recommendation(&["app=requests.cpu=250m", "full=requests.cpu=1", "second=limits.cpu=1", "gone=limits.cpu=1"]);
    let options = RecommenderOptions::default();
    let injection =
        Injection { recommendation: &recommendation, any_namespace: true, recommender_options: Some(&options) };
    let injected = inject(&text, &[injection]).unwrap();
    assert_eq!(injected.text, text + "        resources:\n          requests:\n            cpu: 250m\n");
    let reasons = injected.skipped.iter().map(|skipped| format!("{}: {}\n", skipped.container, skipped.reason.text));
    assert_snapshot!(reasons.collect::<String>(), @r#"
    gone: the manifest has no such container
    full: container "full": requests.cpu 1 would exceed limits.cpu 300m; set both in the recommendation
    second: cannot edit through a merge key (<<); replace it with its fields
    "#);
}

#[test]
fn a_json_stream_stays_json() {
    let manifest = |name: &str| {
        format!(
            r#"{{"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {{"name": "{name}"}}, "spec": {{"template": {{"spec": {{"containers": [{{"name": "app", "resources": {{"requests": {{"cpu": 1}}}}}}]}}}}}}}}"#
        )
    };
    let out = injected(&format!("{}\n{}", manifest("api"), manifest("web")), &["app=requests.cpu=250m"]);
    assert_eq!(out, format!("{}\n{}", manifest("api"), manifest("web").replace("\"cpu\": 1", "\"cpu\": \"250m\"")));
}

/// A Deployment whose container has its resources in one of many YAML styles.
fn any_deployment() -> impl Strategy<Value = String> {
    let quantity = prop::sample::select(vec!["100m", "'0.25'", "\"250m\"", "1", "64Mi", "0.25 # why", "~", "", "&a 1"]);
    let amounts =
        (quantity.clone(), quantity, any::<[bool; 3]>()).prop_map(|(cpu, memory, [flow, has_cpu, has_memory])| {
            let without_comment = |text: &str| text.split(" #").next().unwrap_or_default().to_owned();
            let entries = [("cpu", cpu, has_cpu), ("memory", memory, has_memory)]
                .into_iter()
                .filter(|(.., is_present)| *is_present);
            if flow {
                let entries = entries.map(|(key, value, _)| format!("{key}: {}", without_comment(value)));
                return format!(" {{{}}}\n", entries.collect::<Vec<_>>().join(", "));
            }
            entries.fold("\n".to_owned(), |text, (key, value, _)| text + &format!("    {key}: {value}\n"))
        });
    (amounts.clone(), amounts, 0..6, any::<bool>()).prop_map(|(requests, limits, style, crlf)| {
        let text = match style {
            0 => "image: x".to_owned(),
            1 => "resources: {}\nimage: x".to_owned(),
            2 => "resources:\nimage: x".to_owned(),
            3 => format!("resources:\n  requests:{requests}image: x # end"),
            4 => format!("# before\nresources: # here\n  limits:{limits}\n  # between\n  requests:{requests}"),
            _ => format!(
                "image: 'x'\nresources:\n  requests:{requests}  limits:{limits}  claims:\n  - name: gpu\ntty: true"
            ),
        };
        let text = deployment(&text);
        if crlf { text.replace('\n', "\r\n") } else { text }
    })
}

#[test]
fn a_tab_in_the_indentation_is_reported_at_the_tab() {
    let shown = injected("kind: Deployment\n\tspec: {}\n", &["app=requests.cpu=250m"]);
    assert!(shown.starts_with("in:2:1: not valid YAML"), "{shown}");
}

proptest! {
    #[test]
    fn injection_sets_the_values_and_is_idempotent(text in any_deployment(), target in crate::core::testing::any_resources()) {
        prop_assume!(!target.is_empty() && target.request_above_limit().is_none());
        let web = recommendation(&["app=requests.cpu=1"]).workload;
        let recommendation = Recommendation::new(web, [("app".to_owned(), target)].into()).unwrap();
        let injections = [Injection { recommendation: &recommendation, any_namespace: true, recommender_options: None }];
        // A request above the manifest's limit is refused; another test covers that.
        let Some(once) = inject(&text, &injections).ok().filter(|once| once.applied > 0) else { return Ok(()) };
        let documents = parse(&once.text).unwrap();
        let nodes = workloads(&documents[0]);
        let actual = edit::read(containers(&nodes[0]).unwrap()[0].node).unwrap();
        prop_assert_eq!(actual.overlaid(&target), actual, "{}", once.text);
        let twice = inject(&once.text, &injections).unwrap();
        prop_assert_eq!(&twice.text, &once.text);
        prop_assert_eq!(twice.changes, vec![]);
        if once.changes.is_empty() {
            prop_assert_eq!(once.text, text);
        }
    }

    #[test]
    fn arbitrary_text_never_panics(text in "(apiVersion: apps/v1\nkind: Deployment\nmetadata: |name: web|spec: |containers: |[a-c:\\[\\]{},&*!|>'\"?#%@<~ \t\n0-9.-]){0,60}") {
        let recommendation = recommendation(&["app=requests.cpu=1"]);
        if let Ok(injected) = inject(&text, &[Injection { recommendation: &recommendation, any_namespace: true, recommender_options: None }]) {
            prop_assert!(!injected.changes.is_empty() || injected.text == text);
        }
    }
}

#[test]
fn a_misplaced_key_is_named_and_skips_nothing() {
    let text = "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: web, labels: {kapr.dev/ignore: 'true'}}\n\
                spec:\n  template:\n    spec:\n      containers:\n      - name: app\n";
    let recommendation = recommendation(&["app=requests.cpu=1"]);
    let injection = Injection { recommendation: &recommendation, any_namespace: true, recommender_options: None };
    let result = inject(text, &[injection]).unwrap();
    assert_eq!(result.applied, 1);
    assert!(result.warnings.concat().contains("the label kapr.dev/ignore"), "{:?}", result.warnings);
}
