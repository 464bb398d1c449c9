//! Commands that need only the cluster.

mod admission;
mod adopt;
mod argo;
mod autoscalers;
mod connection_flags;
mod eviction;
mod fleet;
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

use crate::world::process::Output;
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

/// Asserts the exit code, and that stderr is a single printable error with these phrases.
#[track_caller]
fn assert_error(ended: Ended, code: u8, phrases: &[&str]) -> Output {
    let output = ended.exits_with(code);
    let errors = output.stderr.lines().filter(|line| line.starts_with("error: ")).count();
    assert!(output.stderr.starts_with("error: ") && errors == 1, "{}", output.stderr);
    assert_contains(&output.stderr, phrases);
    assert_printable(&output.stderr);
    assert_printable(&output.stdout);
    output
}

#[track_caller]
fn assert_contains(text: &str, phrases: &[&str]) {
    for phrase in phrases {
        assert!(text.contains(phrase), "no {phrase:?} in {text}");
    }
}

#[track_caller]
fn assert_printable(text: &str) {
    assert_eq!(text.chars().find(|character| is_invisible(*character)), None, "{text:?}");
}

/// The ranges are zero-width characters, line separators and bidirectional controls.
fn is_invisible(character: char) -> bool {
    character.is_control() && character != '\n'
        || matches!(character, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{feff}')
}

fn unwrapped(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}
