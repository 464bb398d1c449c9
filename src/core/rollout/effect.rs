//! What the machine wants done, as data. The engine performs effects in order; `Record` always comes first, and nothing
//! after it is done before it was written.

use crate::core::adopt;
use crate::core::analysis::evaluator::Question;
use crate::core::eviction::objects::Target;
use crate::core::journal::Entry;
use crate::core::own;
use crate::core::persist::Order;
use crate::core::pod::{ContainerRole, ContainerView, PodUid, PodView};
use crate::core::resources::{ContainerResources, Resources};
use crate::core::startup::trial;

#[derive(Clone, PartialEq, Debug)]
pub enum Effect {
    /// Append these entries to the record, in one write.
    Record(Vec<Entry>),
    /// Patch the pod's `resize` subresource with these keys and its UID.
    Resize(Resize),
    /// See what the `PodDisruptionBudget`s allow at this moment.
    ReadBudgets,
    /// Make the pod leave, through its responders and within its budgets. That it happened is seen in the pods.
    Evict(Target),
    /// Ask the metrics server all of these; the answers come back together.
    Ask(Vec<Question>),
    /// Put the admission policies into the cluster that keep the values, and see them act.
    Keep(Box<Order>),
    /// Read or change the template of the workload without a pod being replaced.
    Adopt(Box<adopt::Order>),
    /// No manifest of somebody else is waited for any more.
    LetGo,
    /// Create, read or delete a pod of the startup check.
    Startup(Box<trial::Request>),
}

#[derive(Clone, PartialEq, Debug)]
pub struct Resize {
    pub uid: PodUid,
    pub name: Box<str>,
    /// Only the keys that differ from what the pod asks for now.
    pub changes: ContainerResources,
    /// The pod's own values that go with them, see [`own`].
    pub own: Resources,
    /// The changed containers under `containers`, in the pod's order: the API server takes the order of a strategic merge
    /// patch for the pod's own and answers 422 `containers may not be renamed or reordered on resize`.
    pub regular: Vec<String>,
    /// Those under `initContainers`, likewise.
    pub sidecars: Vec<String>,
    /// What every container will ask for then, if nobody else changes it.
    pub expected: ContainerResources,
    /// `metadata.generation` of the pod that this was made for.
    pub generation: i64,
    /// A container restarts because of it: what budgets allow has to be looked at again.
    pub restarts: bool,
}

impl Resize {
    /// `template`: what the template names of the pod's own values.
    pub fn new(view: &PodView, changes: ContainerResources, template: &Resources) -> Self {
        let mut places = changes
            .keys()
            .filter_map(|name| {
                let container = view.containers.get(name.as_str())?;
                Some((container.position, container.role == ContainerRole::Regular, name.clone()))
            })
            .collect::<Vec<_>>();
        places.sort();
        let pick = |regular: bool| {
            places.iter().filter(|(_, is, _)| *is == regular).map(|(_, _, name)| name.clone()).collect()
        };
        let (regular, sidecars) = (pick(true), pick(false));
        let after = |name: &str, container: &ContainerView| {
            let changes = changes.get(name).copied().unwrap_or_default();
            container.desired.overlaid(&changes).with_implied_requests()
        };
        let expected = view.containers.iter().map(|(name, container)| (name.to_string(), after(name, container)));
        let (expected, own) = (expected.collect(), own::after(view, template, after).changes_from(&view.own));
        let (uid, name, generation) = (view.uid.clone(), view.name.clone(), view.generation);
        Self { uid, name, changes, own, regular, sidecars, expected, generation, restarts: false }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::testing::{containers, pod};

    #[test]
    fn containers_are_named_in_the_order_of_the_pod() {
        let mut view = pod(&[("app", "requests.cpu=1"), ("zoo", "requests.cpu=1"), ("side", "requests.cpu=1")]);
        for (name, position) in [("zoo", 0), ("app", 1), ("side", 0)] {
            view.containers.get_mut(name).unwrap().position = position;
        }
        view.containers.get_mut("side").unwrap().role = ContainerRole::Sidecar;
        let changes = containers(&[("app", "requests.cpu=2"), ("side", "requests.cpu=2"), ("zoo", "requests.cpu=2")]);
        let resize = Resize::new(&view, changes, &Resources::default());
        assert_eq!((resize.regular, resize.sidecars), (vec!["zoo".into(), "app".into()], vec!["side".into()]));
    }
}
