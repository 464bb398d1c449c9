//! `demo --scenario fleet`: twelve workloads, one of which crashes with its new values.

use std::fmt::Write as _;
use std::time::Duration;

use super::{DemoCluster, finish_demo, roll_out_file};
use crate::cli::args::fleet::FleetArgs;
use crate::cli::args::global::OutputFlags;
use crate::cli::args::policy::PolicyFlags;
use crate::cli::ui::streams::write_stderr;
use crate::core::base::exit::Exit;
use crate::core::rollout::fleet::{MaxFailed, Parallel};
use crate::error::CommandResult;
use crate::render::term::shell::Shell;
use crate::sandbox::SandboxConfig;

const WORKLOADS: usize = 12;
/// The index of the workload that crashes.
const CRASHING_INDEX: usize = 7;

pub(crate) async fn run(output: &OutputFlags) -> CommandResult {
    let (manifest, recommendations, pod_count) = generate_fleet();
    let cluster = DemoCluster::open(SandboxConfig::default(), &manifest, pod_count, "12 deployments").await?;
    let file = cluster.write_file("report.yaml", &recommendations)?;
    write_stderr(&Shell::NATIVE.continue_lines(
        "\nA recommender reports that twelve deployments request twice the CPU they need. One of them crashes with less.\n\n\
         On a real cluster you would run:\n\n    \
         kubectl kapr rollout -f report.yaml --parallel 4 --max-failed 1 \\\n        --steps 50%,100% --pause 1s --min-ready 3s\n\n",
    ));
    let session = cluster.session(output).await?;
    let policy = PolicyFlags {
        steps: "50%,100%".parse().ok(),
        pause: Some(Duration::from_secs(1).into()),
        min_ready: Some(Duration::from_secs(3)),
        ..PolicyFlags::default()
    };
    let fleet =
        FleetArgs { parallel: Some(Parallel::Count(4)), max_failed: Some(MaxFailed::Count(1)), ..FleetArgs::default() };
    let exit = roll_out_file(session, file, policy, fleet).await?;
    let epilogue = "The workload that crashed was rolled back, and its values are denied until you allow them. The others continued, and \
                    rerunning the command would skip them.";
    finish_demo("rollout", epilogue, exit, Exit::PartiallyDone)
}

/// The manifests, the recommendations and the total pod count.
fn generate_fleet() -> (String, String, usize) {
    let mut manifest = "apiVersion: v1\nkind: Namespace\nmetadata: {name: shop}\n".to_owned();
    let (mut recommendations, mut pod_count) = (String::new(), 0);
    for number in 0..WORKLOADS {
        let replicas = 2 + number % 4;
        pod_count += replicas;
        let annotations = if number == CRASHING_INDEX { "{sandbox.kapr.dev/crash-after-resize: 1s}" } else { "{}" };
        let _ = write!(
            manifest,
            "---\napiVersion: apps/v1\nkind: Deployment\nmetadata: {{name: web-{number}, namespace: shop}}\nspec:\n  replicas: \
             {replicas}\n  selector: {{matchLabels: {{app: web-{number}}}}}\n  template:\n    metadata: {{labels: {{app: web-{number}}}, \
             annotations: {annotations}}}\n    spec: {{containers: [{{name: app, image: 'example.com/web:1', resources: {{requests: {{cpu: \
             200m}}}}}}]}}\n"
        );
        let _ = write!(
            recommendations,
            "---\napiVersion: kapr.dev/v1alpha1\nkind: Recommendation\nspec:\n  workload: {{kind: Deployment, name: web-{number}}}\n  \
             containers: [{{name: app, requests: {{cpu: 100m}}}}]\n"
        );
    }
    (manifest, recommendations, pod_count)
}
