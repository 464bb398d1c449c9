//! The CPU request of one pod starts at 1000m.

use rstest::rstest;

use super::{Rollback, Undo};
use crate::core::model::resources::ResourceKey;
use crate::core::record::standing::timeline::story::{Story, slot};
use crate::core::record::standing::timeline::{Change, ChangedValue, Cut, UndoProgress};

impl Undo {
    /// For a workload whose last change is this cut.
    pub(crate) fn after(cut: &Cut) -> Self {
        let values = vec![ChangedValue { new: cut.setting(), old: cut.old, is_repeated: false }];
        let change = Change {
            by: cut.by,
            since: Some(cut.started),
            values,
            run: cut.by.run(),
            progress: UndoProgress::NotBegun,
        };
        Self { change: Some(change), ..Story::of("run 400").undo() }
    }
}

#[rstest]
#[case::run("run 400", Rollback::LastRun, 1000)]
#[case::second_run("run 400, run 200", Rollback::LastRun, 400)]
#[case::repeated_run("run 400, run 400", Rollback::LastRun, 1000)]
#[case::repeated_after_a_restart("run 400, restart, run 400", Rollback::LastRun, 1000)]
#[case::failed_repeat("run 400, fail 400", Rollback::NewRun, 1000)]
#[case::merged_run("run 400, merge", Rollback::LastRun, 1000)]
#[case::release("release 400", Rollback::NewRun, 1000)]
#[case::release_after_a_run("adopt 400, release 200", Rollback::NewRun, 400)]
#[case::two_releases("release 400, release 200", Rollback::NewRun, 400)]
#[case::accepted_release("release 400, run 400", Rollback::NewRun, 1000)]
#[case::release_over_an_abandoned_branch("branch 400, release 600", Rollback::NewRun, 1000)]
#[case::release_of_a_rolled_back_value("run 400, rollback, release 400, release 200", Rollback::NewRun, 400)]
#[case::reverted_edit("run 400, merge, edit-memory 2000, edit-memory 1000", Rollback::LastRun, 1000)]
#[case::two_reverted_edits("release 400, release 600, release 800, release 400", Rollback::NewRun, 1000)]
#[case::reverted_edit_of_the_cut("run 400, merge, release 600, release 400", Rollback::LastRun, 1000)]
#[case::edit_that_has_lasted("adopt 400, release 600, days 2, release 400", Rollback::NewRun, 600)]
#[case::cut_before_an_increase("run 400, merge, edit-memory 2000", Rollback::LastRun, 1000)]
fn a_rollback_undoes_the_last_change_once(#[case] events: &str, #[case] how: Rollback, #[case] restored: u64) {
    let mut story = Story::of(events);
    assert_eq!(story.undo().rollback, how);

    story.apply("rollback", 0);
    let for_template = story.standing().values().amount(&slot(ResourceKey::RequestsCpu));
    assert_eq!(story.amount_at(story.now), restored);
    assert_eq!(for_template.unwrap_or(story.in_template()), restored);
    assert_eq!(story.undo().rollback, Rollback::Nothing);

    story.apply("adopt", restored);
    assert_eq!(story.undo().rollback, Rollback::Nothing);
    assert_eq!(story.undo().steps, []);
}

#[rstest]
#[case::no_change("", None)]
#[case::raise_by_a_release("release 2000", None)]
#[case::hotfix("release 400, release 600", Some("1"))]
#[case::revert("release 400, release 1000", None)]
#[case::old_release("release 400, days 29", Some("1"))]
#[case::overtaken_long_ago("run 400, merge, release 200, days 29", Some("400m"))]
#[case::failed_canary("adopt 400, fail 200", Some("1"))]
fn without_a_change_to_roll_back_an_older_cut_is_named(#[case] events: &str, #[case] amount: Option<&str>) {
    let undo = Story::of(events).undo();
    assert_eq!(undo.rollback, Rollback::Nothing);
    assert_eq!(
        restoring_flags(&undo),
        Vec::from_iter(amount.map(|amount| format!(" --set app=requests.cpu={amount} --steps 100%")))
    );
}

fn restoring_flags(undo: &Undo) -> Vec<String> {
    let restored = undo.change.as_ref().map_or_default(Change::old_values);
    let commands = undo.decreases_beside(&restored).into_iter().filter_map(|decrease| decrease.restore);
    commands.map(|command| command.flags).collect()
}

#[rstest]
#[case::only_the_last("adopt 400", &[])]
#[case::same_value("adopt 600, adopt 400, release 200", &["requests.cpu=600m", "requests.cpu=1"])]
#[case::other_value("adopt 400, edit-memory 500", &["requests.cpu=1"])]
#[case::older_than_four_weeks("adopt 400, days 29, edit-memory 500", &[])]
#[case::raised_again("adopt 400, release 1000, edit-memory 500", &[])]
#[case::lost_with_its_pods("run 400, restart, edit-memory 500", &[])]
#[case::reverted_edit("edit-memory 2000, edit-memory 1000, adopt 400", &[])]
#[case::reverted_edit_around_a_run("edit-memory 2000, adopt 400, edit-memory 1000", &[])]
#[case::below_a_later_limit("adopt 400, limit 500", &["requests.cpu=1,limits.cpu=1"])]
fn the_other_decreases_are_listed_with_their_commands(#[case] events: &str, #[case] values: &[&str]) {
    let expected = values.iter().map(|values| format!(" --set app={values} --steps 100%")).collect::<Vec<_>>();
    assert_eq!(restoring_flags(&Story::of(events).undo()), expected);
}

#[rstest]
#[case::added_limit("adopt 400, limit 2000", true)]
#[case::added_limit_after_an_increase("memory 2000, limit 2000", true)]
#[case::removed_again("adopt 400, limit 2000, limit 0", false)]
#[case::hotfix_after_an_increase("memory 2000, release 1500", true)]
#[case::old_cut_after_an_increase("memory 2000, release 400, days 29", true)]
#[case::resize_after_an_increase("memory 2000, resize 1500", true)]
#[case::reverted_edit_after_an_increase("memory 2000, release 1500, release 1000", false)]
#[case::increase_alone("memory 2000, restart", false)]
fn a_rollback_passes_over_no_change_that_it_cannot_undo(#[case] events: &str, #[case] is_refused: bool) {
    let undo = Story::of(events).undo();
    assert_eq!(undo.obstacle.is_some(), is_refused);
    assert!(!(is_refused && undo.can_roll_back()));
}
