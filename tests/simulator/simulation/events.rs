//! Applies a scenario's events to the cluster and to the running processes.

use std::time::Duration;

use kapr::core::model::workload::WorkloadKind;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{RESUME_DELAY, Simulation};
use crate::command_line::Invocation;
use crate::environment::{CPU_FLOOR, NAMESPACE, STRATEGIC_MERGE, workload_path};
use crate::scenario::{Action, PodSelector, SUPERSEDING_CHANGE, UserCommand};
use crate::world::process::SIGTERM;

impl Simulation {
    pub(super) async fn apply(&mut self, action: Action) {
        self.checker().has_cluster_events |= !action.is_interruption();
        match action {
            Action::DeletePod(selector) => self.send_to_pod(selector, "is deleted", "DELETE", "", Value::Null).await,
            Action::EvictPod(selector) => {
                let name = self.select_pod(selector).unwrap_or_default();
                let body = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}});
                self.send_to_pod(selector, "is evicted externally", "POST", "/eviction", body).await;
            }
            Action::OomKill(selector) => {
                if let Some(name) = self.select_pod(selector) {
                    self.checker().on_oom_kill(&name);
                    self.sandbox.oom_kill(NAMESPACE, &name);
                }
            }
            Action::ResizePod(selector, cpu) => {
                let resources = json!({"requests": {"cpu": cpu}});
                let body = json!({"spec": {"containers": [{"name": "app", "resources": resources}]}});
                self.send_to_pod(selector, &format!("is resized to {cpu} externally"), "PATCH", "/resize", body).await;
            }
            Action::DebugPod(selector) => {
                let body = json!({"spec": {"activeDeadlineSeconds": 86_400}});
                self.send_to_pod(selector, "gets an unrelated spec change", "PATCH", "", body).await;
            }
            Action::Scale(replicas) if self.scenario.kind != WorkloadKind::DaemonSet => {
                self.send_to_workload(&format!("is scaled to {replicas}"), &json!({"spec": {"replicas": replicas}}))
                    .await;
            }
            Action::ChangeTemplate => {
                let metadata = json!({"annotations": {"at": format!("{:?}", self.started.elapsed())}});
                self.send_to_workload("gets a new template", &json!({"spec": {"template": {"metadata": metadata}}}))
                    .await;
            }
            Action::CpuFloor => self.sandbox.behave(NAMESPACE, "", |pod| pod.cpu_floor = Some(CPU_FLOOR)),
            Action::DeliverManifest => self.deliver_manifest().await,
            Action::StopKubelet { node, seconds } if node <= self.scenario.nodes => {
                let node = format!("node-{node}");
                self.checker().log(format!("the kubelet of {node} stops for {seconds} s"));
                self.sandbox.stop_kubelet(&node);
                self.kubelet_restarts.push((Instant::now() + Duration::from_secs(seconds), node));
            }
            Action::ApiFault(api_fault, seconds) => {
                self.checker().log(format!("API fault: {api_fault:?} for {seconds} s"));
                self.checker().cover_phase("API fault");
                self.faults.inject(api_fault, Duration::from_secs(seconds));
            }
            Action::ClockJump(seconds) => {
                self.checker().log(format!("the wall clock jumps by {seconds} s"));
                self.clock.jump(seconds);
            }
            Action::RunCommand(command) => self.start(match command {
                UserCommand::Resume => Invocation::Control("resume"),
                UserCommand::Supersede => Invocation::Rollout(SUPERSEDING_CHANGE),
                UserCommand::RollBack => Invocation::Control("rollback"),
                UserCommand::Abort => Invocation::Control("abort"),
            }),
            action => self.apply_to_process(action),
        }
    }

    /// Changes the template to the adoption's values, as a GitOps sync would, if the workload is still held.
    async fn deliver_manifest(&self) {
        let resources = {
            let mut checker = self.checker();
            let resources = checker.run.as_ref().and_then(|run| run.adopting.clone());
            let Some(resources) = resources.filter(|_| checker.workload.held_since.is_some()) else { return };
            checker.workload.is_delivered = true;
            checker.cover("hold: the manifest is delivered");
            resources
        };
        let spec = json!({"containers": [{"name": "app", "resources": resources}]});
        self.send_to_workload("gets its manifest", &json!({"spec": {"template": {"spec": spec}}})).await;
    }

    /// Applies an event to the newest running process.
    fn apply_to_process(&mut self, action: Action) {
        let Some(process) = self.processes.iter_mut().rfind(|process| process.suspended_until.is_none()) else {
            return;
        };
        let name = process.running.name.clone();
        match action {
            Action::KillAtWrite { write, after } => self.faults.kill_at(&name, write, after),
            Action::Signal => {
                process.running.handle.signal(SIGTERM);
                self.checker().log(format!("{name} gets a signal"));
            }
            Action::Suspend(seconds) => {
                process.suspended_until = Some(Instant::now() + Duration::from_secs(seconds));
                self.resume_at = Instant::now() + RESUME_DELAY;
                self.checker().log(format!("{name} is suspended for {seconds} s"));
            }
            _ => {}
        }
    }

    /// The name of the selected pod. If no pod matches, it selects among all pods.
    fn select_pod(&self, selector: PodSelector) -> Option<String> {
        let checker = self.checker();
        let resized = |uid: &String| checker.run.as_ref().is_some_and(|run| run.resized.contains(uid));
        let owned = checker.owned();
        let chosen = owned.iter().filter(|(uid, _)| !selector.resized || resized(uid)).collect::<Vec<_>>();
        let pool = if chosen.is_empty() { owned.iter().collect() } else { chosen };
        (!pool.is_empty()).then(|| pool[selector.index % pool.len()].1.name.clone())
    }

    async fn send_to_pod(&self, selector: PodSelector, message: &str, method: &str, subresource: &str, body: Value) {
        let Some(name) = self.select_pod(selector) else { return };
        self.checker().log(format!("{name} {message}"));
        // The other requests are deletions and evictions.
        if method != "PATCH" {
            self.checker().workload.expected_terminations.insert(name.clone());
        }
        self.send(method, &format!("/api/v1/namespaces/{NAMESPACE}/pods/{name}{subresource}"), &body).await;
        self.checker().workload.expected_terminations.remove(&name);
    }

    async fn send_to_workload(&self, message: &str, body: &Value) {
        self.checker().log(format!("the workload {message}"));

        self.send("PATCH", &workload_path(&self.scenario), body).await;
    }

    async fn send(&self, method: &str, path: &str, body: &Value) {
        let content_type = if method == "PATCH" { STRATEGIC_MERGE } else { "application/json" };
        let body = if body.is_null() { String::new() } else { body.to_string() };
        if let Err(failure) = self.sandbox.request(method, path, content_type, body.into()).await {
            self.checker().log(format!("refused: {}", failure.message));
        }
    }
}
