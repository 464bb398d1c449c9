//! Times the manifest search of `commit` for 10 and 100 workloads in 10,000 files. Requires kubectl and helm.
//!
//!     benches/run commit

use std::collections::BTreeSet;
use std::io::Write as _;
use std::path::Path;
use std::time::{Duration, Instant};

use kapr::core::model::workload::{WorkloadKind, WorkloadRef};
use kapr::repository::files::Files;
use kapr::repository::live::LiveSource;
use kapr::repository::{PlacementOptions, Renderer, Repository, Tools};
use serde_json::json;

/// Each service has ten files.
const SERVICES: usize = 1_000;

fn deployment(name: &str, resources: &str) -> String {
    format!(
        "apiVersion: apps/v1\nkind: Deployment\nmetadata:\n  name: {name}\nspec:\n  template:\n    spec:\n      containers:\n      \
         - name: app\n        resources: {resources}\n"
    )
}

/// The path and content of each file of a service. Even services are kustomizations and odd ones are charts, each with
/// a test and a production Argo CD Application.
fn service_files(index: usize) -> Vec<(String, String)> {
    let (name, resources) = (format!("service-{index}"), "{requests: {cpu: 100m}}");
    let is_chart = index % 2 == 1;
    let mut files = if is_chart {
        vec![
            ("Chart.yaml".to_owned(), format!("apiVersion: v2\nname: {name}\nversion: 1.0.0\n")),
            ("templates/web.yaml".to_owned(), deployment(&name, "{{ toJson .Values.resources }}")),
        ]
    } else {
        vec![
            ("base/kustomization.yaml".to_owned(), "resources: [web.yaml]\n".to_owned()),
            ("base/web.yaml".to_owned(), deployment(&name, resources)),
        ]
    };
    for environment in ["test", "prod"] {
        let source = if is_chart {
            files.push((format!("values-{environment}.yaml"), format!("resources: {resources}\n")));
            format!("{{path: {name}, helm: {{valueFiles: [values-{environment}.yaml]}}}}")
        } else {
            files.push((format!("{environment}/kustomization.yaml"), "resources: [../base]\n".to_owned()));
            format!("{{path: {name}/{environment}}}")
        };
        let application = format!(
            "apiVersion: argoproj.io/v1alpha1\nkind: Application\nmetadata: {{name: {name}-{environment}}}\nspec:\n  source: {source}\n"
        );
        files.push((format!("../argo/{name}-{environment}.yaml"), application));
    }
    files.extend((0..4).map(|n| (format!("docs/{n}.yaml"), format!("note: {n}\n"))));
    files.into_iter().filter_map(|(file, text)| Some((kapr::repository::files::join(&name, &file)?, text))).collect()
}

/// The user and system time of this process and its finished children. Linux only.
fn cpu_time() -> anyhow::Result<Duration> {
    const TICK: Duration = Duration::from_millis(10);
    let stat = std::fs::read_to_string("/proc/self/stat")?;
    // utime, stime, cutime and cstime are fields 14 to 17, and field 2 ends with a parenthesis.
    let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace().skip(11).take(4);
    Ok(TICK * fields.map(str::parse::<u32>).sum::<Result<u32, _>>()?)
}

fn measure(root: &Path, paths: &BTreeSet<String>, workload_count: usize) -> anyhow::Result<()> {
    let (started, cpu_before) = (Instant::now(), cpu_time()?);
    let remotes = &[];
    let mut repository = Repository::new(Files::read(root, paths.clone()), Renderer::new(Tools::default())?, remotes);
    let index_cpu = cpu_time()?.saturating_sub(cpu_before);
    let desired = kapr::source::set::parse_all(&["app=requests.cpu=250m".to_owned()])?;
    for name in (0..workload_count).map(|index| format!("service-{index}")) {
        let annotations = json!({"argocd.argoproj.io/tracking-id": format!("{name}-prod:apps/Deployment:shop/{name}")});
        let mut live = LiveSource::default();
        live.workload = json!({"metadata": {"annotations": annotations}});
        let workload = WorkloadRef { kind: WorkloadKind::Deployment, namespace: "shop".to_owned(), name };
        let placement = repository.place(
            &workload,
            &live,
            &desired,
            &PlacementOptions { strict: true, ..PlacementOptions::default() },
        )?;
        anyhow::ensure!(placement.files.keys().any(|file| file.contains("prod")), "{workload} was not edited");
        repository.apply(placement.files);
    }
    let (files, renders, total) = (paths.len(), repository.renders(), started.elapsed());
    let cpu = cpu_time()?.saturating_sub(cpu_before);
    writeln!(
        std::io::stdout(),
        "{workload_count} workloads, {files} files: {renders} renders, {cpu:.1?} CPU (index {index_cpu:.1?}), {total:.1?} elapsed"
    )?;
    Ok(())
}

fn main() -> anyhow::Result<()> {
    let (root, mut paths) = (tempfile::tempdir()?, BTreeSet::new());
    for (file, text) in (0..SERVICES).flat_map(service_files) {
        let path = root.path().join(&file);
        path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
        std::fs::write(path, text)?;
        paths.insert(file);
    }
    [10, 100].into_iter().try_for_each(|workload_count| measure(root.path(), &paths, workload_count))
}
