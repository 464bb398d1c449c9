//! The earlier revisions of a workload show whether it follows the file that fits it today.

use rstest::rstest;

use super::deployed::{LONG_BEFORE, commit, git, manifests, with_level};
use super::followed::{Outcome, doubted, outcome, verified};
use super::*;
use crate::core::model::workload::template_revision::KeptTemplate;

const JANUARY: &str = "2026-01-10T12:00:00Z";
const FEBRUARY: &str = "2026-02-10T12:00:00Z";
const LAST_DEPLOY: &str = "2026-03-01T12:00:00Z";

/// `eu/web.yaml` has the level `debug`. The live workload and `us/web.yaml` have `info`.
fn environments() -> WorkTree {
    manifests(LONG_BEFORE)
}

/// Gives the workload its next revision, with the label that its controller adds.
pub(super) fn deployed(mut tree: WorkTree, date: &str, manifest: &str) -> WorkTree {
    let revision = tree.live.templates.len() as u64 + 1;
    let mut template = json::template(&json_documents(manifest)[0]).clone();
    template["metadata"]["labels"]["pod-template-hash"] = json!(format!("hash{revision}"));

    let kept =
        KeptTemplate { revision, created_at: date.parse().unwrap(), is_rewritten: false, json: template.to_string() };
    tree.live.templates = tree.live.templates.iter().cloned().chain([kept]).collect();
    tree
}

/// The workload has had this manifest in February, and then has got the live one.
fn after(tree: WorkTree, manifest: &str) -> WorkTree {
    deployed(deployed(tree, FEBRUARY, manifest), LAST_DEPLOY, &with_level("info"))
}

fn with_annotation(manifest: &str, key: &str) -> String {
    manifest.replace("  template:\n", &format!("  template:\n    metadata: {{annotations: {{{key}: x}}}}\n"))
}

#[rstest]
#[case::of_the_other_file(with_level("debug"), doubted("us"))]
#[case::with_an_older_image(with_level("debug").replace("image: web", "image: web:1"), doubted("us"))]
#[case::after_a_restart(with_annotation(&with_level("debug"), "kubectl.kubernetes.io/restartedAt"), doubted("us"))]
#[case::of_the_chosen_file(with_level("info").replace("image: web", "image: web:1"), verified("us"))]
#[case::of_neither_file(with_level("error"), verified("us"))]
#[case::that_only_resembles_the_other_file(with_level("debug").replace("name: app", "name: web"), verified("us"))]
fn only_a_revision_of_another_source_raises_a_doubt(#[case] manifest: String, #[case] want: Outcome) {
    assert_eq!(outcome(&after(environments(), &manifest)), want);
}

#[test]
fn a_field_that_the_deploy_adds_hides_nothing() {
    let mut tree = after(environments(), &with_annotation(&with_level("debug"), "deployed-by"));
    tree.live.workload["spec"]["template"]["metadata"]["annotations"]["deployed-by"] = json!("y");

    assert_eq!(outcome(&tree), doubted("us"));
}

#[rstest]
#[case::until_after_the_revision("2026-02-20T12:00:00Z", verified("us"))]
#[case::until_a_week_before_it("2026-02-03T12:00:00Z", verified("us"))]
#[case::until_long_before_it(JANUARY, doubted("us"))]
fn the_chosen_file_may_have_had_the_template(#[case] until: &str, #[case] want: Outcome) {
    let mut tree = environments();
    commit(&mut tree, LONG_BEFORE, "us/web.yaml", &with_level("debug"));
    commit(&mut tree, until, "us/web.yaml", &with_level("info"));

    assert_eq!(outcome(&after(tree, &with_level("debug"))), want);
}

#[test]
fn the_other_file_may_have_changed_since() {
    let mut tree = environments();
    commit(&mut tree, "2026-02-20T12:00:00Z", "eu/web.yaml", &with_level("error"));

    assert_eq!(outcome(&after(tree, &with_level("debug"))), doubted("us"));
}

#[test]
fn an_undone_change_by_hand_raises_no_doubt() {
    let tree = deployed(environments(), JANUARY, &with_level("info"));

    assert_eq!(outcome(&deployed(tree, FEBRUARY, &with_level("debug"))), verified("us"));
}

/// The controller has deleted revision 1.
#[rstest]
#[case::one_may_be_a_hotfix(["debug", "info"], verified("us"))]
#[case::two_were_deployed(["debug", "debug"], doubted("us"))]
fn the_oldest_kept_revisions_stand_in_for_the_first(#[case] levels: [&str; 2], #[case] want: Outcome) {
    let mut tree = deployed(environments(), JANUARY, &with_level("info"));
    for level in levels {
        tree = deployed(tree, FEBRUARY, &with_level(level));
    }
    tree.live.templates = tree.live.templates[1..].into();

    assert_eq!(outcome(&tree), want);
}

#[test]
fn a_deploy_may_precede_its_commit_however_many_follow() {
    let mut tree = after(environments(), &with_level("debug"));
    commit(&mut tree, "2026-02-10T13:00:00Z", "us/web.yaml", &with_level("debug"));
    for release in 0..12 {
        commit(&mut tree, "2026-02-10T14:00:00Z", "us/web.yaml", &format!("# {release}\n{}", with_level("info")));
    }

    assert_eq!(outcome(&tree), verified("us"));
}

#[test]
fn a_revision_from_before_the_history_raises_no_doubt() {
    let tree = deployed(environments(), "2025-12-01T12:00:00Z", &with_level("debug"));

    assert_eq!(outcome(&tree), verified("us"));
}

/// The cluster has moved from `eu/web.yaml` to a file of its own.
#[rstest]
#[case::after_the_revision("2026-02-20T12:00:00Z", verified("qa"))]
#[case::before_the_revision(JANUARY, doubted("qa"))]
fn the_chosen_file_may_be_newer(#[case] added_at: &str, #[case] want: Outcome) {
    let mut tree = environments();
    commit(&mut tree, LONG_BEFORE, "us/web.yaml", &with_level("error"));
    commit(&mut tree, added_at, "qa/web.yaml", &with_level("info"));

    assert_eq!(outcome(&after(tree, &with_level("debug"))), want);
}

#[rstest]
#[case::with_its_earlier_level("debug", verified("qa"))]
#[case::with_the_live_level("info", doubted("qa"))]
fn a_renamed_file_keeps_its_past(#[case] level: &str, #[case] want: Outcome) {
    let mut tree = environments();
    commit(&mut tree, JANUARY, "us/web.yaml", &format!("# us\n{}", with_level(level)));

    tree.names.remove("us/web.yaml");
    git(&tree, LONG_BEFORE, &["rm", "--quiet", "us/web.yaml"]);
    commit(&mut tree, "2026-02-20T12:00:00Z", "qa/web.yaml", &with_level("info"));

    assert_eq!(outcome(&after(tree, &with_level("debug"))), want);
}

/// The wrong file was deployed at first.
#[test]
fn the_sizes_of_the_chosen_file_outweigh_a_revision() {
    let larger = with_level("debug").replace("100m", "900m");
    let mut tree = environments();
    commit(&mut tree, LONG_BEFORE, "eu/web.yaml", &larger);

    assert_eq!(outcome(&after(tree, &larger)), verified("us"));
}

#[rstest]
#[case::one_variable("env: []", doubted("us"))]
#[case::several_settings("args: [--quickstart]", verified("us"))]
fn a_larger_change_is_a_move_to_another_source(#[case] setting: &str, #[case] want: Outcome) {
    let first = WEB.replace("image: log", &format!("image: log\n        {setting}"));
    let mut tree = environments();
    commit(&mut tree, LONG_BEFORE, "eu/web.yaml", &first);

    assert_eq!(outcome(&after(tree, &first)), want);
}

#[rstest]
#[case("eu")]
#[case("us")]
fn a_named_source_ends_the_doubt(#[case] environment: &str) {
    let mut tree = after(environments(), &with_level("debug"));
    tree.options.naming.file = Some(format!("{environment}/web.yaml"));

    assert_eq!(outcome(&tree), verified(environment));
}
