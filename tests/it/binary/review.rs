//! The streams of a pipeline, which the command of `adopt` inherits.

use super::process::CommandOutput;
use super::repository::{PACE, Team};

#[tokio::test(flavor = "multi_thread")]
async fn a_pipeline_with_nothing_to_do_prints_only_json_on_stdout() {
    let team = Team::start().await;
    team.recommend(&[("web", "50m")]);
    team.kapr(&format!("rollout -f ../shop.yaml --persist=adopt --yes {PACE}"), 0);
    for (line, message) in [("rollout", ""), ("adopt -- echo deployed", "deployed")] {
        let mut words = line.split(' ').collect::<Vec<_>>();
        words.splice(1..1, ["-f", "../shop.yaml", "--yes", "-o", "json"]);
        let output = CommandOutput::from(team.home.command(&words).current_dir(&team.tree.root).output().unwrap());
        let event = serde_json::from_str::<serde_json::Value>(&output.stdout).expect(&output.stdout);
        assert!(event["kind"] == "Notice" && output.code == Some(0) && output.stderr.contains(message), "{output:?}");
    }
}
