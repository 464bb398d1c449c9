//! `demo --scenario recommend`: from usage history to a verified saving.

use std::time::Duration;

use super::{DemoCluster, analysis_flags, finish_demo, roll_out_file};
use crate::cli::args::analysis::AnalysisFlags;
use crate::cli::args::fleet::FleetArgs;
use crate::cli::args::global::OutputFlags;
use crate::cli::args::policy::PolicyFlags;
use crate::cli::ui::streams::write_stderr;
use crate::commands::recommend::{self, RecommendArgs};
use crate::commands::sandbox::{SHOP, SHOP_PODS};
use crate::core::base::exit::Exit;
use crate::core::model::team_settings::percentiles::DEFAULT_PERCENTILE;
use crate::core::recommend::Margins;
use crate::error::CommandResult;
use crate::sandbox::{PROMETHEUS_SERVICE, SandboxConfig};

pub(crate) async fn run(output: &OutputFlags) -> CommandResult {
    let manifest = format!("{SHOP}---{PROMETHEUS_SERVICE}");
    let cluster = DemoCluster::open(SandboxConfig::default(), &manifest, SHOP_PODS, "4 deployments").await?;
    write_stderr("\n");
    cluster.wait_for_baseline(super::LOOKBACK + super::COLLECTION_LAG).await;
    write_stderr(
        "It also has two weeks of usage data. Ask for a recommendation:\n\n    kubectl kapr recommend -n shop\n\n",
    );
    let (session, margins) = (cluster.session(output).await?, Margins::default());
    let args = RecommendArgs {
        history: Duration::from_hours(14 * 24),
        request_margin: margins.request,
        cpu_percentile: DEFAULT_PERCENTILE,
        memory_percentile: DEFAULT_PERCENTILE,
        ..RecommendArgs::default()
    };
    let view = recommend::compute(&args, &session).await?;
    // With -o json, stdout is the rollout's event stream.
    if output.output.name() != "json" {
        recommend::print_view(&session, &view)?;
    }
    let file = cluster.write_file("shop.yaml", &recommend::documents(&view))?;
    write_stderr(
        "\nNow the values are saved and rolled out, here with shorter steps:\n\n    \
         kubectl kapr recommend -n shop -o yaml > shop.yaml\n    \
         kubectl kapr rollout -f shop.yaml --verify\n\n",
    );
    let policy = PolicyFlags {
        steps: "1,100%".parse().ok(),
        pause: Some(Duration::from_secs(1).into()),
        min_ready: Some(Duration::from_secs(1)),
        verify: Some(true),
        analysis: AnalysisFlags { analyze: None, ..analysis_flags() },
        ..PolicyFlags::default()
    };
    let exit = roll_out_file(session, file, policy, FleetArgs::default()).await?;
    let epilogue = "No pod was restarted. The limits stay, because lower ones would free no capacity, and worker \
                    got the CPU that it lacked. To keep the values:\n\n    kubectl kapr commit -n shop\n    \
                    kubectl kapr adopt -f shop.yaml -- git push";
    finish_demo("rollout", epilogue, exit, Exit::Done)
}
