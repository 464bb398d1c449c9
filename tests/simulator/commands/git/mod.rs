//! Commands that also read or write a repository.

#[cfg(unix)]
mod checkouts;
mod commit;
mod gate;
mod gitops;
#[cfg(unix)]
mod hooks;
mod markers;
mod merges;
mod pull_request;
mod review;
mod rollback;
mod scale;
#[cfg(unix)]
mod secrets;
mod sources;

use std::sync::Arc;

use serde_json::{Value, json};

use crate::world::process::Output;
use crate::world::{Ended, Shop, World, values_of};

const VALUES: &str = "requests.cpu=100m,requests.memory=128Mi";
const PACE: &str = "--steps=100% --pause=0s --min-ready=0s --yes";

const PROPOSE: &str = "commit -f shop.yaml --yes";
const PLAN: &str = "plan -n shop --from git --exit-code";
const ROLL_BACK_WEB: &str = "rollback deployment/web --yes";

/// `web` is the last object, so that a test can change it.
fn team() -> World {
    World::new().repository().deployment("api", 1, VALUES).deployment("web", 3, VALUES)
}

/// The pushed branch `resize` lowers the CPU request of `web` to 50m.
async fn on_branch(world: World) -> Shop {
    let shop = world.start().await;
    shop.git("switch --create resize");
    push_edit(&shop, "cpu: 100m", "cpu: 50m");
    shop
}

/// Makes the last object one that this Application of Argo CD deploys.
fn tracked_by(world: World, application: &str) -> World {
    let id = format!("{application}:apps/Deployment:shop/web");
    world.with(&json!({"metadata": {"annotations": {"argocd.argoproj.io/tracking-id": id}}}))
}

fn application(name: &str, source: &str) -> String {
    let header = "apiVersion: argoproj.io/v1alpha1\nkind: Application";
    format!("{header}\nmetadata: {{name: {name}}}\nspec: {{source: {{{source}}}}}\n")
}

/// Edits `web.yaml`.
fn push_edit(shop: &Shop, from: &str, to: &str) {
    shop.edit("web.yaml", from, to);
    shop.push_all();
}

fn manifest(shop: &Shop, file: &str) -> Value {
    serde_saphyr::from_str(&shop.read(file)).unwrap()
}

/// Sets a field, such as `/containers/0/name`, of the pod spec in a file.
fn set_in_pod_spec(shop: &Shop, file: &str, pointer: &str, value: &Value) {
    let mut object = manifest(shop, file);
    let patch = json!([{"op": "add", "path": format!("/spec/template/spec{pointer}"), "value": value}]);
    json_patch::patch(&mut object, &serde_json::from_value::<json_patch::Patch>(patch).unwrap()).unwrap();
    shop.write(file, &serde_saphyr::to_string(&object).unwrap());
}

#[track_caller]
fn assert_file_has(shop: &Shop, workload: &str, cpu: &str) {
    let object = manifest(shop, &format!("{workload}.yaml"));
    assert_eq!(values_of(&object["spec"]["template"]), VALUES.replace("100m", cpu));
}

fn commits(shop: &Shop) -> usize {
    shop.git("rev-list --count HEAD").trim().parse().unwrap()
}

/// Includes the ignored files, apart from the recommendations.
fn uncommitted(shop: &Shop) -> String {
    shop.git("status --porcelain --ignored").replace("!! shop.yaml\n", "")
}

fn files_of_last_commit(shop: &Shop) -> String {
    shop.git("show --format= --name-only")
}

/// Validates values such as `requests.cpu=50m` on `web`.
async fn roll_out(shop: &Shop, values: &str) {
    shop.kapr(&format!("rollout deployment/web --set {values} {PACE}")).await.succeeds();
}

async fn roll_out_branch(shop: &Shop, flags: &str) -> Ended {
    shop.kapr(&format!("rollout -n shop --from git {PACE} {flags}")).await
}

/// The command that stands for the merge succeeds, and no sync follows it.
async fn adopt(shop: &Shop, flags: &str) -> Ended {
    let mut launch = shop.launch();
    launch.program = Some(Arc::new(|| Box::pin(async { true })));
    launch.spawn(&format!("adopt {flags} --yes --hold-timeout=20s -- merge")).end().await
}

/// Both streams, without their line breaks and indentation.
fn words(output: &Output) -> String {
    output.stdout.split_whitespace().chain(output.stderr.split_whitespace()).collect::<Vec<_>>().join(" ")
}

#[track_caller]
fn assert_says(output: &Output, parts: &[&str]) {
    for part in parts {
        assert!(words(output).contains(part), "no {part:?} in:\n{}{}", output.stderr, output.stdout);
    }
}
