//! Each kind of owner against each obstacle, with and without `--surge`, and with and without the user's consent.

use rstest::rstest;
use serde_json::{Value, json};

use super::*;
use crate::core::eviction::danger::Protection;
use crate::core::eviction::places::{BoundVolume, HostPort, Obstacle};
use crate::core::eviction::surge::detachment::DeploymentId;
use crate::core::eviction::surge::route::{SurgeFacts, SurgePolicy};
use crate::core::eviction::tests::harness;
use crate::core::model::workload::{WorkloadKind, WorkloadRef};

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Owner {
    Deployment,
    StatefulSet,
    DaemonSet,
    Job,
    Operator,
    Nobody,
}

/// The pod runs on `node-1` in zone a. `node-2` is in zone b.
struct Scene {
    pod: TargetPod,
    nodes: Vec<Value>,
    emptied: Vec<String>,
    volumes: Vec<BoundVolume>,
    others: Vec<TargetPod>,
    budgets: Vec<BudgetView>,
    is_complete: bool,
    is_autoscaled: bool,
    job: JobView,
    accepts_danger: bool,
}

fn node(name: &str, zone: &str) -> Value {
    json!({"metadata": {"name": name, "labels": {"host": name, "zone": zone, "cores": "8"}}, "spec": {}})
}

fn selector(key: &str, operator: &str, value: &str) -> Value {
    json!({"nodeSelectorTerms": [{"matchExpressions": [{"key": key, "operator": operator, "values": [value]}]}]})
}

impl Scene {
    fn of(owner: Owner) -> Self {
        let workload =
            |kind| ControllerRef::Workload(WorkloadRef { kind, namespace: "shop".into(), name: "web".into() });
        let controller = match owner {
            Owner::Deployment => Some(workload(WorkloadKind::Deployment)),
            Owner::StatefulSet => Some(workload(WorkloadKind::StatefulSet)),
            Owner::DaemonSet => Some(workload(WorkloadKind::DaemonSet)),
            Owner::Operator => Some(ControllerRef::Other("uid".into())),
            Owner::Job | Owner::Nobody => None,
        };
        let job = (owner == Owner::Job).then(|| "backup".into());
        let labels = [("app".to_owned(), "web".to_owned())].into();
        let direct_controller_uid = (owner != Owner::Nobody).then(|| "uid".into());
        Self {
            pod: TargetPod { direct_controller_uid, controller, job, labels, ..harness::pod(&[]) },
            nodes: vec![node("node-1", "a"), node("node-2", "b")],
            emptied: vec!["node-1".to_owned()],
            volumes: Vec::new(),
            others: Vec::new(),
            budgets: Vec::new(),
            is_complete: true,
            is_autoscaled: false,
            job: JobView { backoff_limit: 6, ..JobView::default() },
            accepts_danger: true,
        }
    }

    fn verdict(&self, policy: Option<SurgePolicy>) -> Verdict {
        let surge = SurgeFacts { budgets: self.budgets.clone(), ..SurgeFacts::default() };
        let deployment = DeploymentId { name: "web".into(), uid: "uid".into() };
        let policy = policy.filter(|_| self.pod.deployment().is_some());
        let route = policy.map(|policy| surge.route(&self.pod, deployment, policy));

        let surroundings = Surroundings {
            namespace: "shop",
            nodes: &self.nodes,
            is_complete: self.is_complete,
            emptied: &self.emptied,
            volumes: &self.volumes,
            staying: &self.others.iter().collect::<Vec<_>>(),
            is_autoscaled: self.is_autoscaled,
        };
        let facts = PodFacts {
            route: route.as_ref(),
            budgets: &self.budgets,
            surroundings,
            job: Some(self.job),
            evicted_of_job: 0,
            accepts_danger: self.accepts_danger,
            now: Timestamp::UNIX_EPOCH,
        };
        Verdict::of(&self.pod, &facts)
    }

    fn select_zone(&mut self, zone: &str) {
        self.pod.constraints.node_selector = [("zone".to_owned(), zone.to_owned())].into();
    }

    fn require(&mut self, key: &str, operator: &str, value: &str) {
        self.pod.constraints.affinity = json!({"nodeAffinity": {REQUIRED: selector(key, operator, value)}});
    }

    fn mount(&mut self, operator: &str, zone: &str) {
        self.volumes.push(BoundVolume { claim: "data".into(), nodes: selector("zone", operator, zone) });
    }

    fn taint(&mut self, effect: &str, tolerated: &str) {
        self.nodes[1]["spec"]["taints"] = json!([{"key": "gpu", "effect": effect}]);
        self.pod.constraints.tolerations = vec![json!({"key": tolerated, "operator": "Exists"})];
    }

    fn add_sibling(&mut self) {
        self.others.push(TargetPod { node: Some("node-2".into()), ..self.pod.clone() });
    }

    fn avoid(&mut self, app: &str) {
        let term = json!({"labelSelector": {"matchLabels": {"app": app}}, "topologyKey": "host"});
        self.pod.constraints.affinity = json!({"podAntiAffinity": {REQUIRED: [term]}});
        self.add_sibling();
    }

    fn be_avoided(&mut self, app: &str) {
        self.avoid(app);
        self.pod.constraints.affinity = Value::Null;
    }

    /// Each as `PORT/PROTOCOL`, or `PORT/PROTOCOL@ADDRESS`.
    fn listen(&mut self, own: &str, of_sibling: &str) {
        let parse = |text: &str| {
            let (port, address) = text.split_once('@').map_or((text, None), |(port, address)| (port, Some(address)));
            vec![HostPort { port: port.to_owned(), address: address.map(Into::into) }]
        };
        self.pod.constraints.host_ports = parse(of_sibling);
        self.add_sibling();
        self.pod.constraints.host_ports = parse(own);
    }

    fn protect(&mut self, until_second: Option<i64>) {
        let until = until_second.map(|second| Timestamp::from_second(second).unwrap());
        self.pod.protections.push(Protection { annotation: "karpenter.sh/do-not-disrupt=true".into(), until });
    }

    fn autoscaled(&mut self) -> &mut Self {
        self.is_autoscaled = true;
        self
    }
}

const POLICIES: [Option<SurgePolicy>; 4] =
    [None, Some(SurgePolicy::WhereNeeded), Some(SurgePolicy::Required), Some(SurgePolicy::Preferred)];

/// Each obstacle closes `node-2`, and stands beside its nearest harmless case.
#[rstest]
#[case::nothing(|_: &mut Scene| (), None)]
#[case::cordon(|scene: &mut Scene| scene.nodes[1]["spec"]["unschedulable"] = json!(true), Some(Obstacle::Cordon))]
#[case::selector(|scene: &mut Scene| scene.select_zone("a"), Some(Obstacle::NodeSelector))]
#[case::matching_selector(|scene: &mut Scene| scene.select_zone("b"), None)]
#[case::affinity(|scene: &mut Scene| scene.require("zone", "NotIn", "b"), Some(Obstacle::NodeAffinity))]
#[case::matching_affinity(|scene: &mut Scene| scene.require("cores", "Gt", "4"), None)]
#[case::volume(
    |scene: &mut Scene| scene.mount("In", "a"),
    Some(Obstacle::Volume { claim: "data".into(), wanted: "zone=a".into() })
)]
#[case::regional_volume(|scene: &mut Scene| scene.mount("NotIn", "c"), None)]
#[case::taint(|scene: &mut Scene| scene.taint("NoSchedule", "spot"), Some(Obstacle::Taint("gpu".into())))]
#[case::tolerated_taint(|scene: &mut Scene| scene.taint("NoSchedule", "gpu"), None)]
#[case::soft_taint(|scene: &mut Scene| scene.taint("PreferNoSchedule", "spot"), None)]
#[case::anti_affinity(|scene: &mut Scene| scene.avoid("web"), Some(Obstacle::AntiAffinity))]
#[case::anti_affinity_to_others(|scene: &mut Scene| scene.avoid("db"), None)]
#[case::host_port(|scene: &mut Scene| scene.listen("53/TCP", "53/TCP"), Some(Obstacle::HostPort("53/TCP".into())))]
#[case::avoided_by_another_pod(|scene: &mut Scene| scene.be_avoided("web"), Some(Obstacle::AntiAffinity))]
#[case::another_pod_avoids_others(|scene: &mut Scene| scene.be_avoided("db"), None)]
#[case::every_address(|scene: &mut Scene| scene.listen("53/TCP@a", "53/TCP"), Some(Obstacle::HostPort("53/TCP".into())))]
#[case::another_address(|scene: &mut Scene| scene.listen("53/TCP@a", "53/TCP@b"), None)]
#[case::another_protocol(|scene: &mut Scene| scene.listen("53/TCP", "53/UDP"), None)]
fn every_replaced_pod_needs_a_node(#[case] arrange: fn(&mut Scene), #[case] want: Option<Obstacle>) {
    use Owner::{DaemonSet, Deployment, Job, Nobody, Operator, StatefulSet};
    for owner in [Deployment, StatefulSet, DaemonSet, Job, Operator, Nobody] {
        for policy in POLICIES {
            let mut scene = Scene::of(owner);
            arrange(&mut scene);

            match (scene.verdict(policy).place, &want) {
                (None, _) if [DaemonSet, Nobody].contains(&owner) => {}
                (Some(Place::Nowhere(obstacles)), Some(want)) if obstacles.0.contains_key(want) => {}
                (Some(Place::Found), None) => {}
                (place, _) => panic!("{owner:?} with {policy:?}: {place:?}"),
            }

            scene.accepts_danger = false;
            let is_endangered = owner == Nobody || (want.is_some() && owner != DaemonSet);
            assert_eq!(scene.verdict(policy).is_kept, is_endangered, "{owner:?} with {policy:?}");
        }
    }
}

/// Each danger stands beside its nearest harmless case. Naming the pod and `--force` are the same consent.
#[rstest]
#[case::protected(Owner::Deployment, |scene: &mut Scene| scene.protect(None), true)]
#[case::protected_for_now(Owner::DaemonSet, |scene: &mut Scene| scene.protect(Some(1)), true)]
#[case::no_longer_protected(Owner::Deployment, |scene: &mut Scene| scene.protect(Some(0)), false)]
#[case::no_controller(Owner::Nobody, |_: &mut Scene| (), true)]
#[case::trial_pod(Owner::Nobody, |scene: &mut Scene| scene.pod.labels = [(TRIAL.into(), "uid".into())].into(), false)]
#[case::never_scheduled(Owner::Nobody, |scene: &mut Scene| scene.pod.node = None, false)]
#[case::terminating(Owner::Nobody, |scene: &mut Scene| scene.pod.deleting_at = Some(Timestamp::UNIX_EPOCH), false)]
#[case::last_try_of_a_job(Owner::Job, |scene: &mut Scene| scene.job.failed = 6, true)]
#[case::job_with_a_retry(Owner::Job, |scene: &mut Scene| scene.job.failed = 5, false)]
#[case::zone_without_a_node(Owner::StatefulSet, |scene: &mut Scene| scene.mount("In", "a"), true)]
#[case::autoscaled_zone(Owner::StatefulSet, |scene: &mut Scene| scene.autoscaled().mount("In", "a"), false)]
#[case::autoscaled_pool(Owner::Deployment, |scene: &mut Scene| scene.autoscaled().select_zone("a"), false)]
#[case::affinity_to_the_node(Owner::Operator, |scene: &mut Scene| scene.autoscaled().require("host", "In", "node-1"), true)]
#[case::selector_of_the_node(
    Owner::Deployment,
    |scene: &mut Scene| scene.autoscaled().pod.constraints.node_selector = [("host".into(), "node-1".into())].into(),
    true
)]
#[case::local_volume(
    Owner::StatefulSet,
    |scene: &mut Scene| scene.autoscaled().volumes.push(BoundVolume { claim: "data".into(), nodes: selector("host", "In", "node-1") }),
    true
)]
fn an_endangered_pod_goes_only_by_consent(#[case] owner: Owner, #[case] arrange: fn(&mut Scene), #[case] stays: bool) {
    for policy in POLICIES {
        for accepts_danger in [false, true] {
            let mut scene = Scene { accepts_danger, ..Scene::of(owner) };
            arrange(&mut scene);

            let verdict = scene.verdict(policy);
            assert_eq!(!verdict.dangers.is_empty(), stays);
            assert_eq!(matches!(verdict.movement, Movement::Stays(_)), stays && !accepts_danger, "{policy:?}");
        }
    }
}

#[rstest]
#[case::evicted(None, true)]
#[case::surging(Some(SurgePolicy::Required), false)]
fn only_an_evicted_pod_frees_its_own_place(#[case] policy: Option<SurgePolicy>, #[case] has_place: bool) {
    let mut scene = Scene { emptied: Vec::new(), ..Scene::of(Owner::Deployment) };
    scene.avoid("web");
    assert_eq!(scene.verdict(policy).place == Some(Place::Found), has_place);
}

#[test]
fn a_pod_that_tolerates_a_cordon_returns_to_its_node() {
    let mut scene = Scene::of(Owner::StatefulSet);
    scene.select_zone("a");
    scene.pod.constraints.tolerations = vec![json!({"operator": "Exists"})];
    assert_eq!(scene.verdict(None).place, Some(Place::Found));
}

#[test]
fn a_node_that_was_not_read_may_accept_the_pod() {
    let mut scene = Scene { is_complete: false, ..Scene::of(Owner::StatefulSet) };
    scene.select_zone("a");
    assert_eq!(scene.verdict(None).place, Some(Place::NotChecked));
}

#[rstest]
fn a_budget_that_cannot_be_computed_is_named_on_every_path(
    #[values(Owner::Deployment, Owner::StatefulSet, Owner::DaemonSet, Owner::Job, Owner::Operator, Owner::Nobody)]
    owner: Owner,
    #[values(None, Some(SurgePolicy::Required), Some(SurgePolicy::Preferred))] policy: Option<SurgePolicy>,
) {
    let sync_error = "jobs.batch does not implement the scale subresource".to_owned();
    let budget = BudgetView { name: "web".into(), sync_error, ..BudgetView::default() };
    let verdict = Scene { budgets: vec![budget.clone()], ..Scene::of(owner) }.verdict(policy);

    assert_eq!(verdict.block, Some(BudgetBlock::SyncFailed(budget)));
    assert_eq!(verdict.movement == Movement::ReplacedFirst, owner == Owner::Deployment && policy.is_some());
}
