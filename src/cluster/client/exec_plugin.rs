//! Exec credential plugins. kube's support is not used: it runs a plugin three times per client, blocks a thread on it,
//! and does not rerun it after a 401. Here it runs once per client, and its output becomes a static token or
//! certificate.
//!
//! A plugin may prompt or print a login URL, so it inherits stderr, has no timeout, and suspends the live view.

use std::io::ErrorKind;
use std::process::Stdio;

use base64::Engine as _;
use jiff::Timestamp;
use kube::config::{AuthInfo, ExecConfig, ExecInteractiveMode};
use serde::Deserialize;
use serde_json::json;
use tokio::process::Command;

use super::environment::{Environment, PluginTerminal};
use super::middleware::Hook;
use crate::cluster::errors;

/// Runs the user's plugin, if any, and replaces it with the credentials it prints. Returns their expiry time. `on_run`
/// is called when the plugin starts (true) and exits (false).
pub(crate) async fn run_exec_plugin(
    user: &mut AuthInfo,
    environment: &Environment,
    on_run: Option<&Hook<bool>>,
) -> Result<Option<Timestamp>, String> {
    let Some(exec) = user.exec.take() else { return Ok(None) };
    let credential = run(&exec, environment, on_run).await?;
    let encode = |text: String| base64::engine::general_purpose::STANDARD.encode(text);
    // Some plugins print every field, also those that they do not use.
    let non_empty = |field: Option<String>| field.filter(|text| !text.is_empty());
    let token = non_empty(credential.token);
    match (non_empty(credential.client_certificate_data), non_empty(credential.client_key_data)) {
        (Some(certificate), Some(key)) => {
            user.client_certificate_data = Some(encode(certificate));
            user.client_key_data = Some(encode(key).into());
        }
        (None, None) if token.is_some() => {}
        _ => return Err(error_message(&exec, "returned neither a token nor a certificate")),
    }
    user.token = token.map(Into::into);
    let expires_at = non_empty(credential.expiration_timestamp).map(|text| text.parse::<Timestamp>()).transpose();
    expires_at.map_err(|_| error_message(&exec, "returned an invalid expirationTimestamp"))
}

/// A guard that reserves the terminal for the plugin, and releases it even if the caller is cancelled.
struct TerminalGuard<'a>(Option<&'a Hook<bool>>);

impl<'a> TerminalGuard<'a> {
    fn begin(on_run: Option<&'a Hook<bool>>) -> Self {
        if let Some(hook) = on_run {
            hook(&true);
        }
        Self(on_run)
    }
}

impl Drop for TerminalGuard<'_> {
    fn drop(&mut self) {
        if let Some(hook) = self.0 {
            hook(&false);
        }
    }
}

/// A plugin's output.
#[derive(Debug, Deserialize)]
struct ExecCredential {
    status: Option<CredentialStatus>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct CredentialStatus {
    token: Option<String>,
    client_certificate_data: Option<String>,
    client_key_data: Option<String>,
    expiration_timestamp: Option<String>,
}

fn error_message(exec: &ExecConfig, problem: &str) -> String {
    format!("credential plugin \"{}\" {problem}", exec.command.as_deref().unwrap_or_default())
}

async fn run(
    exec: &ExecConfig,
    environment: &Environment,
    on_run: Option<&Hook<bool>>,
) -> Result<CredentialStatus, String> {
    let has_terminal = environment.plugin_terminal == PluginTerminal::Interactive;
    let interactive = match exec.interactive_mode {
        Some(ExecInteractiveMode::Never) => false,
        Some(ExecInteractiveMode::Always) if !has_terminal => {
            return Err(error_message(exec, "is interactive, but stdin is not a terminal"));
        }
        _ => has_terminal,
    };
    let mut command = build_command(exec, interactive)?;
    let is_silent = environment.plugin_terminal == PluginTerminal::Silent;
    command.stderr(if is_silent { Stdio::null() } else { Stdio::inherit() });
    let guard = TerminalGuard::begin(on_run);
    let child = command.spawn().map_err(|error| spawn_error(exec, &error))?;
    let output = child.wait_with_output().await;
    drop(guard);
    let output = output.map_err(|error| error_message(exec, &format!("cannot be read: {error}")))?;
    if !output.status.success() {
        return Err(error_message(exec, &format!("failed ({})", output.status)));
    }
    // client-go also accepts YAML, and some plugins rely on that. The output is secret and never appears in errors.
    let status =
        serde_saphyr::from_slice::<ExecCredential>(&output.stdout).ok().and_then(|credential| credential.status);
    status.ok_or_else(|| error_message(exec, "did not print an ExecCredential with a status"))
}

fn build_command(exec: &ExecConfig, interactive: bool) -> Result<Command, String> {
    let program = exec.command.as_deref().filter(|program| !program.is_empty());
    let program = program.ok_or("its credential plugin has no command")?;
    let mut command = Command::from(crate::program::command(program));
    command.args(exec.args.iter().flatten());
    for variable in exec.env.iter().flatten() {
        if let (Some(name), Some(value)) = (variable.get("name"), variable.get("value")) {
            command.env(name, value);
        }
    }
    let mut spec = json!({"interactive": interactive});
    if let Some(cluster) = exec.cluster.as_ref().filter(|_| exec.provide_cluster_info) {
        spec["cluster"] = serde_json::to_value(cluster).map_err(|error| error.to_string())?;
    }
    let info = json!({"apiVersion": exec.api_version, "kind": "ExecCredential", "spec": spec});
    command.env("KUBERNETES_EXEC_INFO", info.to_string());
    let stdin = if interactive { Stdio::inherit() } else { Stdio::null() };
    command.stdin(stdin).stdout(Stdio::piped()).kill_on_drop(true);
    Ok(command)
}

fn spawn_error(exec: &ExecConfig, error: &std::io::Error) -> String {
    let hint = exec.install_hint.as_deref().map(errors::one_line).filter(|hint| !hint.is_empty());
    let hint = hint.map_or_else(String::new, |hint| format!(" ({hint})"));
    match error.kind() {
        ErrorKind::NotFound => error_message(exec, &format!("is not installed{hint}")),
        _ => error_message(exec, &format!("cannot be started: {error}{hint}")),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use super::*;

    fn user_with_plugin(script: &str) -> AuthInfo {
        let exec = json!({
            "apiVersion": "client.authentication.k8s.io/v1", "command": "sh", "args": ["-c", script],
            "env": [{"name": "WHO", "value": "ann"}], "installHint": "install\nsh",
        });
        AuthInfo { exec: Some(serde_json::from_value(exec).unwrap()), ..AuthInfo::default() }
    }

    fn script_that_prints(status: &serde_json::Value) -> String {
        format!("cat <<'EOF'\n{}\nEOF", json!({"kind": "ExecCredential", "status": status}))
    }

    #[tokio::test]
    async fn a_token_replaces_the_plugin() {
        let status = json!({"token": "t", "expirationTimestamp": "2030-01-02T03:04:05Z"});
        let mut user = user_with_plugin(&script_that_prints(&status));
        let expires_at = run_exec_plugin(&mut user, &Environment::default(), None).await.unwrap();
        assert_eq!(expires_at, Some("2030-01-02T03:04:05Z".parse().unwrap()));
        assert!(user.token.is_some() && user.exec.is_none());
    }

    #[tokio::test]
    async fn a_certificate_is_stored_as_base64_data() {
        let status = json!({"clientCertificateData": "PEM", "clientKeyData": "KEY"});
        let mut user = user_with_plugin(&script_that_prints(&status));
        assert_eq!(run_exec_plugin(&mut user, &Environment::default(), None).await.unwrap(), None);
        assert_eq!(user.client_certificate_data.as_deref(), Some("UEVN"));
        assert!(user.client_key_data.is_some() && user.token.is_none());
    }

    #[tokio::test]
    async fn the_plugin_gets_the_same_environment_as_with_client_go() {
        let script = r#"
            case "$KUBERNETES_EXEC_INFO" in
                *'"apiVersion":"client.authentication.k8s.io/v1"'*'"interactive":false'*) ;;
                *) echo "got $KUBERNETES_EXEC_INFO" >&2; exit 1 ;;
            esac
            echo "{status: {token: $WHO}}""#;
        let mut user = user_with_plugin(script);
        run_exec_plugin(&mut user, &Environment::default(), None).await.unwrap();
        assert!(user.token.is_some());
    }

    #[tokio::test]
    async fn failures_name_the_plugin_and_the_cause() {
        let mut failing = user_with_plugin("exit 3");
        let reason = run_exec_plugin(&mut failing, &Environment::default(), None).await.unwrap_err();
        assert_eq!(reason, "credential plugin \"sh\" failed (exit status: 3)");

        let mut no_credential = user_with_plugin("echo s3cret-but-no-credential");
        let reason = run_exec_plugin(&mut no_credential, &Environment::default(), None).await.unwrap_err();
        assert_eq!(reason, "credential plugin \"sh\" did not print an ExecCredential with a status");

        let mut empty = user_with_plugin("echo '{status: {}}'");
        let reason = run_exec_plugin(&mut empty, &Environment::default(), None).await.unwrap_err();
        assert_eq!(reason, "credential plugin \"sh\" returned neither a token nor a certificate");

        let mut absent = user_with_plugin("");
        absent.exec.as_mut().unwrap().command = Some("no-such-plugin".to_owned());
        let reason = run_exec_plugin(&mut absent, &Environment::default(), None).await.unwrap_err();
        assert_eq!(reason, "credential plugin \"no-such-plugin\" is not installed (install sh)");

        let mut interactive_user = user_with_plugin("");
        interactive_user.exec.as_mut().unwrap().interactive_mode = Some(ExecInteractiveMode::Always);
        let reason = run_exec_plugin(&mut interactive_user, &Environment::default(), None).await.unwrap_err();
        assert_eq!(reason, "credential plugin \"sh\" is interactive, but stdin is not a terminal");
    }

    #[tokio::test]
    async fn the_terminal_is_reserved_while_the_plugin_runs() {
        let calls = Arc::new(Mutex::new(Vec::new()));
        let recorder = Arc::clone(&calls);
        let hook: Hook<bool> = Arc::new(move |is_running: &bool| recorder.lock().unwrap().push(*is_running));
        run_exec_plugin(&mut user_with_plugin("exit 1"), &Environment::default(), Some(&hook)).await.unwrap_err();
        assert_eq!(*calls.lock().unwrap(), [true, false]);

        let mut waiting = user_with_plugin("exec sleep 1000");
        let non_interactive = Environment::default();
        let logging_in = run_exec_plugin(&mut waiting, &non_interactive, Some(&hook));
        let timed_out = tokio::time::timeout(std::time::Duration::from_millis(1), logging_in);
        assert!(timed_out.await.is_err());
        assert_eq!(*calls.lock().unwrap(), [true, false, true, false]);
    }
}
