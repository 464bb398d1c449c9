//! Credential rotation during a run. The run continues with the new credentials, or stops resumably if they are
//! rejected too. Uses TLS, because credentials are not sent over plain HTTP.

use std::io::{BufRead as _, BufReader};

use rstest::rstest;
use serde_json::{Value, json};

use super::process::{Cluster, TestDir};
use crate::support::proxy::{Proxy, ProxyFault};

const ROLLOUT: &str =
    "rollout deploy/web -n shop --yes -o json --requests cpu=150m --steps 1,100% --pause 500ms --min-ready 500ms";

/// Stores a token as a login would, and returns the `user` entry of the kubeconfig.
type Login = fn(&TestDir, &str) -> Value;

fn kubeconfig(_: &TestDir, token: &str) -> Value {
    json!({"token": token})
}

fn token_file(workdir: &TestDir, token: &str) -> Value {
    workdir.put("token", token);
    json!({"tokenFile": workdir.dir.path().join("token")})
}

fn exec_plugin(workdir: &TestDir, token: &str) -> Value {
    workdir.put("credential", json!({"status": {"token": token}}).to_string());
    json!({"exec": {
        "apiVersion": "client.authentication.k8s.io/v1", "interactiveMode": "Never",
        "command": "cat", "args": [workdir.dir.path().join("credential")],
    }})
}

fn accept_only(proxy: &Proxy, token: &str) {
    let valid = format!("Bearer {token}");
    proxy.set_hook(
        move |request| if request.authorization == valid { ProxyFault::Pass } else { ProxyFault::Refused(401) },
    );
}

/// Returns the result of a rollout through a proxy that accepts the token "old". When the first step is at target, the
/// user logs in with the token "new", and the proxy starts to accept only `accepted_token`.
async fn run_with_rotation(workdir: &TestDir, cluster: &Cluster, login: Login, accepted_token: &str) -> Value {
    let proxy = Proxy::to(&format!("http://{}", cluster.served.address()));
    workdir.put("config", proxy.kubeconfig(&login(workdir, "old")));
    accept_only(&proxy, "old");

    let mut child = workdir.command(&ROLLOUT.split(' ').collect::<Vec<_>>()).spawn().unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut events = lines.map(|line| serde_json::from_str::<Value>(&line.unwrap()).unwrap());
    assert!(events.any(|event| event["kind"] == "StepAtTarget"));

    workdir.put("config", proxy.kubeconfig(&login(workdir, "new")));
    accept_only(&proxy, accepted_token);
    let result = events.last().unwrap();
    assert_eq!(result["exitCode"], child.wait().unwrap().code().unwrap(), "{result:#}");

    // The proxy's runtime cannot be dropped on an async thread.
    tokio::task::spawn_blocking(move || drop(proxy)).await.unwrap();
    result
}

#[rstest]
#[tokio::test(flavor = "multi_thread")]
async fn a_run_continues_with_rotated_credentials(#[values(kubeconfig, token_file, exec_plugin)] login: Login) {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;

    let result = run_with_rotation(&workdir, &cluster, login, "new").await;
    assert_eq!(result["outcome"], "ValidatedWithoutPersistence", "{result:#}");

    let view = cluster.sandbox.view();
    for pod in view.list("pods", "shop") {
        assert_eq!(pod["spec"]["containers"][0]["resources"]["requests"]["cpu"], "150m");
        assert_eq!(pod["status"]["containerStatuses"][0]["resources"]["requests"]["cpu"], "150m");
    }
    assert_eq!(view.list("leases", "shop")[0]["spec"]["holderIdentity"].as_str().unwrap_or_default(), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_stops_if_the_new_credentials_are_rejected() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;

    let result = run_with_rotation(&workdir, &cluster, token_file, "another").await;
    assert_eq!(result["outcome"], "Refused", "{result:#}");
    assert_eq!(result["exitCode"], 7);
    let message = result["message"].as_str().unwrap();
    assert!(message.ends_with("the API server does not accept the credentials (Unauthorized)"), "{message}");
    assert!(result["next"][0].as_str().unwrap().contains("kapr resume"), "{result:#}");

    // The revision is not denied, and the run can be resumed.
    workdir.put("config", cluster.served.kubeconfig());
    let status = workdir.run(&["status", "deploy/web", "-n", "shop", "-o", "json"]).stdout;
    let status = serde_json::from_str::<Value>(&status).unwrap();
    assert_eq!(status["denied"], json!([]));
    assert_eq!(status["run"]["ended"], false);
}
