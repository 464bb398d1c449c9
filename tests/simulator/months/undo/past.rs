//! Plays the events before the undo, and notes them in the account. An event that does not apply is skipped.

use serde_json::{Value, json};

use super::Team;
use super::account::{Duty, Origin};
use super::events::{Delivery, Event};
use super::snapshot::{Amounts, Key, write_amounts};
use crate::command_line::items;
use crate::environment::NAMESPACE;
use crate::invariants::Invariant;
use crate::months::review::MERGE;
use crate::months::world::{HOSTNAME, NODE, NODE_CORES, NODE_GIBIBYTES, OTHER_NAMESPACE, reference};
use crate::months::{HOLD, PACE};

/// A cut that can still be repeated or kept.
#[derive(Clone, PartialEq, Eq)]
pub enum OpenCut {
    Direct(Amounts),
    Branch,
}

fn requested(pods: &[&Value], key: Key) -> u32 {
    pods.iter().flat_map(|pod| items(&pod["spec"]["containers"])).map(|container| key.read(container)).sum()
}

fn add_cpu_limit(manifest: &mut Value) {
    manifest["spec"]["template"]["spec"]["containers"][0]["resources"]["limits"]["cpu"] = "2".into();
}

impl Team {
    pub(super) async fn play(&mut self, event: &Event) {
        let before = self.snapshot();
        match event {
            Event::Rollout(cut) => {
                self.account.begin_change(Origin::Direct, cut, &before);
                self.abandon_open_cut();
                self.open = Some(OpenCut::Direct(cut.clone()));
                self.roll_out().await;
            }
            Event::Canary(cut) => {
                self.account.begin_change(Origin::Branch, cut, &before);
                self.abandon_open_cut();
                self.forge.create_branch();
                self.propose(cut).await;
            }
            Event::Amend(cut) if self.open == Some(OpenCut::Branch) => {
                self.account.extend_change(cut, &before);
                self.cover("a branch has two canaries");
                self.propose(cut).await;
            }
            Event::Retry if self.open.is_some() => {
                self.cover("a rollout is repeated");
                self.replace_pod().await;
                self.roll_out().await;
            }
            Event::Amend(_) | Event::Retry => {}
            Event::Keep(delivery) => match self.open.take() {
                Some(OpenCut::Direct(_)) => {
                    self.keep_direct(*delivery).await;
                    self.check_no_branch_cut(&before.git);
                }
                Some(OpenCut::Branch) => self.merge(*delivery).await,
                None => {}
            },
            Event::PlainMerge(cut) => {
                self.account.begin_change(Origin::Release, cut, &before);
                self.release(|manifest| write_amounts(manifest, cut)).await;
            }
            Event::Hotfix { key, amount } => self.hotfix(*key, *amount).await,
            Event::Release => self.release_image().await,
            Event::ReplacePod => self.replace_pod().await,
            Event::RevertedEdit { key, amount } => self.edit_and_revert(*key, *amount).await,
            Event::HelmRollback => self.revert_template().await,
            Event::Raise => {
                self.account.duty = Duty::Lower;
                self.abandon_open_cut();
                self.open = Some(OpenCut::Direct(Amounts::from([(Key::MemoryLimit, 2 * Key::MemoryLimit.initial())])));
                self.roll_out().await;
            }
            Event::AddLimit => {
                self.account.duty = Duty::Refuse;
                self.release(add_cpu_limit).await;
            }
            Event::FillNode => self.fill_node().await,
        }

        self.settle(&format!("{event:?}")).await;
    }

    fn abandon_open_cut(&mut self) {
        if self.open.take() == Some(OpenCut::Branch) {
            self.cover("a branch is abandoned");
        }
    }

    async fn propose(&mut self, cut: &Amounts) {
        self.forge.edit_in_clone(self.workload, |manifest| write_amounts(manifest, cut));
        self.forge.push().unwrap();

        self.open = Some(OpenCut::Branch);
        self.roll_out().await;
    }

    async fn roll_out(&mut self) {
        let source = if let Some(OpenCut::Direct(cut)) = &self.open {
            let assignments = cut.iter().map(|(key, amount)| key.assignment(*amount)).collect::<Vec<_>>();
            format!("{} --set app={}", reference(self.workload), assignments.join(","))
        } else {
            "--from git".to_owned()
        };

        let ran = self.kapr(&format!("rollout {source} {PACE} --deferred-timeout 10s")).await;
        if ran.exit_code != Some(0) {
            self.violate(Invariant::PastPlays, &format!("rollout exits with {:?}", ran.exit_code));
        }
    }

    /// If `adopt` refuses, as for a workload that cannot be held, the team deploys without it.
    async fn keep_direct(&mut self, delivery: Delivery) {
        let name = reference(self.workload);
        let adopts_first = delivery == Delivery::AdoptFirst && !self.is_gitops;
        if adopts_first {
            self.kapr(&format!("adopt {name}")).await;
        }

        self.pull();
        let ran = self.kapr(&format!("commit {name}")).await;
        if ran.exit_code != Some(0) {
            return self.violate(Invariant::PastPlays, &format!("commit exits with {:?}", ran.exit_code));
        }

        let is_held = !adopts_first && delivery != Delivery::WithoutAdopt;
        let has_deployed = is_held && self.kapr(&format!("adopt {name} {HOLD}")).await.has_deployed;
        if !has_deployed {
            self.deploy()().await;
        }
    }

    fn check_no_branch_cut(&mut self, git_before: &Amounts) {
        for (key, amount) in self.snapshot().git {
            if amount != git_before[&key] && self.account.is_from_branch(key, amount) {
                self.violate(Invariant::UnmergedCutStaysOut, &format!("git gets {}", key.assignment(amount)));
            }
        }
    }

    async fn merge(&mut self, delivery: Delivery) {
        let is_held = delivery != Delivery::WithoutAdopt;
        let has_merged = is_held && self.simulation.run_in_clone(&self.forge, "adopt", MERGE).await.has_deployed;
        if !has_merged {
            assert!(self.forge.squash());
            self.simulation.world.sync().await;
        }
    }

    async fn release(&mut self, change: impl FnOnce(&mut Value)) {
        self.abandon_open_cut();
        self.simulation.world.edit(self.workload, change);
        self.forge.push_deployed();
        self.simulation.world.sync().await;
    }

    async fn release_image(&mut self) {
        let image = format!("app:{}", self.simulation.started.elapsed().as_secs() + 1);
        self.release(|manifest| manifest["spec"]["template"]["spec"]["containers"][0]["image"] = image.into()).await;
    }

    async fn hotfix(&mut self, key: Key, amount: Option<u32>) {
        let earlier = self.account.earlier.get(&key).and_then(|amounts| amounts.last().copied());
        let amount = amount.or(earlier).unwrap_or(key.initial());
        if amount <= self.snapshot().git[&key] {
            return;
        }

        self.account.note_hotfix(key);
        if earlier.is_some() && !self.account.earlier.is_empty() {
            self.cover("a hotfix raises a part of a cut");
        }
        self.release(|manifest| write_amounts(manifest, &Amounts::from([(key, amount)]))).await;
    }

    async fn edit_and_revert(&mut self, key: Key, amount: u32) {
        if amount <= self.snapshot().template[&key] {
            return;
        }

        self.cover("an edit is reverted");
        self.abandon_open_cut();
        let edit = Amounts::from([(key, amount)]);
        self.simulation.world.patch(self.workload, |manifest| write_amounts(manifest, &edit)).await;
        self.settle("the edit").await;
        self.simulation.world.sync().await;
    }

    /// kapr knows the earlier amounts of git only from a run.
    async fn revert_template(&mut self) {
        let is_deployed = !self.account.is_restored(&self.snapshot().template);
        if !is_deployed || self.account.origin == Some(Origin::Release) {
            return;
        }

        self.cover("only git has the cut");
        let earlier = self.account.highest_earlier();
        self.simulation.world.patch(self.workload, |manifest| write_amounts(manifest, &earlier)).await;
    }

    async fn replace_pod(&self) {
        let world = &self.simulation.world;
        let view = world.sandbox.view();
        let pod = world.pods(&view, self.workload).next().unwrap();
        world.replace_pod(pod).await;
    }

    async fn fill_node(&self) {
        let sandbox = &self.simulation.world.sandbox;
        let view = sandbox.view();
        let pods = view.list("pods", NAMESPACE);
        let cpu = NODE_CORES * 1000 - requested(&pods, Key::CpuRequest);
        let memory = NODE_GIBIBYTES * 1024 - requested(&pods, Key::MemoryRequest);

        let requests = json!({"cpu": Key::CpuRequest.quantity(cpu), "memory": Key::MemoryRequest.quantity(memory)});
        let container = json!({"name": "app", "image": "app:0", "resources": {"requests": requests}});
        let spec = json!({"containers": [container], "nodeSelector": {HOSTNAME: NODE}});
        let metadata = json!({"name": "neighbor", "namespace": OTHER_NAMESPACE});
        let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": OTHER_NAMESPACE}});

        sandbox.apply(namespace).await.unwrap();
        sandbox.apply(json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})).await.unwrap();
    }
}
