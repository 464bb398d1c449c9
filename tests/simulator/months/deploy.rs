//! One deploy by `adopt`, whose checkout also changes a workload that is not selected.
//!
//! The first workload has a validated cut, which is committed. The scenario alone says whether the deploy is harmful. Of
//! kapr's text, the oracle reads only whether it has a workload's name.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kapr::sandbox::SeededRng;
use serde_json::{Value, json};

use super::review::forge::Forge;
use super::steps::{Layout, Months, NAMES};
use super::world::{OTHER_NAMESPACE, World, kind, paused_runtime, reference, set};
use super::{PACE, Ran, Simulation};
use crate::command_line::{recommendation, text};
use crate::environment::NAMESPACE;

const SELECTED: usize = 0;
const OTHER: usize = 2;
/// Indexes of `SLOTS`.
const CPU_REQUEST: usize = 0;
const MEMORY_LIMIT: usize = 1;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Incident {
    Nothing,
    NewImage,
    /// A commit lowers a request without a canary.
    Decrease,
    /// The pods have a limit from a `LimitRange`, and a commit has a new image.
    MutatedPods,
    /// Someone has raised the template's limit with kubectl, and a commit has a new image.
    Hotfix,
    /// The same by `kubectl apply` of an edited copy, which becomes the last applied manifest.
    AppliedHotfix,
    /// A hotfix without a commit, so only the sync shows it.
    UntouchedHotfix,
    /// A run has raised the limit of the pods, and a commit has only a new image.
    Rescue,
    /// A commit has a cut that was rolled back.
    RolledBack,
}

#[derive(Debug)]
struct Scenario {
    seed: u64,
    selection: &'static str,
    incident: Incident,
    /// That of the workload which has the incident.
    namespace: &'static str,
    is_gitops: bool,
    is_in_checkout: bool,
    is_push_rejected: bool,
}

/// The pods of one workload.
#[derive(PartialEq, Debug, Default)]
struct Pods {
    uids: BTreeSet<String>,
    /// The lowest CPU request and memory limit.
    amounts: [u32; 2],
}

impl Scenario {
    fn draw(seed: u64) -> Self {
        use Incident::{
            AppliedHotfix, Decrease, Hotfix, MutatedPods, NewImage, Nothing, Rescue, RolledBack, UntouchedHotfix,
        };
        let mut rng = SeededRng(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x00de_9107);
        // A discarded draw mixes the seed.
        rng.below(2);

        let selection = rng.pick(&["NAME", "-l team=shop", "--all", "--all -A", "-f -", "--from git", "-A --from git"]);
        Self {
            seed,
            selection,
            incident: rng.pick(&[
                Nothing,
                NewImage,
                Decrease,
                MutatedPods,
                Hotfix,
                AppliedHotfix,
                UntouchedHotfix,
                Rescue,
                RolledBack,
            ]),
            namespace: rng.pick(&[NAMESPACE, NAMESPACE, OTHER_NAMESPACE]),
            is_gitops: rng.below(2) == 0,
            is_in_checkout: selection.contains("git") || rng.below(5) > 0,
            is_push_rejected: rng.below(6) == 0,
        }
    }

    fn reads_branch(&self) -> bool {
        self.selection.contains("git")
    }

    const fn is_harmful(&self) -> bool {
        !matches!(self.incident, Incident::Nothing | Incident::NewImage | Incident::Decrease | Incident::MutatedPods)
    }

    /// A branch and a file ask for a canary of every cut.
    fn may_refuse(&self) -> bool {
        self.is_harmful() || (self.incident == Incident::Decrease && (self.reads_branch() || self.selection == "-f -"))
    }

    /// Without a commit or a selection that leads to another namespace, kapr knows nothing of it.
    fn is_in_sight(&self) -> bool {
        let has_commit = self.incident != Incident::UntouchedHotfix;
        self.namespace == NAMESPACE || (has_commit && self.is_in_checkout) || self.selection.contains("-A")
    }
}

fn number(quantity: &Value) -> u32 {
    text(quantity).trim_end_matches(char::is_alphabetic).parse().unwrap()
}

/// By namespace and name.
fn all_pods(world: &World) -> BTreeMap<(&'static str, String), Pods> {
    let view = world.sandbox.view();
    let mut all = BTreeMap::new();
    for namespace in [NAMESPACE, OTHER_NAMESPACE] {
        for pod in view.list("pods", namespace).into_iter().filter(|pod| pod["metadata"]["deletionTimestamp"].is_null())
        {
            let resources = &pod["spec"]["containers"][0]["resources"];
            let amounts = [number(&resources["requests"]["cpu"]), number(&resources["limits"]["memory"])];
            let key = (namespace, text(&pod["metadata"]["labels"]["app"]).to_owned());
            let pods = all.entry(key).or_insert_with(|| Pods { uids: BTreeSet::new(), amounts });
            pods.uids.insert(text(&pod["metadata"]["uid"]).to_owned());
            pods.amounts = [0, 1].map(|index| pods.amounts[index].min(amounts[index]));
        }
    }
    all
}

fn new_image(manifest: &mut Value) {
    manifest["spec"]["template"]["spec"]["containers"][0]["image"] = "app:1".into();
}

fn apply_edited_copy(manifest: &mut Value) {
    set(manifest, MEMORY_LIMIT, "256Mi");
    let applied = manifest.to_string();
    manifest["metadata"]["annotations"]["kubectl.kubernetes.io/last-applied-configuration"] = applied.into();
}

struct Team {
    scenario: Scenario,
    simulation: Simulation,
    forge: Forge,
}

impl Team {
    async fn start(scenario: Scenario) -> Self {
        let layout = Layout { has_twins: true, ..Layout::default() };
        let Scenario { seed, is_gitops, .. } = scenario;
        let months = Months { seed, is_gitops, replicas: vec![2, 1, 1], layout, undone: None, steps: Vec::new() };
        let mut simulation = Simulation::start(&months).await;
        simulation.uses_all_namespaces = false;
        let mut forge = Forge::start(&simulation.world);
        // Otherwise the commits stay unpushed on the deployed branch.
        if scenario.reads_branch() || seed.is_multiple_of(2) {
            forge.create_branch();
        }
        Self { scenario, simulation, forge }
    }

    async fn kapr(&mut self, line: &str) {
        let ran = Box::pin(self.simulation.run(line, None)).await;
        assert_eq!(ran.exit_code, Some(0), "{line}: {:#?}", ran.output);
    }

    async fn resize_other(&mut self, values: &str) {
        let namespace = self.scenario.namespace;
        self.kapr(&format!("rollout {} -n {namespace} --set app={values} {PACE} --yes", reference(OTHER))).await;
    }

    fn commit_other(&self, change: impl FnOnce(&mut Value)) {
        let item = usize::from(self.scenario.namespace == NAMESPACE);
        self.simulation.world.edit_file(&self.forge.clone_path(), OTHER, |file| change(&mut file["items"][item]));
    }

    async fn patch_other(&self, change: impl FnOnce(&mut Value)) {
        let world = &self.simulation.world;
        let mut manifest = world.read(OTHER);
        manifest["metadata"]["namespace"] = self.scenario.namespace.into();
        change(&mut manifest);
        world.sandbox.apply(manifest).await.unwrap();
    }

    async fn prepare(&mut self) {
        self.kapr(&format!("rollout {} --set app=requests.cpu=80m {PACE} --yes", reference(SELECTED))).await;
        self.forge.edit_in_clone(SELECTED, |manifest| set(manifest, CPU_REQUEST, "80m"));

        let Scenario { incident, namespace, .. } = self.scenario;
        match incident {
            Incident::Nothing | Incident::NewImage => {}
            Incident::Decrease => self.commit_other(|manifest| set(manifest, CPU_REQUEST, "60m")),
            Incident::MutatedPods => {
                let spec = json!({"limits": [{"type": "Container", "default": {"cpu": "1"}}]});
                let metadata = json!({"name": "defaults", "namespace": namespace});
                let range = json!({"apiVersion": "v1", "kind": "LimitRange", "metadata": metadata, "spec": spec});
                self.simulation.world.sandbox.apply(range).await.unwrap();
                self.patch_other(|manifest| manifest["spec"]["template"]["metadata"]["labels"]["restart"] = "1".into())
                    .await;
            }
            Incident::Hotfix | Incident::UntouchedHotfix => {
                self.patch_other(|manifest| set(manifest, MEMORY_LIMIT, "256Mi")).await;
            }
            Incident::AppliedHotfix => self.patch_other(apply_edited_copy).await,
            Incident::Rescue => self.resize_other("limits.memory=256Mi").await,
            Incident::RolledBack => {
                self.resize_other("requests.cpu=60m").await;
                self.commit_other(|manifest| set(manifest, CPU_REQUEST, "60m"));
                self.kapr(&format!("rollback {} -n {namespace} --yes", reference(OTHER))).await;
            }
        }
        if matches!(
            incident,
            Incident::NewImage | Incident::MutatedPods | Incident::Hotfix | Incident::AppliedHotfix | Incident::Rescue
        ) {
            self.commit_other(new_image);
        }
        if self.scenario.reads_branch() {
            self.forge.push().unwrap();
        }
        self.simulation.world.settle().await;
    }

    async fn adopt(&mut self) -> Ran {
        let (world, clone) = (self.simulation.world.clone(), self.forge.clone_path());
        self.simulation.working_directory = self.scenario.is_in_checkout.then(|| clone.clone());
        self.simulation.stdin = Some(recommendation(kind(SELECTED), NAMES[SELECTED], &["app=requests.cpu=80m"]));
        let is_rejected = self.scenario.is_push_rejected;
        let deploy = Arc::new(move || -> futures::future::BoxFuture<'static, bool> {
            let (world, clone) = (world.clone(), clone.clone());
            Box::pin(async move {
                if !is_rejected {
                    world.git(&["pull", "--quiet", "--ff-only", &clone.to_string_lossy(), "HEAD"]);
                    world.sync().await;
                }
                !is_rejected
            })
        });

        let selection = self.scenario.selection.replace("NAME", &reference(SELECTED));
        let line = format!("adopt {selection} --yes --hold-timeout 1m -- deploy");
        let ran = Box::pin(self.simulation.run_with(&line, None, deploy)).await;
        self.simulation.world.settle().await;
        ran
    }
}

/// The violations of one scenario.
async fn judge(seed: u64) -> Vec<String> {
    let mut team = Team::start(Scenario::draw(seed)).await;
    team.prepare().await;
    let before = all_pods(&team.simulation.world);
    let ran = team.adopt().await;
    let after = all_pods(&team.simulation.world);

    let scenario = &team.scenario;
    let succeeded = ran.exit_code == Some(0);
    let is_foreseeable = scenario.is_in_checkout && scenario.incident != Incident::UntouchedHotfix;
    let told = if is_foreseeable { &ran.stderr_before_deploy } else { &ran.output.stderr };
    let mut violations = Vec::new();
    for (key @ (_, name), old) in before.iter().filter(|_| scenario.is_in_sight()) {
        let is_lower = (0..2).any(|index| after[key].amounts[index] < old.amounts[index]);
        let is_replaced = after[key].uids != old.uids;
        if succeeded && (is_lower || is_replaced) && !told.contains(name.as_str()) {
            violations.push(format!("{key:?} is lowered or replaced, and was not named"));
        }
        if is_replaced && ran.output.stdout.contains("no pod was restarted") {
            violations.push(format!("{key:?} is replaced, contrary to the result"));
        }
        if is_lower && scenario.is_harmful() && (succeeded || is_foreseeable) {
            violations.push(format!("{key:?} has lost its values"));
        }
        if is_lower && scenario.is_push_rejected {
            violations.push(format!("{key:?} is lowered by a deploy that has failed"));
        }
    }
    if !scenario.may_refuse() && (!ran.has_deployed || (!succeeded && !scenario.is_push_rejected)) {
        violations.push("a harmless deploy does not succeed".to_owned());
    }

    let describe =
        |violation| format!("{scenario:?}: exit code {:?}: {violation}\n{}", ran.exit_code, ran.output.stderr);
    violations.into_iter().take(1).map(describe).collect()
}

#[test]
fn a_deploy_changes_nothing_unannounced() {
    let seeds = crate::effort::seeds(48);
    let violations = seeds.flat_map(|seed| paused_runtime().block_on(Box::pin(judge(seed)))).collect::<Vec<_>>();
    assert!(violations.is_empty(), "{} scenarios:\n{}", violations.len(), violations.join("\n"));
}
