//! Every printed step of a branch and of its undo, in every layout. Main releases a new image before each of them.

use rstest::rstest;
use serde_json::{Value, json};

use super::oracle::{CONTAINER, Render};
use super::scenario::{Content, Deployer, Layers, Scenario};
use super::team::{Team, release_of};

/// The lines of an output that a user would paste. `adopt --hold` needs a second terminal, so it gets the merge and the
/// following lines as its command.
fn commands(output: &str) -> Vec<String> {
    let joined = output.replace("\\\n", "").replace("YOUR_DEPLOY_COMMAND", "deploy");
    let listed = joined.lines().filter_map(|line| line.strip_prefix("next").or(line.strip_prefix("  ")));

    let mut commands = Vec::new();
    let mut lines = listed.map(str::trim);
    while let Some(line) = lines.next() {
        if let Some(adopt) = line.strip_suffix(" --hold") {
            let rest = lines.by_ref().filter_map(command_for).collect::<Vec<_>>();
            commands.push(format!("{adopt} -- sh -c '{}'", rest.join(" && ")));
        } else {
            commands.extend(command_for(line));
        }
    }
    commands
}

fn command_for(line: &str) -> Option<String> {
    match line {
        _ if ["git ", "kubectl ", "gh "].iter().any(|program| line.starts_with(program)) => Some(line.to_owned()),
        _ if line.contains("merge the pull request") => Some("gh pr merge".to_owned()),
        _ => None,
    }
}

/// One layout may share the image with the other environment.
fn without_images(render: Render) -> Vec<Value> {
    let mut workloads = render.workloads.into_values().collect::<Vec<_>>();
    for workload in &mut workloads {
        workload.pointer_mut(CONTAINER).unwrap()["image"].take();
    }
    workloads
}

fn cpu<'a>(workloads: impl IntoIterator<Item = &'a Value>) -> Vec<Value> {
    workloads.into_iter().map(|one| one.pointer(CONTAINER).unwrap()["resources"]["requests"]["cpu"].clone()).collect()
}

async fn follow(team: &mut Team, output: &str, want: &Value) {
    let other = without_images(team.on_main("staging"));
    let commands = commands(output);
    assert!(commands.iter().any(|command| command.contains("kapr adopt")), "{commands:?}");

    for command in commands {
        team.release().await;
        team.run(&command);

        let on_main = team.on_main("production").workloads;
        assert!(team.live().iter().chain(on_main.values()).all(|one| release_of(one) == team.release), "{command}");
        assert_eq!(without_images(team.on_main("staging")), other, "{command}");
    }
    assert_eq!(cpu(&team.live()), [want.clone(), want.clone()]);
    assert_eq!(cpu(team.on_main("production").workloads.values()), cpu(&team.live()));
}

#[rstest]
#[case::kubectl(Deployer::Kubectl, Content::Manifests, Layers::Overlays)]
#[case::flux_overlay(Deployer::Flux, Content::Manifests, Layers::Overlays)]
#[case::flux_shared_path(Deployer::Flux, Content::Manifests, Layers::Shared)]
#[case::flux_helm_release(Deployer::Flux, Content::HelmRelease, Layers::Overlays)]
#[case::argo_shared_path(Deployer::Argo, Content::Manifests, Layers::Shared)]
#[case::argo_chart(Deployer::Argo, Content::Chart, Layers::Overlays)]
#[case::helm(Deployer::Helm, Content::Chart, Layers::Copies)]
#[case::helm_declared(Deployer::Helm, Content::Chart, Layers::Overlays)]
#[case::helmfile(Deployer::Helmfile, Content::Chart, Layers::Overlays)]
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs kubectl and helm"]
async fn the_printed_steps_work_while_main_moves_on(
    #[case] deployer: Deployer,
    #[case] content: Content,
    #[case] layers: Layers,
) {
    let mut team = Team::start(Scenario::plain(deployer, content, layers)).await;
    let original = cpu(&team.live()).remove(0);
    team.workdir.put("all.yaml", team.scenario.proposals().join("---\n"));
    let is_declared = matches!(deployer, Deployer::Helm | Deployer::Helmfile | Deployer::Kubectl);
    let declaration = if is_declared { team.scenario.declaration() } else { String::new() };

    let proposed = team
        .run(&format!("git switch -qc resize && kubectl kapr commit -n shop -f ../all.yaml --strict {declaration}"));
    let lower = json!(team.scenario.proposed_cpu);
    follow(&mut team, &proposed, &lower).await;

    team.release().await;
    let undo = team.run("git switch -q resize && git fetch -q && kubectl kapr rollback -n shop --from git ");
    follow(&mut team, &undo, &original).await;
}
