//! Report text shared by HTML and Markdown. Text from the cluster passes through `quote`, which sanitizes it for the
//! format.

use jiff::Timestamp;

use super::figures::{self, setting};
use crate::core::report::{
    Account, Change, Effect, Gap, Lasting, Place, Prices, Report, Standing, Undo, Unknown, Wanted,
};
use crate::core::resources::ContainerResources;
use crate::core::rollout::cause::Cause;
use crate::core::rollout::outcome::Ending;
use crate::render::text::{self, plural};

/// A sentence and its optional command.
pub type Advice = (String, Option<String>);

/// Builds report text with a format-specific sanitizer.
#[derive(Clone, Copy)]
pub struct Words {
    pub quote: fn(&str) -> String,
}

/// `2026-03-01 10:00 UTC`.
pub fn minute(at: Timestamp) -> String {
    at.strftime("%Y-%m-%d %H:%M UTC").to_string()
}

/// The symbol and label for a run's state.
pub const fn standing(standing: Standing) -> (&'static str, &'static str) {
    match standing {
        Standing::Done => ("✔", "Done"),
        Standing::Undone => ("↩", "Rolled back"),
        Standing::NeedsHelp => ("✖", "Needs attention"),
        Standing::Halted => ("‖", "Stopped"),
        Standing::UnderWay => ("…", "In progress"),
        Standing::Aborted => ("■", "Aborted"),
        Standing::Superseded => ("→", "Superseded"),
    }
}

/// `2 cores of CPU instead of 6.4 cores, and …`; `None` if the requests are unchanged.
fn asks(change: &Change) -> Option<String> {
    let parts = [figures::Figure::cpu(change), figures::Figure::memory(change)]
        .into_iter()
        .filter(figures::Figure::is_changed)
        .map(|figure| format!("{} of {} instead of {}", figure.after, what(figure.name), figure.before))
        .collect::<Vec<_>>();
    (!parts.is_empty()).then(|| parts.join(", and "))
}

fn what(name: &str) -> &str {
    if name == "CPU" { "CPU" } else { "memory" }
}

impl Words {
    fn name(self, account: &Account) -> String {
        (self.quote)(&account.workload.name)
    }

    /// A run's outcome in one or two sentences, without kapr-specific terms.
    pub fn outcome(self, account: &Account) -> String {
        let (name, run) = (self.name(account), &account.chapter.summary);
        let steps = run.steps.iter().filter(|step| step.passed.is_some()).count();
        let held = |change: &Change| match asks(change) {
            Some(asks) => format!("When it ended, the {} of {name} requested {asks}.", plural(change.pods, "pod")),
            None => format!(
                "When it ended, the {} of {name} had new limits; their requests were unchanged.",
                plural(change.pods, "pod")
            ),
        };
        match (account.standing, &account.effect) {
            (Standing::Done, Effect::Changed(change)) => {
                let tried = if steps > 1 {
                    format!("The change was tried on a few of them first, in {steps} steps, and every step passed.")
                } else {
                    "The change was checked on the running pods, and passed.".to_owned()
                };
                format!("{} {tried}", held(change))
            }
            (Standing::Done, _) => format!("The new values of {name} passed every step."),
            (Standing::Undone, _) if matches!(account.chapter.cause(), Some(Cause::Asked { .. })) => {
                let proven = if account.chapter.was_proven() { "had passed every step, and " } else { "" };
                format!("The change of {name} {proven}was rolled back on request. {BACK}")
            }
            (Standing::Undone, _) => format!("The change of {name} did not pass and was rolled back. {BACK}"),
            (Standing::NeedsHelp, _) => format!(
                "The change of {name} failed, and {} could not be restored: check {}.",
                plural(run.not_restored.len(), "pod"),
                self.some(run.not_restored.iter().map(AsRef::as_ref))
            ),
            (Standing::Aborted, Effect::Changed(change)) => format!(
                "The change of {name} was aborted. {} Pods that it had not reached are unchanged.",
                held(change)
            ),
            (Standing::Aborted, _) => format!("The change of {name} was aborted."),
            (Standing::Superseded, _) => match &run.ending {
                Ending::Superseded { by_run } => {
                    format!("Run {by_run} took over before this change of {name} was finished.")
                }
                _ => format!("A later run took over before this change of {name} was finished."),
            },
            (Standing::UnderWay, _) => format!("The change of {name} is in progress: {}.", progress(account)),
            (Standing::Halted, _) => {
                format!(
                    "The change of {name} stopped before finishing and needs to be resumed or rolled back: {}.",
                    progress(account)
                )
            }
        }
    }

    /// The recorded cause of the rollback.
    pub fn cause(self, account: &Account) -> Option<String> {
        account.chapter.cause().map(|cause| (self.quote)(&cause.to_string()))
    }

    pub fn title(self, report: &Report) -> String {
        match (&report.place, &report.accounts[..]) {
            (Place::Workload, [one]) => {
                format!("{} in {}", self.name(one), (self.quote)(&one.workload.namespace))
            }
            (Place::Workload, _) => "Workload".to_owned(),
            (Place::Namespace(namespace), _) => format!("Workloads in {}", (self.quote)(namespace)),
            (Place::Everywhere, _) => "Workloads in all namespaces".to_owned(),
        }
    }

    /// The summary of the whole report.
    pub fn summary(self, report: &Report) -> String {
        if let (Place::Workload, [one]) = (&report.place, &report.accounts[..]) {
            return self.outcome(one);
        }
        let totals = report.totals();
        let all = report.accounts.len() + report.unread.len();
        let mut out = format!("{} of {} new values.", totals.changed, has(all));
        if let Some(asks) = asks(&totals.change) {
            out = format!("{out} After the change, their {} requested {asks}.", plural(totals.change.pods, "pod"));
        }
        let count = |standing, one: &str, many: &str| match report.count(standing) {
            0 => None,
            1 => Some(format!("1 {one}")),
            n => Some(format!("{n} {many}")),
        };
        let others = [
            count(Standing::NeedsHelp, "needs attention", "need attention"),
            count(Standing::Halted, "is stopped", "are stopped"),
            count(Standing::UnderWay, "is in progress", "are in progress"),
            count(Standing::Undone, "was rolled back", "were rolled back"),
            (!report.unread.is_empty()).then(|| format!("{} could not be read", report.unread.len())),
        ];
        let others = others.into_iter().flatten().collect::<Vec<_>>();
        if others.is_empty() { out } else { format!("{out} {}.", sentence(&others)) }
    }

    pub fn gap(self, gap: &Gap, account: &Account) -> String {
        let seen = |evaluator: &str| {
            figures::meaning(evaluator).map_or_else(|| (self.quote)(evaluator), |(name, _)| name.to_owned())
        };
        match gap {
            Gap::NothingMeasured => {
                "No metrics, such as CPU throttling, were analyzed. Pods were checked for readiness and restarts."
                    .to_owned()
            }
            Gap::StepsNotMeasured(steps) => format!("{} passed without a measurement.", plural(*steps, "step")),
            Gap::CouldNotTell { evaluator, looks, of } => {
                format!(
                    "{}: {looks} of {} gave no result, which never counts as a pass.",
                    seen(evaluator),
                    plural(*of, "measurement")
                )
            }
            Gap::NoControl { evaluator, looks, of } => format!(
                "{}: in {looks} of {} there were no unchanged pods left to compare with.",
                seen(evaluator),
                plural(*of, "measurement")
            ),
            Gap::LeftAlone(pods) => {
                format!("{} left out: {}.", was(pods.len()), self.some(pods.iter().map(AsRef::as_ref)))
            }
            Gap::WithoutValues { pods, of } => {
                format!("{pods} of the {} now running do not have the new values.", plural(*of, "pod"))
            }
            Gap::PodsNotRead(why) => format!("The current pod state could not be read: {}", (self.quote)(why)),
            Gap::PodsNotKept => {
                "Per-pod details are recorded only for the last run; this run has only pod counts.".to_owned()
            }
            Gap::WorkloadGone => "The workload has since been deleted. This report is based on its record.".to_owned(),
            Gap::AfterTheEnd => match account.chapter.ended {
                Some(ended) => format!("Nothing was measured after the run ended ({}).", minute(ended)),
                None => "The run has not finished.".to_owned(),
            },
        }
    }

    /// Whether new pods get the values, and the command that persists them.
    pub fn lasting(self, lasting: &Lasting) -> Option<Advice> {
        match lasting {
            Lasting::NotAsked => None,
            Lasting::NotKnown => Some(("It is unknown whether new pods get these values.".to_owned(), None)),
            Lasting::InTemplate => Some(("New pods also get these values: the template has them.".to_owned(), None)),
            Lasting::WithNextDeploy => Some((
                "The next deploy writes these values into the template. Until then, new pods may get the old ones."
                    .to_owned(),
                None,
            )),
            Lasting::OnThesePodsOnly { born_with, keep } => {
                let old = if born_with.is_empty() { "old values".to_owned() } else { self.values(born_with) };
                Some((
                    format!(
                        "Only the running pods have these values. New pods, such as those of the next deploy, get {old}. To keep the new values:"
                    ),
                    Some(plain(keep)),
                ))
            }
        }
    }

    /// `CPU request 250m, memory limit 192Mi`, with the container where there are several.
    fn values(self, values: &ContainerResources) -> String {
        let one = |(name, block): (&String, &crate::core::resources::Resources)| {
            let container = if values.len() > 1 { format!("{}: ", (self.quote)(name)) } else { String::new() };
            let block = block.present().map(|(key, value)| format!("{} {}", setting(key), key.show(value)));
            format!("{container}{}", block.collect::<Vec<_>>().join(", "))
        };
        values.iter().map(one).collect::<Vec<_>>().join("; ")
    }

    /// The first few names, and a count of the rest.
    fn some<'a>(self, names: impl ExactSizeIterator<Item = &'a str>) -> String {
        let all = names.len();
        let named = names.take(NAMED).map(self.quote).collect::<Vec<_>>().join(", ");
        if all > NAMED { format!("{named} and {} more", all - NAMED) } else { named }
    }
}

/// Why a workload is excluded from the totals.
pub fn reason(why: Unknown) -> String {
    match why {
        Unknown::NotOver => "not finished".to_owned(),
        Unknown::Superseded { by_run } => format!("run {by_run} took over"),
        Unknown::NotRestored { pods } => format!("{} could not be restored", plural(pods, "pod")),
        Unknown::StoppedOnTheWay => "aborted while pods were being resized".to_owned(),
        Unknown::WhichPods { at_target, touched } => {
            format!("{at_target} of {touched} pods got the values, and their previous values differed")
        }
    }
}

pub fn undo(undo: &Undo) -> Advice {
    match undo {
        Undo::Command(command) => {
            ("To restore every pod's values from before this run:".to_owned(), Some(plain(command)))
        }
        Undo::Nothing => ("There is nothing to undo: the old values are back.".to_owned(), None),
        Undo::LaterRun(later) => (format!("Only the last run can be undone, which is run {later}."), None),
        Undo::InTemplate => {
            ("The template has the values now. To undo them, deploy a manifest with the old ones.".to_owned(), None)
        }
        Undo::WorkloadGone => ("The workload no longer exists.".to_owned(), None),
    }
}

/// The note on the prices used.
pub fn priced(prices: &Prices) -> String {
    let one = |price: Option<_>, what| price.map(|price| format!("{price} {} for {what}", prices.currency));
    let both = [one(prices.cpu, "a core"), one(prices.memory, "a GiB of memory")];
    let both = both.into_iter().flatten().collect::<Vec<_>>().join(" and ");
    format!(
        "Costs use the given monthly prices: {both}. Savings are realized once the freed capacity is released or reused."
    )
}

/// The sentence for a complete rollback.
const BACK: &str = "Every resized pod has its old values again.";

/// Maximum pods listed in a sentence.
const NAMED: usize = 5;

/// The previous value: `250m`, or each distinct value with its pod count.
pub fn before(wanted: &Wanted) -> String {
    let show = |value: Option<u64>| value.map_or_else(|| "none".to_owned(), |value| wanted.key.show(value));
    match &wanted.before[..] {
        [] => "no pod was resized".to_owned(),
        [(value, _)] => show(*value),
        several => {
            let one = |(value, pods): &(Option<u64>, usize)| format!("{} ({})", show(*value), plural(*pods, "pod"));
            several.iter().map(one).collect::<Vec<_>>().join(", ")
        }
    }
}

fn progress(account: &Account) -> String {
    let run = &account.chapter.summary;
    let passed = run.steps.iter().filter(|step| step.passed.is_some()).count();
    format!("{passed} of {} passed", plural(run.started.policy.steps.shares().len(), "step"))
}

fn has(all: usize) -> String {
    if all == 1 { "1 workload has".to_owned() } else { format!("{all} workloads have") }
}

fn was(pods: usize) -> String {
    if pods == 1 { "1 pod was".to_owned() } else { format!("{pods} pods were") }
}

/// `A, b and c`.
fn sentence(parts: &[String]) -> String {
    match parts {
        [all @ .., last] if !all.is_empty() => format!("{} and {last}", all.join(", ")),
        _ => parts.concat(),
    }
}

/// Strips terminal control characters. The template does the HTML escaping.
pub fn plain(text: &str) -> String {
    text::clean(text).into_owned()
}
