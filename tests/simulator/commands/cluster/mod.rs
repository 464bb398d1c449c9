//! Commands that need only the cluster.

mod admission;
mod adopt;
mod argo;
mod autoscalers;
mod connection_flags;
mod eviction;
mod fleet;
mod grants;
mod next_pod;
mod plans;
mod pod_arguments;
mod preflight;
mod prometheus;
mod recommend;
mod report;
mod runtime_heaps;
mod sources;
mod startup;
mod status;

use std::sync::Arc;

use kapr::sandbox::{Fault, LoggedRequest, Phase, StatusError};
use serde_json::{Value, json};

use crate::world::assertions::{assert_contains, assert_printable};
use crate::world::{Ended, Shop, World};

const VALUES: &str = "requests.cpu=100m,requests.memory=64Mi,limits.memory=128Mi";

/// One step without waits.
const QUICK: &str = "--steps=100% --pause=0s --min-ready=0s --yes";

fn web(replicas: usize) -> World {
    World::new().deployment("web", replicas, VALUES)
}

fn web_of_flux() -> World {
    web(1).with(&json!({"metadata": {"labels": {"kustomize.toolkit.fluxcd.io/name": "shop"}}}))
}

/// A quick rollout of `web`.
async fn roll_out(shop: &Shop, flags: &str) -> Ended {
    shop.kapr(&format!("rollout deploy/web {QUICK} {flags}")).await
}

/// The document of a read-only command, which must succeed.
async fn document(shop: &Shop, line: &str) -> Value {
    shop.kapr(&format!("{line} -o json")).await.succeeds().document()
}

/// Runs `LINE -- touch deployed` with a stand-in, which only leaves the trace for [`has_deployed`].
async fn with_deploy_command(shop: &Shop, line: &str) -> Ended {
    let trace = shop.directory.join("deployed");
    let mut launch = shop.launch();
    launch.program = Some(Arc::new(move || Box::pin(std::future::ready(std::fs::write(&trace, "").is_ok()))));
    launch.spawn(&format!("{line} -- touch deployed")).end().await
}

fn has_deployed(shop: &Shop) -> bool {
    shop.directory.join("deployed").exists()
}

async fn scale(shop: &Shop, deployment: &str, replicas: usize) {
    shop.patch_object(&format!("deployments/{deployment}"), &json!({"spec": {"replicas": replicas}})).await;
    shop.settle().await;
}

/// For an object that [`Shop::patch_object`] does not reach.
async fn merge(shop: &Shop, path: &str, patch: &Value) {
    shop.sandbox.request("PATCH", path, "application/merge-patch+json", patch.to_string().into()).await.unwrap();
}

/// Answers the selected requests with the error. Replaces the sandbox's interceptor.
fn reject(shop: &Shop, error: StatusError, is_selected: impl Fn(&LoggedRequest) -> bool + Send + Sync + 'static) {
    shop.sandbox.intercept(Some(Arc::new(move |phase, request| {
        if phase == Phase::Before && is_selected(request) { Fault::Error(error.clone()) } else { Fault::None }
    })));
}

fn unwrapped(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}
