//! Adoption with the real Argo CD, Flux and Helm. No pod is replaced, whereas the same change without kapr replaces
//! every pod.

use std::path::PathBuf;
use std::process::Command;

use rstest::rstest;
use serde_json::Value;
use tempfile::TempDir;

use crate::e2e::Version::{self, V1_34, V1_37};
use crate::e2e::workloads::{CPU, container, workload};
use crate::e2e::{TestNamespace, wait_for};

const SET: &str = "app=requests.cpu=25m";
const AT_ONCE: [&str; 3] = ["--steps=100%", "--pause=0s", "--min-ready=0s"];
const KINDS: [(&str, usize); 3] = [("Deployment", 2), ("StatefulSet", 2), ("DaemonSet", 1)];

/// A git repository with a workload of each kind, each in a file of its own.
struct Repository {
    _folder: TempDir,
    path: PathBuf,
}

/// `KIND/NAME`, the name and the pod count of each workload.
fn workload_names() -> impl Iterator<Item = (String, String, usize)> {
    KINDS.into_iter().map(|(kind, pods)| {
        let name = format!("web-{}", kind.to_lowercase());
        (format!("{}/{name}", kind.to_lowercase()), name, pods)
    })
}

impl Repository {
    fn new(ns: &TestNamespace) -> Self {
        let folder = tempfile::tempdir().unwrap();
        // The application is named after the folder.
        let path = folder.path().join(&ns.namespace);
        std::fs::create_dir(&path).unwrap();
        for ((_, name, pods), (kind, _)) in workload_names().zip(KINDS) {
            let mut manifest = workload(kind, &name, pods, vec![container("app")]);
            manifest["metadata"]["namespace"] = ns.namespace.as_str().into();
            std::fs::write(path.join(format!("{name}.yaml")), kapr::manifest::export::yaml(&manifest)).unwrap();
        }
        let repository = Self { _folder: folder, path };
        repository.git(&["init", "-q"]);
        repository.git(&["config", "user.name", "ann"]);
        repository.git(&["config", "user.email", "ann@example.com"]);
        repository.commit("Add the workloads");
        repository
    }

    fn clone_on_branch(&self, branch: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let clone = Self { path: folder.path().to_owned(), _folder: folder };
        let identity = ["-c", "user.name=ci", "-c", "user.email=ci@example.com"];
        clone.git(&[&["clone", "-q"], &identity[..], &[self.path.to_str().unwrap(), "."]].concat());
        clone.git(&["switch", "-qc", branch]);
        clone
    }

    fn git(&self, args: &[&str]) -> String {
        let mut git = Command::new("git");
        git.arg("-C").arg(&self.path).env("GIT_CONFIG_GLOBAL", "/dev/null").env("GIT_CONFIG_NOSYSTEM", "1");
        let output = git.args(args).output().unwrap();
        assert!(output.status.success(), "git {args:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    fn commit(&self, subject: &str) {
        self.git(&["add", "-A"]);
        self.git(&["commit", "-qm", subject]);
    }

    /// Edits every manifest without kapr, and commits.
    fn set_cpu(&self, from: &str, to: &str) {
        for (_, name, _) in workload_names() {
            let file = self.path.join(format!("{name}.yaml"));
            let text = std::fs::read_to_string(&file).unwrap();
            std::fs::write(file, text.replace(&format!("cpu: {from}"), &format!("cpu: {to}"))).unwrap();
        }
        self.commit("Change the CPU");
    }
}

fn restarts_by_uid(ns: &TestNamespace) -> Vec<(String, u64)> {
    let pods = workload_names().flat_map(|(_, name, pods)| ns.ready_pods(&name, pods));
    pods.map(|pod| (pod.uid.clone(), pod.restarts("app"))).collect()
}

fn assert_cpu(ns: &TestNamespace, cpu: &str) {
    for (workload, name, _) in workload_names() {
        let live = ns.get(&[&workload])["spec"]["template"]["spec"]["containers"][0].clone();
        assert_eq!(live["resources"]["requests"]["cpu"], cpu, "{workload}");
        ns.rolled_out(&workload);
        ns.assert_all_at(&name, "requests.cpu", cpu);
    }
}

/// Resizes every workload without persisting the values.
fn validate(ns: &TestNamespace) {
    for (workload, ..) in workload_names() {
        ns.rollout(&workload, SET, &AT_ONCE).expect(0);
    }
}

/// Adopts the values of every workload, with `command` as the deploy command.
fn adopt(ns: &TestNamespace, command: &[&str]) {
    let workloads = workload_names().map(|(workload, ..)| workload).collect::<Vec<_>>();
    let workloads = workloads.iter().map(String::as_str).collect::<Vec<_>>();
    ns.spawn(&[&["adopt"], &workloads[..], &["--yes", "--"], command].concat()).wait().expect(0);
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Tool {
    ArgoCd,
    Flux,
}

impl Tool {
    /// The kind and namespace of the object that syncs a repository.
    const fn sync_object(self) -> (&'static str, &'static str) {
        match self {
            Self::ArgoCd => ("application", "argocd"),
            Self::Flux => ("kustomization", "flux-system"),
        }
    }
}

/// Whether the tool reports this commit as synced and healthy.
fn is_synced(ns: &TestNamespace, tool: Tool, commit: &str) -> bool {
    let (kind, namespace) = tool.sync_object();
    let text = ns.kubectl(&["get", kind, &ns.namespace, "-n", namespace, "-o", "json"]);
    let object: Value = serde_json::from_str(&text).unwrap();
    let status = &object["status"];
    if tool == Tool::ArgoCd {
        return status["sync"]["revision"] == commit
            && status["sync"]["status"] == "Synced"
            && status["health"]["status"] == "Healthy";
    }
    let ready = status["conditions"].as_array().into_iter().flatten().find(|condition| condition["type"] == "Ready");
    let is_applied = status["lastAppliedRevision"].as_str().is_some_and(|revision| revision.ends_with(commit));
    is_applied && ready.is_some_and(|ready| ready["status"] == "True")
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn argo_cd_replaces_no_pod(#[values(V1_37)] version: Version) {
    sync_replaces_no_pod(version, Tool::ArgoCd);
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn flux_replaces_no_pod(#[values(V1_34)] version: Version) {
    sync_replaces_no_pod(version, Tool::Flux);
}

fn sync_replaces_no_pod(version: Version, tool: Tool) {
    // The repository gets the namespace's name, which tells tests/cluster the tool.
    let ns = TestNamespace::open(version, &format!("{tool:?}").to_lowercase());
    let repository = Repository::new(&ns);
    let path = repository.path.to_str().unwrap();
    // Passes the repository's current commit to the GitOps tool.
    let deliver = || ns.run_cluster_script(&["deliver", path]);
    let wait_for_sync = |description: &str| {
        let commit = repository.git(&["rev-parse", "HEAD"]);
        wait_for(description, || is_synced(&ns, tool, commit.trim()).then_some(()));
    };
    deliver();
    let before = restarts_by_uid(&ns);
    wait_for_sync("the first sync");

    validate(&ns);
    let refused = ns.spawn(&["adopt", "deployment/web-deployment", "--yes"]).wait().expect(7);
    assert!(refused.stderr.contains("would revert the template to the one in git"), "{refused:?}");
    // The pull request recipe of docs/guides/manifests.md.
    let clone = repository.clone_on_branch("resize");
    let committed = ns.spawn(&["commit", "--repo", clone.path.to_str().unwrap(), "--strict", "--yes"]).wait().expect(0);
    assert!(committed.stderr.contains("merge the pull request"), "{committed:?}");
    assert_eq!(clone.git(&["rev-list", "--count", "HEAD"]).trim(), "4", "the first commit, and one per workload");
    clone.git(&["push", "-qu", "origin", "resize"]);
    let script = TestNamespace::cluster_script();
    let merge = r#"git -C "$1" merge -q resize && "$0" deliver "$1" --dir "$2""#;
    adopt(&ns, &["sh", "-c", merge, &script, path, ns.cluster_dir()]);
    wait_for_sync("the sync of the validated values");
    assert_eq!(restarts_by_uid(&ns), before);
    assert_cpu(&ns, "25m");

    // Roll back the pods first, then git.
    for (workload, ..) in workload_names() {
        let rollback = ns.spawn(&["rollback", &workload, "--yes"]).wait().expect(0);
        assert!(rollback.stdout.contains("the template still has values"), "{rollback:?}");
    }
    repository.set_cpu("25m", CPU);
    adopt(&ns, &[&script, "deliver", path, "--dir", ns.cluster_dir()]);
    wait_for_sync("the sync of the old values");
    assert_eq!(restarts_by_uid(&ns), before);
    assert_cpu(&ns, CPU);

    // Without kapr, the sync replaces every pod.
    repository.set_cpu(CPU, "30m");
    deliver();
    wait_for_sync("the sync of other values");
    let after = restarts_by_uid(&ns);
    assert!(after.iter().all(|(uid, _)| before.iter().all(|(old, _)| old != uid)), "every pod was replaced");
    let (kind, namespace) = tool.sync_object();
    ns.kubectl(&["delete", kind, &ns.namespace, "-n", namespace, "--wait=false"]);
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn a_helm_upgrade_that_waits_replaces_no_pod(#[values(V1_37)] version: Version) {
    let ns = TestNamespace::open(version, "helm");
    let chart = tempfile::tempdir().unwrap();
    std::fs::create_dir(chart.path().join("templates")).unwrap();
    std::fs::write(chart.path().join("Chart.yaml"), "apiVersion: v2\nname: shop\nversion: 0.1.0\n").unwrap();
    for ((_, name, pods), (kind, _)) in workload_names().zip(KINDS) {
        let manifest = workload(kind, &name, pods, vec![container("app")]).to_string();
        let manifest = manifest.replace(&format!("\"{CPU}\""), "\"{{ .Values.cpu }}\"");
        std::fs::write(chart.path().join("templates").join(format!("{name}.yaml")), manifest).unwrap();
    }
    let chart = chart.path().to_str().unwrap();
    let (kubeconfig, namespace) = (ns.kubeconfig.to_str().unwrap(), ns.namespace.as_str());
    let upgrade = |cpu: &'static str| {
        let value = if cpu == CPU { "cpu=20m" } else { "cpu=25m" };
        ["upgrade", "--install", "shop", chart, "-n", namespace, "--kubeconfig", kubeconfig, "--set", value, "--wait"]
    };
    let output = Command::new("helm").args(upgrade(CPU)).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let before = restarts_by_uid(&ns);
    validate(&ns);
    adopt(&ns, &[&["helm"], &upgrade("25m")[..]].concat());
    assert_eq!(restarts_by_uid(&ns), before);
    assert_cpu(&ns, "25m");
}
