//! What surrounds the user of a layout: a forge, a deployer, and a team that releases new images.
//!
//! The programs `kubectl`, `helm` and `gh` are scripts. To deploy, they send a directory to the test, which renders it with
//! the oracle and applies the result to the sandbox.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;

use super::cluster;
use super::oracle::{CONTAINER, Render, render, render_all};
use super::repository::URL;
use super::scenario::{Deployer, Scenario};
use crate::binary::process::{Cluster, CommandOutput, TestDir};
use crate::binary::repository::{GIT_ENV, Tree};

const DEPLOY: &str = r#"exec 3<>/dev/tcp/127.0.0.1/"$DEPLOY_PORT" && pwd >&3 && read -r _ <&3"#;

/// Adds only the confirmation and short waits to a command of kapr.
const KUBECTL: &str = r#"case "$1 $2" in
  'kapr plan') exec "$KAPR" "${@:2}" ;;
  'kapr rollout') exec "$KAPR" "${@:2}" --yes --pause=0s --min-ready=0s ;;
  kapr*) exec "$KAPR" "$2" --yes "${@:3}" ;;
  apply*) exec deploy ;;
  *) PATH=$REAL_PATH exec kubectl "$@" ;;
esac"#;

const HELM: &str = r#"if [ "$1" = upgrade ]; then exec deploy; else PATH=$REAL_PATH exec helm "$@"; fi"#;

const GH: &str = r#"branch=$(git branch --show-current) && cd "$HOME/forge" && git pull -q --ff-only &&
  git merge -q --squash "origin/$branch" && git commit -qm "Merge $branch" && git push -q"#;

const SYNC: &str = r#"grep -q refs/heads/main || exit 0
rm -rf "$HOME/synced" && mkdir "$HOME/synced" && git archive main | tar -xC "$HOME/synced" && cd "$HOME/synced" && deploy"#;

pub struct Team {
    pub scenario: Scenario,
    pub workdir: TestDir,
    /// The user's clone.
    pub tree: Tree,
    /// The other team's clone.
    forge: Tree,
    cluster: Arc<Cluster>,
    port: u16,
    /// The number in the tag of the last release.
    pub release: usize,
}

impl Team {
    pub async fn start(scenario: Scenario) -> Self {
        let workdir = TestDir::new();
        let remote = workdir.dir.path().join("remote.git");

        let files = scenario.files();
        let files = files.iter().map(|(file, text)| (file.as_str(), text.as_str())).collect::<Vec<_>>();
        let tree = Tree::new(&workdir, "shop", &files);
        let forge = Tree { root: workdir.dir.path().join("forge") };
        tree.git(&["clone", "--quiet", "--bare", ".", "../remote.git"]);
        tree.git(&["clone", "--quiet", "../remote.git", "../forge"]);
        tree.git(&["config", &format!("url.{}.insteadOf", remote.display()), URL]);
        tree.git(&["remote", "add", "--fetch", "origin", URL]);
        tree.git(&["branch", "--set-upstream-to=origin/main"]);

        let bin = workdir.dir.path().join("bin");
        for (name, script) in [("deploy", DEPLOY), ("kubectl", KUBECTL), ("helm", HELM), ("gh", GH)] {
            install(&bin.join(name), script);
        }
        if matches!(scenario.deployer, Deployer::Flux | Deployer::Argo) {
            install(&remote.join("hooks/post-receive"), SYNC);
        }

        let renders = render_all(&scenario, &tree.root);
        let cluster = Arc::new(cluster::start(&scenario, &tree.root, &renders).await);
        workdir.put("config", cluster.served.kubeconfig());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::spawn(serve_deploys(listener, scenario.clone(), Arc::clone(&cluster)));

        let release = release_of(&renders[scenario.live].workloads["web"]);
        Self { scenario, workdir, tree, forge, cluster, port, release }
    }

    /// Runs a line of the shell in the user's clone. It must succeed.
    pub fn run(&self, line: &str) -> String {
        self.run_in(&self.tree.root, line)
    }

    fn run_in(&self, directory: &Path, line: &str) -> String {
        let home = self.workdir.dir.path();
        let path = std::env::var("PATH").unwrap();
        let mut shell = Command::new("timeout");
        shell.args(["300", "bash", "-c", line]).current_dir(directory).env_clear().envs(GIT_ENV);
        shell.env("PATH", format!("{}/bin:{path}", home.display())).env("REAL_PATH", path).env("HOME", home);
        shell
            .env("KUBECONFIG", home.join("config"))
            .env("KAPR", &self.workdir.program)
            .env("DEPLOY_PORT", self.port.to_string());

        let output = CommandOutput::from(tokio::task::block_in_place(|| shell.output().unwrap()));
        println!("$ {line}\n{}{}", output.stdout, output.stderr);
        assert_eq!(output.code, Some(0), "{line}");
        output.stdout + &output.stderr
    }

    /// The other team pushes the next image to main, and deploys it.
    pub async fn release(&mut self) {
        let (old, new) = (self.release, self.release + 1);
        let files = self.scenario.own_files();
        let edit = format!(r"sed -i -E 's/(busybox:|tag: )v{old}$/\1v{new}/' {files}");
        self.run_in(
            &self.forge.root,
            &format!("git pull -q --ff-only && {edit} && git commit -qam 'Release {new}' && git push -q && deploy"),
        );
        self.release = new;

        let settled = self.cluster.sandbox.wait_until(Duration::from_mins(1), |view| {
            let pods = view.list("pods", "shop");
            let is_new = |pod: &&Value| pod["spec"]["containers"][0]["image"] == format!("kapr.test/busybox:v{new}");
            let wanted =
                view.list("deployments", "shop").iter().filter_map(|one| one["spec"]["replicas"].as_u64()).sum::<u64>();
            pods.iter().all(is_new) && view.ready_pods("shop", "") as u64 == wanted
        });
        assert!(settled.await.is_ok(), "release {new} is deployed");
    }

    /// What the forge's main gives an environment.
    pub fn on_main(&self, environment: &str) -> Render {
        self.forge.git(&["pull", "--quiet", "--ff-only"]);
        render(&self.scenario, &self.forge.root, environment)
    }

    pub fn live(&self) -> Vec<Value> {
        self.cluster.sandbox.view().list("deployments", "shop").into_iter().cloned().collect()
    }
}

pub fn release_of(workload: &Value) -> usize {
    let image = workload.pointer(CONTAINER).unwrap()["image"].as_str().unwrap();
    image.rsplit_once(":v").unwrap().1.parse().unwrap()
}

fn install(file: &Path, script: &str) {
    std::fs::create_dir_all(file.parent().unwrap()).unwrap();
    std::fs::write(file, format!("#!/usr/bin/env bash\n{script}\n")).unwrap();
    std::fs::set_permissions(file, std::fs::Permissions::from_mode(0o755)).unwrap();
}

async fn serve_deploys(listener: TcpListener, scenario: Scenario, cluster: Arc<Cluster>) {
    while let Ok((mut stream, _)) = listener.accept().await {
        let mut line = String::new();
        BufReader::new(&mut stream).read_line(&mut line).await.unwrap();

        let root = PathBuf::from(line.trim_end());
        let objects = tokio::task::block_in_place(|| cluster::deployed_objects(&scenario, &root));
        for object in objects {
            cluster.sandbox.apply(object).await.unwrap();
        }
        stream.write_all(b"deployed\n").await.unwrap();
    }
}
