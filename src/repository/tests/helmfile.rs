//! Helmfile releases. Without helm, the chart cannot be rendered, and the key is matched by the live quantities.

use rstest::rstest;

use super::*;

const TWO_ENVIRONMENTS: &str =
    "environments:\n  test: {values: [env/test.yaml]}\n  prod: {values: [env/prod.yaml]}\n---\n";

/// A helmfile with the release `web` in two environments, and a cluster in which `config` is installed.
fn tree(values: &str, files: &[(&str, &str)], config: &str) -> WorkTree {
    let helmfile =
        format!("{TWO_ENVIRONMENTS}releases:\n- name: web\n  namespace: shop\n  chart: ./chart\n  values: {values}\n");
    let environments =
        [("helmfile.yaml.gotmpl", &*helmfile), ("env/test.yaml", "site: test\n"), ("env/prod.yaml", "site: prod\n")];
    let mut tree = helm::installed(&environments, config).with(files);
    tree.live.workload["spec"] = json_documents(WEB)[0]["spec"].clone();
    tree
}

fn in_prod(rest: &str) -> String {
    format!("site: prod\n{rest}")
}

const SITE: &str = "site: {{ .Values.site }}\n";

#[rstest]
#[case::environment_name("[web.yaml, 'web-{{ .Environment.Name }}.yaml']")]
#[case::state_value("[web.yaml, 'web-{{ .Values.site }}.yaml']")]
#[case::release_template("[web.yaml, '{{`{{ .Release.Name }}`}}-{{ .Environment.Name }}.yaml']")]
fn the_layer_of_this_environment_is_edited(#[case] values: &str) {
    let files = [("web.yaml", RESOURCES), ("web-test.yaml", "site: test\n"), ("web-prod.yaml", "site: prod\n")];
    let placement = tree(values, &files, &in_prod(RESOURCES)).without_tools().edit(&["web-prod.yaml"]);
    assert_eq!(placement.files["web-prod.yaml"], in_prod(&RESOURCES.replace("100m", "250m")));
}

#[test]
fn an_unknown_part_of_a_path_stands_for_each_file() {
    let helmfile =
        "releases:\n- {name: web, chart: ./chart, values: [web.yaml, 'sites/{{ requiredEnv \"SITE\" }}.yaml']}\n";
    let files = [
        ("helmfile.yaml.gotmpl", helmfile),
        ("web.yaml", RESOURCES),
        ("sites/a.yaml", "site: test\n"),
        ("sites/b.yaml", "site: prod\n"),
    ];
    tree("[]", &files, &in_prod(RESOURCES)).without_tools().edit(&["sites/b.yaml"]);
}

#[test]
fn bases_templates_and_nested_helmfiles_are_read() {
    let files = [
        ("helmfile.yaml.gotmpl", "helmfiles: [apps/*.yaml]\n"),
        ("apps/web.yaml", "bases: [../base.yaml]\n---\nreleases:\n- name: web\n  inherit: [{template: app}]\n"),
        (
            "base.yaml",
            "environments: {test: {}, prod: {}}\ntemplates:\n  app:\n    chart: ../chart\n    values:\n    - ../{{ .Environment.Name }}/{{ .Release.Name }}.yaml\n",
        ),
        ("test/web.yaml", &format!("site: test\n{RESOURCES}")),
        ("prod/web.yaml", &in_prod(RESOURCES)),
    ];
    let mut tree = tree("[]", &files, &in_prod(RESOURCES)).without_tools();
    assert_eq!(tree.edit(&["prod/web.yaml"]).inputs.iter().filter(|file| file.ends_with("base.yaml")).count(), 1);
}

#[test]
fn a_template_for_all_environments_is_shared() {
    let mut tree =
        tree("[web.gotmpl]", &[("web.gotmpl", &format!("{SITE}{RESOURCES}"))], &in_prod(RESOURCES)).without_tools();
    assert_eq!(
        tree.refusal(),
        "editing web.gotmpl would also change release web in environment test (helmfile.yaml.gotmpl)"
    );
    let advice = tree.advice();
    assert_eq!(advice.release_files, ["web.gotmpl", "helmfile.yaml.gotmpl"]);
    assert_eq!(Vec::from_iter(advice.shared_with.unwrap()), ["release web in environment test (helmfile.yaml.gotmpl)"]);
    tree.options.allow_shared = true;
    assert_eq!(tree.edit(&["web.gotmpl"]).shared_with.len(), 1);
}

#[test]
fn the_branch_of_this_environment_is_edited() {
    let template = |cpu| {
        format!(
            "{SITE}{{{{ if eq .Environment.Name \"test\" }}}}\n{RESOURCES}{{{{ else }}}}\n{}{{{{ end }}}}\n",
            RESOURCES.replace("100m", cpu)
        )
    };
    let mut tree = tree("[web.gotmpl]", &[("web.gotmpl", &template("100m"))], &in_prod(RESOURCES)).without_tools();
    assert_eq!(tree.edit(&["web.gotmpl"]).files["web.gotmpl"], template("250m"));
}

#[rstest]
#[case::block("resources:\n  {{- toYaml .Values.web | nindent 2 }}\n", "web:\n  requests: {cpu: 100m}\n")]
#[case::quantity("resources:\n  requests:\n    cpu: {{ .Values.cpu | quote }}\n", "cpu: 100m\n")]
fn the_state_value_of_this_environment_is_edited(#[case] template: &str, #[case] state: &str) {
    let files = [
        ("web.gotmpl", &*format!("{SITE}{template}")),
        ("env/prod.yaml", &in_prod(state)),
        ("env/test.yaml", &format!("site: test\n{state}")),
    ];
    let placement = tree("[web.gotmpl]", &files, &in_prod(RESOURCES)).without_tools().edit(&["env/prod.yaml"]);
    assert_eq!(placement.files["env/prod.yaml"], in_prod(&state.replace("100m", "250m")));
}

#[rstest]
#[case::reference("cpu: {{ .Values.cpu }}\n")]
#[case::function("cpu: {{ .Values.cpu | b64enc }}\n")]
fn a_state_value_that_another_release_reads_is_shared(#[case] other: &str) {
    let files = [
        ("web.gotmpl", &*format!("{SITE}resources: {{requests: {{cpu: {{{{ .Values.cpu }}}} }} }}\n")),
        ("env/prod.yaml", &in_prod("cpu: 100m\n")),
        ("env/test.yaml", "site: test\ncpu: 1m\n"),
        ("api.gotmpl", other),
    ];
    let values = "[web.gotmpl]\n- {name: api, chart: other/api, values: [api.gotmpl]}";
    let refusal = tree(values, &files, &in_prod(RESOURCES)).without_tools().refusal();
    assert!(
        refusal.starts_with("editing env/prod.yaml") && refusal.contains("release api in environment prod"),
        "{refusal}"
    );
}

#[test]
fn a_release_that_only_this_environment_installs_is_not_shared() {
    let values = "[{resources: {requests: {cpu: 100m}}}]\n  installed: {{ eq .Environment.Name \"prod\" }}";
    tree(values, &[], RESOURCES).without_tools().edit(&["helmfile.yaml.gotmpl"]);
}

#[test]
#[ignore = "needs helm"]
fn environments_with_equal_values_need_a_flag() {
    let files = [("test.yaml", "# Test\n"), ("prod.yaml", "# Production\n")];
    let mut tree = tree("['{{ .Environment.Name }}.yaml']", &files, "");
    assert_eq!(tree.choices()[..2], ["helmfile environment prod", "helmfile environment test"]);
    tree.options.allow_shared = true;
    assert_eq!(tree.choices()[..2], ["helmfile environment prod", "helmfile environment test"]);
    tree.options = PlacementOptions::default();
    tree.options.naming.values_file = Some("prod.yaml".to_owned());
    let (prod, test) = ("helm template web chart -f prod.yaml", "helm template web chart -f test.yaml");
    tree.assert_edit(&[CONFIG_FILE, "prod.yaml"], |tree| tree.render(prod), &[test]);
}

#[test]
#[ignore = "needs helm"]
fn chart_defaults_are_shared_with_the_other_environments() {
    let mut tree = tree("[{site: '{{ .Values.site }}'}]", &[], "site: prod\n");
    let refusal = tree.refusal();
    assert!(refusal.contains("would also change release web in environment test"), "{refusal}");
    tree.put(CONFIG_FILE, "helmfiles: [{environment: prod}]\n");
    tree.options.naming.values_file = Some("chart/values.yaml".to_owned());
    assert!(tree.refusal().starts_with("editing chart/values.yaml would also change release web in environment test"));
}

#[rstest]
#[case::another_value("key: {{ exec \"false\" (list) }}\n", true)]
#[case::a_quantity("key: a\nmemory: {{ env \"MEMORY\" }}\n", false)]
#[case::whole_lines("{{ readFile \"more\" }}\nkey: a\n", false)]
#[ignore = "needs helm"]
fn a_function_is_a_doubt_if_it_may_set_resources(#[case] lines: &str, #[case] is_verified: bool) {
    let files = [("prod.gotmpl", &*in_prod(lines)), ("test.gotmpl", "site: test\n")];
    let mut tree = tree("['{{ .Environment.Name }}.gotmpl']", &files, &in_prod("key: a\n"));
    let doubt = (!is_verified).then_some("the template actions in prod.gotmpl were not evaluated");
    assert_eq!(tree.edit(&["prod.gotmpl"]).unverified().as_deref(), doubt);
}

#[test]
fn without_a_helmfile_a_conditional_block_does_not_hide_the_file() {
    let template = format!("{}{{{{ if .Values.debug }}}}\ndebug: true\n{{{{ end }}}}\n", in_prod(RESOURCES));
    let mut tree = tree("[]", &[("helmfile.yaml.gotmpl", ""), ("web.gotmpl", &template)], &in_prod(RESOURCES));
    tree.names.retain(|file| !file.starts_with("env/"));
    tree.without_tools().edit(&["web.gotmpl"]);
}

/// A helmfile with the release `web`, whose values in `web.yaml` are installed.
fn single(header: &str, fields: &str, files: &[(&str, &str)]) -> WorkTree {
    let helmfile = format!("{header}releases:\n- name: web\n  chart: ./chart\n  {fields}\n");
    let values = in_prod(RESOURCES);
    let mut tree = tree("[]", &[("helmfile.yaml.gotmpl", &helmfile), ("web.yaml", &values)], &values).with(files);
    tree.names.retain(|file| !file.starts_with("env/"));
    tree
}

const ONLY_PROD: &str = "environments: {prod: {}}\n---\n";

#[test]
fn an_undeclared_default_environment_with_its_own_file_is_kept_unchanged() {
    let files = [("default.yaml", "site: other\n"), ("prod.yaml", "# Production\n")];
    let fields = "values: [web.yaml, '{{ .Environment.Name }}.yaml']";
    single(ONLY_PROD, fields, &files).without_tools().edit(&["prod.yaml"]);
}

#[test]
#[ignore = "needs helm"]
fn an_undeclared_default_environment_may_be_in_use() {
    let reason = single(ONLY_PROD, "values: [web.yaml]", &[]).edit(&["web.yaml"]).unverified().unwrap();
    assert!(reason.starts_with("release web in environment default"), "{reason}");
}

#[test]
#[ignore = "needs helm"]
fn a_default_environment_that_lacks_its_file_is_not_deployed() {
    let fields = "values: [web.yaml, '{{ .Environment.Name }}.yaml']";
    assert_eq!(single(ONLY_PROD, fields, &[("prod.yaml", "# Production\n")]).edit(&["web.yaml"]).unverified(), None);
}

#[rstest]
#[case::plain("", "namespace: shop", None)]
#[case::state_value("values: [{ns: shop}]\n---\n", "namespace: {{ .Values.ns }}", None)]
#[case::variable_elsewhere("", "set: [{name: host, value: {{ env \"HOST\" }} }]", None)]
#[case::namespace("", "namespace: {{ requiredEnv \"NS\" }}", Some("namespace"))]
#[case::any_environment("environments:\n  {{ .Environment.Name }}: {}\n---\n", "", Some("environment"))]
#[case::untracked_base("bases: [../all.yaml]\n---\n", "", Some("environment"))]
#[case::default_context("helmDefaults:\n  kubeContext: {{ env \"C\" }}\n", "", Some("context"))]
fn an_unknown_target_needs_one_answer(#[case] header: &str, #[case] field: &str, #[case] want: Option<&str>) {
    let mut tree = single(header, &format!("values: [web.yaml]\n  {field}"), &[]).without_tools().lowering();
    let question = tree.place().unwrap().question;
    assert_eq!(question.as_ref().and_then(|question| question.variable_field), want);

    let Some(question) = question else { return };
    tree.options.naming = offers(&[&question])[0].naming();
    let placement = tree.place().unwrap();
    assert!(placement.question.is_none() && placement.files[CONFIG_FILE].contains("exclusive: true"));
}

#[test]
fn a_variable_namespace_is_harmless_with_a_file_for_each_environment() {
    let fields = "values: ['{{ .Environment.Name }}.yaml']\n  namespace: {{ env \"NS\" }}";
    let files = [("prod.yaml", &*in_prod(RESOURCES)), ("test.yaml", "site: test\n")];
    let tree = single("environments: {prod: {}, test: {}}\n---\n", fields, &files).without_tools().lowering();
    assert_eq!(tree.place().unwrap().question, None);
}

#[rstest]
#[case::the_same_entry("", "web", true)]
#[case::another_chart("", "other", false)]
#[case::another_namespace("namespace: shop", "web", false)]
fn a_second_release_of_the_entry_is_a_reader(#[case] field: &str, #[case] chart: &str, #[case] is_reader: bool) {
    let mut tree = single("", &format!("values: [web.yaml]\n  {field}"), &[]).without_tools().lowering();
    let mut other = readers::other_release("web", chart, "host: test\n");
    "test".clone_into(&mut other.values.namespace);
    tree.live.other_releases.push(other);

    assert_eq!(tree.place().is_err(), is_reader);
}

#[rstest]
#[case::the_same_environment("default", true)]
#[case::another_environment("test", false)]
fn an_environment_that_another_cluster_declares_is_shared(#[case] environment: &str, #[case] is_shared: bool) {
    let config = format!("helmfiles: [{{environment: {environment}, cluster: us}}]\n");
    let mut tree = single("", "values: [web.yaml]", &[(CONFIG_FILE, &config)]).without_tools().lowering();
    "eu".clone_into(&mut tree.live.cluster);
    assert_eq!(tree.place().is_err(), is_shared);
}

#[test]
fn a_whole_float_equals_the_integer_that_helm_stores() {
    let files = [("prod.yaml", &*format!("ratio: 1.0\n{RESOURCES}")), ("test.yaml", "ratio: 0.5\n")];
    let installed = format!("ratio: 1\n{RESOURCES}");
    tree("['{{ .Environment.Name }}.yaml']", &files, &installed).without_tools().edit(&["prod.yaml"]);
}

#[rstest]
#[case::boolean("set: [{name: debug, value: 'false'}]", "debug: false\n")]
#[case::integer("set: [{name: port, value: '80'}]", "port: 80\n")]
#[case::fraction("set: [{name: ratio, value: 0.5}]", "ratio: '0.5'\n")]
#[case::string("setString: [{name: port, value: 80}]", "port: '80'\n")]
#[case::escaped_dot("set: [{name: 'labels.example\\.com/team', value: a}]", "labels: {example.com/team: a}\n")]
fn a_set_entry_has_the_value_that_helm_stores(#[case] entry: &str, #[case] stored: &str) {
    let values = format!("['{{{{ .Environment.Name }}}}.yaml']\n  {entry}");
    let files = [("prod.yaml", &*in_prod(RESOURCES)), ("test.yaml", "site: test\n")];
    tree(&values, &files, &in_prod(&format!("{stored}{RESOURCES}"))).without_tools().edit(&["prod.yaml"]);
}

#[test]
fn a_helmfile_that_accepts_any_environment_has_one_for_each_file() {
    let header = "environments:\n  {{ .Environment.Name }}: {}\n---\n";
    let files = [("sites/test.yaml", "site: test\n"), ("sites/prod.yaml", "# Production\n")];
    let fields = "values: [web.yaml, 'sites/{{ .Environment.Name }}.yaml']";
    single(header, fields, &files).without_tools().edit(&["sites/prod.yaml"]);
}

#[test]
fn a_release_of_the_same_name_in_another_namespace_is_another_environment() {
    let refusal = single("", "values: [web.yaml]\n  namespace: other", &[]).without_tools().refusal();
    assert!(refusal.starts_with("editing web.yaml would also change release web"), "{refusal}");
}

#[test]
#[ignore = "needs helm"]
fn the_only_release_is_asked_about_if_it_has_other_values() {
    assert_eq!(single("", "values: [web.yaml, {site: test}]", &[]).choices(), ["helmfile environment default"]);
}

#[test]
#[ignore = "needs helm"]
fn a_chart_in_an_unknown_directory_may_be_the_edited_one() {
    let helmfile = "releases:\n- {name: web, chart: ./chart}\n- {name: api, chart: '{{ env \"CHARTS\" }}/chart'}\n";
    let refusal = tree("[]", &[("helmfile.yaml.gotmpl", helmfile)], "").refusal();
    assert!(refusal.contains("would also change an input of release api"), "{refusal}");
}

/// The expected values are those that Helmfile 1.5.2 renders.
#[rstest]
#[case::default("a", "", json!({"a": 1, "s": "a", "x": "a"}))]
#[case::several_defaults("[a, b]", "values: [{x: own}]", json!({"a": 1, "b": 1, "s": "a", "x": "own"}))]
#[case::default_comes_first("a", "inherit: [{template: b}]", json!({"a": 1, "b": 1, "s": "a", "x": "b"}))]
#[case::unless_it_is_named("a", "inherit: [{template: b}, {template: a}]", json!({"a": 1, "b": 1, "s": "a", "x": "a"}))]
#[case::except_values("a", "inherit: [{template: a, except: [values]}]", json!({"s": "a"}))]
#[case::except_set("a", "inherit: [{template: a, except: [set]}]", json!({"a": 1, "x": "a"}))]
#[case::except_nested("a", "inherit: [{template: c, except: [values]}]", json!({"a": 1, "s": "a", "t": 1, "x": "a"}))]
fn templates_are_inherited_as_in_helmfile(#[case] default: &str, #[case] fields: &str, #[case] expected: Value) {
    let helmfile = format!(
        "templates:\n  a: {{values: [{{x: a, a: 1}}], set: [{{name: s, value: a}}]}}\n  b: {{values: [{{x: b, b: 1}}]}}\n  \
         c: {{inherit: [{{template: b}}], values: [{{c: 1}}], valuesTemplate: [{{t: 1}}]}}\ndefaultInherit: {default}\n\
         releases:\n- {{name: web, chart: ./c, {fields}}}\n"
    );
    let (repository, ..) = WorkTree::new(&[("helmfile.yaml", &helmfile)]).request();
    let values = repository.catalog.helmfiles.releases[0].values(repository.snapshot());
    assert_eq!((values.merged, values.unknown_reason), (expected, None));
}

#[test]
fn an_unknown_top_level_key_may_add_values() {
    let helmfile = "defaultValues: [more.yaml]\nreleases:\n- {name: web, chart: ./c}\n";
    let (repository, ..) = WorkTree::new(&[("helmfile.yaml", helmfile)]).request();
    let reason = repository.catalog.helmfiles.releases[0].values(repository.snapshot()).unknown_reason;
    assert_eq!(reason.as_deref(), Some("kapr does not know the key defaultValues in helmfile.yaml"));
}

#[test]
fn an_unreadable_environment_blocks_only_an_edit_that_can_reach_it() {
    let template = |condition: &str| {
        let own = "{{ if eq .Values.site \"prod\" }}site: prod{{ else }}site: test{{ end }}";
        format!("{own}\nresources:\n  requests:\n    cpu: {{{{ if {condition} }}}}100m{{{{ else }}}}50m{{{{ end }}}}\n")
    };
    let tree = |condition| {
        let files = [("web.gotmpl", &*template(condition)), ("env/test.yaml", "{}\n")];
        tree("[web.gotmpl]", &files, &in_prod(RESOURCES)).without_tools()
    };
    tree("eq .Environment.Name \"prod\"").edit(&["web.gotmpl"]);
    assert!(tree("eq .Values.site \"prod\"").refusal().contains("environment test"));
}

#[test]
fn a_valid_nested_helmfile_is_not_called_invalid() {
    let nested = "releases:\n- name: web\n  chart: ../chart\n  values:\n  - site: prod\n    resources: {requests: {cpu: {{ \"100m\" }}}}\n";
    let files = [("helmfile.yaml.gotmpl", "helmfiles: [apps/web.yaml]\n"), ("apps/web.yaml", nested)];
    let error = tree("[]", &files, &in_prod(RESOURCES)).without_tools().place().unwrap_err();
    assert!(matches!(error, PlacementError::InTemplate(_)), "{error:?}");
}
