//! A pod in place of a workload.

use kapr::sandbox::DenyRule;

use super::process::{Cluster, CommandOutput, TestDir};

fn run(workdir: &TestDir, line: &str) -> CommandOutput {
    workdir.run(&line.split(' ').chain(["-n", "shop"]).collect::<Vec<_>>())
}

fn pod_name(cluster: &Cluster, index: usize) -> String {
    cluster.sandbox.view().list("pods", "shop")[index]["metadata"]["name"].as_str().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn status_of_a_pod_shows_its_workload() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;

    for kind in ["pod/", "po/", "pods/", "pod "] {
        let output = run(&workdir, &format!("status {kind}{} -o name", pod_name(&cluster, 0)));
        assert_eq!(output.stdout, "deployment.apps/web\n", "{output:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_refuses_a_pod_and_prints_the_command_for_its_workload() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    let pod = pod_name(&cluster, 0);

    for (typed, want) in [
        (format!("rollout pod/{pod} --requests cpu=150m -y"), "rollout deployment/web --requests cpu=150m -y"),
        (format!("rollback pod {pod}"), "rollback deployment/web"),
        (format!("adopt pods {pod} {}", pod_name(&cluster, 1)), "adopt deployment/web"),
        (format!("allow pod {pod} abcd"), "allow deployment/web abcd"),
        (format!("allow po/{pod}"), "allow deployment/web"),
    ] {
        run(&workdir, &typed).assert_error(2, &["is a pod", &format!("kubectl kapr {want} -n shop")]);
    }
    cluster.assert_untouched();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_says_why_the_workload_of_a_pod_is_unknown() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    let bare = "{apiVersion: v1, kind: Pod, metadata: {name: bare, namespace: shop}, \
                spec: {containers: [{name: app, image: app}]}}";
    cluster.sandbox.apply_yaml(bare).await.unwrap();
    let assert_reason = |pod: &str, reason: &str| {
        run(&workdir, &format!("status {pod}")).assert_error(7, &[reason]);
        run(&workdir, &format!("adopt {pod}")).assert_error(2, &[reason]);
    };

    assert_reason("pod/gone", "pod/gone not found in namespace shop");
    assert_reason("pod/bare", "pod/bare has no controller");

    cluster.sandbox.deny(vec![DenyRule::new("get", "", "pods", "")]);
    assert_reason("pod/bare", "cannot read pod/bare");
}
