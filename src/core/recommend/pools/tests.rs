//! The bound by example, and its properties.

use proptest::prelude::*;
use rstest::rstest;

use super::*;
use crate::core::testing::parse_resources;

const GIB: u64 = 1 << 30;
const NODE: Load = Load { millicores: 4000, bytes: 16 * GIB, pods: 10 };

/// Four nodes of the pool `general`. Each has a DaemonSet's pod of 1 CPU, and this many pods of `shop/web`.
fn general(pods_per_node: usize, requests: &str) -> Placements {
    let mut placements = Placements::default();
    for node in ["a", "b", "c", "d"] {
        placements.nodes.push(PoolNode {
            name: node.into(),
            pool: "general".into(),
            allocatable: NODE,
            ..PoolNode::default()
        });
        placements.pods.push(PlacedPod { goes_with_node: true, ..pod("agent", node, 0, "requests.cpu=1") });
        placements.pods.extend((0..pods_per_node).map(|index| pod("web", node, index, requests)));
    }
    placements
}

fn pod(workload: &str, node: &str, index: usize, requests: &str) -> PlacedPod {
    PlacedPod {
        uid: PodUid::new(&format!("{workload}-{node}-{index}")),
        node: node.into(),
        workload: format!("shop/{workload}").into(),
        requests: parse_resources(requests).requests,
        goes_with_node: false,
    }
}

fn changing(placements: &Placements, workload: &str, millicores: i64) -> PodChanges {
    let pods = placements.pods.iter().filter(|pod| pod.workload.ends_with(workload));
    PodChanges(pods.map(|pod| (pod.uid.clone(), RequestsDelta { millicores, bytes: 0 })).collect())
}

/// `want` has the nodes that could go, those that could go today, and those that are lacking.
#[rstest]
#[case::cpu(general(3, "requests.cpu=1"), "web", -500, Dimension::Cpu, [2, 0, 0])]
#[case::memory_keeps_them(general(3, "requests.cpu=1,requests.memory=5Gi"), "web", -500, Dimension::Memory, [0, 0, 0])]
#[case::the_pod_count_keeps_them(general(9, "requests.cpu=300m"), "web", -200, Dimension::Pods, [0, 0, 0])]
#[case::some_could_go_today(general(2, "requests.cpu=1"), "web", -700, Dimension::Pods, [3, 1, 0])]
#[case::a_smaller_daemon_set(general(2, "requests.cpu=1"), "agent", -1000, Dimension::Cpu, [2, 1, 0])]
#[case::an_increase_takes_the_spare_node(general(2, "requests.cpu=1"), "web", 500, Dimension::Cpu, [0, 0, 0])]
#[case::an_increase_lacks_nodes(general(3, "requests.cpu=1"), "web", 500, Dimension::Cpu, [0, 0, 2])]
#[case::only_a_daemon_set(general(0, ""), "agent", 0, Dimension::Cpu, [3, 3, 0])]
fn the_scarcest_resource_decides(
    #[case] placements: Placements,
    #[case] workload: &str,
    #[case] millicores: i64,
    #[case] limited_by: Dimension,
    #[case] want: [u64; 3],
) {
    let bound = placements.pools(&changing(&placements, workload, millicores)).remove(0).bound.unwrap();
    assert_eq!((bound.limited_by, [bound.could_go, bound.could_go_today, bound.lacking]), (limited_by, want));
}

/// Each pool as `NAME: NODES`, with a question mark if it has no bound.
#[rstest]
#[case::nearly_equal(|node: &mut PoolNode| node.allocatable.bytes -= 50 << 20, "general: 4")]
#[case::another_zone(|node: &mut PoolNode| node.pool = "general-b".into(), "general, general-b: 4")]
#[case::without_a_label(|node: &mut PoolNode| node.pool.clear(), "general, <none>: 4")]
#[case::larger(|node: &mut PoolNode| node.allocatable.bytes *= 2, "general (4 CPU, 16Gi): 3; general (4 CPU, 32Gi): 1")]
#[case::tainted(
    |node: &mut PoolNode| node.taints = ["gpu=true".into()].into(),
    "general (4 CPU, 16Gi): 3; general (4 CPU, 16Gi, gpu=true): 1"
)]
#[case::control_plane_with_a_selected_pod(|node: &mut PoolNode| node.is_control_plane = true, "general: 4")]
#[case::sized_on_demand(
    |node: &mut PoolNode| (node.pool, node.is_sized_on_demand) = ("spot".into(), true),
    "general: 3; spot: 1?"
)]
fn size_and_taints_make_a_pool(#[case] change_one_node: fn(&mut PoolNode), #[case] want: &str) {
    let mut placements = general(1, "requests.cpu=1");
    change_one_node(&mut placements.nodes[0]);

    let pools = placements.pools(&changing(&placements, "web", -500));
    let rows = pools
        .iter()
        .map(|pool| format!("{}: {}{}", pool.name, pool.nodes, if pool.bound.is_some() { "" } else { "?" }));
    assert_eq!(rows.collect::<Vec<_>>().join("; "), want);
}

#[test]
fn an_idle_control_plane_is_no_room() {
    let mut placements = general(3, "requests.cpu=1");
    let control_plane = PoolNode { name: "e".into(), is_control_plane: true, ..placements.nodes[0].clone() };
    placements.nodes.push(control_plane);

    let pool = placements.pools(&changing(&placements, "web", 0)).remove(0);
    assert_eq!((pool.nodes, pool.bound.unwrap().could_go), (4, 0));
}

#[test]
fn a_pool_without_a_selected_pod_is_left_out() {
    let mut placements = general(1, "requests.cpu=1");
    let allocatable = Load { pods: 110, ..NODE };
    placements.nodes.push(PoolNode { name: "e".into(), pool: "runners".into(), allocatable, ..PoolNode::default() });
    placements.pods.push(pod("runner", "e", 0, "requests.cpu=1"));

    let pools = placements.pools(&changing(&placements, "runner", 0));
    assert_eq!(pools.iter().map(|pool| pool.name.as_str()).collect::<Vec<_>>(), ["runners"]);
}

/// A pool, and a decrease of some percent for each pod.
fn any_decrease() -> impl Strategy<Value = (Placements, PodChanges)> {
    let any_pod = (0..8_usize, 0..3000_u64, 0..8000_u64, proptest::bool::weighted(0.2), 0..=100_u64);
    (1..8_usize, proptest::collection::vec(any_pod, 1..40)).prop_map(|(nodes, pods)| {
        let mut placements = Placements::default();
        let mut changes = PodChanges::default();
        for name in (0..nodes).map(|node| node.to_string().into()) {
            placements.nodes.push(PoolNode { name, pool: String::new(), allocatable: NODE, ..PoolNode::default() });
        }
        for (index, (node, millicores, mebibytes, goes_with_node, percent)) in pods.into_iter().enumerate() {
            let requests = format!("requests.cpu={millicores}m,requests.memory={mebibytes}Mi");
            let pod = PlacedPod { goes_with_node, ..pod("web", &(node % nodes).to_string(), index, &requests) };
            let [millicores, bytes] =
                [millicores, mebibytes << 20].map(|amount| -(amount * percent / 100).cast_signed());
            changes.0.insert(pod.uid.clone(), RequestsDelta { millicores, bytes });
            placements.pods.push(pod);
        }
        (placements, changes)
    })
}

proptest! {
    #[test]
    fn lower_requests_never_lower_the_bound((placements, changes) in any_decrease()) {
        let unchanged = placements.pools(&changing(&placements, "web", 0)).remove(0).bound.unwrap();
        let lowered = placements.pools(&changes).remove(0).bound.unwrap();
        prop_assert!(lowered.could_go >= unchanged.could_go);
        prop_assert_eq!(lowered.could_go_today, unchanged.could_go);
    }

    #[test]
    fn a_pool_with_pods_keeps_a_node((placements, changes) in any_decrease()) {
        let pool = placements.pools(&changes).remove(0);
        prop_assert!(pool.bound.unwrap().could_go < pool.nodes);
    }
}
