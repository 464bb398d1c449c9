//! Real RBAC: docs/rbac.yaml is sufficient, the built-in roles are not, and a permission can be revoked during a run.

use kapr::core::base::exit::Exit;
use kapr::core::record::run::outcome::StopReason;
use rstest::rstest;
use serde_json::{Value, json};

use super::TestNamespace;
use super::Version::{self, V1_38};
use super::workloads::{CPU, deployment};

const SET: &str = "app=requests.cpu=25m";

/// The rules of `kapr-rollout` in docs/rbac.yaml.
fn rollout_rules() -> Vec<Value> {
    let documents: Vec<Value> = serde_saphyr::from_multiple(include_str!("../../../docs/rbac.yaml")).unwrap();
    let role = documents.into_iter().find(|role| role["metadata"]["name"] == "kapr-rollout").unwrap();
    role["rules"].as_array().unwrap().clone()
}

fn rollout_rules_without(revoked: &str) -> Vec<Value> {
    let mut rules = rollout_rules();
    for rule in &mut rules {
        rule["resources"].as_array_mut().unwrap().retain(|resource| resource != revoked);
    }
    rules.retain(|rule| !rule["resources"].as_array().unwrap().is_empty());
    rules
}

/// Applies the rules as a Role in the test namespace.
fn grant(ns: &TestNamespace, rules: &[Value]) {
    ns.apply(&json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role", "metadata": {"name": "kapr"}, "rules": rules,
    }));
}

fn bind(ns: &TestNamespace, user: &str) {
    ns.kubectl(&["create", "rolebinding", user, "--role=kapr", &format!("--user={user}")]);
    wait_allowed(ns, user, &["list", "pods"]);
}

fn is_allowed(ns: &TestNamespace, user: &str, can_i_args: &[&str]) -> bool {
    let user = format!("--as={user}");
    ns.try_kubectl(&[&["auth", "can-i"], can_i_args, &[user.as_str()]].concat(), "").is_ok()
}

/// Waits for a grant to reach the authorizer.
fn wait_allowed(ns: &TestNamespace, user: &str, can_i_args: &[&str]) {
    super::wait_for("the grant to take effect", || is_allowed(ns, user, can_i_args).then_some(()));
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn rbac_yaml_suffices_for_every_run_command(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "rbac-doc");
    ns.start(&deployment("web", 3), 3);
    grant(&ns, &rollout_rules());
    bind(&ns, "mia");
    let mia = "--as=mia";
    let checked = ns.kapr(&["check", mia]).expect(0);
    assert!(checked.stdout.contains("every permission that a basic rollout in namespace"), "{}", checked.stdout);
    assert!(!checked.stdout.contains('✖'), "{}", checked.stdout);
    ns.kapr(&["plan", "deploy/web", "--set", SET, "--exit-code", mia]).expect(10);
    ns.rollout("web", SET, &["--dry-run=server", mia, "-o=json"]).expect(0);

    let mut running = ns.spawn_rollout("web", SET, &["--steps=1,100%", "--pause=8s", mia]);
    running.wait_at_target(0);
    running.signal("INT");
    running.wait().expect(130);
    let status = ns.kapr(&["status", "deploy/web", mia]).expect(0);
    assert!(status.stdout.contains("kubectl kapr --as mia resume"), "{}", status.stdout);
    ns.kapr(&["resume", "deploy/web", "--yes", "-o=json", mia]).expect(0);
    ns.assert_all_at("web", "requests.cpu", "25m");
    ns.kapr(&["history", "deploy/web", mia]).expect(0);
    ns.kapr(&["rollback", "deploy/web", "--yes", mia]).expect(0);
    ns.assert_all_at("web", "requests.cpu", CPU);

    // 500 CPUs are infeasible, so the revision is denied, which `denied` and `allow` need.
    ns.rollout("web", "app=requests.cpu=500", &["--steps=1,100%", mia]).expect(3);
    let planned = ns.kapr(&["plan", "deploy/web", "--set=app=requests.cpu=500", "--exit-code", mia]).expect(7);
    assert!(planned.stdout.contains("kubectl kapr --as mia allow deployment/web"), "{}", planned.stdout);
    let denied = ns.kapr(&["denied", "deploy/web", "-o=json", mia]).expect(0);
    let record = ns.record("deployment-web");
    let revision = record.compacted.denied.keys().next().unwrap();
    assert!(denied.stdout.contains(&revision[..10]), "{}", denied.stdout);
    ns.kapr(&["allow", "deploy/web", revision, mia]).expect(0);
    ns.kapr(&["status", mia]).expect(0);
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn check_prints_the_grant_that_the_built_in_roles_lack(
    #[values(V1_38)] version: Version,
    #[values("edit", "admin")] role: &str,
) {
    let ns = TestNamespace::open(version, role);
    // The grant's cluster-scoped objects are named after the user, so tests that run side by side need one each.
    let user = format!("grantee-{role}");
    let as_user = format!("--as={user}");
    ns.start(&deployment("web", 2), 2);
    ns.kubectl(&["create", "rolebinding", "built-in", &format!("--clusterrole={role}"), &format!("--user={user}")]);
    wait_allowed(&ns, &user, &["list", "pods"]);
    let checked = ns.kapr(&["check", &as_user]).expect(7);
    assert!(checked.stdout.contains("✖ no permission to patch pods/resize"), "{}", checked.stdout);
    assert_eq!(checked.stdout.matches('✖').count(), 1, "{}", checked.stdout);
    let grant_yaml = ns.kapr(&["check", &as_user, "--grant"]).stdout;
    assert!(checked.stdout.contains(&grant_yaml), "{}", checked.stdout);
    let refused = ns.rollout("web", SET, &[&as_user]).expect(7);
    assert!(refused.stderr.contains("no permission to patch pods/resize"), "{}", refused.stderr);
    assert!(ns.pods("web").iter().all(|pod| pod.json["metadata"]["generation"] == 1), "nothing was changed");

    // The manifests that `check` prints are sufficient.
    ns.try_kubectl(&["apply", "-f", "-"], &grant_yaml).unwrap();
    wait_allowed(&ns, &user, &["patch", "pods", "--subresource=resize"]);
    ns.kapr(&["check", &as_user]).expect(0);
    ns.rollout("web", SET, &[&as_user, "--steps=100%"]).expect(0);
    ns.assert_all_at("web", "requests.cpu", "25m");
}

#[rstest]
#[case::resize("pods/resize", &["patch", "pods", "--subresource=resize"])]
#[case::record("configmaps", &["patch", "configmaps"])]
#[case::lease("leases", &["patch", "leases"])]
#[case::workload("deployments", &["get", "deployments"])]
#[case::binding("", &["list", "pods"])]
#[ignore = "needs a cluster: tests/cluster test"]
fn a_revoked_permission_stops_the_run(
    #[values(V1_38)] version: Version,
    #[case] resource: &str,
    #[case] can_i_args: &[&str],
) {
    let ns = TestNamespace::open(version, &format!("lost-{}", resource.replace('/', "-")));
    ns.start(&deployment("web", 3), 3);
    grant(&ns, &rollout_rules());
    bind(&ns, "mia");
    let mut running = ns.spawn_rollout("web", SET, &["--steps=1,100%", "--pause=25s", "--as=mia"]);
    running.wait_at_target(0);
    // The case without a resource revokes every permission.
    let deletes_binding = resource.is_empty();
    if deletes_binding {
        ns.kubectl(&["delete", "rolebinding", "mia"]);
    } else {
        grant(&ns, &rollout_rules_without(resource));
    }
    let stopped = running.wait().expect(i32::from(Exit::Refused.code()));
    let result = stopped.result();
    assert_eq!(result["outcome"], "Refused");
    let message = result["message"].as_str().unwrap();
    assert!(message.contains("User \"mia\" cannot") && message.contains(resource), "{message}");
    assert!(result["next"].to_string().contains("kubectl kapr resume"), "{result}");
    assert_eq!(ns.count_at("web", "requests.cpu", "25m"), 1);
    let record = ns.record("deployment-web");
    assert!(record.compacted.denied.is_empty());
    let run = record.active().unwrap();
    let is_record_writable = resource != "configmaps" && !deletes_binding;
    if is_record_writable {
        assert!(matches!(run.stopped, Some(StopReason::Refused { .. })), "{:?}", run.stopped);
    }

    super::wait_for("the revocation to take effect", || (!is_allowed(&ns, "mia", can_i_args)).then_some(()));
    let premature = ns.kapr(&["resume", "deploy/web", "--yes", "--as=mia"]).expect(7);
    assert!(premature.stderr.contains(can_i_args[0]), "{}", premature.stderr);
    grant(&ns, &rollout_rules());
    if deletes_binding {
        bind(&ns, "mia");
    }
    wait_allowed(&ns, "mia", can_i_args);
    ns.kapr(&["resume", "deploy/web", "--yes", "--as=mia"]).expect(0);
    ns.assert_all_at("web", "requests.cpu", "25m");
}
