//! What else reads an edited file: other releases, the clusters of an `ApplicationSet`, and the users of an anchor.

use rstest::rstest;

use super::helm::{BLOCK, installed, stored_release, template};
use super::history::{AFTER, BEFORE, commit, git, publish, shallow};
use super::*;
use crate::repository::live::{OtherRelease, ReleaseValues};

const SHARED: &str = "domain: example.com\n";

/// The release `worker` has these values, and a chart of its own that also reads `resources`.
fn beside_worker(files: &[(&str, &str)], values: &str) -> WorkTree {
    let template = "kind: ConfigMap\nmetadata: {name: worker}\ndata: {cpu: '{{ .Values.resources.requests.cpu }}'}\n";
    let mut tree = installed(&[("prod.yaml", SHARED)], SHARED).with(&[
        ("worker/Chart.yaml", "apiVersion: v2\nname: worker\nversion: 1.0.0\n"),
        ("worker/values.yaml", "resources: {requests: {cpu: 900m}}\n"),
        ("worker/templates/worker.yaml", template),
    ]);

    tree.live.other_releases.push(other_release("worker", "worker", values));
    tree.options.naming.values_file = Some("prod.yaml".to_owned());
    tree.with(files).lowering()
}

pub(super) fn other_release(name: &str, chart: &str, values: &str) -> OtherRelease {
    let values = json_documents(values).remove(0);
    let mut release = stored_release(&values);
    release["chart"]["metadata"]["name"] = json!(chart);

    let (name, chart) = (name.to_owned(), chart.to_owned());
    let values =
        ReleaseValues { name, namespace: "shop".to_owned(), chart, values, deployed_at: None, has_owner: false };
    OtherRelease { values, release }
}

#[rstest]
#[case::raised_too("100m", false)]
#[case::cut_from_its_default("900m", true)]
#[ignore = "needs helm"]
fn an_increase_is_refused_only_if_it_lowers_the_other_release(#[case] default: &str, #[case] is_refused: bool) {
    let files = [
        ("worker/values.yaml", &*RESOURCES.replace("100m", default)),
        ("worker/templates/worker.yaml", &template(BLOCK)),
    ];
    let tree = WorkTree { desired: "requests.cpu=250m", ..beside_worker(&files, SHARED) };

    let result = tree.place();
    assert_eq!(result.is_err(), is_refused);
    assert!(is_refused || result.unwrap().also_changes().contains("Helm release shop/worker"));
}

#[rstest]
#[case::with_the_defaults("{}", true)]
#[case::with_amounts_of_its_own("resources: {requests: {cpu: 1}}", false)]
#[ignore = "needs helm"]
fn a_second_release_of_the_chart_reads_its_defaults(#[case] values: &str, #[case] is_reader: bool) {
    let mut tree = installed(&[], "{}").lowering();
    tree.live.other_releases.push(other_release("second", "web", values));
    assert_eq!(tree.place().is_err(), is_reader);
}

#[rstest]
#[case::the_same_values(SHARED)]
#[case::more_values("domain: example.com\nqueue: mail\n")]
#[ignore = "needs helm"]
fn a_release_of_another_chart_keeps_its_values(#[case] values: &str) {
    let tree = beside_worker(&[], values);
    assert!(tree.refusal().contains("Helm release shop/worker"), "{}", tree.refusal());
    assert!(tree.advice().setup.unwrap().contains("--values-file prod.yaml --values-file prod-web.yaml"));
}

#[rstest]
#[case::changed_value("domain: example.net\n")]
#[case::new_key("domain: example.com\ncache: true\n")]
#[ignore = "needs helm"]
fn a_release_that_waits_for_its_upgrade_keeps_its_values(#[case] newer: &str) {
    let mut tree = beside_worker(&[], SHARED);
    git(&tree, BEFORE, &["init", "--quiet"]);
    commit(&mut tree, BEFORE, "prod.yaml", SHARED);
    commit(&mut tree, AFTER, "prod.yaml", newer);

    assert!(tree.refusal().contains("Helm release shop/worker"), "{}", tree.refusal());
}

const TWO_KEYS: &str = "domain: example.com\nlog: info\n";
const OVERRIDDEN: &str = "domain: example.com\nlog: debug\n";
const THREE_KEYS: &str = "domain: example.com\nlog: info\nport: 80\n";
const MOSTLY_OVERRIDDEN: &str = "domain: example.com\nlog: debug\nport: 81\n";

/// Our release is installed with `file` alone.
fn sharing(file: &str, text: &str, of_worker: &str) -> WorkTree {
    let mut tree = beside_worker(&[("prod.yaml", ""), (file, text)], of_worker);
    tree.live.release = installed(&[(file, text)], text).live.release;
    tree.options.naming.values_file = Some(file.to_owned());
    tree
}

#[rstest]
#[case::an_overridden_value("prod.yaml", TWO_KEYS, OVERRIDDEN)]
#[case::most_values_overridden("prod.yaml", THREE_KEYS, MOSTLY_OVERRIDDEN)]
#[case::all_values_overridden("prod.yaml", SHARED, "domain: example.org\n")]
#[case::a_shorter_list("prod.yaml", "hosts: [a, b]\n", "hosts: [s]\n")]
#[case::an_override_with_null("prod.yaml", "log: info\nnodeSelector: {pool: a}\n", "log: info\nnodeSelector: null\n")]
#[case::amounts_of_its_own("prod.yaml", SHARED, "domain: example.com\nresources: {requests: {cpu: 800m}}\n")]
#[case::a_file_with_our_name("web.yaml", SHARED, "domain: example.com\nqueue: mail\n")]
#[ignore = "needs helm"]
fn a_release_with_the_keys_of_the_file_keeps_its_values(
    #[case] file: &str,
    #[case] text: &str,
    #[case] of_worker: &str,
) {
    let refusal = sharing(file, text, of_worker).refusal();
    assert_eq!(refusal, format!("editing {file} would also change Helm release shop/worker"));
}

#[test]
#[ignore = "needs helm"]
fn a_file_of_overrides_does_not_hide_the_file_below_it() {
    let tree = sharing("prod.yaml", THREE_KEYS, MOSTLY_OVERRIDDEN).with(&[("worker.yaml", "log: debug\nport: 81\n")]);
    assert!(tree.refusal().contains("Helm release shop/worker"));
}

#[test]
#[ignore = "needs helm"]
fn a_release_that_overrides_an_earlier_revision_keeps_its_values() {
    let newer = format!("{THREE_KEYS}cache: true\n");
    let mut tree = sharing("prod.yaml", &newer, MOSTLY_OVERRIDDEN);
    git(&tree, BEFORE, &["init", "--quiet"]);
    commit(&mut tree, BEFORE, "prod.yaml", THREE_KEYS);
    commit(&mut tree, AFTER, "prod.yaml", &newer);

    assert!(tree.refusal().contains("Helm release shop/worker"));
}

#[rstest]
#[case::no_file_of_its_own("", true)]
#[case::a_file_of_its_own(TWO_KEYS, false)]
#[ignore = "needs helm"]
fn a_shallow_clone_may_hide_the_revision_that_a_release_has(#[case] own_file: &str, #[case] is_shared: bool) {
    let mut tree = sharing("prod.yaml", THREE_KEYS, TWO_KEYS).with(&[("worker.yaml", own_file)]);
    tree.live.release.as_mut().unwrap()["deployedAt"] = json!(AFTER);
    git(&tree, BEFORE, &["init", "--quiet"]);
    commit(&mut tree, BEFORE, "prod.yaml", TWO_KEYS);
    commit(&mut tree, AFTER, "prod.yaml", THREE_KEYS);

    assert_eq!(tree.place().is_err(), is_shared);
    assert_eq!(shallow(tree).place().is_err(), is_shared);
}

#[rstest]
#[case::another_namespace("mail", MOSTLY_OVERRIDDEN, false)]
#[case::one_override("mail", "domain: example.com\nlog: debug\nport: 80\n", true)]
#[case::our_namespace("shop", MOSTLY_OVERRIDDEN, true)]
#[case::only_the_keys("shop", "domain: example.org\nlog: debug\nport: 81\n", false)]
#[ignore = "needs helm"]
fn a_release_of_a_chart_from_elsewhere_needs_more_evidence(
    #[case] namespace: &str,
    #[case] of_worker: &str,
    #[case] is_reader: bool,
) {
    let mut tree = sharing("prod.yaml", THREE_KEYS, of_worker);
    let worker = &mut tree.live.other_releases[0];
    worker.release["chart"]["metadata"]["name"] = json!("remote");
    namespace.clone_into(&mut worker.values.namespace);

    assert_eq!(tree.place().is_err(), is_reader);
}

#[rstest]
#[case::another_namespace("test", "staging.yaml", MOSTLY_OVERRIDDEN, false)]
#[case::named_after_it("shop", "worker-prod.yaml", MOSTLY_OVERRIDDEN, false)]
#[case::without_a_key_of_set("shop", "worker.yaml", "domain: example.com\nlog: debug\n", false)]
#[case::by_chance("shop", "dev.yaml", MOSTLY_OVERRIDDEN, true)]
#[ignore = "needs helm"]
fn a_file_that_fits_better_explains_a_release(
    #[case] namespace: &str,
    #[case] file: &str,
    #[case] text: &str,
    #[case] is_reader: bool,
) {
    let mut tree = sharing("prod.yaml", THREE_KEYS, MOSTLY_OVERRIDDEN).with(&[(file, text)]);
    namespace.clone_into(&mut tree.live.other_releases[0].values.namespace);

    assert_eq!(tree.place().is_err(), is_reader);
}

#[test]
#[ignore = "needs helm"]
fn a_release_that_overrides_the_edited_key_is_no_doubt() {
    let text = "domain: example.com\nresources: {requests: {cpu: 100m}}\n";
    let tree = sharing("prod.yaml", text, &text.replace("100m", "800m"));
    assert_eq!(tree.place().unwrap().unverified(), None);
}

#[rstest]
#[case::of_the_parent("all: &all {resources: BLOCK}\nweb:\n  <<: *all\n")]
#[case::of_the_block("all: &all BLOCK\nweb:\n  resources:\n    <<: *all\n")]
#[ignore = "needs helm"]
fn values_that_a_merge_key_brings_are_kept(#[case] values: &str) {
    let values = values.replace("BLOCK", "{requests: {cpu: 100m, memory: 64Mi}, limits: {memory: 1Gi}}");
    let template = template(&BLOCK.replace("resources", "web.resources"));
    let chart = [("chart/values.yaml", "web: {resources: {}}\n"), ("chart/templates/web.yaml", &template)];
    let mut tree = installed(&[("prod.yaml", &values)], &values).with(&chart);

    tree.assert_edit(&["prod.yaml"], |tree| tree.render("helm template web chart -f prod.yaml"), &[]);
}

#[test]
#[ignore = "needs helm"]
fn a_key_that_the_release_has_got_from_the_file_can_be_taken_out() {
    let before = "resources:\n  requests:\n    cpu: 100m\n";
    let merged = format!("{before}    memory: 64Mi\n");
    let mut tree = installed(&[("prod.yaml", &merged)], &merged);
    let base = containers(&[("app", "requests.cpu=100m")]);
    tree.options.take_out = Some(TakeOut {
        rejected: containers(&[("app", "requests.memory=64Mi")]),
        base: base.clone(),
        base_files: Arc::new([("prod.yaml".to_owned(), before.to_owned())].into()),
    });

    let (repository, workload, _) = tree.request();
    let placement = repository.place(&workload, &tree.live, &base, &tree.options).unwrap();
    assert_eq!(placement.files["prod.yaml"], before);
}

#[rstest]
#[case::other_keys(&[], "host: example.org\n")]
#[case::a_file_with_its_name(&[("worker.yaml", SHARED)], SHARED)]
#[case::a_file_with_all_its_values(&[("mail.yaml", "domain: example.com\nqueue: mail\n")], "domain: example.com\nqueue: mail\n")]
#[ignore = "needs helm"]
fn a_release_with_other_files_is_no_reader(#[case] files: &[(&str, &str)], #[case] values: &str) {
    assert_eq!(beside_worker(files, values).edit(&[CONFIG_FILE, "prod.yaml"]).unverified(), None);
}

#[rstest]
#[ignore = "needs helm"]
fn an_edit_on_the_branch_does_not_make_a_sibling_a_reader(#[values(true, false)] has_remote: bool) {
    let ours = "image: {repository: web}\nresources: {requests: {cpu: 100m}}\n";
    let of_worker = ours.replace("web", "worker");
    let mut tree = sharing("web.yaml", ours, &of_worker);
    git(&tree, BEFORE, &["init", "--quiet"]);
    commit(&mut tree, BEFORE, "worker.yaml", &of_worker);
    if has_remote {
        publish(&mut tree);
    }

    commit(&mut tree, AFTER, "worker.yaml", &of_worker.replace("100m", "50m"));
    assert_eq!(tree.place().unwrap().unverified(), None);
}

#[test]
#[ignore = "needs helm"]
fn a_sibling_with_an_edited_file_of_its_own_still_reads_the_common_one() {
    let own = "queue: mail\n";
    let mut tree = sharing("prod.yaml", SHARED, &format!("{SHARED}{own}"));
    git(&tree, BEFORE, &["init", "--quiet"]);
    commit(&mut tree, BEFORE, "worker.yaml", own);
    publish(&mut tree);

    commit(&mut tree, AFTER, "worker.yaml", "queue: post\n");
    assert!(tree.refusal().contains("Helm release shop/worker"), "{}", tree.refusal());
}

#[rstest]
#[case::deeper_directory("clusters/eu/west/config.yaml", "name: west\n")]
#[case::list("clusters/west/config.yaml", "- name: west\n- name: north\n")]
fn every_cluster_of_a_files_generator_is_an_environment(#[case] file: &str, #[case] config: &str) {
    let set = "apiVersion: argoproj.io/v1alpha1\nkind: ApplicationSet\nmetadata: {name: web}\nspec:\n  \
        generators: [{git: {files: [{path: clusters/*/config.yaml}]}}]\n  template:\n    \
        metadata: {name: '{{name}}-{{path.filename}}'}\n    spec: {source: {path: web}, destination: {name: '{{name}}'}}\n";
    let files =
        [("set.yaml", set), ("web/web.yaml", WEB), ("clusters/east/config.yaml", "name: east\n"), (file, config)];

    let refusal = WorkTree::new(&files).argo("east-config.yaml").without_tools().refusal();
    assert!(refusal.contains("-config.yaml (set.yaml)") && !refusal.contains("east-"), "{refusal}");
}

#[rstest]
#[case::alias("&all {requests: {cpu: 100m}}", "*all")]
#[case::alias_of_a_section("{requests: &all {cpu: 100m}}", "{requests: *all}")]
fn a_container_that_uses_an_anchor_gets_its_own_block(#[case] of_log: &str, #[case] of_app: &str) {
    let pod = format!(
        "containers:\n      - {{name: log, resources: {of_log}}}\n      - name: app\n        resources: {of_app}\n"
    );
    let manifest = format!("{}{pod}", WEB.split("containers:").next().unwrap());

    let placement = WorkTree::new(&[("web.yaml", &manifest)]).without_tools().edit(&["web.yaml"]);
    let edited = &json_documents(&placement.files["web.yaml"])[0];
    let requests = json::containers(edited).map(|(_, one)| one["resources"]["requests"]["cpu"].clone());
    assert_eq!(requests.collect::<Vec<_>>(), ["100m", "250m"]);
}

#[rstest]
#[case::example("chart/examples/config.yaml", "listen: 8080\n", true)]
#[case::key_of_the_chart("chart/examples/config.yaml", "resources: {}\n", false)]
#[case::named_like_an_environment("chart/envs/eu.yaml", "listen: 8080\n", true)]
#[ignore = "needs helm"]
fn a_file_without_a_key_of_the_chart_is_no_environment(
    #[case] file: &str,
    #[case] text: &str,
    #[case] is_edited: bool,
) {
    let tree = installed(&[(file, text)], "{}");
    assert_eq!(tree.place().is_ok(), is_edited, "{:?}", tree.place());
}

#[test]
fn an_unlisted_patch_of_a_kustomization_deploys_nothing() {
    let patch =
        "apiVersion: kustomize.toolkit.fluxcd.io/v1\nkind: Kustomization\nmetadata: {name: root}\nspec: {wait: true}\n";
    let owner = flux_kustomization("web", "./apps");
    let files = [("apps/web.yaml", WEB), ("clusters/eu/web.yaml", &owner), ("clusters/eu/health.yaml", patch)];

    let placement = WorkTree::new(&files).flux("kustomize", "web").without_tools().edit(&["apps/web.yaml"]);
    assert_eq!(placement.unverified(), None);
}

#[rstest]
#[case::upgraded_since(AFTER, true)]
#[case::still_from_its_copy("2026-03-01T10:30:00Z", false)]
#[ignore = "needs helm"]
fn a_former_copy_explains_only_a_release_from_its_time(#[case] deployed_at: &str, #[case] is_reader: bool) {
    let shared = "resources: {requests: {cpu: 100m}}\n";
    let mut tree = sharing("prod.yaml", shared, shared);
    tree.live.other_releases[0].values.deployed_at = deployed_at.parse().ok();
    git(&tree, BEFORE, &["init", "--quiet"]);
    commit(&mut tree, "2026-03-01T10:00:00Z", "worker.yaml", shared);
    commit(&mut tree, BEFORE, "worker.yaml", "{}\n");
    publish(&mut tree);

    assert_eq!(tree.place().is_err(), is_reader);
}

#[test]
#[ignore = "needs helm"]
fn a_release_that_was_upgraded_from_the_branch_is_a_reader() {
    let with_old_key = format!("{SHARED}legacy: true\n");
    let mut tree = sharing("prod.yaml", &with_old_key, SHARED);
    git(&tree, BEFORE, &["init", "--quiet"]);
    commit(&mut tree, BEFORE, "prod.yaml", &with_old_key);
    publish(&mut tree);

    commit(&mut tree, AFTER, "prod.yaml", SHARED);
    assert!(tree.place().is_err());
}
