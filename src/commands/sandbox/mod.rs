//! `kubectl kapr sandbox`: serves the embedded cluster for use with kubectl.

mod past_run;
mod tutorial;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use clap::builder::{PossibleValue, TypedValueParser};

use self::tutorial::Tutorial;
use crate::cli::args::global::choice;
use crate::cli::environment::{self, Stream};
use crate::cli::ui::signals;
use crate::cli::ui::streams::{print, write_stderr};
use crate::core::base::exit::Exit;
use crate::error::{CommandError, CommandResult, ErrorKind};
use crate::render::term::shell::Shell;
use crate::sandbox::{Lifecycle, PROMETHEUS_SERVICE, Sandbox, SandboxConfig, Version};

/// Frequent scrapes allow short analysis windows.
pub(super) const SCRAPE_INTERVAL: Duration = Duration::from_secs(1);

/// Serve the embedded cluster for kubectl and experiments, until Ctrl-C
///
/// The cluster has a Prometheus. Without -f, it also has five Deployments with usage history. `kubectl apply` needs
/// --validate=false. Without --write-kubeconfig the kubeconfig goes to a temporary file, and also to stdout if that is
/// not a terminal.
#[derive(Args, Clone, Debug)]
pub struct SandboxArgs {
    /// Also create the tutorial's git repository in this new or empty directory
    #[arg(long, value_name = "DIR", conflicts_with_all = ["filename", "write_kubeconfig"])]
    pub tutorial: Option<PathBuf>,
    /// Loopback address to listen on; port 0 picks a free port
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:0")]
    pub listen: SocketAddr,
    /// Write the kubeconfig to this file
    #[arg(long, value_name = "FILE")]
    pub write_kubeconfig: Option<PathBuf>,
    /// Manifests to apply at startup
    #[arg(short, long, value_name = "FILE")]
    pub filename: Vec<PathBuf>,
    /// Kubernetes version to emulate
    #[arg(long, value_name = "VERSION", value_parser = versions(), default_value = "1.37")]
    pub kubernetes: Version,
    /// Lifecycle API support; versions before 1.37 have none
    #[arg(long, value_name = "MODE", value_parser = lifecycles(), default_value = "api")]
    pub evictions: Lifecycle,
}

fn versions() -> impl TypedValueParser<Value = Version> {
    choice([("1.37", Version::V1_37), ("1.38", Version::V1_38), ("1.34", Version::V1_34), ("1.33", Version::V1_33)])
}

fn lifecycles() -> impl TypedValueParser<Value = Lifecycle> {
    let api = "The lifecycle API without its controllers, as in Kubernetes 1.37";
    choice([
        (PossibleValue::new("absent").help("No lifecycle API"), Lifecycle::Absent),
        (PossibleValue::new("api").help(api), Lifecycle::Api),
        (PossibleValue::new("controllers").help("The API and the eviction controllers"), Lifecycle::Controllers),
    ])
}

pub(crate) async fn run(args: &SandboxArgs) -> CommandResult {
    if !args.listen.ip().is_loopback() {
        let message = format!("{} is not a loopback address: the sandbox has no authentication", args.listen);
        return Err(CommandError::usage(message).hint("use 127.0.0.1:PORT"));
    }
    let tutorial = match &args.tutorial {
        Some(directory) => Some(Tutorial::check(directory).await?),
        None => None,
    };

    let config = SandboxConfig { version: args.kubernetes, lifecycle: args.evictions, ..SandboxConfig::default() };
    let sandbox = Sandbox::start(config).await;
    sandbox.prometheus(|prometheus| prometheus.interval = SCRAPE_INTERVAL);
    let applied = sandbox.apply_yaml(PROMETHEUS_SERVICE).await;
    applied.map_err(|failure| CommandError::from_message(ErrorKind::Unexpected, failure.message))?;
    if args.filename.is_empty() {
        apply_default_workloads(&sandbox).await?;
    }
    for file in &args.filename {
        let file_error = |message: String| CommandError::usage(format!("{}: {message}", file.display()));
        let text = std::fs::read_to_string(file).map_err(|error| file_error(error.to_string()))?;
        sandbox.apply_yaml(&text).await.map_err(|failure| file_error(failure.message))?;
    }

    let server = sandbox.serve(args.listen).await?;
    let temporary = std::env::temp_dir().join(format!("kapr-sandbox-{}.yaml", std::process::id()));
    let in_tutorial = tutorial.as_ref().map(Tutorial::create_directory).transpose()?;
    let kept = in_tutorial.as_ref().or(args.write_kubeconfig.as_ref());
    let path = kept.unwrap_or(&temporary);
    server.write_kubeconfig(path)?;
    if args.filename.is_empty() {
        Box::pin(past_run::record(path)).await?;
    }

    let commands = match &tutorial {
        Some(tutorial) => format!("{}\n    kubectl kapr recommend -n shop", tutorial.set_up().await?),
        None => commands_to_try(path, args.filename.is_empty()),
    };
    write_stderr(&format!(
        "serving on http://{} until Ctrl-C; in another terminal:\n\n    {commands}\n\n",
        server.address()
    ));
    if kept.is_none() && !environment::is_terminal(Stream::Stdout) {
        print(&server.kubeconfig())?;
    }

    signals::current()?.first().await;
    // A leftover file is harmless.
    let _ = std::fs::remove_file(temporary);
    Ok(Exit::Done)
}

/// The default workloads, in the namespace `shop`. They are applied if `-f` is not given.
pub(super) const SHOP: &str = include_str!("shop.yaml");
/// The number of pods of the default workloads.
pub(super) const SHOP_PODS: usize = 15;

/// Applies the default workloads and waits until their pods are ready to be resized and analyzed.
async fn apply_default_workloads(sandbox: &Sandbox) -> CommandResult<()> {
    let applied = sandbox.apply_yaml(&format!("{SHOP}---\n{}", past_run::BILLING)).await;
    applied.map_err(|failure| embedded_error(&format!("refused its workload: {}", failure.message)))?;
    let ready = sandbox.wait_until(Duration::from_secs(30), |view| view.ready_pods("shop", "") == SHOP_PODS).await;
    ready.map_err(|_| embedded_error("timed out waiting for ready pods"))?;
    // An analysis needs two samples of each pod.
    tokio::time::sleep(3 * SCRAPE_INTERVAL).await;
    Ok(())
}

/// An internal error of the embedded cluster. `problem` follows "the embedded cluster" in the message.
pub(super) fn embedded_error(problem: &str) -> CommandError {
    CommandError::from_message(ErrorKind::Unexpected, format!("the embedded cluster {problem}"))
}

fn commands_to_try(kubeconfig: &Path, has_default_workloads: bool) -> String {
    let export = Shell::NATIVE.export("KUBECONFIG", &kubeconfig.to_string_lossy());
    let commands = if has_default_workloads {
        "kubectl get pods -n shop\n    kubectl kapr rollout deployment/web -n shop --set requests.cpu=250m --pause 5s\n    \
         kubectl kapr rollout deployment/web -n shop --set limits.memory=160Mi \\\n        \
         --pause 5s --verify --lookback 15s --collection-lag 2s\n    kubectl kapr recommend -n shop\n    kubectl kapr status -n billing --verify"
    } else {
        "kubectl get pods -A"
    };
    let commands = Shell::NATIVE.continue_lines(commands);
    format!("{export}\n    {commands}")
}
