//! With the roles that SECURITY.md names for a command, including the optional ones, only Helm's Secrets and the
//! records of other namespaces are not read.

use kapr::cluster::rbac::{Permission, RbacFeature, permissions_for};
use kapr::sandbox::LoggedRequest;

use super::scenes::{ROWS, Row};
use super::sweep::{Read, observe_with};
use crate::detection::on_all_cores;
use crate::simulation::paused_runtime;

fn permissions_of(row: &Row) -> Vec<Permission> {
    let features: &[RbacFeature] = match row.line.split(' ').next().unwrap() {
        "evict" => &[RbacFeature::Evict, RbacFeature::Surge],
        "respond" => &[RbacFeature::Evict],
        "adopt" => &[RbacFeature::Rollout, RbacFeature::Adopt],
        "persist" => &[RbacFeature::Rollout, RbacFeature::Persist],
        _ => &[RbacFeature::Rollout],
    };
    let of_cluster = permissions_for(RbacFeature::Rollout).into_iter().filter(|permission| !permission.namespaced);
    let optional = [RbacFeature::ReadOwners, RbacFeature::Analyze];
    let of_prometheus =
        optional.into_iter().flat_map(permissions_for).map(|one| Permission { namespaced: false, ..one });

    // For several namespaces, the roles are bound in the whole cluster.
    let is_cluster_wide = row.line.contains(" -A") || row.line.contains("--node");
    let own = features.iter().copied().flat_map(permissions_for);
    let own = own.map(|one| Permission { namespaced: one.namespaced && !is_cluster_wide, ..one });
    own.chain(of_cluster).chain(of_prometheus).collect()
}

fn allows(permissions: &[Permission], request: &LoggedRequest) -> bool {
    let Some(read) = Read::of(request) else { return true };
    let is_in_namespace = request.path.contains("/namespaces/shop");

    permissions.iter().any(|permission| {
        let is_metrics = permission.group == "metrics.k8s.io";
        let resource = if is_metrics { permission.target() } else { permission.resource_path() };
        let has_name = permission.name.is_none_or(|name| request.path.ends_with(name));
        permission.verb == read.verb
            && resource == read.resource
            && has_name
            && (is_in_namespace || !permission.namespaced)
    })
}

fn lacking(row: &Row) -> Option<String> {
    let permissions = permissions_of(row);
    let observed = paused_runtime().block_on(observe_with(row, 403, move |request| !allows(&permissions, request)));

    let mut not_read = observed.not_read();
    not_read.retain(|entry| {
        let is_records_elsewhere = entry["resource"] == "configmaps" && entry["namespace"].is_null();
        entry["resource"] != "secrets" && !(is_records_elsewhere && row.line.contains("--from git"))
    });
    let has_line = !row.line.contains("-o json") && observed.output.stderr.contains("not read");
    (has_line || !not_read.is_empty()).then(|| format!("{}: {}", row.line, observed.output.stderr))
}

#[test]
fn the_documented_roles_allow_every_read() {
    let faults = on_all_cores(ROWS, lacking).into_iter().flatten().collect::<Vec<_>>();
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}
