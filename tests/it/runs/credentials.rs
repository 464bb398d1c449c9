//! Credential rotation during a run. The run continues with the new credentials, or stops resumably if they are
//! rejected too. Uses TLS, because credentials are not sent over plain HTTP.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kapr::cluster::client::connection::{ConnectOptions, Connection, Invocation};
use kapr::cluster::client::environment::Environment;
use kapr::core::record::run::outcome::{Conclusion, RunOutcome, StopReason};
use kapr::core::record::run::policy::Policy;
use kapr::core::rollout::event::Event;
use kapr::core::rollout::run_result::RunResult;
use rstest::rstest;
use serde_json::{Value, json};

use super::harness::{RunHarness, TestCommand, TestProcess, policy};
use crate::support::eventually::eventually;
use crate::support::proxy::{Proxy, ProxyFault};

/// The source of a kubeconfig's credentials.
#[derive(Clone, Copy, Debug, PartialEq)]
enum CredentialSource {
    Kubeconfig,
    TokenFile,
    ExecPlugin,
}

impl CredentialSource {
    /// The `user` entry of the kubeconfig.
    fn user(self, folder: &Path) -> Value {
        let file = folder.join("token");
        match self {
            Self::Kubeconfig => json!({"token": std::fs::read_to_string(file).unwrap()}),
            Self::TokenFile => json!({"tokenFile": file}),
            Self::ExecPlugin => json!({"exec": {
                "apiVersion": "client.authentication.k8s.io/v1", "interactiveMode": "Never", "command": "sh",
                "args": ["-c", format!(r#"echo "{{status: {{token: $(cat {})}}}}""#, file.display())],
            }}),
        }
    }

    /// Stores a new token, as a login would.
    fn log_in(self, proxy: &Proxy, folder: &Path, token: &str) {
        std::fs::write(folder.join("token"), token).unwrap();
        std::fs::write(folder.join("config"), proxy.kubeconfig(&self.user(folder))).unwrap();
    }
}

/// Short waits, because these tests run in real time.
fn quick_policy() -> Policy {
    Policy { pause: Duration::from_millis(500).into(), min_ready: Duration::from_millis(500), ..policy() }
}

/// Runs a rollout through a proxy that accepts the token "old". When the first step is at target, the user logs in with
/// the token "new", and the proxy starts to accept only `accepted_token`.
async fn run_with_rotation(source: CredentialSource, accepted_token: &'static str) -> (RunHarness, RunResult) {
    let harness = RunHarness::with_eleven_pods().await;
    let served = harness.sandbox.serve("127.0.0.1:0".parse().unwrap()).await.unwrap();
    let (proxy, folder) = (Proxy::to(&format!("http://{}", served.address())), tempfile::tempdir().unwrap());
    source.log_in(&proxy, folder.path(), "old");
    let rotated = Arc::new(AtomicBool::new(false));
    let is_rotated = rotated.clone();
    proxy.set_hook(move |request| {
        let valid_token = if is_rotated.load(Ordering::Relaxed) { accepted_token } else { "old" };
        if request.authorization == format!("Bearer {valid_token}") {
            ProxyFault::Pass
        } else {
            ProxyFault::Refused(401)
        }
    });
    let options = ConnectOptions { kubeconfig: Some(folder.path().join("config")), ..ConnectOptions::default() };
    let connection = Connection::open(options, Environment::default(), Invocation::default()).await.unwrap();
    let process = TestProcess::new(&connection, "ann", harness.clock);
    let events = process.events.clone();
    let rollout = process.execute(TestCommand::Rollout("app=requests.cpu=150m", quick_policy()));
    let log_in = async {
        eventually("the first step", async || {
            events.lock().unwrap().iter().any(|(_, event)| matches!(event, Event::StepAtTarget { .. })).then_some(())
        })
        .await;
        source.log_in(&proxy, folder.path(), "new");
        rotated.store(true, Ordering::Relaxed);
    };
    let (result, ()) = tokio::join!(rollout, log_in);
    drop(served);
    // The proxy's runtime cannot be dropped on an async thread.
    tokio::task::spawn_blocking(move || drop(proxy)).await.unwrap();
    (harness, result.unwrap())
}

#[rstest]
#[tokio::test(flavor = "multi_thread")]
async fn a_run_continues_with_rotated_credentials(
    #[values(CredentialSource::Kubeconfig, CredentialSource::TokenFile, CredentialSource::ExecPlugin)]
    source: CredentialSource,
) {
    let (harness, result) = run_with_rotation(source, "new").await;
    assert_eq!(result.conclusion, Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence));
    assert!(harness.all_have("150m"), "{:?}", harness.cpus());
    assert!(harness.lease_is_free());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_stops_if_the_new_credentials_are_rejected() {
    let (harness, result) = run_with_rotation(CredentialSource::TokenFile, "another").await;
    let Conclusion::Stopped(StopReason::Refused { message }) = &result.conclusion else { panic!("{result:?}") };
    assert!(message.ends_with("the API server does not accept the credentials (Unauthorized)"), "{message}");
    assert_eq!(result.exit_code(), 7);
    assert!(result.next[0].verb == "resume".into(), "{:?}", result.next);

    // The revision is not denied, and the run can be resumed.
    let record = harness.record().await;
    assert!(record.compacted.denied.is_empty());
    assert!(record.active().is_some());
}
