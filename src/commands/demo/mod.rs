//! `kubectl kapr demo`: rollout and eviction scenarios on an embedded cluster, offline and in under a minute.

mod canary;
pub(crate) mod evict;
pub(crate) mod fleet;
mod recommend;
pub(crate) mod scenarios;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};

use self::scenarios::{BATCH, BATCH_REPLICAS, Scenario, Script, WEB, WEB_REPLICAS};
use super::rollout;
use super::sandbox::{SCRAPE_INTERVAL, embedded_error};
use super::status::{self, StatusArgs};
use crate::cli::args::analysis::AnalysisFlags;
use crate::cli::args::fleet::FleetArgs;
use crate::cli::args::global::{KubeFlags, OutputFlags};
use crate::cli::args::policy::PolicyFlags;
use crate::cli::args::recommendation::{RecommendationArgs, SourceArgs};
use crate::cli::args::rollout::{ForceArg, RolloutArgs};
use crate::cli::args::selection::SelectionArgs;
use crate::cli::environment;
use crate::cli::session::Session;
use crate::cli::ui::signals;
use crate::cli::ui::streams::write_stderr;
use crate::cluster::FIELD_MANAGER;
use crate::core::base::exit::Exit;
use crate::core::record::startup::StartupMode;
use crate::error::{CommandError, CommandResult, ErrorKind};
use crate::render::connection_flags::ConnectionFlags;
use crate::render::term::shell::Shell;
use crate::sandbox::{Behavior, PROMETHEUS_SERVICE, Sandbox, SandboxConfig, SandboxServer};
use crate::workflows::pipeline::Clusters;

/// Watch a rollout on an embedded cluster; no cluster or network required
///
/// Starts a simulated API server, controllers and kubelets in this process and runs the real `rollout` against them
/// over HTTP. Explains each stage and shows the equivalent command for a real cluster.
#[derive(Args, Clone, Debug, Default)]
pub struct DemoArgs {
    /// The scenario to run
    #[arg(long, value_name = "NAME", value_enum, default_value_t)]
    pub scenario: Scenario,
}

/// Demo timings: short, but slow enough to follow.
const PAUSE: Duration = Duration::from_secs(3);
const MIN_READY: Duration = Duration::from_secs(2);
const STEPS: &str = "10%,25%,100%";
const LOOKBACK: Duration = Duration::from_secs(12);
const COLLECTION_LAG: Duration = Duration::from_secs(2);

pub(crate) async fn run(args: &DemoArgs, output: &OutputFlags) -> CommandResult {
    environment::spawn(signals::exit_demo_on_signal());
    match (args.scenario, args.scenario.script()) {
        (Scenario::Canary, Some(script)) => canary::run(&script, output).await,
        (scenario, Some(script)) => Box::pin(run_script(scenario, &script, output)).await,
        (Scenario::Fleet, None) => fleet::run(output).await,
        (Scenario::Recommend, None) => recommend::run(output).await,
        // `Evict` is the only other scenario without a script.
        (_, None) => evict::run(output).await,
    }
}

/// Runs a scenario that rolls out one workload.
async fn run_script(scenario: Scenario, script: &Script, output: &OutputFlags) -> CommandResult {
    let cluster = DemoCluster::for_script(script, scenario).await?;
    let intro = format!(
        "\n{}\n\nOn a real cluster you would run:\n\n    kubectl kapr rollout deployment/web -n shop --set {} \\\n        --steps {STEPS} --pause 3s --min-ready 2s{}\n\n",
        script.intro, script.set_value, script.extra_flags
    );
    write_stderr(&Shell::NATIVE.continue_lines(&intro));
    if scenario.uses_analysis() {
        cluster.wait_for_baseline(LOOKBACK + COLLECTION_LAG).await;
    }
    let clusters = Clusters::single(cluster.session(output).await?);
    if scenario == Scenario::Deferred {
        environment::spawn(free_capacity(cluster.sandbox.clone()));
    }
    if scenario == Scenario::NoData {
        environment::spawn(stop_scraping(cluster.sandbox.clone()));
    }
    let uids_before_rollout = cluster.pod_uids();
    let exit = rollout::resolve_and_execute(&rollout_args(script, scenario), &clusters).await?.exit();
    if scenario == Scenario::Persist && exit == Exit::Done {
        cluster.deploy_new_image().await?;
        let selection = SelectionArgs { workload: vec!["deployment/web".to_owned()], ..SelectionArgs::default() };
        status::run(&StatusArgs { selection, ..StatusArgs::default() }, &clusters.sessions[0]).await?;
    }
    if scenario == Scenario::Adopt && exit == Exit::Done {
        cluster.apply_adopted_manifest(&uids_before_rollout).await?;
    }
    finish_demo("rollout", script.epilogue, exit, script.expected_exit)
}

/// Prints the epilogue and checks the exit code against the expected one.
fn finish_demo(command: &str, epilogue: &str, exit: Exit, expected: Exit) -> CommandResult {
    let scenarios = Scenario::value_variants().iter().filter_map(ValueEnum::to_possible_value);
    let scenarios = scenarios.map(|value| value.get_name().to_owned()).collect::<Vec<_>>().join(", ");
    write_stderr(&format!(
        "\n{epilogue}\nThe exit code of `{command}` was {}. The embedded cluster has shut down. Try the commands above on your own cluster, or on \
         `kubectl kapr sandbox`. Other scenarios (--scenario NAME):\n{scenarios}.\n",
        exit.code()
    ));
    if exit == expected {
        return Ok(Exit::Done);
    }
    let message = format!("the {command} exited with {}, expected {}", exit.code(), expected.code());
    Err(CommandError::from_message(ErrorKind::Unexpected, message))
}

fn rollout_args(script: &Script, scenario: Scenario) -> RolloutArgs {
    let policy = PolicyFlags {
        steps: STEPS.parse().ok(),
        pause: Some(PAUSE.into()),
        min_ready: Some(MIN_READY),
        persist: scenario.persist(),
        verify_startup: (scenario == Scenario::Startup).then_some(StartupMode::Pod),
        analysis: if scenario.uses_analysis() { analysis_flags() } else { AnalysisFlags::default() },
        ..PolicyFlags::default()
    };
    let source = SourceArgs {
        selection: SelectionArgs { workload: vec!["deployment/web".to_owned()], ..SelectionArgs::default() },
        set: vec![script.set_value.to_owned()],
        ..SourceArgs::default()
    };
    let recommendation = RecommendationArgs { source, policy };
    let force = ForceArg { force: scenario.forces() };
    RolloutArgs { recommendation, force, yes: true, reason: Some("demo".to_owned()), ..RolloutArgs::default() }
}

/// Rolls out the recommendations in `file` as a fleet.
async fn roll_out_file(session: Session, file: String, policy: PolicyFlags, fleet: FleetArgs) -> CommandResult {
    let source = SourceArgs::of(&SelectionArgs::of_files(vec![file]));
    let recommendation = RecommendationArgs { source, policy };
    let args = RolloutArgs { recommendation, fleet, yes: true, ..RolloutArgs::default() };
    Ok(Box::pin(rollout::resolve_and_execute(&args, &Clusters::single(session))).await?.exit())
}

/// Short analysis windows. The embedded Prometheus scrapes every second, and its counters lag by one second.
fn analysis_flags() -> AnalysisFlags {
    AnalysisFlags {
        analyze: "auto".parse().ok().map(|evaluator| vec![evaluator]),
        lookback: Some(LOOKBACK),
        collection_lag: Some(COLLECTION_LAG),
        analysis_timeout: Some(Duration::from_secs(10)),
        ..AnalysisFlags::default()
    }
}

/// The embedded cluster of a demo, served on a loopback port.
struct DemoCluster {
    sandbox: Sandbox,
    /// The HTTP server, stopped on drop.
    _server: SandboxServer,
    /// A temporary directory for the kubeconfig and other files, deleted on drop.
    folder: PathBuf,
}

impl DemoCluster {
    async fn for_script(script: &Script, scenario: Scenario) -> CommandResult<Self> {
        let behavior = Behavior {
            start_delay: Duration::from_millis(200),
            actuation_delay: Duration::from_millis(700),
            // A window of a few seconds then has enough periods.
            cfs_period: Duration::from_millis(20),
            ..Behavior::default()
        };
        let config = SandboxConfig { nodes: script.nodes.clone(), behavior, ..SandboxConfig::default() };
        let limit = if script.cpu_limit.is_empty() { String::new() } else { format!("cpu: {}, ", script.cpu_limit) };
        let mut manifest = WEB.replace("<ANNOTATIONS>", script.annotations).replace("<CPU_LIMIT>", &limit);
        if scenario == Scenario::Deferred {
            manifest.push_str(BATCH);
        }
        if scenario.uses_analysis() {
            manifest.extend(["---", PROMETHEUS_SERVICE]);
        }
        let (pods, workloads) = if scenario == Scenario::Deferred {
            (WEB_REPLICAS + BATCH_REPLICAS, "2 deployments")
        } else {
            (WEB_REPLICAS, "deployment/web")
        };
        Self::open(config, &manifest, pods, workloads).await
    }

    /// Starts a cluster and waits until `pods` pods are ready. `workloads` describes them in the output.
    async fn open(config: SandboxConfig, manifest: &str, pods: usize, workloads: &str) -> CommandResult<Self> {
        let sandbox = Sandbox::start(config).await;
        sandbox.prometheus(|prometheus| prometheus.interval = SCRAPE_INTERVAL);
        sandbox
            .apply_yaml(manifest)
            .await
            .map_err(|error| embedded_error(&format!("refused its manifest: {error:?}")))?;
        let ready = sandbox.wait_until(Duration::from_secs(30), |view| view.ready_pods("shop", "") == pods).await;
        ready.map_err(|_| embedded_error("still has unready pods after 30s"))?;
        let server = sandbox.serve(([127, 0, 0, 1], 0).into()).await?;
        let folder = std::env::temp_dir().join(format!("kapr-demo-{}", std::process::id()));
        std::fs::create_dir_all(&folder)?;
        server.write_kubeconfig(&folder.join("kubeconfig"))?;
        write_stderr(&format!(
            "An embedded cluster is running at http://{}, with {pods} pods of {workloads} in namespace shop.\n",
            server.address()
        ));
        Ok(Self { sandbox, _server: server, folder })
    }

    /// Writes a file that is deleted with the cluster, and returns its path.
    fn write_file(&self, name: &str, content: &str) -> CommandResult<String> {
        let path = self.folder.join(name);
        std::fs::write(&path, content)?;
        Ok(path.display().to_string())
    }

    /// Waits for one lookback window of samples, which the analysis needs as its baseline.
    async fn wait_for_baseline(&self, wait: Duration) {
        write_stderr(&format!("The embedded Prometheus collects pod metrics for {}s first.\n\n", wait.as_secs()));
        tokio::time::sleep(wait).await;
    }

    fn pod_uids(&self) -> BTreeSet<String> {
        let view = self.sandbox.view();
        let pods = view.list("pods", "shop").into_iter();
        pods.filter_map(|pod| pod["metadata"]["uid"].as_str().map(str::to_owned)).collect()
    }

    /// Applies a manifest with the adopted value, and checks that no pod is replaced.
    async fn apply_adopted_manifest(&self, uids_before_rollout: &BTreeSet<String>) -> CommandResult<()> {
        write_stderr(
            "\nNow the manifest is updated with the new value and applied:\n\n    \
             kubectl apply -f web.yaml\n\n",
        );
        self.patch_container(r#"{"name":"app","resources":{"requests":{"cpu":"250m"}}}"#).await?;
        tokio::time::sleep(PAUSE).await;
        if self.pod_uids() != *uids_before_rollout {
            let message = "applying the manifest unexpectedly replaced pods in the embedded cluster";
            return Err(CommandError::from_message(ErrorKind::Unexpected, message));
        }
        write_stderr("Nothing rolls out: these are still the 11 pods from the beginning, and none was restarted.\n");
        Ok(())
    }

    async fn patch_container(&self, container: &str) -> CommandResult<()> {
        let path = "/apis/apps/v1/namespaces/shop/deployments/web";
        let body = format!(r#"{{"spec":{{"template":{{"spec":{{"containers":[{container}]}}}}}}}}"#);
        let applied = self.sandbox.request("PATCH", path, "application/strategic-merge-patch+json", body.into()).await;
        applied.map_err(|error| embedded_error(&format!("refused the manifest: {error:?}")))?;
        Ok(())
    }

    /// Deploys a new image with the old CPU request, as a manifest from Git would.
    async fn deploy_new_image(&self) -> CommandResult<()> {
        write_stderr(
            "\nNow version 2 is deployed. Its manifest still requests 100m:\n\n    \
             kubectl apply -f web.yaml\n\n",
        );
        self.patch_container(r#"{"name":"app","image":"example.com/web:2","resources":{"requests":{"cpu":"100m"}}}"#)
            .await?;
        let rolled = self.sandbox.wait_until(Duration::from_mins(1), |view| {
            let pods = view.list("pods", "shop");
            let new = pods.iter().filter(|pod| pod["spec"]["containers"][0]["image"] == "example.com/web:2").count();
            new == WEB_REPLICAS && pods.len() == WEB_REPLICAS && view.ready_pods("shop", "web") == WEB_REPLICAS
        });
        rolled.await.map_err(|_| embedded_error("did not finish the deploy"))?;
        write_stderr("The deploy replaced all 11 pods. The new pods were created with these values:\n\n");
        Ok(())
    }

    async fn session(&self, output: &OutputFlags) -> CommandResult<Session> {
        let kube = KubeFlags {
            kubeconfig: Some(self.folder.join("kubeconfig")),
            namespace: Some("shop".to_owned()),
            field_manager: FIELD_MANAGER.to_owned(),
            ..KubeFlags::default()
        };
        let mut session = Session::open(&kube, output, "demo").await?;
        session.is_embedded = true;
        // The kubeconfig is temporary, so suggested commands must not name it.
        session.connection_flags = ConnectionFlags::default();
        Ok(session)
    }
}

impl Drop for DemoCluster {
    fn drop(&mut self) {
        // Best effort: a leftover temporary directory is harmless.
        let _ = std::fs::remove_dir_all(&self.folder);
    }
}

/// Stops the Prometheus scrapes once a pod has the CPU limit that the `no-data` scenario rolls out.
async fn stop_scraping(sandbox: Sandbox) {
    let resized = sandbox.wait_until(Duration::from_mins(2), |view| {
        view.list("pods", "shop").iter().any(|pod| pod["spec"]["containers"][0]["resources"]["limits"]["cpu"] == "500m")
    });
    if resized.await.is_ok() {
        sandbox.prometheus(|prometheus| prometheus.scraped_until = Some(jiff::Timestamp::now()));
    }
}

/// Scales down `deployment/batch` after a resize has been deferred for a few seconds.
async fn free_capacity(sandbox: Sandbox) {
    let deferred = sandbox.wait_until(Duration::from_mins(2), |view| {
        view.list("pods", "shop").iter().any(|pod| pod["status"]["conditions"].to_string().contains("Deferred"))
    });
    if deferred.await.is_err() {
        return;
    }
    tokio::time::sleep(Duration::from_secs(4)).await;
    let path = "/apis/apps/v1/namespaces/shop/deployments/batch/scale";
    let body = r#"{"spec":{"replicas":0}}"#.into();
    let _ = sandbox.request("PATCH", path, "application/merge-patch+json", body).await;
}
