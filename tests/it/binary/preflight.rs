//! Preflight checks that need the record, the pod manifest or other nodes: heaps, volumes and capacity for a surge pod.

use kapr::sandbox::{NodeConfig, SandboxConfig};
use rstest::rstest;
use serde_json::Value;

use super::process::{Cluster, TestDir};

fn run(workdir: &TestDir, line: &str) -> String {
    let output = workdir.run(&format!("{line} deployment/web -n shop").split(' ').collect::<Vec<_>>());
    assert_eq!(output.code, Some(0), "{output:?}");
    output.stdout
}

fn plan(workdir: &TestDir, values: &str) -> Value {
    serde_json::from_str(&run(workdir, &format!("plan -o json --set {values}"))).unwrap()
}

/// Adds a YAML field to the container.
fn with_container_field(manifest: &str, field: &str) -> String {
    manifest.replace("        resources:", &format!("        {field}\n        resources:"))
}

#[rstest]
#[case::default_heap("command: [java, -jar, app.jar]", "tooSmall", 0)]
#[case::maybe_set_in_a_secret("command: [java, App]\n        envFrom: [{secretRef: {name: s}}]", "unknown", 0)]
#[case::explicit_heap("command: [java, -Xmx64m, App]", "tooSmall", 1)]
#[tokio::test(flavor = "multi_thread")]
async fn a_low_limit_is_an_error_for_an_explicit_heap_and_otherwise_a_warning(
    #[case] field: &str,
    #[case] verdict: &str,
    #[case] error_count: usize,
) {
    let workdir = TestDir::new();
    let _cluster = Cluster::with_manifest(&workdir, |web| with_container_field(web, field)).await;
    let plan = plan(&workdir, "requests.memory=32Mi,limits.memory=48Mi");
    assert_eq!(plan["runtimes"][0]["verdict"], verdict);
    assert_eq!(plan["objections"].as_array().unwrap().len(), error_count);
    assert_eq!(plan["notes"].to_string().contains("JVM"), error_count == 0, "{plan}");
}

/// The JVM started with a limit of 4Gi and never restarts, so its maximum heap stays at 2Gi.
#[tokio::test(flavor = "multi_thread")]
async fn the_heap_is_computed_from_the_startup_limit_even_after_adopted_resizes() {
    let workdir = TestDir::new();
    let command = "command: [java, '-XX:MaxRAMPercentage=50', App]";
    let _cluster =
        Cluster::with_manifest(&workdir, |web| with_container_field(web, command).replace("128Mi", "4Gi")).await;
    for values in ["requests.cpu=150m", "limits.memory=3Gi", "limits.memory=2800Mi"] {
        run(&workdir, &format!("rollout --set {values} --persist=adopt --steps=100% --pause=0s --min-ready=0s -y"));
        let heap = plan(&workdir, "limits.memory=1950Mi")["runtimes"][0].clone();
        assert_eq!((&heap["most"]["ofLimit"], &heap["verdict"]), (&(2_u64 << 30).into(), &"tooSmall".into()), "{heap}");
    }
}

#[rstest]
#[case::size_above_the_limit("{medium: Memory, sizeLimit: 100Mi}", "96Mi", true)]
#[case::size_below_the_limit("{medium: Memory, sizeLimit: 16Mi}", "96Mi", false)]
#[case::unbounded("{medium: Memory}", "96Mi", true)]
#[case::raised_limit("{medium: Memory}", "256Mi", false)]
#[case::on_disk("{sizeLimit: 1Gi}", "96Mi", false)]
#[tokio::test(flavor = "multi_thread")]
async fn warns_if_a_memory_backed_volume_can_fill_a_lowered_limit(
    #[case] volume: &str,
    #[case] limit: &str,
    #[case] warns: bool,
) {
    let workdir = TestDir::new();
    let volumes = format!("      volumes: [{{name: spool, emptyDir: {volume}}}]\n      containers:");
    let mount = "volumeMounts: [{name: spool, mountPath: /spool}]";
    let _cluster =
        Cluster::with_manifest(&workdir, |web| with_container_field(web, mount).replace("      containers:", &volumes))
            .await;
    let notes = plan(&workdir, &format!("limits.memory={limit}"))["notes"].to_string();
    assert_eq!(notes.contains("emptyDir spool"), warns, "{notes}");
}

/// The only pod runs on a node with 2 CPUs. At 1200m, a second pod no longer fits there; at 900m it does.
#[rstest]
#[case::only_node(&["2"], true)]
#[case::second_node_is_too_small(&["2", "50m"], true)]
#[case::second_node_fits(&["2", "2"], false)]
#[tokio::test(flavor = "multi_thread")]
async fn warns_if_no_node_has_capacity_for_a_surge_pod(#[case] node_cpus: &[&str], #[case] warns: bool) {
    let workdir = TestDir::new();
    let nodes = node_cpus.iter().enumerate().map(|(i, cpu)| NodeConfig::new(&format!("n{i}"), cpu, "64Gi")).collect();
    let config = SandboxConfig { nodes, ..SandboxConfig::default() };
    let cluster = Cluster::with_config(&workdir, config, str::to_owned).await;
    let scale = r#"{"spec": {"replicas": 1}}"#.into();
    let path = "/apis/apps/v1/namespaces/shop/deployments/web";
    cluster.sandbox.request("PATCH", path, "application/merge-patch+json", scale).await.unwrap();
    let one_pod =
        cluster.sandbox.wait_until(std::time::Duration::from_mins(1), |view| view.list("pods", "shop").len() == 1);
    one_pod.await.unwrap();
    assert_eq!(plan(&workdir, "requests.cpu=1200m")["notes"].to_string().contains("surge pod"), warns);
    assert!(!plan(&workdir, "requests.cpu=900m")["notes"].to_string().contains("surge pod"));
}
