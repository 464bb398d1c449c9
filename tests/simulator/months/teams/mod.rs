//! Two teams in one cluster and one repository. The first team's commands, and those that they suggest, must never write
//! what is the second team's (`runner.rs`), and must succeed unless the deploy concerns that team (`first.rs`).

mod cases;
mod first;
mod helm;
mod partial;
mod runner;
mod scenario;
mod second;
mod site;

use std::collections::BTreeSet;

use self::first::{FirstTeam, Stop};
use self::scenario::Scenario;
use super::world::paused_runtime;
use crate::detection::on_all_cores;

const FULL_SEEDS: u64 = 40;
/// What those seeds must reach, so that justified refusals cannot make the checks vacuous.
const REQUIRED_COVERAGE: [&str; 4] = ["merged", "undone", "resumed", "chose among namesakes"];

struct Played {
    result: Result<(), Stop>,
    coverage: Vec<&'static str>,
    trace: String,
}

fn play(scenario: &Scenario) -> Played {
    paused_runtime().block_on(async {
        let mut team = Box::pin(FirstTeam::start(scenario)).await;
        let result = Box::pin(team.work()).await;
        Played { result, trace: team.teams.trace(), coverage: team.coverage }
    })
}

/// Fails for any violation. Returns the situations that were reached.
fn explore(scenarios: &[Scenario]) -> BTreeSet<&'static str> {
    let mut violations = Vec::new();
    let mut coverage = BTreeSet::new();
    for (scenario, played) in scenarios.iter().zip(on_all_cores(scenarios, play)) {
        println!("seed {}: {:?} after {:?}", scenario.seed, played.result, played.coverage);
        if scenarios.len() == 1 || matches!(played.result, Err(Stop::Violation(_))) {
            println!("{scenario:?}\n{}\n", played.trace);
        }
        if let Err(Stop::Violation(message)) = played.result {
            violations.push(format!("SEED={}: {message}", scenario.seed));
        }
        coverage.extend(played.coverage);
    }

    assert!(violations.is_empty(), "{} of {} seeds:\n{}", violations.len(), scenarios.len(), violations.join("\n"));
    coverage
}

#[test]
fn a_second_team_neither_blocks_a_merge_nor_is_taken_along() {
    let seeds = crate::effort::seeds(FULL_SEEDS);
    let is_full = seeds.contains(&1) && seeds.contains(&FULL_SEEDS);
    let coverage = explore(&seeds.map(Scenario::draw).collect::<Vec<_>>());
    assert!(!is_full || coverage == REQUIRED_COVERAGE.into(), "the seeds reach only {coverage:?}");
}

/// A seed that fails here too does not fail because of the second team.
#[test]
fn the_loop_works_beside_an_idle_team() {
    explore(&crate::effort::seeds(8).map(|seed| Scenario::draw(seed).idle()).collect::<Vec<_>>());
}

/// Advances the paused clock.
async fn let_leases_expire() {
    tokio::time::sleep(super::LEASE_EXPIRY).await;
}
