//! `HelmRelease`s that take their values from a `ConfigMap`.

use rstest::rstest;

use super::helm::{BLOCK, chart};
use super::*;

const NAME_REFERENCE: &str =
    "nameReference: [{kind: ConfigMap, version: v1, fieldSpecs: [{path: spec/valuesFrom/name, kind: HelmRelease}]}]\n";

fn release(name: &str, fields: &str) -> String {
    let chart = "  chart: {spec: {chart: ./chart, sourceRef: {kind: GitRepository, name: shop}}}\n";
    helm_release(&format!("{chart}{fields}")).replace("name: web", &format!("name: {name}"))
}

/// `web` reads the key `web.yaml` of a generated `ConfigMap`, and `worker` another one or the same.
fn two_releases(key_of_worker: &str, options: &str) -> WorkTree {
    let reads = |key: &str| format!("  valuesFrom: [{{kind: ConfigMap, name: team, valuesKey: {key}}}]\n");
    let kustomization = format!(
        "namespace: shop\nresources: [releases.yaml]\nconfigurations: [names.yaml]\n{options}\
         configMapGenerator:\n- {{name: team, files: [worker.yaml, web.yaml=values/of-web.yaml]}}\n"
    );
    chart(BLOCK, "").flux("helm", "web").with(&[
        (
            "team/releases.yaml",
            &[release("web", &reads("web.yaml")), release("worker", &reads(key_of_worker))].join("---\n"),
        ),
        ("team/kustomization.yaml", &kustomization),
        ("team/names.yaml", NAME_REFERENCE),
        ("team/values/of-web.yaml", RESOURCES),
        ("team/worker.yaml", RESOURCES),
    ])
}

#[rstest]
#[case::own_key("worker.yaml", "team/values/of-web.yaml")]
#[case::shared_key("web.yaml", "team/releases.yaml")]
#[ignore = "needs kubectl and helm"]
fn only_a_key_that_no_other_release_reads_is_edited(
    #[case] key_of_worker: &str,
    #[case] file: &str,
    #[values("", "generatorOptions: {disableNameSuffixHash: true}\n")] options: &str,
) {
    let placement = two_releases(key_of_worker, options).edit(&[file]);
    assert_eq!(placement.unverified(), None);
    assert!(placement.shared_with.is_empty());
}

/// An object of this `kind` sets one of the container's resources.
fn with_target_path(kind: &str, resource: &str, inline: &str) -> WorkTree {
    let fields = format!(
        "  valuesFrom: [{{kind: {kind}, name: size, valuesKey: amount, targetPath: resources.{resource}}}]\n{inline}"
    );
    let size = "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: size\ndata:\n  amount: 100m\n";
    chart(BLOCK, "").flux("helm", "web").with(&[
        ("team/kustomization.yaml", "namespace: shop\nresources: [web.yaml, size.yaml]\n"),
        ("team/web.yaml", &release("web", &fields)),
        ("team/size.yaml", size),
    ])
}

#[rstest]
#[case::the_same_key("requests.cpu", "team/size.yaml")]
#[case::another_key("requests.memory", "team/web.yaml")]
#[ignore = "needs kubectl and helm"]
fn a_value_is_edited_where_its_target_path_reads_it(#[case] resource: &str, #[case] file: &str) {
    assert_eq!(with_target_path("ConfigMap", resource, "").edit(&[file]).unverified(), None);
}

#[test]
#[ignore = "needs kubectl and helm"]
fn a_whole_core_stays_a_string_in_a_config_map() {
    let tree = with_target_path("ConfigMap", "requests.cpu", "");
    let (repository, workload, _) = tree.request();
    let placement = repository.place(&workload, &tree.live, &containers(&[("app", "requests.cpu=2")]), &tree.options);
    assert_eq!(json_documents(&placement.unwrap().files["team/size.yaml"])[0]["data"]["amount"], "2");
}

#[rstest]
#[case::inline_too("ConfigMap", "  values: {resources: {requests: {cpu: 100m}}}\n")]
#[case::secret("Secret", "")]
#[ignore = "needs kubectl and helm"]
fn an_edit_that_a_target_path_may_override_is_refused(#[case] kind: &str, #[case] inline: &str) {
    let result = with_target_path(kind, "requests.cpu", inline).place();
    assert!(matches!(result, Err(PlacementError::TargetPath { .. })), "{result:?}");
}

#[rstest]
#[case::same_key("amount", "shop", true)]
#[case::another_key("other", "shop", false)]
#[case::another_namespace("amount", "test", false)]
#[ignore = "needs kubectl and helm"]
fn a_release_of_another_kustomization_shares_the_key(
    #[case] key: &str,
    #[case] namespace: &str,
    #[case] is_shared: bool,
) {
    let fields = format!("  valuesFrom: [{{kind: ConfigMap, name: size, valuesKey: {key}, targetPath: cpu}}]\n");
    let mut tree = with_target_path("ConfigMap", "requests.cpu", "").with(&[
        ("cluster/root.yaml", &flux_kustomization("root", "cluster")),
        ("cluster/team.yaml", &flux_kustomization("team", "team")),
        ("cluster/jobs.yaml", &flux_kustomization("jobs", "jobs")),
        (
            "jobs/worker.yaml",
            &release("worker", &fields).replace("namespace: shop", &format!("namespace: {namespace}")),
        ),
    ]);
    assert_eq!(tree.place().is_err(), is_shared, "{:?}", tree.place());

    tree.options.allow_shared = true;
    assert_eq!(tree.edit(&["team/size.yaml"]).shared_with.len(), usize::from(is_shared));
}

#[test]
#[ignore = "needs kubectl and helm"]
fn a_key_that_a_container_reads_is_shared() {
    let variable = "image: log\n        env: [{name: CPU, valueFrom: {configMapKeyRef: {name: size, key: amount}}}]";
    let tree = with_target_path("ConfigMap", "requests.cpu", "").with(&[
        ("team/kustomization.yaml", "namespace: shop\nresources: [web.yaml, size.yaml, other.yaml]\n"),
        ("team/other.yaml", &WEB.replace("web", "other").replace("image: log", variable)),
    ]);
    assert_eq!(tree.refusal(), "editing team/size.yaml would also change Deployment other");
}

#[test]
#[ignore = "needs kubectl and helm"]
fn an_optional_target_path_without_its_object_is_only_a_doubt() {
    let fields = "  valuesFrom: [{kind: ConfigMap, name: gone, targetPath: resources.requests.cpu, optional: true}]\n  \
        values: {resources: {requests: {cpu: 100m}}}\n";
    let mut tree =
        with_target_path("ConfigMap", "requests.cpu", "").with(&[("team/web.yaml", &release("web", fields))]);
    assert!(tree.edit(&["team/web.yaml"]).unverified().is_some());
}
