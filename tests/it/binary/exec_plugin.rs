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

fn plugin(mode: &str, script: &str) -> Value {
    json!({"exec": {
        "apiVersion": "client.authentication.k8s.io/v1", "interactiveMode": mode, "command": "sh", "args": ["-c", script],
    }})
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
    let mut output = [0; 32];
    child.stderr.as_mut().unwrap().read_exact(&mut output).unwrap();
    assert_eq!(output, *b"log in at http://localhost:8000\n");
    workdir.put("done", "");
    assert!(child.wait().unwrap().success());
    tokio::task::spawn_blocking(move || drop(proxy)).await.unwrap();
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
        let screen = Arc::new(Mutex::new(vt100::Parser::new(24, 80, 0)));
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
    let accepted = Arc::new(Mutex::new("Bearer one"));
    let accepted_token = accepted.clone();
    proxy.set(move |request| {
        if request.authorization == *accepted_token.lock().unwrap() {
            ProxyFault::Pass
        } else {
            ProxyFault::Refused(401)
        }
    });
    let script = "printf 'Password for ann: ' >&2; read -r p; echo \"{status: {token: $p}}\"";
    workdir.put("config", proxy.kubeconfig(&plugin("IfAvailable", script)));

    let mut terminal = Terminal::open();
    let line = [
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
    let mut command = workdir.command(&line);
    command.env("TERM", "xterm").stdin(terminal.child_end()).stderr(terminal.child_end());
    let mut child = command.spawn().unwrap();
    wait_for("the first password prompt", || terminal.text().contains("Password for ann:"));
    terminal.test_end.write_all(b"one\n").unwrap();
    wait_for("the live view", || terminal.text().contains("deployment/web  namespace shop"));
    *accepted.lock().unwrap() = "Bearer two";
    wait_for("the second password prompt", || terminal.text().trim_end().ends_with("Password for ann:"));
    assert!(!terminal.text().contains("namespace shop"), "{}", terminal.text());
    terminal.test_end.write_all(b"two\n").unwrap();
    wait_for("the live view again", || terminal.text().contains("deployment/web  namespace shop"));
    assert_eq!(terminal.text().matches("namespace shop").count(), 1, "{}", terminal.text());
    let status = child.wait().unwrap();
    assert!(status.success(), "{}", terminal.text());
    tokio::task::spawn_blocking(move || drop(proxy)).await.unwrap();
}
