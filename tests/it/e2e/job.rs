//! A fleet run by an Indexed Job with the real image. One Job pod is deleted midway, and one workload crashes at its
//! new values.

use rstest::rstest;
use serde_json::{Value, json};

use super::Version::{self, V1_37};
use super::workloads::{CPU, deployment, restarting, script, workload};
use super::{TestNamespace, wait_for};

/// One pod that restarts for a resize. With new values, it becomes ready only after `with_new_values` has run, so that the
/// run cannot overtake the test.
fn gated(name: &str, with_new_values: &str) -> Value {
    let text = format!("[ \"${{MILLICORES}}m\" = {CPU} ] || {with_new_values}; touch /tmp/ready; exec sleep 100000");
    let mut container = restarting(script("app", &text), "cpu");
    let request = json!({"resourceFieldRef": {"resource": "requests.cpu", "divisor": "1m"}});
    container["env"] = json!([{"name": "MILLICORES", "valueFrom": request}]);
    container["readinessProbe"] =
        json!({"exec": {"command": ["test", "-e", "/tmp/ready"]}, "periodSeconds": 2, "timeoutSeconds": 60});
    workload("Deployment", name, 1, vec![container])
}

fn recommendation(name: &str) -> Value {
    json!({
        "apiVersion": "kapr.dev/v1alpha1", "kind": "Recommendation",
        "spec": {
            "workload": {"kind": "Deployment", "name": name},
            "containers": [{"name": "app", "requests": {"cpu": "25m"}}],
        },
    })
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn a_job_resumes_after_a_pod_deletion_and_rolls_back_the_failing_workload(#[values(V1_37)] version: Version) {
    let ns = TestNamespace::open(version, "job");
    let Some(image) = std::env::var_os("KAPR_E2E_IMAGE") else {
        panic!("KAPR_E2E_IMAGE is not set: run `tests/cluster test`, which builds the image archive");
    };
    ns.run_cluster_script(&["load", image.to_str().unwrap()]);
    let slow = ns.start(&gated("slow", "until [ -e /tmp/go ]; do sleep 1; done"), 1).remove(0).name;
    ns.start(&deployment("quick", 1), 1);
    ns.start(&gated("bad", "exit 1"), 1);
    let file = std::env::temp_dir().join(format!("{}.json", ns.namespace));
    let items = ["slow", "quick", "bad"].map(recommendation);
    let list = json!({"apiVersion": "v1", "kind": "List", "items": items});
    std::fs::write(&file, list.to_string()).unwrap();

    let flags = ["--steps=100%", "--pause=0s", "--min-ready=3s", "--max-failed=1", "--image=kubectl-kapr:e2e"];
    let printed = ns.kapr(&[&["job", "-f", file.to_str().unwrap(), "--name=fleet"], &flags[..]].concat()).expect(0);
    std::fs::remove_file(&file).unwrap();
    ns.try_kubectl(&["apply", "-f", "-"], &printed.stdout).unwrap();

    // Delete the Job pod that runs `slow` while it waits for readiness.
    let holder = wait_for("the pod of `slow` to restart", || {
        (ns.pods("slow")[0].restarts("app") == 1).then(|| ns.holder("slow"))?
    });
    // The holder's identity starts with `job@fleet-INDEX:`.
    let index =
        holder.strip_prefix("job@fleet-").and_then(|rest| rest.split(':').next()).unwrap_or_else(|| panic!("{holder}"));
    let selector = format!("job-name=fleet,batch.kubernetes.io/job-completion-index={index}");
    ns.kubectl(&["delete", "pod", "-l", &selector]);
    ns.kubectl(&["exec", &slow, "--", "touch", "/tmp/go"]);

    let status = wait_for("the end of the Job", || {
        let status = ns.get(&["job", "fleet"])["status"].clone();
        let is_terminal = |condition: &Value| condition["type"] == "Complete" || condition["type"] == "Failed";
        let is_finished = status["conditions"].as_array()?.iter().any(is_terminal);
        is_finished.then_some(status)
    });
    // `failedIndexes` is a string such as "0,2", so a length of one means one failed index.
    assert_eq!(
        (&status["succeeded"], status["failedIndexes"].as_str().map(str::len)),
        (&json!(2), Some(1)),
        "{status}"
    );
    ns.assert_all_at("slow", "requests.cpu", "25m");
    ns.assert_all_at("quick", "requests.cpu", "25m");
    ns.assert_all_at("bad", "requests.cpu", CPU);
    // One run each: the replacement pod resumed the existing run.
    let listed: Value = serde_json::from_str(&ns.kapr(&["status", "-o=json"]).expect(0).stdout).unwrap();
    let statuses = listed["items"].as_array().unwrap().iter();
    let runs = statuses.map(|item| json!([item["run"]["run"], item["run"]["state"]])).collect::<Vec<_>>();
    let expected_states = ["RolledBack", "ValidatedWithoutPersistence", "ValidatedWithoutPersistence"];
    assert_eq!(runs, expected_states.map(|state| json!([1, state])), "{listed}");
}
