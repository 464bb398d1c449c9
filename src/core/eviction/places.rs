//! Whether any node accepts the replacement of a pod.
//!
//! This is no scheduler. It knows cordons, taints, `nodeSelector`, required node affinity, the node affinity of bound
//! volumes, and host ports and anti-affinity among the pods of one namespace. It ignores everything else, such as free
//! capacity, so it can miss an obstacle, but it invents none. The replacement is taken to be like the pod.

use std::collections::BTreeMap;
use std::fmt;

use serde_json::{Value, json};

use super::objects::TargetPod;
use super::surge::pins::tolerates_cordon;
use crate::core::base::json::{items, text};
use crate::core::preflight::capacity::surge::tolerates;
use crate::core::preflight::capacity::trial_room::selects;

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";

/// The parts of a pod's spec that restrict its node.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Constraints {
    pub node_selector: BTreeMap<String, String>,
    pub tolerations: Vec<Value>,
    pub affinity: Value,
    /// As `PORT/PROTOCOL`.
    pub host_ports: Vec<String>,
}

/// The volume that a claim is bound to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct BoundVolume {
    pub claim: String,
    /// `spec.nodeAffinity.required`, or null.
    pub nodes: Value,
}

/// What is known around a pod.
#[derive(Clone, Copy)]
pub(crate) struct Surroundings<'a> {
    pub namespace: &'a str,
    /// With their names, labels and specs.
    pub nodes: &'a [Value],
    /// No node or volume is missing.
    pub is_complete: bool,
    /// The nodes of `--node`, which a dry run may find without a cordon.
    pub emptied: &'a [String],
    pub volumes: &'a [BoundVolume],
    /// The pods of the namespace that still run when the replacement is scheduled.
    pub staying: &'a [&'a TargetPod],
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Place {
    Found,
    /// How many nodes each obstacle rules out.
    Nowhere(BTreeMap<Obstacle, usize>),
    NotChecked,
}

/// The first rule by which a node rejects a pod.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Obstacle {
    NodeSelector,
    NodeAffinity,
    Volume { claim: String, wanted: String },
    Cordon,
    Taint(String),
    HostPort(String),
    AntiAffinity,
}

impl Constraints {
    /// Whether other pods can close a node.
    pub(crate) fn depend_on_pods(&self) -> bool {
        !self.host_ports.is_empty() || self.repelling_terms().next().is_some()
    }

    fn repelling_terms(&self) -> impl Iterator<Item = &Value> {
        items(&self.affinity["podAntiAffinity"][REQUIRED])
    }
}

impl Surroundings<'_> {
    pub(crate) fn place_for(&self, pod: &TargetPod) -> Place {
        let mut obstacles = BTreeMap::new();
        for node in self.nodes {
            match self.obstacle(&pod.constraints, node) {
                Some(obstacle) => *obstacles.entry(obstacle).or_default() += 1,
                None => return Place::Found,
            }
        }
        if self.is_complete && !obstacles.is_empty() { Place::Nowhere(obstacles) } else { Place::NotChecked }
    }

    fn obstacle(&self, constraints: &Constraints, node: &Value) -> Option<Obstacle> {
        let labels = &node["metadata"]["labels"];
        if constraints.node_selector.iter().any(|(key, value)| labels[key] != **value) {
            return Some(Obstacle::NodeSelector);
        }
        if !is_selected(&constraints.affinity["nodeAffinity"][REQUIRED], node) {
            return Some(Obstacle::NodeAffinity);
        }
        if let Some(volume) = self.volumes.iter().find(|volume| !is_selected(&volume.nodes, node)) {
            return Some(Obstacle::Volume { claim: volume.claim.clone(), wanted: describe(&volume.nodes) });
        }

        let is_cordoned =
            node["spec"]["unschedulable"] == true || self.emptied.iter().any(|name| name_of(node) == name);
        if is_cordoned && !constraints.tolerations.iter().any(tolerates_cordon) {
            return Some(Obstacle::Cordon);
        }
        let mut taints = items(&node["spec"]["taints"]);
        if let Some(taint) = taints.find(|taint| !tolerates(constraints.tolerations.iter(), taint)) {
            return Some(Obstacle::Taint(text(&taint["key"]).to_owned()));
        }

        let on_node = self.staying.iter().filter(|other| other.node.as_deref() == Some(name_of(node)));
        let mut taken = on_node.flat_map(|other| &other.constraints.host_ports);
        if let Some(port) = taken.find(|port| constraints.host_ports.contains(port)) {
            return Some(Obstacle::HostPort(port.clone()));
        }
        constraints.repelling_terms().any(|term| self.repels(term, node)).then_some(Obstacle::AntiAffinity)
    }

    fn repels(&self, term: &Value, node: &Value) -> bool {
        let key = text(&term["topologyKey"]);
        let Some(domain) = node["metadata"]["labels"][key].as_str() else { return false };

        let in_domain = self.nodes.iter().filter(|other| other["metadata"]["labels"][key] == domain);
        let names = in_domain.map(name_of).collect::<Vec<_>>();
        let mut near =
            self.staying.iter().filter(|other| other.node.as_deref().is_some_and(|name| names.contains(&name)));
        near.any(|other| selects(term, &json!({"namespace": self.namespace, "labels": other.labels})))
    }
}

fn name_of(node: &Value) -> &str {
    text(&node["metadata"]["name"])
}

/// Whether a `NodeSelector` matches. Null matches every node.
fn is_selected(selector: &Value, node: &Value) -> bool {
    selector.is_null() || items(&selector["nodeSelectorTerms"]).any(|term| is_matched(term, node))
}

fn is_matched(term: &Value, node: &Value) -> bool {
    let labels = &node["metadata"]["labels"];
    let has_labels = items(&term["matchExpressions"]).all(|one| holds(one, labels[text(&one["key"])].as_str()));
    has_labels && items(&term["matchFields"]).all(|one| holds(one, Some(name_of(node))))
}

fn holds(requirement: &Value, value: Option<&str>) -> bool {
    let is_listed = items(&requirement["values"]).any(|listed| value.is_some() && listed.as_str() == value);
    let numbers = [value, requirement["values"][0].as_str()].map(|text| text?.parse::<i64>().ok());
    let ordering = numbers[0].zip(numbers[1]).map(|(number, bound)| number.cmp(&bound));

    match text(&requirement["operator"]) {
        "In" => is_listed,
        "NotIn" => !is_listed,
        "Exists" => value.is_some(),
        "DoesNotExist" => value.is_none(),
        "Gt" => ordering.is_some_and(std::cmp::Ordering::is_gt),
        "Lt" => ordering.is_some_and(std::cmp::Ordering::is_lt),
        _ => true,
    }
}

/// The labels that a volume asks for, such as `topology.kubernetes.io/zone=a`.
fn describe(selector: &Value) -> String {
    let requirements = items(&selector["nodeSelectorTerms"]).flat_map(|term| items(&term["matchExpressions"]));
    let listed = requirements.filter(|one| one["operator"] == "In").map(|one| {
        let values = items(&one["values"]).map(text).collect::<Vec<_>>();
        format!("{}={}", text(&one["key"]), values.join("|"))
    });
    listed.collect::<Vec<_>>().join(", ")
}

/// Follows a number of nodes.
impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NodeSelector => f.write_str("outside its nodeSelector"),
            Self::NodeAffinity => f.write_str("outside its node affinity"),
            Self::Volume { claim, wanted } if wanted.is_empty() => write!(f, "out of reach of its claim {claim}"),
            Self::Volume { claim, wanted } => write!(f, "without {wanted}, which its claim {claim} needs"),
            Self::Cordon => f.write_str("cordoned"),
            Self::Taint(key) => write!(f, "with the taint {key}"),
            Self::HostPort(port) => write!(f, "with host port {port} in use"),
            Self::AntiAffinity => f.write_str("closed by its anti-affinity"),
        }
    }
}
