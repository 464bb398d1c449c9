//! Whether any node accepts the replacement of a pod.
//!
//! This is no scheduler. It knows cordons, taints, `nodeSelector`, required node affinity, the node affinity of bound
//! volumes, and host ports and anti-affinity among the pods of one namespace. It ignores everything else, such as free
//! capacity, so it can miss an obstacle, but it invents none. The replacement is taken to be like the pod.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde_json::{Value, json};

use super::objects::TargetPod;
use super::surge::pins::tolerates_cordon;
use super::surge::route::HOSTNAME;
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
    pub host_ports: Vec<HostPort>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HostPort {
    /// As `PORT/PROTOCOL`.
    pub port: String,
    /// `None` for all addresses of the node.
    pub address: Option<Box<str>>,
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
    /// With their names, labels and specs, and sorted by name.
    pub nodes: &'a [Value],
    /// No node or volume is missing.
    pub is_complete: bool,
    /// The nodes of `--node`, which a dry run may find without a cordon.
    pub emptied: &'a [String],
    pub volumes: &'a [BoundVolume],
    /// The pods of the namespace that still run when the replacement is scheduled.
    pub staying: &'a [&'a TargetPod],
    /// A node autoscaler adds nodes for pods like those of this pod's node.
    pub is_autoscaled: bool,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Place {
    Found,
    Nowhere(Obstacles),
    NotChecked,
}

/// How many nodes each obstacle rules out.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Obstacles(pub BTreeMap<Obstacle, usize>);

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

/// A label of nodes, and its value.
type Domain<'a> = (&'a str, &'a str);

impl HostPort {
    fn conflicts_with(&self, other: &Self) -> bool {
        self.port == other.port && (self.address == other.address || self.address.is_none() || other.address.is_none())
    }
}

impl Constraints {
    /// Whether other pods can close a node.
    pub(crate) fn depend_on_pods(&self) -> bool {
        !self.host_ports.is_empty() || self.has_anti_affinity()
    }

    pub(crate) fn has_anti_affinity(&self) -> bool {
        self.repelling_terms().next().is_some()
    }

    fn repelling_terms(&self) -> impl Iterator<Item = &Value> {
        items(&self.affinity["podAntiAffinity"][REQUIRED])
    }
}

impl<'a> Surroundings<'a> {
    pub(crate) fn place_for(&self, pod: &'a TargetPod) -> Place {
        let closed = self.closed_domains(pod);
        let mut obstacles = BTreeMap::new();
        for node in self.nodes {
            match self.obstacle(&pod.constraints, node, &closed) {
                Some(obstacle) => *obstacles.entry(obstacle).or_default() += 1,
                None => return Place::Found,
            }
        }
        if self.is_complete && !obstacles.is_empty() { Place::Nowhere(Obstacles(obstacles)) } else { Place::NotChecked }
    }

    /// The nodes that accept the replacement. Empty if the pod's own node is one, where the pod frees its own room.
    pub(crate) fn destinations(&self, pod: &'a TargetPod) -> BTreeSet<String> {
        let closed = self.closed_domains(pod);
        let accepts = |node: &&Value| self.obstacle(&pod.constraints, node, &closed).is_none();
        if self.node_of(pod).is_none_or(|own| accepts(&own)) {
            return BTreeSet::new();
        }
        self.nodes.iter().filter(accepts).map(|node| name_of(node).to_owned()).collect()
    }

    /// No new node helps a pod whose volume, selector or affinity names its own.
    pub(crate) fn may_add_node_for(&self, pod: &TargetPod) -> bool {
        let Some(node) = self.node_of(pod) else { return self.is_autoscaled };
        let is_name = |value: &str| value == name_of(node) || node["metadata"]["labels"][HOSTNAME] == value;
        let has_name = |requirement: &Value| {
            requirement["operator"] == "In" && items(&requirement["values"]).map(text).any(is_name)
        };
        let names_node = |selector: &Value| {
            let mut terms = items(&selector["nodeSelectorTerms"]);
            selector.is_object()
                && terms.all(|term| items(&term["matchExpressions"]).chain(items(&term["matchFields"])).any(has_name))
        };

        let is_pinned = pod.constraints.node_selector.values().any(|value| is_name(value))
            || names_node(&pod.constraints.affinity["nodeAffinity"][REQUIRED])
            || self.volumes.iter().any(|volume| names_node(&volume.nodes));
        self.is_autoscaled && !is_pinned
    }

    fn node_of(&self, pod: &TargetPod) -> Option<&'a Value> {
        find_node(self.nodes, pod.node.as_deref()?)
    }

    fn obstacle(&self, constraints: &Constraints, node: &Value, closed: &BTreeSet<Domain<'_>>) -> Option<Obstacle> {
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
        if let Some(taken) = taken.find(|taken| constraints.host_ports.iter().any(|own| own.conflicts_with(taken))) {
            return Some(Obstacle::HostPort(taken.port.clone()));
        }
        closed.iter().any(|(key, value)| labels[key] == *value).then_some(Obstacle::AntiAffinity)
    }

    /// Where the pod's anti-affinity selects another pod, or another pod's selects it.
    fn closed_domains(&self, pod: &'a TargetPod) -> BTreeSet<Domain<'a>> {
        let metadata = |pod: &TargetPod| json!({"namespace": self.namespace, "labels": pod.labels});
        let own = metadata(pod);

        let mut closed = BTreeSet::new();
        for other in self.staying {
            let avoided = pod.constraints.repelling_terms().filter(|term| selects(term, &metadata(other)));
            let avoiding = other.constraints.repelling_terms().filter(|term| selects(term, &own));
            for key in avoided.chain(avoiding).map(|term| text(&term["topologyKey"])) {
                let value = self.node_of(other).and_then(|node| node["metadata"]["labels"][key].as_str());
                closed.extend(value.map(|value| (key, value)));
            }
        }
        closed
    }
}

/// `nodes` are sorted by name.
pub(crate) fn find_node<'a>(nodes: &'a [Value], name: &str) -> Option<&'a Value> {
    nodes.binary_search_by_key(&name, name_of).ok().map(|index| &nodes[index])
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

impl fmt::Display for Obstacles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = self.0.iter().map(|(obstacle, nodes)| match nodes {
            1 => format!("1 node {obstacle}"),
            _ => format!("{nodes} nodes {obstacle}"),
        });
        f.write_str(&parts.collect::<Vec<_>>().join("; "))
    }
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
            Self::AntiAffinity => f.write_str("closed by an anti-affinity"),
        }
    }
}
