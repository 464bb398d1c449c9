//! Git repositories and their clusters, for the tests that need the real binary.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use super::process::{Cluster, CommandOutput, TestDir};

/// Isolates git from the user's configuration.
pub const GIT_ENV: [(&str, &str); 6] = [
    ("GIT_CONFIG_GLOBAL", "/dev/null"),
    ("GIT_CONFIG_SYSTEM", "/dev/null"),
    ("GIT_AUTHOR_NAME", "Ana"),
    ("GIT_AUTHOR_EMAIL", "ana@example.com"),
    ("GIT_COMMITTER_NAME", "Ana"),
    ("GIT_COMMITTER_EMAIL", "ana@example.com"),
];

/// A work tree with one commit.
pub struct Tree {
    pub root: PathBuf,
}

impl Tree {
    pub fn new(workdir: &TestDir, name: &str, files: &[(&str, &str)]) -> Self {
        let tree = Self { root: workdir.dir.path().join(name) };
        std::fs::create_dir(&tree.root).unwrap();
        tree.git(&["init", "--quiet", "--initial-branch=main"]);
        for (file, text) in files {
            tree.put(file, text);
        }
        tree.git(&["add", "--all"]);
        tree.git(&["commit", "--quiet", "--message=begin"]);
        tree
    }

    pub fn put(&self, file: &str, text: &str) {
        let path = self.root.join(file);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }

    pub fn text(&self, file: &str) -> String {
        std::fs::read_to_string(self.root.join(file)).unwrap()
    }

    #[track_caller]
    pub fn git(&self, args: &[&str]) -> String {
        let mut git = Command::new("git");
        let output = CommandOutput::from(git.current_dir(&self.root).envs(GIT_ENV).args(args).output().unwrap());
        assert_eq!(output.code, Some(0), "git {args:?}: {output:?}");
        output.stdout
    }

    pub fn push_to_new_remote(&self) {
        self.git(&["init", "--quiet", "--bare", "../remote.git"]);
        self.git(&["remote", "add", "origin", "../remote.git"]);
        self.git(&["push", "--quiet", "origin", "main"]);
    }

    pub fn commits(&self) -> usize {
        self.git(&["rev-list", "--count", "HEAD"]).trim().parse().unwrap()
    }

    /// Uncommitted changes, including ignored files.
    pub fn status(&self) -> String {
        self.git(&["status", "--porcelain", "--ignored"])
    }
}

pub fn commit(workdir: &TestDir, tree: &Path, args: &[&str]) -> CommandOutput {
    let repo = tree.to_str().unwrap();
    workdir.command(&[&["commit", "-n", "shop", "--repo", repo], args].concat()).envs(GIT_ENV).output().unwrap().into()
}

pub fn manifest(name: &str) -> String {
    format!(
        "# {name}, as its team wrote it\napiVersion: apps/v1\nkind: Deployment\nmetadata: {{name: {name}, namespace: shop}}\nspec:\n  \
         replicas: 1\n  selector: {{matchLabels: {{app: {name}}}}}\n  template:\n    metadata: {{labels: {{app: {name}}}}}\n    spec:\n      \
         containers:\n      - name: app\n        image: 'kapr.test/busybox:1'\n        resources:\n          requests:\n            \
         cpu: 100m # measured\n            memory: 64Mi\n"
    )
}

/// A cluster with these Deployments, each with a validated run that raised its CPU request from 100m to 150m.
pub async fn validated_cluster(workdir: &TestDir, names: &[String]) -> Cluster {
    let cluster = Cluster::start(workdir).await;
    let manifests = names.iter().map(|name| manifest(name)).collect::<Vec<_>>().join("---\n");
    cluster.sandbox.apply_yaml(&manifests).await.unwrap();
    let ready = cluster.sandbox.wait_until(Duration::from_secs(30), |view| {
        names.iter().all(|name| view.ready_pods("shop", &format!("{name}-")) == 1)
    });
    assert!(ready.await.is_ok(), "every deployment has its pod");
    let recommendations = names.iter().fold(String::new(), |mut text, name| {
        let _ = write!(
            text,
            "---\napiVersion: kapr.dev/v1alpha1\nkind: Recommendation\nspec:\n  workload: {{kind: Deployment, name: {name}}}\n  \
             containers:\n  - {{name: app, requests: {{cpu: 150m}}}}\n"
        );
        text
    });
    workdir.put("wanted.yaml", recommendations);
    let flags = ["--steps=100%", "--pause=0s", "--min-ready=0s", "--yes"];
    let output = workdir.run(&[&["rollout", "-n", "shop", "-f", "wanted.yaml"], &flags[..]].concat());
    assert_eq!(output.code, Some(0), "{output:?}");
    cluster
}

#[cfg(unix)]
pub fn make_executable(path: &Path) {
    use std::os::unix::fs::PermissionsExt as _;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755)).unwrap();
}

#[cfg(not(unix))]
pub fn make_executable(_: &Path) {}

pub const PACE: &str = "--steps=100% --pause=0s --min-ready=0s";

fn deployment(name: &str, replicas: u32) -> String {
    format!(
        "apiVersion: apps/v1\nkind: Deployment\nmetadata: {{name: {name}, namespace: shop}}\nspec:\n  replicas: {replicas}\n  \
         selector: {{matchLabels: {{app: {name}}}}}\n  template:\n    metadata:\n      labels: {{app: {name}}}\n      \
         annotations: {{sandbox.kapr.dev/history: 7d, sandbox.kapr.dev/cpu-demand: 20m, sandbox.kapr.dev/memory-usage: 100Mi}}\n    \
         spec:\n      containers:\n      - name: app\n        image: app:1\n        resources: {{requests: {{cpu: 100m, memory: 128Mi}}}}\n"
    )
}

pub fn crashing(name: &str) -> String {
    deployment(name, 1).replace("annotations: {", "annotations: {sandbox.kapr.dev/crash-after-resize: 200ms, ")
}

/// `web` and `api` in the cluster and in a clone, and `other` only in the cluster.
pub struct Team {
    pub home: TestDir,
    pub cluster: Cluster,
    pub tree: Tree,
}

impl Team {
    pub async fn start() -> Self {
        let (home, [web, api]) = (TestDir::new(), [deployment("web", 3), crashing("api")]);
        let all = ["{apiVersion: v1, kind: Namespace, metadata: {name: shop}}\n", &api, &deployment("other", 1), &web];
        let cluster = Cluster::with_manifest(&home, |_| all.join("---\n")).await;
        let ready = cluster.sandbox.wait_until(Duration::from_secs(30), |view| view.ready_pods("shop", "") == 5);
        assert!(ready.await.is_ok());
        let tree = Tree::new(&home, "clone", &[("web.yaml", &web), ("api.yaml", &api)]);
        tree.push_to_new_remote();
        Self { home, cluster, tree }
    }

    pub fn recommend(&self, values: &[(&str, &str)]) {
        let document = |(name, cpu): &(&str, &str)| {
            format!(
                "# app: p95 of usage is low\napiVersion: kapr.dev/v1alpha1\nkind: Recommendation\nmetadata: {{namespace: shop}}\n\
                 spec: {{workload: {{kind: Deployment, name: {name}}}, containers: [{{name: app, requests: {{cpu: {cpu}}}}}]}}\n"
            )
        };
        self.home.put("shop.yaml", values.iter().map(document).collect::<Vec<_>>().join("---\n"));
    }

    #[track_caller]
    pub fn kapr(&self, line: &str, code: i32) -> String {
        let mut command = self.home.command(&line.split(' ').collect::<Vec<_>>());
        let output = CommandOutput::from(command.current_dir(&self.tree.root).envs(GIT_ENV).output().unwrap());
        assert_eq!(output.code, Some(code), "{line}: {output:?}");
        output.stdout + &output.stderr
    }

    pub fn has(&self, name: &str, cpu: &str) -> bool {
        self.tree.text(&format!("{name}.yaml")).contains(&format!("cpu: {cpu},"))
    }

    pub fn pod_uids(&self) -> Vec<String> {
        self.cluster.sandbox.view().list("pods", "shop").iter().map(|pod| pod["metadata"]["uid"].to_string()).collect()
    }
}

/// With this many further workloads, a recommendation for each, and a new branch.
pub async fn team_with(count: usize) -> (Team, Vec<String>) {
    let team = Team::start().await;
    let names = (0..count).map(|index| format!("app{index:02}")).collect::<Vec<_>>();
    for name in &names {
        let manifest = deployment(name, 1).replace("cpu: 100m", "cpu: 30m");
        team.tree.put(&format!("{name}.yaml"), &manifest);
        team.cluster.sandbox.apply_yaml(&manifest).await.unwrap();
    }
    let ready =
        team.cluster.sandbox.wait_until(Duration::from_secs(30), |view| view.ready_pods("shop", "app") == count);
    assert!(ready.await.is_ok());

    team.tree.git(&["add", "."]);
    team.tree.git(&["commit", "--quiet", "--message=Add"]);
    team.tree.git(&["push", "--quiet", "origin", "main"]);
    team.tree.git(&["switch", "--quiet", "--create", "resize"]);
    team.recommend(&names.iter().map(|name| (name.as_str(), "40m")).collect::<Vec<_>>());
    (team, names)
}
