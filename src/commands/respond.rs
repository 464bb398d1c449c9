//! `kubectl kapr respond`: runs an eviction responder on this machine.

use std::sync::Arc;

use clap::Args;
use jiff::Timestamp;
use tokio::sync::watch;

use crate::cli::args::global::KubeFlags;
use crate::cli::args::{formats, selector};
use crate::cli::environment;
use crate::cli::environment::signals::Signals;
use crate::cli::session::Session;
use crate::cli::ui::screen::Screen;
use crate::cli::ui::signals;
use crate::cluster::KubeLifecycle;
use crate::cluster::client::kubeconfig::child::ChildKubeconfig;
use crate::cluster::eviction::Lifecycle as _;
use crate::cluster::eviction::assignments::{KubeAssignments, responder_permissions};
use crate::core::base::exit::Exit;
use crate::core::base::level::Level;
use crate::core::eviction::respond::event::Event;
use crate::core::model::recommendation::is_valid_name;
use crate::core::preflight::PermissionPurpose;
use crate::engine::respond::{Responder, ShutdownPhase};
use crate::error::{CommandError, CommandResult, ErrorKind};
use crate::hook::{Command, Endpoint, Hook, Kubeconfig, KubeconfigSource};
use crate::render::respond::reporter;

/// Run a command before a pod is evicted, as its eviction responder
///
/// Watches the Evictions (lifecycle.k8s.io) of pods that list this responder in `spec.evictionResponders`. When the
/// responder becomes active, the command runs with `$KAPR_POD_NAMESPACE`, `$KAPR_POD_NAME`, `$KAPR_POD_UID`,
/// `$KAPR_POD_NODE` and other variables set (docs/guides/responder.md). Each line on stdout becomes the responder's status
/// message; `expected: 10m` sets the expected completion time. With exit code 0, the next responder becomes active.
/// With any other, the pod stays and the command is retried; 75 says that this is no failure. The command is stopped if
/// the eviction is withdrawn.
#[derive(Args, Clone, Debug)]
#[command(group = clap::ArgGroup::new("work").required(true), after_help = crate::cli::args::examples::RESPOND)]
pub struct RespondArgs {
    /// Responder name, as listed in `spec.evictionResponders`
    #[arg(long, value_name = "DOMAIN/KEY", value_parser = parse_name)]
    pub name: String,
    /// Shell command to run
    #[arg(long, value_name = "COMMAND", group = "work", value_parser = parse_command)]
    pub exec: Option<String>,
    /// POST the pod's data to this URL. Response lines are progress; 2xx completes, 429 and 503 mean not yet,
    /// and any other status is a failure
    #[arg(long, value_name = "URL", group = "work")]
    pub http: Option<String>,
    /// Only respond for pods matching this label selector
    #[arg(short = 'l', long, value_name = "SELECTOR", default_value = "", hide_default_value = true)]
    pub selector: String,
    /// Watch all namespaces
    #[arg(short = 'A', long)]
    pub all_namespaces: bool,
}

/// Rejects an empty command, such as an unset shell variable, which would succeed for every pod.
fn parse_command(text: &str) -> Result<String, &'static str> {
    if text.trim().is_empty() { Err("an empty command would succeed for every pod") } else { Ok(text.to_owned()) }
}

/// Validates a name as `spec.evictionResponders` does.
fn parse_name(text: &str) -> Result<String, &'static str> {
    let is_alphanumeric = |c: char| c.is_ascii_alphanumeric();
    // The limits are those of a label key: a DNS subdomain, and a name of at most 63 characters.
    let is_key = |key: &str| {
        let has_alphanumeric_ends = key.starts_with(is_alphanumeric) && key.ends_with(is_alphanumeric);
        has_alphanumeric_ends && key.len() <= 63 && key.chars().all(|c| is_alphanumeric(c) || "-._".contains(c))
    };
    match text.split_once('/') {
        Some((domain, _)) if ["k8s.io", "kubernetes.io"].iter().any(|reserved| is_within(domain, reserved)) => {
            Err("domains of k8s.io and kubernetes.io are reserved for Kubernetes itself")
        }
        Some((domain, key)) if is_valid_name(domain, 253) && is_key(key) => Ok(text.to_owned()),
        _ => Err("expected DOMAIN/KEY with a lowercase domain, such as acme.io/database"),
    }
}

fn is_within(domain: &str, parent: &str) -> bool {
    domain.strip_suffix(parent).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

pub(crate) async fn run(args: &RespondArgs, kube: &KubeFlags, session: &Session) -> CommandResult {
    formats::validate(&session.output.output, "respond")?;
    if let Some(url) = &args.http {
        let endpoint = Endpoint::new(url).map_err(|error| CommandError::new(ErrorKind::Usage, error))?;
        return respond(args, session, &endpoint).await;
    }
    let kubeconfig = Some(kubeconfig_source(kube)?);
    respond(args, session, &Command { line: args.exec.clone().unwrap_or_default(), kubeconfig }).await
}

fn kubeconfig_source(kube: &KubeFlags) -> CommandResult<KubeconfigSource> {
    let (options, environment) = (kube.connect_options(), environment::for_connections());
    let first = ChildKubeconfig::read(&options, &environment)?;
    Ok(Arc::new(move || {
        let ChildKubeconfig { context, copy, files, prefers_copy, .. } = first.reread(&options, &environment);
        Kubeconfig { context, copy: prefers_copy.then_some(copy), files }
    }))
}

async fn respond(args: &RespondArgs, session: &Session, hook: &impl Hook) -> CommandResult {
    let lifecycle = KubeLifecycle::new(&session.connection, &session.field_manager);
    if !lifecycle.is_served().await? {
        return Err(CommandError::refused("the cluster does not serve lifecycle.k8s.io/v1alpha1")
            .hint("requires Kubernetes 1.37 or later with that API and the EvictionRequestAPI feature gate enabled"));
    }
    let namespace = (!args.all_namespaces).then(|| session.connection.namespace.clone());
    // An empty namespace checks the permissions cluster-wide.
    let scope = namespace.as_deref().unwrap_or_default();
    session.preflight().require_permissions(scope, &responder_permissions(), PermissionPurpose::Run).await?;
    if !args.selector.is_empty() {
        selector::validate(&lifecycle, &session.connection.namespace, &args.selector).await?;
    }
    let screen = session.screen(reporter);
    let (shutdown_sender, shutdown) = watch::channel(ShutdownPhase::Running);
    let signals = signals::current()?;
    let responder = Responder {
        name: &args.name,
        assignments: &KubeAssignments::new(&session.connection),
        lifecycle: &lifecycle,
        hook,
        clock: &session.server_clock(),
        namespace,
        selector: args.selector.clone(),
        context: session.connection.context.clone(),
    };
    let report = |at: Timestamp, event: &Event| screen.event(at, event);
    let mut totals = signals::alongside(
        forward_signals(&signals, &shutdown_sender, &screen),
        Box::pin(responder.respond(shutdown, &report)),
    )
    .await;
    let exit = Exit::from_signal(signals.first().await);
    totals.exit_code = exit.code();
    screen.report_now(&Event::Result(totals));
    screen.finish()?;
    Ok(exit)
}

/// The first signal starts a graceful shutdown, and the second stops running hooks.
async fn forward_signals(signals: &Signals, phase: &watch::Sender<ShutdownPhase>, screen: &Screen<Event>) {
    signals.first().await;
    let message = "shutting down: waiting for running hooks; a second signal stops them".to_owned();
    screen.report_now(&Event::Notice { level: Level::Info, message });
    phase.send_replace(ShutdownPhase::Draining);
    signals.second().await;
    phase.send_replace(ShutdownPhase::Stopping);
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::{parse_command, parse_name};

    #[rstest]
    #[case("acme.io/x", true)]
    #[case("5.3.5.9/Bar_1", true)]
    #[case("notk8s.io/x", true)]
    #[case("ACME.io/x", false)]
    #[case("acme.io", false)]
    #[case("acme.io/", false)]
    #[case("acme.io/x/y", false)]
    #[case("under_score.io/x", false)]
    #[case("k8s.io/x", false)]
    #[case("imperative-eviction.k8s.io/evictor", false)]
    fn responder_names_are_validated(#[case] name: &str, #[case] is_valid: bool) {
        assert_eq!(parse_name(name).is_ok(), is_valid);
    }

    #[test]
    fn a_domain_longer_than_253_characters_is_refused() {
        assert!(parse_name(&format!("{}/x", "a".repeat(254))).is_err());
    }

    #[test]
    fn an_empty_command_is_refused() {
        assert!(parse_command(" ").is_err() && parse_command("true").is_ok());
    }
}
