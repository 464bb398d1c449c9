//! Third-party recommendation sources and `--follow`, on the sandbox.

use std::fmt::Write as _;
use std::time::Duration;

use serde_json::json;

use super::process::{Cluster, TestDir};

const VPA: &str = "
apiVersion: autoscaling.k8s.io/v1
kind: VerticalPodAutoscaler
metadata: {name: web, namespace: shop}
spec:
  targetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
  updatePolicy: {updateMode: 'Off'}
status:
  recommendation:
    containerRecommendations:
    - {containerName: app, target: {cpu: 150m, memory: 96Mi}}
    - {containerName: istio-proxy, target: {cpu: 10m}}
";

#[tokio::test(flavor = "multi_thread")]
async fn a_vertical_pod_autoscaler_is_a_source() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    cluster.sandbox.apply_yaml(VPA).await.unwrap();
    // Creation ignores the manifest's status, so it is patched separately below.
    workdir.run(&["plan", "-n", "shop", "--from", "vpa/web"]).assert_error(7, &["no recommendation in its status yet"]);
    let status = r#"{"status": {"recommendation": {"containerRecommendations": [
        {"containerName": "app", "target": {"cpu": "150m", "memory": "96Mi"}}, {"containerName": "istio-proxy", "target": {"cpu": "10m"}}]}}}"#;
    let path = "/apis/autoscaling.k8s.io/v1/namespaces/shop/verticalpodautoscalers/web/status";
    cluster.sandbox.request("PATCH", path, "application/merge-patch+json", status.into()).await.unwrap();
    let run = |args: &[&str]| workdir.run(&[&["-n", "shop"], args].concat());
    let planned = run(&["plan", "--from", "vpa/web", "-o", "json"]);
    assert_eq!(planned.code, Some(0), "{planned:?}");
    // The limit stays at twice the request: 192Mi, or 201326592 bytes.
    assert!(planned.stdout.contains("201326592") || planned.stdout.contains("192Mi"), "{}", planned.stdout);
    assert_eq!(planned.stderr, "skipped from vpa/web:1: containers not found in deployment/web: istio-proxy\n");
    workdir.put("vpa.yaml", VPA);
    assert_eq!(run(&["plan", "-f", "vpa.yaml", "-o", "json"]).stdout, planned.stdout);
    run(&["plan", "--from", "vpa/api"])
        .assert_error(7, &["VerticalPodAutoscaler \"api\" not found in namespace \"shop\""]);
    run(&["plan", "--from", "web"]).assert_error(2, &["expected git, vpa or vpa/NAME"]);
    run(&["revision", "--from", "vpa/web"]).assert_error(2, &["this command does not read the cluster"]);
    let set = ["--set", "app=requests.cpu=1"];
    run(&[&["rollout", "deploy/web", "--follow"], &set[..]].concat()).assert_error(2, &["--follow requires a source"]);
    cluster.assert_untouched();
}

/// The VPA also fits its values to the LimitRange before applying them.
#[tokio::test(flavor = "multi_thread")]
async fn values_of_an_autoscaler_are_fitted_into_the_limit_range() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    let range = "{apiVersion: v1, kind: LimitRange, metadata: {name: most, namespace: shop}, \
                 spec: {limits: [{type: Container, default: {cpu: '1'}, max: {cpu: '1', memory: 160Mi}}]}}";
    cluster.sandbox.apply_yaml(range).await.unwrap();
    let (without_istio_proxy, _) = VPA.split_once("    - {containerName: istio").unwrap();
    workdir.put("vpa.yaml", without_istio_proxy);
    // The pods are older than the default limit, so it would be added.
    let planned = workdir.run(&["plan", "-f", "vpa.yaml", "-n", "shop", "-o", "json", "--allow-one-way"]);
    assert_eq!(
        planned.stderr,
        "vpa.yaml:2 adjusted to the LimitRange of namespace shop, as the VPA does: \
         app requests.cpu 100m instead of 150m, app requests.memory 80Mi instead of 96Mi\n"
    );
    assert!(planned.stdout.contains("160Mi"), "{}", planned.stdout);
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_that_a_resize_cannot_apply_do_not_stop_a_report() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    let mut report =
        "Namespace,Name,Pods,Old Pods,Type,Container,Severity,CPU Diff,CPU Requests,CPU Limits,Memory Diff,\
                      Memory Requests,Memory Limits\n"
            .to_owned();
    for (name, resources) in
        [("db", "{limits: {cpu: 200m, memory: 1Gi}}"), ("bare", "{}"), ("open", "{requests: {cpu: 100m, memory: 1Gi}}")]
    {
        let manifest = format!(
            "{{apiVersion: apps/v1, kind: Deployment, metadata: {{name: {name}, namespace: shop}}, spec: {{replicas: 1, \
             selector: {{matchLabels: {{app: {name}}}}}, template: {{metadata: {{labels: {{app: {name}}}}}, \
             spec: {{containers: [{{name: app, image: x, resources: {resources}}}]}}}}}}}}"
        );
        cluster.sandbox.apply_yaml(&manifest).await.unwrap();
        cluster.sandbox.wait_until(Duration::from_mins(1), |view| view.ready_pods("shop", name) == 1).await.unwrap();
        writeln!(report, "shop,{name},1,0,Deployment,app,OK,,1 -> 50m,unset,,1Gi -> 300Mi,1Gi -> 300Mi").unwrap();
    }
    let listed = workdir.run(&["status", "-n", "shop", "-o", "csv"]);
    assert!(listed.stdout.contains("\nshop,Deployment,db,app,"), "{listed:?}");

    workdir.put("krr.csv", report);
    let run = |line: &str| workdir.run(&format!("{line} -n shop -f krr.csv").split(' ').collect::<Vec<_>>());
    run("plan deployment/bare").assert_error(7, &["none of the recommended values", "BestEffort"]);
    run("plan deployment/db --strict").assert_error(7, &["Guaranteed", "omit --strict"]);
    assert!(!run("plan --allow-one-way").stderr.contains("deployment/open"));
    assert!(run("job").stdout.contains("Rolls out 2 recommendations"));

    let rolled_out = run("rollout --steps=100% --pause=0s --min-ready=0s --yes");
    assert_eq!(rolled_out.code, Some(0), "{rolled_out:?}");
    for skipped in [
        "deployment/bare can take none",
        "deployment/db: app: requests.cpu 50m,",
        "deployment/open: app: limits.memory 300Mi,",
    ] {
        assert!(rolled_out.stderr.contains(skipped), "{rolled_out:?}");
    }
    let view = cluster.sandbox.view();
    let resources = |name: &str| {
        let pod = view.list("pods", "shop").into_iter().find(|pod| pod["metadata"]["labels"]["app"] == name).unwrap();
        pod["spec"]["containers"][0]["resources"].clone()
    };
    let guaranteed = json!({"cpu": "200m", "memory": "300Mi"});
    assert_eq!(resources("db"), json!({"requests": guaranteed, "limits": guaranteed}));
    assert_eq!(resources("open"), json!({"requests": {"cpu": "50m", "memory": "300Mi"}}));
    assert_eq!(run("plan --exit-code").code, Some(0));
    assert_eq!(run("rollback --yes").code, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn follow_supersedes_a_run_when_the_source_changes() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    let file = |cpu: &str| {
        format!(
            "apiVersion: kapr.dev/v1alpha1\nkind: Recommendation\nspec:\n  workload: {{kind: Deployment, name: web}}\n  \
             containers:\n  - {{name: app, requests: {{cpu: {cpu}}}}}\n"
        )
    };
    workdir.put("web.yaml", file("150m"));
    // The pause outlasts the test's timeout, so only the new recommendation can end it.
    let flags = ["--steps=1,100%", "--min-ready=0s", "--pause=1m", "--yes", "--follow", "-o", "json", "-n", "shop"];
    let child = workdir.command(&[&["rollout", "-f", "web.yaml"], &flags[..]].concat()).spawn().unwrap();
    let wait_for_cpu = |cpu: &'static str| {
        cluster.sandbox.wait_until(Duration::from_mins(1), move |view| {
            let pods = view.list("pods", "shop");
            pods.iter().any(|pod| pod["status"]["containerStatuses"][0]["resources"]["requests"]["cpu"] == cpu)
        })
    };
    assert!(wait_for_cpu("150m").await.is_ok(), "no pod got the first recommendation");
    // A partly written file must not stop the run.
    workdir.put("web.yaml", "half: [writ");
    workdir.put("web.yaml", file("170m"));
    assert!(wait_for_cpu("170m").await.is_ok(), "no pod got the new recommendation");
    let kill = std::process::Command::new("kill").args(["-INT", &child.id().to_string()]).status().unwrap();
    assert!(kill.success());
    let output = super::process::CommandOutput::from(child.wait_with_output().unwrap());
    assert_eq!(output.code, Some(130), "{output:?}");
    assert!(output.stdout.contains("superseding this run"), "{}", output.stdout);
    let started = output.stdout.lines().filter(|line| line.contains("\"kind\":\"Started\"")).collect::<Vec<_>>();
    assert_eq!(started.len(), 2, "{}", output.stdout);
    assert!(started[1].contains("\"supersedes\":1"), "{}", started[1]);
}

#[rstest::rstest]
#[case::ignored("kapr.dev/ignore", "true")]
#[case::invalid("kapr.dev/min", "plenty")]
#[tokio::test(flavor = "multi_thread")]
async fn an_annotation_keeps_a_recommender_from_a_workload(#[case] key: &str, #[case] value: &str) {
    let workdir = TestDir::new();
    let annotated = format!("{{name: web, annotations: {{{key}: '{value}'}}, ");
    let cluster = Cluster::with_manifest(&workdir, |web| web.replace("{name: web, ", &annotated)).await;
    workdir.put("vpa.yaml", VPA);

    let output = workdir.run(&["rollout", "-f", "vpa.yaml", "--yes"]);
    assert!(output.stderr.contains(key), "{output:?}");
    cluster.assert_untouched();
}

#[test]
fn an_export_without_a_cluster_or_a_manifest_says_that_it_reads_no_annotations() {
    let workdir = TestDir::new();
    workdir.put("vpa.yaml", VPA);
    let output = workdir.run(&["export", "-f", "vpa.yaml"]);
    assert!(output.stderr.contains("annotations are not checked"), "{output:?}");
}
