//! What a run does from its start to its end: under faults, crashes, takeovers and changes of the cluster.

mod evictions;
mod keeping;
mod rollout;

use crate::world::{Shop, World};

/// Steps of 10 %, 25 % and 100 % with short waits. It prints its events.
pub const ROLLOUT: &str = "rollout deployment/web --yes -o json --steps 10%,25%,100% --pause 5s --min-ready 2s \
    --resize-timeout 1m --deferred-timeout 90s";

pub const VALUES: &str = "requests.cpu=100m,requests.memory=64Mi,limits.memory=128Mi";

/// The steps of [`ROLLOUT`] end at 2, 3 and 11 of these pods.
pub async fn eleven_pods() -> Shop {
    World::new().deployment("web", 11, VALUES).start().await
}
