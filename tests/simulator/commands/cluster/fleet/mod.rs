//! Commands on several workloads.

mod contexts;
mod job;
mod plan;
mod resume;

use serde_json::Value;

use crate::command_line::{items, recommendation, text};
use crate::world::{Ended, Shop, World};

const ROLLOUT: &str = "rollout -f all.yaml -o json --steps=50%,100% --pause=0s --min-ready=1s --yes";

/// The Deployments `w0`, `w1`, … with two pods each, and `all.yaml`, which lowers their CPU requests from 100m to 50m.
fn fleet(count: usize) -> World {
    let mut world = World::new();
    let mut recommendations = String::new();
    for number in 0..count {
        let name = format!("w{number}");
        world = world.deployment(&name, 2, "requests.cpu=100m");
        recommendations += &recommendation("Deployment", &name, &["app=requests.cpu=50m"]);
    }
    world.file("all.yaml", &recommendations)
}

async fn roll_out_all(shop: &Shop, flags: &str) -> Ended {
    shop.kapr(&format!("{ROLLOUT} {flags}")).await
}

/// Asserts the exit code and the sorted outcomes of the workloads, and returns the fleet's result.
#[track_caller]
fn assert_outcomes(ended: Ended, code: u8, want: &[&str]) -> Value {
    let result = ended.exits_with(code).events().pop().unwrap();
    assert_eq!(result["kind"], "FleetResult");
    assert_eq!(result["exitCode"], code);

    let mut outcomes = items(&result["items"]).iter().map(|item| text(&item["outcome"])).collect::<Vec<_>>();
    outcomes.sort_unstable();
    assert_eq!(outcomes, want, "{result}");
    result
}
