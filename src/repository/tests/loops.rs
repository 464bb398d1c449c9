//! Charts that make their workloads with `range`.

use rstest::rstest;

use super::helm::{environments, template};
use super::*;
use crate::manifest::export::yaml;
use crate::manifest::path::dotted;

const PROD: &str = "chart/values-prod.yaml";
const DEFAULTS: &str = "fallback: {requests: {cpu: 10m, memory: 1Gi}}\n";
const MAP: &str = "apps:\n  web:\n    port: 1\n  other:\n    port: 2\n";
const NESTED: &str = "apps:\n  web:\n    proxy:\n      port: 1\n  other:\n    proxy:\n      port: 2\n";
const LIST: &str = "apps:\n- name: other\n- name: web\n";

/// A Deployment that is named after `$app`.
fn deployment(suffix: &str, resources: &str) -> String {
    template(resources).replace("{{ .Release.Name }}", &format!("{{{{ $app.name | default $key }}}}{suffix}")) + "---\n"
}

fn chart(body: &str, values: &str) -> WorkTree {
    let text = ["{{ range $key, $app := .Values.apps }}\n", body, "{{ end }}"].concat();
    environments("{}", DEFAULTS, values).with(&[("chart/templates/web.yaml", &text)])
}

/// Checks the edit with Helm, and returns the paths that it changes in the values.
#[track_caller]
fn edited_keys(body: &str, values: &str) -> Vec<String> {
    let mut tree = chart(body, values);
    let ours = format!("helm template web chart -f {PROD}");
    tree.assert_edit(&[PROD], |tree| tree.render(&ours), &[]);

    let edited = std::fs::read_to_string(tree.directory.path().join(PROD)).unwrap();
    let paths = json::differences(&json_documents(values)[0], &json_documents(&edited)[0]);
    let of_cpu = paths.iter().filter(|path| json::last_key(path) != "memory");
    of_cpu.map(|path| dotted(path).replace(".requests.cpu", "")).collect()
}

#[rstest]
#[case::dot("{{ toJson .appResources }}", MAP, "apps.web.appResources")]
#[case::list_item("{{ toJson .appResources }}", LIST, "apps[1].appResources")]
#[case::nested("{{ toJson $app.proxy.resources }}", NESTED, "apps.web.proxy.resources")]
#[case::with("{{ with .proxy }}{{ toJson .resources }}{{ end }}", NESTED, "apps.web.proxy.resources")]
#[case::variable("{{ $p := .proxy | default dict }}{{ toJson $p.resources }}", MAP, "apps.web.proxy.resources")]
#[case::parentheses("{{ toJson (($app).proxy).resources }}", MAP, "apps.web.proxy.resources")]
#[case::index(r#"{{ toJson (index $app "pod-resources") }}"#, MAP, "apps.web.pod-resources")]
#[case::get(r#"{{ get .proxy "resources" | default dict | toJson }}"#, NESTED, "apps.web.proxy.resources")]
#[case::dig(r#"{{ dig "proxy" "resources" $.Values.fallback $app | toJson }}"#, MAP, "apps.web.proxy.resources")]
#[case::flat(r#"{requests: {cpu: {{ .cpuRequest | default "1m" }} } }"#, MAP, "apps.web.cpuRequest")]
#[case::bare(r#"{requests: {cpu: {{ dig "cpu" "1m" $app }} } }"#, MAP, "apps.web.cpu")]
#[case::shared_default("{{ .size | default $.Values.fallback | toJson }}", MAP, "apps.web.size")]
#[case::only_reader("{{ .size | default $.Values.fallback | toJson }}", "apps:\n- name: web\n", "apps[0].size")]
#[case::sidecar(
    "{{ range .sidecars }}{{ toJson .resources }}{{ end }}",
    "apps:\n  web:\n    sidecars:\n    - name: app\n",
    "apps.web.sidecars[0].resources"
)]
#[case::existing_key(
    "{{ .newResources | default .resources | toJson }}\n      - name: log",
    "apps:\n  web:\n    resources: {requests: {cpu: 1m}}\n",
    "apps.web.resources"
)]
#[ignore = "needs helm"]
fn the_key_is_found_in_the_entry(#[case] resources: &str, #[case] values: &str, #[case] want: &str) {
    assert_eq!(edited_keys(&deployment("", resources), values), [want]);
}

#[rstest]
#[case::new_workload("{{ toJson .appResources }}", "{{ toJson .workers.resources }}")]
#[case::failure("{{ toJson .appResources }}", "{{ toJson .workers.resources }}{{ .workers.image.tag }}")]
#[case::preferred_key("{{ (.workers).resources | default .appResources | toJson }}", "{}")]
#[case::hidden_key("{{ if not .workers }}{{ toJson .appResources }}{{ end }}", "{{ toJson .workers.resources }}")]
#[case::other_branch(
    "{{ if .workers }}{{ toJson .leaderResources }}{{ else }}{{ toJson .appResources }}{{ end }}",
    "{{ toJson .workers.resources }}"
)]
#[ignore = "needs helm"]
fn a_marker_that_flips_a_condition_is_left_out(#[case] own: &str, #[case] of_workers: &str) {
    assert_eq!(edited_keys(&with_workers(own, of_workers), MAP), ["apps.web.appResources"]);
}

fn with_workers(own: &str, of_workers: &str) -> String {
    deployment("", own) + "{{ if .workers }}\n" + &deployment("-queue", of_workers) + "{{ end }}\n"
}

/// 80 applications in three values files. Half of them have workers, and a third have resources.
fn large_chart() -> WorkTree {
    let mut common = json!({});
    let mut prod = json!({});
    for index in 0..80 {
        let name = format!("shop{index}");
        common["apps"][&name] = if index % 2 == 0 { json!({"workers": {"count": 1}}) } else { json!({"port": 1}) };
        if index % 3 == 0 {
            prod["apps"][&name] = json!({"appResources": {"requests": {"cpu": "20m"}}});
        }
    }

    let body = with_workers(
        "{{ .appResources | default $.Values.fallback | toJson }}",
        "{{ $app.workers.resources | default $.Values.fallback | toJson }}",
    );
    let mut tree = chart(&body, &yaml(&prod)).with(&[("common.yaml", &yaml(&common)), ("eu.yaml", "zone: eu\n")]);
    tree.names.retain(|file| !file.starts_with("argo/"));
    tree.put(
        CONFIG_FILE,
        &format!("releases: [{{name: web-prod, chart: chart, valuesFiles: [common.yaml, eu.yaml, {PROD}]}}]"),
    );
    tree
}

#[test]
#[ignore = "needs helm"]
fn a_declared_release_of_120_workloads_takes_a_few_renders() {
    let mut tree = large_chart();
    let command = format!("helm template web chart -f common.yaml -f eu.yaml -f {PROD}");
    let mut want = tree.render(&command);
    assert_eq!(want.len(), 120);

    let (mut repository, web, _) = tree.request();
    let mut requests = Vec::new();
    for (index, object) in want.iter_mut().enumerate() {
        let cpu = format!("{}m", 100 + index);
        object["spec"]["template"]["spec"]["containers"][0]["resources"]["requests"]["cpu"] = json!(cpu);
        requests.push(Request {
            workload: WorkloadRef { name: json::name(object).to_owned(), ..web.clone() },
            live: tree.live.clone(),
            desired: containers(&[("app", &format!("requests.cpu={cpu}"))]),
            take_out: None,
        });
    }

    repository.render_ahead(&requests, &tree.options, || ());
    for Request { workload, live, desired, .. } in &requests {
        let placement = repository.place(workload, live, desired, &tree.options).unwrap();
        assert_eq!(placement.unverified(), None);
        assert_eq!(placement.files.keys().collect::<Vec<_>>(), [PROD]);
        tree.put(PROD, &placement.files[PROD]);
        repository.apply(placement.files);
    }

    assert_eq!(tree.render(&command), want);
    assert!(repository.renders() <= 20, "{} renders", repository.renders());
}
