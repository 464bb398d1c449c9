//! One chart, of which each team has a release in its own namespace.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::cases::{ADOPT, ROLLOUT, WITH_NAMESAKE};
use super::first::CUT_CPU;
use super::runner::Teams;
use super::second::Action::Hotfix;
use super::site::{INITIAL_CPU, NAMESAKE, WEB, Workload};
use crate::months::undo::snapshot::Key;
use crate::world::helm_secret;
use crate::world::process::Program;

/// What `helm install` stores.
fn release_secret(workload: Workload, template: &str) -> Value {
    let chart = json!({
        "metadata": {"apiVersion": "v2", "name": "web", "version": "1.0.0"},
        "values": {"cpu": Key::CpuRequest.quantity(INITIAL_CPU)},
        "templates": [{"name": "templates/web.yaml", "data": STANDARD.encode(template)}],
    });
    let manifest = format!("---\n# Source: web/templates/web.yaml\n{}\n", workload.manifest());
    let release = json!({"name": "web", "namespace": workload.namespace, "chart": chart, "manifest": manifest});

    helm_secret(&release)
}

/// Replaces the manifest of `web` with a chart, of which both namesakes are releases.
async fn install_chart(teams: &Teams) {
    let site = &teams.site;
    let chart = site.main().join("chart");
    let manifest = serde_saphyr::to_string(&WEB.read(site.main())).unwrap();
    let cpu = Key::CpuRequest.quantity(INITIAL_CPU);
    let template = manifest.replace(&cpu, "{{ .Values.cpu }}").replace(WEB.namespace, "{{ .Release.Namespace }}");
    std::fs::create_dir_all(chart.join("templates")).unwrap();
    std::fs::write(chart.join("Chart.yaml"), "apiVersion: v2\nname: web\nversion: 1.0.0\n").unwrap();
    std::fs::write(chart.join("values.yaml"), format!("cpu: {cpu}\n")).unwrap();
    std::fs::write(chart.join("templates/web.yaml"), &template).unwrap();
    std::fs::remove_file(WEB.file(site.main())).unwrap();
    site.world.git(&["add", "."]);
    site.world.git(&["commit", "--quiet", "--message=Use a chart"]);
    site.forge.push_deployed();

    for workload in [WEB, NAMESAKE] {
        let labels = json!({"app.kubernetes.io/managed-by": "Helm", "helm.sh/chart": "web-1.0.0"});
        let release = json!({"meta.helm.sh/release-name": "web", "meta.helm.sh/release-namespace": workload.namespace});
        site.patch(workload, &json!({"metadata": {"labels": labels, "annotations": release}})).await;
        site.world.sandbox.apply(release_secret(workload, &template)).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "needs helm"]
async fn a_hotfix_of_one_release_does_not_block_the_upgrade_of_another() {
    let mut teams = Teams::start(1, WITH_NAMESAKE).await;
    install_chart(&teams).await;
    teams.second.act(&[Hotfix.on(NAMESAKE)]).await;

    teams.site.forge.create_branch();
    let clone = teams.site.forge.clone_path();
    std::fs::write(clone.join("chart/values.yaml"), format!("cpu: {CUT_CPU}m\n")).unwrap();
    teams.site.world.try_git(&clone, &["commit", "--quiet", "--all", "--message=Lower the request"]).unwrap();
    teams.site.forge.push().unwrap();
    teams.expect(ROLLOUT, 0).await;

    let site = teams.site.clone();
    let upgrade: Program = Arc::new(move || {
        let site = site.clone();
        Box::pin(async move {
            site.set_resources(WEB, &[(Key::CpuRequest, CUT_CPU)].into()).await;
            true
        })
    });
    let line = format!("{ADOPT} --yes -- helm upgrade web chart -n shop");
    let ran = Box::pin(teams.simulation.run_with(&line, None, upgrade)).await;
    assert_eq!(ran.exit_code, Some(0), "{}", ran.output.stderr);
}
