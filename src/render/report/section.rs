//! The view model of one run: ready-made text and rows for the report templates.

use jiff::Timestamp;

use super::chart::{Bar, Chart, bars, share};
use super::figures::{Figure, money, setting};
use super::words::{Advice, Words, before, minute, plain, reason, standing, undo};
use crate::core::evidence::recheck;
use crate::core::history::Chapter;
use crate::core::journal::Fate;
use crate::core::past::{Found, short};
use crate::core::report::{Account, Effect, Now, Place, PodRow, Pods, Report, Standing, Unknown, Wanted};
use crate::render::past_view::charts;
use crate::render::text::{age, clean, plural};
use crate::render::{evidence, wording};

pub struct Section {
    pub id: usize,
    pub name: String,
    /// `deployment`, with its namespace where there are several.
    pub place: String,
    pub symbol: &'static str,
    pub word: &'static str,
    pub class: &'static str,
    pub outcome: String,
    pub cause: Option<String>,
    pub pods: usize,
    pub figures: Vec<Figure>,
    pub money: Option<String>,
    /// The cost change in millionths, used as the sort key.
    pub paid: i64,
    /// Why there are no figures.
    pub unknown: Option<String>,
    pub values: Vec<ValueRow>,
    pub past: Vec<Past>,
    pub charts: Vec<Chart>,
    pub bars: Vec<Bar>,
    pub settings: Vec<String>,
    pub rows: Vec<Row>,
    pub gaps: Vec<String>,
    pub lasting: Option<Advice>,
    pub undo: Advice,
    pub facts: Vec<(&'static str, String)>,
    pub others: Vec<Other>,
}

/// One target value of the run.
pub struct ValueRow {
    pub container: String,
    pub setting: &'static str,
    pub before: String,
    pub after: String,
}

/// A container's usage history before the run.
pub struct Past {
    pub title: String,
    pub sentences: Vec<String>,
    /// Text charts.
    pub picture: String,
}

/// A pod.
pub struct Row {
    pub name: String,
    pub step: String,
    pub note: &'static str,
    /// Pairs of setting name and value.
    pub values: Vec<(String, String)>,
    pub restarts: String,
}

/// Another run of the same workload.
pub struct Other {
    pub run: u32,
    pub began: String,
    pub word: &'static str,
    pub effect: String,
}

impl Section {
    pub fn new(id: usize, account: &Account, report: &Report, words: Words) -> Self {
        let crashes = recheck::describe(&account.unhealthy).map(|crashes| (words.quote)(&crashes));
        let shown = if crashes.is_some() { Standing::NeedsHelp } else { account.standing };
        let (symbol, word) = standing(shown);
        let run = &account.chapter.summary;
        let change = account.effect.change();
        Self {
            id,
            name: (words.quote)(&account.workload.name),
            place: place(account, report, words),
            symbol,
            word,
            class: class(shown),
            outcome: words.outcome(account),
            cause: words.cause(account).or(crashes),
            pods: change.map_or_else(|| account.chapter.pods(), |change| change.pods),
            figures: change.map(|change| vec![Figure::cpu(change), Figure::memory(change)]).unwrap_or_default(),
            money: change.and_then(|change| money(report.prices.as_ref(), change)),
            paid: change
                .and_then(|change| report.prices.as_ref()?.saved(change))
                .map_or(0, |saved| -saved.get_millionths()),
            unknown: unknown(&account.effect),
            values: values(account, words),
            past: run.started.history.iter().map(past).collect(),
            charts: account.signals.iter().filter_map(|signal| Chart::of(signal, account, words)).collect(),
            bars: bars(account),
            settings: settings(account, words),
            rows: match &account.pods {
                Pods::Listed(rows) => rows.iter().map(|row| pod(row, account, words)).collect(),
                Pods::Counted(_) => Vec::new(),
            },
            gaps: account.gaps.iter().map(|gap| words.gap(gap, account)).collect(),
            lasting: words.lasting(&account.lasting).or_else(|| resume(account)),
            undo: undo(&account.undo),
            facts: facts(account, report.made_at, words),
            others: others(account),
        }
        .with_steps_of(run.started.policy.steps.shares().len())
    }

    /// Adds the total number of steps if not all were started.
    fn with_steps_of(mut self, all: usize) -> Self {
        if self.bars.len() < all {
            self.facts.push(("Steps", format!("{} of {all} started", self.bars.len())));
        }
        self
    }

    pub fn chart_height(&self) -> usize {
        self.bars.len() * 40
    }
}

const fn class(standing: Standing) -> &'static str {
    match standing {
        Standing::Done => "good",
        Standing::NeedsHelp => "bad",
        Standing::Halted | Standing::UnderWay | Standing::Undone => "attention",
        Standing::Aborted | Standing::Superseded => "quiet",
    }
}

fn place(account: &Account, report: &Report, words: Words) -> String {
    let kind = account.workload.kind.singular();
    match report.place {
        Place::Everywhere => format!("{kind} in {}", (words.quote)(&account.workload.namespace)),
        Place::Workload | Place::Namespace(_) => kind.to_owned(),
    }
}

fn resume(account: &Account) -> Option<Advice> {
    let command = account.resume.as_deref()?;
    Some(("To resume the run:".to_owned(), Some(plain(command))))
}

/// The text shown in place of totals.
fn unknown(effect: &Effect) -> Option<String> {
    match effect {
        Effect::Changed(_) => None,
        Effect::Unchanged => Some("unchanged".to_owned()),
        Effect::Unknown(why) => Some(reason(*why)),
    }
}

fn values(account: &Account, words: Words) -> Vec<ValueRow> {
    let one = |wanted: &Wanted| {
        let after = match account.standing {
            Standing::Undone => format!("as before; {} was tried", wanted.key.show(wanted.value)),
            _ => wanted.key.show(wanted.value),
        };
        ValueRow {
            container: (words.quote)(&wanted.container),
            setting: setting(wanted.key),
            before: before(wanted),
            after,
        }
    };
    account.wanted.iter().map(one).collect()
}

fn past(found: &Found) -> Past {
    Past {
        title: format!("{} in the {} before the run", clean(&found.container), short(found.span)),
        sentences: found.sentences().iter().map(|(_, sentence)| clean(sentence).into_owned()).collect(),
        picture: charts(found).join("\n"),
    }
}

fn settings(account: &Account, words: Words) -> Vec<String> {
    let several = account.chapter.summary.started.target.len() > 1;
    let one = |wanted: &Wanted| {
        let container = if several { format!("{}: ", (words.quote)(&wanted.container)) } else { String::new() };
        format!("{container}{}", setting(wanted.key))
    };
    account.wanted.iter().map(one).collect()
}

fn pod(row: &PodRow, account: &Account, words: Words) -> Row {
    let (step, left) = match row.fate {
        Fate::Taken { step } => (share(account, step), ""),
        Fate::Released => ("–".to_owned(), "released by this run"),
        Fate::Skipped => ("–".to_owned(), "skipped: not enough node capacity"),
        Fate::Evicted => ("–".to_owned(), "evicted and replaced"),
        Fate::Foreign => ("–".to_owned(), "excluded: changed by another client"),
    };
    let show = |at: usize, value: Option<u64>| {
        value.map_or_else(|| "none".to_owned(), |value| account.wanted[at].key.show(value))
    };
    let both = |at: usize, old: Option<u64>| match &row.now {
        Now::Seen { values, .. } if values[at] == old => format!("{}, as before", show(at, old)),
        Now::Seen { values, .. } => format!("{} → {}", show(at, old), show(at, values[at])),
        Now::Gone | Now::Unread => format!("{} before", show(at, old)),
    };
    let values = row.before.iter().enumerate().map(|(at, old)| both(at, *old));
    Row {
        name: (words.quote)(&row.name),
        step,
        note: if left.is_empty() && row.now == Now::Gone { "since deleted" } else { left },
        values: settings(account, words).into_iter().zip(values).collect(),
        restarts: match &row.now {
            Now::Seen { restarts: 0, .. } => "none".to_owned(),
            Now::Seen { restarts, .. } => restarts.to_string(),
            Now::Gone | Now::Unread => "unknown".to_owned(),
        },
    }
}

fn facts(account: &Account, now: Timestamp, words: Words) -> Vec<(&'static str, String)> {
    let run = &account.chapter.summary;
    let took = age(account.chapter.duration(now));
    let ended =
        account.chapter.ended.map_or_else(|| "not yet".to_owned(), |at| format!("{}, after {took}", minute(at)));
    let mut facts = vec![
        ("Workload", (words.quote)(&account.workload.to_string())),
        ("Run", format!("{}, revision {}", run.started.run, run.started.revision)),
        ("Started", minute(run.at)),
        ("Ended", ended),
        ("Checks", evidence::lines(account.checks).join(", ")),
        ("By", (words.quote)(&run.by)),
    ];
    facts.extend(
        run.takeovers.iter().map(|next| ("Taken over", format!("{}, {}", (words.quote)(&next.by), minute(next.at)))),
    );
    let preempted = Some(&run.preempted).filter(|pods| !pods.is_empty());
    facts.extend(preempted.map(|pods| ("Preemption", (words.quote)(&wording::made_room(pods)))));
    facts.extend(run.started.reason.as_deref().map(|reason| ("Reason", (words.quote)(reason))));
    facts.push(("Values from", (words.quote)(&run.started.origin)));
    facts.push(("Program", format!("kubectl-kapr {}", (words.quote)(&run.started.program))));
    facts
}

fn others(account: &Account) -> Vec<Other> {
    let one = |(chapter, effect): &(Chapter, Effect)| Other {
        run: chapter.summary.started.run,
        began: minute(chapter.summary.at),
        word: wording::outcome_word(chapter),
        effect: match effect {
            Effect::Changed(change) => {
                let [cpu, memory] = [Figure::cpu(change), Figure::memory(change)];
                format!("{}: CPU {}, memory {}", plural(change.pods, "pod"), cpu.difference, memory.difference)
            }
            Effect::Unchanged | Effect::Unknown(Unknown::Superseded { .. }) => unknown(effect).unwrap_or_default(),
            Effect::Unknown(why) => reason(*why),
        },
    };
    account.others.iter().map(one).collect()
}
