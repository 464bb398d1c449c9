//! Clusters whose owners have the same names and paths, and differ only in their roots.

use rstest::rstest;

use super::*;

/// A Flux Kustomization as the controller of its `parent` has created it.
fn live_owner(name: &str, path: &str, parent: &str) -> Value {
    let mut owner = json_documents(&flux_kustomization(name, path)).remove(0);
    owner["metadata"]["labels"]["kustomize.toolkit.fluxcd.io/name"] = json!(parent);
    owner
}

/// The roots of east and west, and the path `apps` that the live owner `web` deploys in `cluster`.
pub(super) fn clusters(cluster: &str) -> WorkTree {
    let mut tree = WorkTree::new(&[("apps/web.yaml", WEB)]).flux("kustomize", "web");
    for name in ["east", "west"] {
        tree.put(&format!("clusters/{name}/root.yaml"), &flux_kustomization("root", &format!("clusters/{name}")));
    }
    tree.live.owners = vec![live_owner("web", "apps", "root")];
    tree.live.ancestors = vec![live_owner("root", &format!("clusters/{cluster}"), "root")];
    tree
}

/// Each cluster declares `web`.
pub(super) fn with_own_owners(cluster: &str) -> WorkTree {
    let owner = flux_kustomization("web", "apps");
    clusters(cluster).with(&[("clusters/east/web.yaml", &owner), ("clusters/west/web.yaml", &owner)])
}

/// Each cluster declares the parent `teams`, whose shared path declares `web`.
pub(super) fn with_shared_owner(cluster: &str) -> WorkTree {
    let parent = flux_kustomization("teams", "teams");
    let mut tree = clusters(cluster).with(&[
        ("teams/web.yaml", &flux_kustomization("web", "apps")),
        ("clusters/east/teams.yaml", &parent),
        ("clusters/west/teams.yaml", &parent),
    ]);
    tree.live.owners = vec![live_owner("web", "apps", "teams")];
    tree.live.ancestors.insert(0, live_owner("teams", "teams", "root"));
    tree
}

fn source(tree: &WorkTree) -> Result<String, PlacementError> {
    Ok(tree.identify()?.pipeline.root.label())
}

#[rstest]
fn the_root_identifies_the_cluster(#[values("east", "west")] cluster: &str) {
    assert_eq!(source(&with_own_owners(cluster)), Ok(format!("clusters/{cluster}/web.yaml")));
    assert_eq!(source(&with_shared_owner(cluster)), Ok(format!("clusters/{cluster}/teams.yaml")));
}

#[test]
fn a_new_patch_does_not_make_the_owner_another_clusters() {
    let patched = flux_kustomization("web", "apps") + "  patches: [{target: {name: api}, patch: '{resources: {}}'}]\n";
    let mut tree = with_own_owners("east").with(&[("clusters/east/web.yaml", &patched)]).without_tools();
    assert_ne!(source(&tree).as_deref(), Ok("clusters/west/web.yaml"));
    tree.live.ancestors.clear();
    assert!(source(&tree).is_err());
}

#[test]
fn the_only_declaration_may_be_another_clusters() {
    let tree = clusters("east").with(&[("clusters/west/web.yaml", &flux_kustomization("web", "apps"))]);
    assert_eq!(tree.refusal(), "editing apps/web.yaml would also change Kustomization web (clusters/west/web.yaml)");
}

#[test]
fn the_only_declared_parent_may_be_another_clusters() {
    let mut tree =
        with_shared_owner("east").with(&[("clusters/west/teams.yaml", &flux_kustomization("west", "teams"))]);
    tree.names.remove("clusters/east/teams.yaml");
    assert_eq!(
        tree.without_tools().refusal(),
        "editing apps/web.yaml would also change Kustomization west (clusters/west/teams.yaml)"
    );
}

#[test]
fn an_owner_that_two_clusters_deploy_is_two_environments() {
    let mut tree = with_shared_owner("east").without_tools();
    tree.live.ancestors.clear();
    assert!(matches!(tree.place(), Err(PlacementError::Shared { .. })), "{:?}", tree.place());
}

#[test]
#[ignore = "needs kubectl"]
fn an_environment_that_fails_to_render_stops_no_other() {
    let broken = "resources: [../base, missing.yaml]\npatches: [{path: size.yaml}]\n";
    let mut tree = WorkTree::new(&BASE).argo("prod").with(&[
        ("prod/kustomization.yaml", "resources: [../base]\n"),
        ("test/kustomization.yaml", broken),
        ("test/size.yaml", WEB),
        ("argo/prod.yaml", &application("prod", "{path: prod}")),
        ("argo/test.yaml", &application("test", "{path: test}")),
    ]);
    assert_eq!(tree.edit(&["prod/kustomization.yaml", "prod/web-resources.yaml"]).unverified(), None);
}
