//! Facts do not choose a file that never had the installed replicas and resources, over one that has them.

use rstest::rstest;

use super::deployed::{AFTER, INSTALLED, LONG_BEFORE, commit, release, source, suggested_files, with_hotfix};
use super::*;

/// It differs from the installed values only in its replicas.
fn other_environment() -> String {
    INSTALLED.replace("replicas: 2", "replicas: 9")
}

pub(super) fn declare(tree: &mut WorkTree, file: &str) {
    let release = DeclaredRelease { name: None, chart: None, values_files: vec![file.to_owned()] };
    tree.options.naming.declaration = Some(Declaration::Release(release));
}

/// As after `helm rollback`, no recent commit explains that setting.
#[test]
fn a_setting_that_the_release_lacks_does_not_select_another_environment() {
    let mut tree = release(&other_environment());
    commit(&mut tree, LONG_BEFORE, "eu.yaml", &format!("{INSTALLED}cache: true\n"));

    assert_eq!(source(&tree), None);
    assert_eq!(suggested_files(&tree), [""; 0]);

    commit(&mut tree, AFTER, "eu.yaml", &format!("{}cache: true\n", INSTALLED.replace("100m", "300m")));
    assert_eq!(source(&tree), None);
}

#[test]
fn a_hotfix_of_a_setting_does_not_select_another_environment() {
    let mut tree = with_hotfix(release(&other_environment().replace("www", "us")), "www", "us");
    assert_eq!(source(&tree), None);
    assert_eq!(suggested_files(&tree), [""; 0]);

    declare(&mut tree, "eu.yaml");
    assert_eq!(source(&tree).as_deref(), Some("eu.yaml"));
}

#[test]
fn a_hotfix_of_the_replicas_leaves_the_choice_to_the_facts() {
    let other = format!("{}debug: true\n", other_environment());
    let tree = with_hotfix(release(&other), "replicas: 2", "replicas: 9");
    assert_eq!(source(&tree).as_deref(), Some("eu.yaml"));
}

#[test]
fn a_hotfix_of_the_replicas_does_not_let_another_environment_be_declared() {
    let mut tree = with_hotfix(release(&other_environment().replace("www", "us")), "replicas: 2", "replicas: 9");
    declare(&mut tree, "us.yaml");
    assert!(matches!(tree.identify(), Err(PlacementError::OtherEnvironment { .. })));
}

#[test]
fn an_undeployed_resize_leaves_the_choice_to_the_facts() {
    let mut tree = release(&format!("{INSTALLED}debug: true\n"));
    commit(&mut tree, AFTER, "eu.yaml", &INSTALLED.replace("100m", "300m"));
    assert_eq!(source(&tree).as_deref(), Some("eu.yaml"));
}

/// The deploy may always set the replicas. But `us.yaml` may also be the source, with a change that waits for a deploy.
#[rstest]
#[case::one_fact("site: us\nzone: a", true)]
#[case::two_facts("site: us\nzone: b", false)]
fn a_file_that_every_revision_contradicts_is_at_most_a_doubt(#[case] facts: &str, #[case] is_doubted: bool) {
    let mut tree = release(&INSTALLED.replace("site: www", facts));
    tree.live.release.as_mut().unwrap()["config"]["zone"] = json!("a");
    commit(&mut tree, LONG_BEFORE, "eu.yaml", &format!("{}zone: a\n", other_environment()));

    let source = tree.identify().unwrap();

    assert_eq!(source.pipeline.label(), "eu.yaml");
    assert_eq!(has_size_doubt(&source), is_doubted);
}

#[rstest]
#[case::its_name("eu", false)]
#[case::its_host("shop.EU-west.example", false)]
#[case::its_numbered_name("eu1", false)]
#[case::another_word("queue", true)]
#[case::a_word_that_starts_alike("euler", true)]
fn a_fact_that_names_the_environment_outweighs_the_sizes(#[case] site: &str, #[case] is_doubted: bool) {
    let mut tree = release(INSTALLED);
    tree.live.release.as_mut().unwrap()["config"]["site"] = json!(site);
    commit(&mut tree, LONG_BEFORE, "eu.yaml", &other_environment().replace("www", site));

    assert_eq!(has_size_doubt(&tree.identify().unwrap()), is_doubted);
}

fn has_size_doubt(source: &identify::Source) -> bool {
    !source.doubts.only(|doubt| matches!(doubt, doubt::Doubt::SizesOfOtherSource { .. })).is_empty()
}

#[test]
#[ignore = "needs helm"]
fn a_declaration_ends_the_doubt_about_a_helmfile_environment() {
    let files = [("prod.yaml", "replicas: 1\nsite: www\n"), ("test.yaml", "replicas: 3\nsite: test\n")];
    let mut tree = declarations::helmfile(&files, "{key: a, replicas: 3, site: www}");
    assert!(has_size_doubt(&tree.identify().unwrap()));

    tree.options.naming.declaration = Some(Declaration::Environment("prod".to_owned()));
    assert_eq!(tree.place().unwrap().unverified(), None);
}

#[rstest]
#[case::that_never_had_the_replicas(1, true)]
#[case::with_the_same_replicas(3, false)]
#[ignore = "needs helm"]
fn a_setting_that_the_release_lacks_and_a_helmfile_environment(#[case] replicas: u32, #[case] is_ambiguous: bool) {
    let files = [("prod.yaml", "replicas: 3\ncache: true\n"), ("test.yaml", &format!("replicas: {replicas}\n"))];
    let mut tree = declarations::helmfile(&files, "{key: a, replicas: 3}");
    assert_eq!(source(&tree).is_none(), is_ambiguous);

    if is_ambiguous {
        assert_eq!(tree.advice().question, Some(Question::Environment { choices: Vec::new() }));
        tree.options.naming.declaration = Some(Declaration::Environment("prod".to_owned()));
        assert_eq!(tree.place().unwrap().files.keys().collect::<Vec<_>>(), [CONFIG_FILE, "prod.yaml"]);
    }
}
