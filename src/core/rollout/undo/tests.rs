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
        undo.of_other_cut.map(|rollout| rollout.flags),
        amount.map(|amount| format!(" --set app=requests.cpu={amount}"))
    );
}
