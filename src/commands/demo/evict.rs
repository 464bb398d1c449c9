//! `demo --scenario evict`: evicts three pods, one at a time, each with two responders.

use std::time::Duration;

use tokio::sync::{mpsc, oneshot, watch};

use super::{DemoCluster, finish_demo};
use crate::cli::args::global::OutputFlags;
use crate::cli::session::Session;
use crate::cli::ui::streams::write_stderr;
use crate::cluster::KubeLifecycle;
use crate::cluster::eviction::assignments::KubeAssignments;
use crate::commands::evict::{self, EvictArgs, ModeFlag};
use crate::core::base::exit::Exit;
use crate::engine::respond::{Responder, ShutdownPhase};
use crate::error::CommandResult;
use crate::hook::{Hook, HookInput, HookLine, HookResult};
use crate::render::term::shell::Shell;
use crate::sandbox::{Behavior, Lifecycle, SandboxConfig};

const WEB: &str = r"
apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web, namespace: shop}
spec: {minAvailable: 2, selector: {matchLabels: {app: web}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  replicas: 3
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      evictionResponders:
      - {name: backup.acme.io/web, priority: 10001}
      - {name: traffic.acme.io/web, priority: 10000}
      containers:
      - name: app
        image: example.com/web:1
        resources: {requests: {cpu: 100m, memory: 128Mi}}
";
const REPLICAS: usize = 3;

/// Output of the two fake responders.
const BACKUP_LINES: &[&str] = &["copying 0 of 2 shards", "copying 1 of 2 shards", "2 of 2 shards copied"];
const TRAFFIC_LINES: &[&str] = &["draining connections", "no connection left"];

/// Delay between lines, long enough to read them.
const LINE_DELAY: Duration = Duration::from_millis(700);

/// A hook that only prints lines.
struct ScriptedHook(&'static [&'static str]);

impl Hook for ScriptedHook {
    async fn run(
        &self,
        _: &HookInput,
        output: mpsc::UnboundedSender<HookLine>,
        _stop: oneshot::Receiver<()>,
    ) -> HookResult {
        for line in self.0 {
            let _ = output.send(HookLine { text: (*line).to_owned(), local_only: false });
            tokio::time::sleep(LINE_DELAY).await;
        }
        HookResult::DONE
    }
}

pub(crate) async fn run(output: &OutputFlags) -> CommandResult {
    let behavior = Behavior { stop_delay: Duration::from_secs(1), ..Behavior::default() };
    let config = SandboxConfig { lifecycle: Lifecycle::Controllers, behavior, ..SandboxConfig::default() };
    let cluster = DemoCluster::open(config, WEB, REPLICAS, "deployment/web").await?;
    // On Windows, `respond` runs its command with cmd.
    let backup = if cfg!(windows) { "backup %KAPR_POD_NAME%" } else { r#"./backup "$KAPR_POD_NAME""# };
    let intro = format!(
        "\nThis demo evicts three pods. Their template lists two responders that run \
         first: a backup, then a traffic drain. A PodDisruptionBudget keeps two pods available.\n\n\
         On a real cluster you would type:\n\n    kubectl kapr evict deployment/web -n shop\n\n\
         and the responders would run somewhere else:\n\n    \
         kubectl kapr respond -n shop --name backup.acme.io/web \\\n        --exec '{backup}'\n\n"
    );
    write_stderr(&Shell::NATIVE.continue_lines(&intro));
    let session = cluster.session(output).await?;
    let (shutdown_sender, shutdown) = watch::channel(ShutdownPhase::Running);
    let eviction = async {
        let args = EvictArgs {
            pods_or_workload: vec!["deployment/web".to_owned()],
            // The embedded cluster runs the eviction controllers.
            mode: ModeFlag::Request,
            max_unavailable: 1,
            yes: true,
            ..EvictArgs::default()
        };
        let exit = Box::pin(evict::run(&args, &session)).await;
        let _ = shutdown_sender.send(ShutdownPhase::Stopping);
        exit
    };
    let (exit, (), ()) = tokio::join!(
        eviction,
        respond(&session, "backup.acme.io/web", ScriptedHook(BACKUP_LINES), shutdown.clone()),
        respond(&session, "traffic.acme.io/web", ScriptedHook(TRAFFIC_LINES), shutdown.clone()),
    );
    let epilogue = "Each pod was evicted after both responders completed, and the next eviction waited \
                    until its replacement was ready.";
    finish_demo("eviction", epilogue, exit?.exit(), Exit::Done)
}

/// Runs a responder without output; the eviction view shows its status.
async fn respond(session: &Session, name: &str, hook: ScriptedHook, shutdown: watch::Receiver<ShutdownPhase>) {
    let responder = Responder {
        name,
        assignments: &KubeAssignments::new(&session.connection),
        lifecycle: &KubeLifecycle::new(&session.connection, &session.field_manager),
        hook: &hook,
        clock: &session.clock,
        namespace: Some(session.connection.namespace.clone()),
        selector: String::new(),
        context: None,
    };
    Box::pin(responder.respond(shutdown, &|_, _| {})).await;
}
