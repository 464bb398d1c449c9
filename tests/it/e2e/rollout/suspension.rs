//! A process that is suspended for longer than its lease and continues after a takeover.

use std::collections::BTreeSet;

use rstest::rstest;

use crate::e2e::Version::{self, V1_38};
use crate::e2e::workloads::deployment;
use crate::e2e::{Pod, TestNamespace};

const SET: &str = "app=requests.cpu=25m";

/// The field managers that have resized this pod.
fn resized_by(pod: &Pod) -> BTreeSet<String> {
    let entries = pod.json["metadata"]["managedFields"].as_array().unwrap().iter();
    let resizes = entries.filter(|fields| fields["subresource"] == "resize");
    resizes.map(|fields| fields["manager"].as_str().unwrap().to_owned()).collect()
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn a_suspended_process_changes_nothing_after_a_takeover(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "suspended");
    ns.start(&deployment("web", 6), 6);
    let mut first = ns.spawn_rollout("web", SET, &["--steps=1,3,100%", "--pause=5s", "--field-manager=first"]);
    first.wait_at_target(0);
    first.signal("STOP");

    let mut second = ns.spawn(&["resume", "deploy/web", "--yes", "-o=json", "--field-manager=second"]);
    // Continue the first process when it is most likely to patch: its pause has expired, and the second process holds
    // the lease but has patched nothing yet.
    second.wait_event("the takeover", |event| event["kind"] == "Started");
    first.signal("CONT");
    let first = first.wait().expect(6);
    assert_eq!(first.result()["outcome"], "LostLock");
    assert!(!first.stderr.contains("panicked"), "{}", first.stderr);
    second.wait().expect(0);

    ns.assert_all_at("web", "requests.cpu", "25m");
    let pods = ns.pods("web");
    let count_resized_by =
        |manager: &str| pods.iter().filter(|pod| resized_by(pod) == BTreeSet::from([manager.to_owned()])).count();
    assert_eq!((count_resized_by("first"), count_resized_by("second")), (1, 5));
    assert!(pods.iter().all(|pod| pod.json["metadata"]["generation"] == 2), "one patch per pod");
    assert_eq!(ns.holder("web"), None);
}
