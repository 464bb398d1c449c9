//! Interactive credential plugins, whose output must be visible while they wait.

use std::fs::{File, OpenOptions};
use std::io::{Read as _, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::process::Stdio;
use std::sync::{Arc, Mutex};

use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use serde_json::{Value, json};

use super::process::{Cluster, TestDir};
use crate::support::eventually::eventually_blocking;
use crate::support::proxy::{Proxy, ProxyFault};

/// A kubeconfig user whose credential plugin is this shell script.
fn plugin(interactive_mode: &str, script: &str) -> Value {
    json!({"exec": {
        "apiVersion": "client.authentication.k8s.io/v1", "interactiveMode": interactive_mode,
        "command": "sh", "args": ["-c", script],
    }})
}

/// The proxy owns a runtime, which must not be dropped in an async context.
async fn stop_proxy(proxy: Proxy) {
    tokio::task::spawn_blocking(move || drop(proxy)).await.unwrap();
}

fn wait_for(description: &str, mut condition: impl FnMut() -> bool) {
    eventually_blocking(description, || condition().then_some(()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_login_url_is_visible_while_the_plugin_waits() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    let proxy = Proxy::to(&format!("http://{}", cluster.served.address()));
    let script = "echo 'log in at http://localhost:8000' >&2; while [ ! -e done ]; do sleep 0.01; done; \
                  echo '{status: {token: t}}'";
    workdir.put("config", proxy.kubeconfig(&plugin("Never", script)));
    let mut child = workdir.command(&["status", "-n", "shop"]).spawn().unwrap();
    let expected = b"log in at http://localhost:8000\n";
    let mut output = vec![0; expected.len()];
    child.stderr.as_mut().unwrap().read_exact(&mut output).unwrap();
    assert_eq!(output, *expected);
    workdir.put("done", "");
    assert!(child.wait().unwrap().success());
    stop_proxy(proxy).await;
}

/// A pseudo-terminal with an emulated screen.
struct Terminal {
    test_end: File,
    screen: Arc<Mutex<vt100::Parser>>,
    child_end: File,
}

impl Terminal {
    fn open() -> Self {
        let test_end = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
        grantpt(&test_end).unwrap();
        unlockpt(&test_end).unwrap();
        let name = ptsname(&test_end, Vec::new()).unwrap();
        let child_end =
            OpenOptions::new().read(true).write(true).open(std::ffi::OsStr::from_bytes(name.to_bytes())).unwrap();
        let test_end = File::from(test_end);
        let screen = Arc::new(Mutex::new(vt100::Parser::default()));
        let (captured, mut reader) = (screen.clone(), test_end.try_clone().unwrap());
        std::thread::spawn(move || {
            let mut bytes = [0; 4096];
            while let Ok(count @ 1..) = reader.read(&mut bytes) {
                captured.lock().unwrap().process(&bytes[..count]);
            }
        });
        Self { test_end, screen, child_end }
    }

    fn child_end(&self) -> Stdio {
        self.child_end.try_clone().unwrap().into()
    }

    fn text(&self) -> String {
        self.screen.lock().unwrap().screen().contents()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prompt_during_a_run_suspends_the_live_view() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    let proxy = Proxy::to(&format!("http://{}", cluster.served.address()));
    let valid_token = Arc::new(Mutex::new("Bearer one"));
    let token_for_proxy = valid_token.clone();
    proxy.set_hook(move |request| {
        if request.authorization == *token_for_proxy.lock().unwrap() {
            ProxyFault::Pass
        } else {
            ProxyFault::Refused(401)
        }
    });
    let script = "printf 'Password for ann: ' >&2; read -r p; echo \"{status: {token: $p}}\"";
    workdir.put("config", proxy.kubeconfig(&plugin("IfAvailable", script)));

    let mut terminal = Terminal::open();
    let args = [
        "rollout",
        "deploy/web",
        "-n",
        "shop",
        "--yes",
        "--set=app=requests.cpu=150m",
        "--steps=1,100%",
        "--pause=3s",
        "--min-ready=0s",
    ];
    let mut command = workdir.command(&args);
    command.env("TERM", "xterm").stdin(terminal.child_end()).stderr(terminal.child_end());
    let mut child = command.spawn().unwrap();
    wait_for("the first password prompt", || terminal.text().contains("Password for ann:"));
    terminal.test_end.write_all(b"one\n").unwrap();
    wait_for("the live view", || terminal.text().contains("deployment/web  namespace shop"));
    // Expire the first token, so that the plugin runs again.
    *valid_token.lock().unwrap() = "Bearer two";
    wait_for("the second password prompt", || terminal.text().trim_end().ends_with("Password for ann:"));
    assert!(!terminal.text().contains("namespace shop"), "{}", terminal.text());
    terminal.test_end.write_all(b"two\n").unwrap();
    wait_for("the live view again", || terminal.text().contains("deployment/web  namespace shop"));
    assert_eq!(terminal.text().matches("namespace shop").count(), 1, "{}", terminal.text());
    let status = child.wait().unwrap();
    assert!(status.success(), "{}", terminal.text());
    stop_proxy(proxy).await;
}
