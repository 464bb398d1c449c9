//! The earlier revisions of a release show whether it follows the file that fits it today.

use rstest::rstest;

use super::deployed::{INSTALLED, LONG_BEFORE, commit, git, release, suggested_files};
use super::sizes::declare;
use super::*;
use crate::repository::deploy::DeployMethod;

/// What happens to a release that was installed from `eu.yaml`. The steps are two days apart.
#[derive(Clone, Copy)]
pub(super) enum Step {
    /// A commit replaces this text in `eu.yaml`.
    Eu(Edit),
    /// The same in `us.yaml`.
    Us(Edit),
    /// `helm upgrade -f`.
    Deploy(&'static str),
    /// `helm upgrade --reuse-values --set`.
    Set(Edit),
    Rollback,
    /// A commit moves both files into a directory.
    Move,
    /// Eleven commits change a comment in each file.
    Churn,
    /// A commit that changes neither file.
    Unrelated,
}

#[derive(Clone, Copy)]
pub(super) struct Edit {
    old: &'static str,
    new: &'static str,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Verified(String),
    Doubted(String),
    Asked,
}

use Step::{Churn, Deploy, Eu, Move, Rollback, Set, Unrelated, Us};

pub(super) const ADD: Edit = Edit { old: "replicas", new: "cache: true\nreplicas" };
const REMOVE: Edit = Edit { old: "cache: true\n", new: "" };
pub(super) const CHANGE: Edit = Edit { old: "www", new: "shop" };
pub(super) const NAME_EU: Edit = Edit { old: "www", new: "eu" };
pub(super) const NAME_US: Edit = Edit { old: "www", new: "us" };
pub(super) const SCALE: Edit = Edit { old: "replicas: 2", new: "replicas: 9" };
pub(super) const TAG: Edit = Edit { old: "replicas", new: "image: {tag: v7}\nreplicas" };
const DEBUG: Edit = Edit { old: "replicas", new: "log: debug\ntrace: true\nsampling: 1\nreplicas" };
const DEBUG_US: Edit = Edit { old: "www", new: "us\nlog: debug" };
const DEBUG_LARGE: Edit = Edit { old: "replicas: 2", new: "log: debug\ntrace: true\nreplicas: 9" };
const SAME: Edit = Edit { old: "site", new: "site" };
const HELMFILE: &str = "helmfile.yaml.gotmpl";
pub(super) const DEPLOY: Step = Deploy("eu.yaml");

pub(super) fn verified(environment: &str) -> Outcome {
    Outcome::Verified(environment.to_owned())
}

pub(super) fn doubted(environment: &str) -> Outcome {
    Outcome::Doubted(environment.to_owned())
}

/// Both files start with the same values. Each `Deploy` reads the files as the steps before it have left them.
fn play(tree: &mut WorkTree, steps: &[Step]) {
    let mut texts = BTreeMap::from([("eu.yaml", INSTALLED.to_owned()), ("us.yaml", INSTALLED.to_owned())]);
    let mut directory = "";
    let mut deployed = Vec::<String>::new();
    let mut revisions = Vec::new();

    for (index, step) in steps.iter().enumerate() {
        let date = format!("2026-03-{:02}T12:00:00Z", 2 * index + 1);
        let values = match *step {
            Eu(edit) | Us(edit) => {
                let file = if matches!(step, Eu(_)) { "eu.yaml" } else { "us.yaml" };
                texts.insert(file, texts[file].replace(edit.old, edit.new));
                commit(tree, &date, &format!("{directory}{file}"), &texts[file]);
                continue;
            }
            Move => {
                directory = "values/";
                move_files(tree, &date, &texts);
                continue;
            }
            Churn => {
                churn(tree, &date, &texts);
                continue;
            }
            Unrelated => {
                commit(tree, &date, "README.md", &date);
                continue;
            }
            Deploy(file) => texts[file].clone(),
            Set(edit) => deployed.last().unwrap().replace(edit.old, edit.new),
            Rollback => deployed[deployed.len() - 2].clone(),
        };

        let config = json_documents(&values).remove(0);
        deployed.push(values);
        let is_rollback = matches!(step, Rollback);
        revisions.insert(
            0,
            json!({"config": config, "revision": deployed.len(), "deployedAt": date, "isRollback": is_rollback}),
        );
    }

    let release = tree.live.release.as_mut().unwrap();
    for (key, value) in revisions.remove(0).as_object().unwrap() {
        release[key] = value.clone();
    }
    release["earlier"] = revisions.into();
}

fn move_files(tree: &mut WorkTree, date: &str, texts: &BTreeMap<&str, String>) {
    for (file, text) in texts {
        tree.names.retain(|name| name != file);
        std::fs::remove_file(tree.directory.path().join(file)).unwrap();
        tree.put(&format!("values/{file}"), text);
    }
    commit(tree, date, "README.md", date);
}

fn churn(tree: &mut WorkTree, date: &str, texts: &BTreeMap<&str, String>) {
    for count in 0..11 {
        tree.put("us.yaml", &format!("{}# {count}\n", texts["us.yaml"]));
        commit(tree, date, "eu.yaml", &format!("{}# {count}\n", texts["eu.yaml"]));
    }
}

pub(super) fn plain_helm(steps: &[Step]) -> WorkTree {
    let mut tree = release(INSTALLED);
    play(&mut tree, steps);
    tree
}

/// Its environments read `eu.yaml` and `us.yaml`. In one of them, it overrides the site.
fn helmfile_with_site(environment: &str, site: &str) -> String {
    let text = "environments: {eu: {}, us: {}}\n---\nreleases:\n- name: web\n  namespace: shop\n  chart: ./chart\n  \
        values:\n  - '{{ .Environment.Name }}.yaml'\n{{- if eq .Environment.Name \"NAME\" }}\n  - site: SITE\n{{- end }}\n";
    text.replace("NAME", environment).replace("SITE", site)
}

pub(super) fn helmfile(steps: &[Step]) -> WorkTree {
    helmfile_with_tools(steps).without_tools()
}

fn helmfile_with_tools(steps: &[Step]) -> WorkTree {
    let helmfile = helmfile_with_site("none", "none");
    let mut tree = helm::installed(&[(HELMFILE, &helmfile), ("us.yaml", INSTALLED)], INSTALLED);
    git(&tree, LONG_BEFORE, &["init", "--quiet"]);
    commit(&mut tree, LONG_BEFORE, "eu.yaml", INSTALLED);
    play(&mut tree, steps);
    tree
}

pub(super) fn outcome(tree: &WorkTree) -> Outcome {
    let source = match tree.identify() {
        Ok(source) => source,
        Err(PlacementError::Ambiguous { .. }) => return Outcome::Asked,
        Err(other) => panic!("{other}"),
    };

    let label = source.pipeline.label();
    let mut words = label.split(|next: char| !next.is_alphanumeric());
    let environment = words.find(|word| ["eu", "us", "qa"].contains(word)).unwrap();
    let doubts = source.doubts.only(|doubt| !doubt.is_about_rendering());
    assert_eq!(doubts.only(|doubt| !doubt.is_about_rival()).text(), None);
    if doubts.is_empty() { verified(environment) } else { doubted(environment) }
}

/// `us.yaml` fits the release better than its source does.
#[rstest]
#[case::a_new_setting_is_rolled_back(&[DEPLOY, Eu(ADD), DEPLOY, Rollback], Outcome::Asked)]
#[case::a_changed_setting_is_rolled_back(&[DEPLOY, Eu(CHANGE), DEPLOY, Rollback], Outcome::Asked)]
#[case::a_resize_is_rolled_back_too(&[DEPLOY, Eu(NAME_EU), Eu(SCALE), DEPLOY, Rollback], Outcome::Asked)]
#[case::a_commit_after_a_rollback(&[DEPLOY, Eu(ADD), DEPLOY, Rollback, Eu(CHANGE)], Outcome::Asked)]
#[case::a_tag_after_a_rollback(&[DEPLOY, Eu(ADD), DEPLOY, Rollback, Set(TAG)], Outcome::Asked)]
#[case::a_hotfix_changes_a_setting(&[Us(CHANGE), DEPLOY, Set(CHANGE)], Outcome::Asked)]
#[case::a_hotfix_adds_a_setting(&[Us(ADD), DEPLOY, Set(ADD)], Outcome::Asked)]
#[case::a_promoted_tag_after_a_hotfix(&[Us(CHANGE), DEPLOY, Set(CHANGE), Us(TAG), Set(TAG)], Outcome::Asked)]
#[case::a_hotfix_adds_three_settings(&[Us(DEBUG), DEPLOY, Set(DEBUG)], Outcome::Asked)]
#[case::a_hotfix_with_the_other_name(&[Us(NAME_US), DEPLOY, Set(NAME_US)], Outcome::Asked)]
#[case::a_repeated_hotfix(&[Us(CHANGE), DEPLOY, Set(CHANGE), DEPLOY, Set(CHANGE)], Outcome::Asked)]
#[case::a_common_change_after_a_hotfix(&[Us(CHANGE), DEPLOY, Set(CHANGE), Eu(ADD), Us(ADD), Set(ADD)], Outcome::Asked)]
#[case::many_commits_after_a_rollback(&[DEPLOY, Eu(ADD), DEPLOY, Rollback, Churn], Outcome::Asked)]
#[case::a_larger_hotfix_with_the_other_name(&[Us(DEBUG_US), DEPLOY, Set(DEBUG_US)], doubted("us"))]
#[case::a_larger_hotfix_with_the_other_sizes(&[Us(DEBUG_LARGE), DEPLOY, Set(DEBUG_LARGE)], doubted("us"))]
#[case::reused_values(&[DEPLOY, Eu(ADD), Set(TAG)], doubted("us"))]
#[case::only_the_other_is_reverted(&[DEPLOY, Eu(ADD), Us(ADD), DEPLOY, Us(REMOVE), Rollback], doubted("us"))]
fn another_environment_is_not_verified(#[case] steps: &[Step], #[case] want: Outcome) {
    assert_eq!(outcome(&plain_helm(steps)), want);
    assert_eq!(outcome(&helmfile(steps)), want);
}

/// `us.yaml` has, or has had, the values of a revision. In the doubted cases, kapr sees the same as in `reused_values` and
/// `a_larger_hotfix_with_the_other_sizes`.
#[rstest]
#[case::a_changed_setting(&[DEPLOY, Eu(CHANGE), DEPLOY], verified("eu"))]
#[case::a_new_setting(&[DEPLOY, Eu(ADD), DEPLOY], verified("eu"))]
#[case::further_deploys(&[DEPLOY, Eu(ADD), DEPLOY, DEPLOY, Set(TAG)], verified("eu"))]
#[case::a_new_tag(&[DEPLOY, Us(ADD), Eu(TAG), DEPLOY], verified("eu"))]
#[case::a_deployed_revert(&[DEPLOY, Eu(ADD), Us(ADD), DEPLOY, Eu(REMOVE), DEPLOY], verified("eu"))]
#[case::a_reverted_rollback(&[Us(CHANGE), DEPLOY, Eu(ADD), DEPLOY, Rollback, Eu(REMOVE)], verified("eu"))]
#[case::a_change_after_a_mix_up(&[Us(CHANGE), Deploy("us.yaml"), DEPLOY, Eu(ADD), DEPLOY], verified("eu"))]
#[case::a_mix_up_and_its_own_name(&[Eu(NAME_EU), DEPLOY, Deploy("us.yaml"), Rollback], verified("eu"))]
#[case::a_mix_up_and_the_other_name(&[Us(NAME_US), Us(SCALE), DEPLOY, Deploy("us.yaml"), Rollback], verified("eu"))]
#[case::a_hotfix_that_was_undone(&[Us(CHANGE), DEPLOY, Set(CHANGE), DEPLOY], verified("eu"))]
#[case::many_commits(&[DEPLOY, Eu(CHANGE), DEPLOY, Churn], verified("eu"))]
#[case::many_commits_to_a_superset(&[Us(ADD), DEPLOY, Churn], verified("eu"))]
#[case::an_unchanged_deploy(&[DEPLOY, Us(ADD), DEPLOY], doubted("eu"))]
#[case::a_first_deploy_of_the_wrong_file(&[Us(DEBUG_LARGE), Deploy("us.yaml"), DEPLOY], doubted("eu"))]
fn the_source_is_not_refused(#[case] steps: &[Step], #[case] want: Outcome) {
    assert_eq!(outcome(&plain_helm(steps)), want);
    assert_eq!(outcome(&helmfile(steps)), want);
}

#[rstest]
#[case::a_rollback(&[DEPLOY, Eu(ADD), DEPLOY, Rollback])]
#[case::a_hotfix(&[Us(CHANGE), DEPLOY, Set(CHANGE)])]
#[case::reused_values(&[DEPLOY, Eu(ADD), Set(TAG)])]
fn the_source_can_be_declared(#[case] steps: &[Step]) {
    let mut tree = plain_helm(steps);
    declare(&mut tree, "eu.yaml");
    assert_eq!(tree.identify().unwrap().pipeline.label(), "eu.yaml");

    let mut tree = helmfile(steps);
    tree.options.naming.declaration = Some(Declaration::Environment("eu".to_owned()));
    assert!(tree.identify().is_ok());
}

/// The deploy of March 5 may have moved the release to a new file. A file from after it may be a copy of a hotfix.
#[rstest]
#[case::before_the_deploy("2026-03-04T12:00:00Z", verified("qa"))]
#[case::after_the_deploy("2026-03-06T12:00:00Z", Outcome::Asked)]
fn a_release_may_move_to_a_new_file(#[case] date: &str, #[case] want: Outcome) {
    let mut tree = plain_helm(&[DEPLOY, Unrelated, Set(CHANGE)]);
    commit(&mut tree, date, "qa.yaml", &INSTALLED.replace(CHANGE.old, CHANGE.new));
    assert_eq!(outcome(&tree), want);
}

#[test]
fn a_file_that_the_release_has_left_behind_cannot_be_declared() {
    let steps = [DEPLOY, Eu(CHANGE), DEPLOY];

    let mut tree = plain_helm(&steps);
    declare(&mut tree, "us.yaml");
    assert!(matches!(tree.identify(), Err(PlacementError::OtherEnvironment { .. })));

    let mut tree = helmfile(&steps);
    tree.options.naming.declaration = Some(Declaration::Environment("us".to_owned()));
    assert!(matches!(tree.identify(), Err(PlacementError::OtherEnvironment { .. })));
}

#[rstest]
#[case::after_a_change(&[DEPLOY, Eu(CHANGE), DEPLOY, Move], verified("eu"))]
#[case::before_a_change(&[DEPLOY, Move, Eu(ADD), DEPLOY], verified("eu"))]
#[case::after_a_rollback(&[DEPLOY, Eu(ADD), DEPLOY, Rollback, Move], Outcome::Asked)]
fn a_moved_file_keeps_its_history(#[case] steps: &[Step], #[case] want: Outcome) {
    assert_eq!(outcome(&plain_helm(steps)), want);
}

/// The release has got the new value either from the helmfile of March 2, or from a hotfix.
#[rstest]
#[case::its_own("eu", "www", verified("eu"))]
#[case::that_of_the_other("us", "shop", Outcome::Asked)]
fn a_change_in_the_helmfile_counts(#[case] environment: &str, #[case] at_first: &str, #[case] want: Outcome) {
    let mut tree = helmfile(&[DEPLOY]);
    commit(&mut tree, LONG_BEFORE, HELMFILE, &helmfile_with_site(environment, at_first));
    let text = format!("# {environment}\n{}", helmfile_with_site(environment, "shop"));
    commit(&mut tree, "2026-03-02T12:00:00Z", HELMFILE, &text);

    play(&mut tree, &[DEPLOY, Unrelated, Set(CHANGE)]);

    assert_eq!(outcome(&tree), want);
}

#[test]
fn another_environment_is_not_suggested_after_a_rollback() {
    let steps = [DEPLOY, Eu(ADD), DEPLOY, Rollback];
    assert_eq!(suggested_files(&plain_helm(&steps)), [""; 0]);
    assert_eq!(helmfile(&steps).advice().question, Some(Question::Environment { choices: Vec::new() }));
}

#[test]
#[ignore = "needs helm"]
fn strict_asks_for_the_declaration_that_ends_a_doubt() {
    let mut tree = helm::installed(&[("us.yaml", INSTALLED)], INSTALLED);
    git(&tree, LONG_BEFORE, &["init", "--quiet"]);
    commit(&mut tree, LONG_BEFORE, "eu.yaml", INSTALLED);
    play(&mut tree, &[DEPLOY, Us(ADD), DEPLOY]);
    tree.options.strict = true;

    assert!(matches!(tree.place(), Err(PlacementError::Unverified { .. })));
    assert_eq!(suggested_files(&tree), [""; 0]);

    declare(&mut tree, "eu.yaml");
    assert_eq!(tree.place().unwrap().unverified(), None);
}

#[rstest]
#[case::without_a_rival(&[Us(ADD), DEPLOY], true)]
#[case::beside_a_rival(&[DEPLOY, Eu(ADD), Set(TAG)], false)]
#[ignore = "needs helm"]
fn an_upgrade_is_not_suggested_for_a_doubted_guess(#[case] steps: &[Step], #[case] is_suggested: bool) {
    let mut tree = helm::installed(&[("us.yaml", INSTALLED)], INSTALLED);
    git(&tree, LONG_BEFORE, &["init", "--quiet"]);
    commit(&mut tree, LONG_BEFORE, "eu.yaml", INSTALLED);
    play(&mut tree, steps);

    assert_eq!(matches!(tree.place().unwrap().deploy, DeployMethod::HelmUpgrade { .. }), is_suggested);
}

#[test]
#[ignore = "needs helm"]
fn strict_offers_no_environment_beside_a_rival() {
    let mut tree = helmfile_with_tools(&[DEPLOY, Eu(ADD), Set(TAG)]);
    tree.options.strict = true;
    assert_eq!(tree.advice().question, Some(Question::Environment { choices: Vec::new() }));
}

/// Helm keeps only the last revisions.
#[rstest]
#[case::reused_values(&[DEPLOY, Eu(ADD), Set(TAG), Set(SAME)], doubted("us"))]
#[case::after_several_changes(&[DEPLOY, Eu(NAME_EU), Eu(ADD), Eu(SCALE), Set(TAG), Set(SAME)], doubted("us"))]
#[case::a_file_that_never_had_them(&[Us(ADD), DEPLOY, Set(TAG), Set(SAME)], verified("eu"))]
#[case::a_followed_change(&[DEPLOY, Us(NAME_US), DEPLOY, Eu(ADD), DEPLOY], verified("eu"))]
fn a_dropped_revision_may_have_read_another_file(#[case] steps: &[Step], #[case] want: Outcome) {
    for mut tree in [plain_helm(steps), helmfile(steps)] {
        let release = tree.live.release.as_mut().unwrap();
        let first = release["earlier"].as_array_mut().unwrap().pop().unwrap();
        release["installedAt"] = first["deployedAt"].clone();

        assert_eq!(outcome(&tree), want);
    }
}
