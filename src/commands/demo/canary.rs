//! The default scenario: a limit that the analysis rolls back, and then one that passes.

use std::time::Duration;

use super::scenarios::{Scenario, Script};
use super::{DemoCluster, finish_demo, rollout_args};
use crate::cli::args::global::OutputFlags;
use crate::cli::ui::streams::write_stderr;
use crate::commands::rollout;
use crate::core::base::exit::Exit;
use crate::error::CommandResult;
use crate::render::term::shell::Shell;
use crate::workflows::pipeline::Clusters;

const LOOKBACK: Duration = Duration::from_secs(4);
const MIN_READY: Duration = Duration::from_secs(1);
const COLLECTION_LAG: Duration = Duration::from_secs(1);
const STEPS: &str = "10%,100%";

const GOOD_INTRO: &str = "Only the two resized pods were throttled, and they have their old limit again. Now try 350m, \
                          with the default checks.";
const GOOD_VALUE: &str = "app=limits.cpu=350m";
const EPILOGUE: &str = "The bad limit was measured, rolled back and denied. The good one has reached every pod, and no \
                        pod was restarted. On a real cluster, each measurement takes minutes.";

pub(super) async fn run(script: &Script, output: &OutputFlags) -> CommandResult {
    let cluster = DemoCluster::for_script(script, Scenario::Canary).await?;
    let clusters = Clusters::single(cluster.session(output).await?);

    introduce(script.intro, script.set_value, script.extra_flags);
    cluster.wait_for_baseline(LOOKBACK + COLLECTION_LAG).await;
    let exit = roll_out(script, script.set_value, &clusters).await?;
    if exit != script.expected_exit {
        return finish_demo("rollout", "The limit was not rolled back.", exit, script.expected_exit);
    }

    introduce(GOOD_INTRO, GOOD_VALUE, "");
    let exit = roll_out(script, GOOD_VALUE, &clusters).await?;
    finish_demo("rollout", EPILOGUE, exit, Exit::Done)
}

fn introduce(intro: &str, values: &str, flags: &str) {
    let command = format!("kubectl kapr rollout deployment/web -n shop --set {values} \\");
    let text = format!("\n{intro}\n\n    {command}\n        --steps {STEPS}{flags}\n\n");
    write_stderr(&Shell::NATIVE.continue_lines(&text));
}

async fn roll_out(script: &Script, values: &str, clusters: &Clusters) -> CommandResult {
    let mut args = rollout_args(script, Scenario::Canary);
    args.recommendation.source.set = vec![values.to_owned()];
    args.force.force = values != GOOD_VALUE;

    let policy = &mut args.recommendation.policy;
    policy.analysis.analyze.take_if(|_| !args.force.force);
    policy.min_ready = Some(MIN_READY);
    policy.steps = STEPS.parse().ok();
    policy.analysis.lookback = Some(LOOKBACK);
    policy.analysis.collection_lag = Some(COLLECTION_LAG);
    Ok(Box::pin(rollout::resolve_and_execute(&args, clusters)).await?.exit())
}
