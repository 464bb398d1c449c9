//! A chart in another git repository, which is a directory on this machine.

use super::helm::{BLOCK, template};
use super::*;

/// A repository whose chart renders only with the values file beside it. The tag `v1` has it, and the last commit does not.
fn chart_repository() -> WorkTree {
    let tree = WorkTree::new(&[
        ("web/Chart.yaml", "apiVersion: v2\nname: web\nversion: 1.0.0\n"),
        ("web/large.yaml", "size: large\nresources: {requests: {cpu: 2}}\n"),
        ("web/templates/web.yaml", &format!("{}# {{{{ required \"size\" .Values.size }}}}\n", template(BLOCK))),
    ]);
    for line in ["init", "add --all", "commit --message=add", "tag v1", "rm -r web", "commit --message=remove"] {
        let mut git = Command::new("git");
        git.current_dir(tree.directory.path()).env("GIT_CONFIG_GLOBAL", "/dev/null");
        git.args(["-c", "user.name=Ana", "-c", "user.email=ana@example.com"]).args(line.split(' '));
        assert!(git.output().unwrap().status.success(), "git {line}");
    }
    tree
}

#[test]
#[ignore = "needs helm"]
fn a_chart_in_another_git_repository_is_fetched_unless_offline() {
    let charts = chart_repository();
    let sources = format!(
        "[{{repoURL: 'file://{}', targetRevision: v1, path: web, helm: {{valueFiles: [large.yaml, $own/prod.yaml]}}}}, \
         {{repoURL: x/shop, ref: own}}]",
        charts.directory.path().display()
    );
    let owner = application("web", &sources).replace("source:", "sources:");
    let mut tree = WorkTree::new(&[("argo.yaml", &owner), ("prod.yaml", RESOURCES)]).argo("web");
    tree.remotes = vec!["x/shop".to_owned()];
    tree.live.workload["spec"] = json_documents(WEB)[0]["spec"].clone();
    assert!(tree.place().unwrap().unverified().unwrap().ends_with("and --offline is set"));
    tree.tools.is_offline = false;
    let placement = tree.edit(&["prod.yaml"]);
    assert_eq!(placement.changes[0].describe(), "requests.cpu 100m -> 250m");
    assert_eq!(placement.unverified(), None);
}
