//! The text of a pull request, for `recommend -o markdown` and `plan -o markdown`.
//!
//! A pull request may change hundreds of workloads, while a forge limits the length of its text and acts on some of the
//! words in it. The text is therefore built from sections that can each be shortened, and a message that applies to
//! several workloads appears only once. A word that a forge could read as markup, a mention, a link or a quick action
//! is shown as code. For example, `@all` in a message from the cluster notifies nobody.

mod advice;
mod layout;
mod namespaces;
pub(crate) mod plan;

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::sync::LazyLock;

use regex::Regex;

use super::report::{code_span, cost_change};
use super::term::text::{plural, sanitize, truncate_middle};
use crate::core::base::name_list::name_list;
use crate::core::model::resources::ResourceKey;
use crate::core::status::report::{Prices, RequestsChange};

/// In bytes, for the lines of all sections. GitHub takes 65,536 characters, and a script adds some.
const BUDGET: usize = 56_000;

/// What a long section leaves to each later one.
const RESERVE: usize = 5_000;

/// Room for the heading of a section, and for its note.
const FRAME: usize = 300;

/// The most workloads that one item names.
const MAX_SUBJECTS: usize = 20;

/// The most workloads that are named in an item about all of them.
const MAX_REPEATED_SUBJECTS: usize = 3;

/// In columns, for one name or message.
const MAX_TEXT: usize = 500;

/// A command in backticks counts as one word.
static WORD: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"`[^`]+`\S*|\S+").expect("the pattern is valid"));

/// All strings are Markdown, so text from the cluster or the repository must come through [`code`] or [`prose`].
pub(crate) struct Section {
    title: &'static str,
    /// Empty for a list.
    columns: &'static [&'static str],
    rows: Vec<String>,
    items: Vec<Item>,
    is_folded: bool,
    /// Paragraphs after its lines.
    afterword: String,
    /// How much of it the earlier sections leave room for.
    reserve: usize,
}

struct Item {
    message: String,
    subjects: BTreeSet<String>,
}

pub(crate) struct ValueRow<'a> {
    /// As Markdown.
    pub workload: &'a str,
    /// Set if the workload has several.
    pub container: Option<&'a str>,
    pub key: ResourceKey,
    pub old: Option<u64>,
    pub new: Option<u64>,
    pub p95: Option<u64>,
    pub peak: Option<u64>,
    pub reason: &'a str,
}

impl Section {
    pub(crate) const fn list(title: &'static str) -> Self {
        Self::table(title, &[])
    }

    pub(crate) const fn table(title: &'static str, columns: &'static [&'static str]) -> Self {
        Self {
            title,
            columns,
            rows: Vec::new(),
            items: Vec::new(),
            is_folded: false,
            afterword: String::new(),
            reserve: RESERVE,
        }
    }

    pub(crate) const fn values() -> Self {
        Self::table("Values", &["Workload", "Value", "Old", "New", "p95", "Peak", "Reason"])
    }

    /// Like [`Self::values`], without the reasons.
    const fn amounts() -> Self {
        Self::table("Values", &["Workload", "Value", "Old", "New", "p95", "Peak"])
    }

    pub(crate) fn folded(title: &'static str) -> Self {
        Self { is_folded: true, ..Self::list(title) }
    }

    /// Adds a paragraph of Markdown after its lines, unless that is empty.
    pub(crate) fn with_afterword(self, paragraph: &str) -> Self {
        Self { afterword: if paragraph.is_empty() { String::new() } else { format!("\n{paragraph}\n") }, ..self }
    }

    /// `subject` is Markdown, and the messages are not. Equal messages share an item, so that they crowd out no other.
    pub(crate) fn add(&mut self, subject: &str, messages: impl IntoIterator<Item = impl ToString>) {
        for message in messages {
            self.add_markdown(subject, prose(&message.to_string()));
        }
    }

    fn add_markdown(&mut self, subject: &str, message: String) {
        if let Some(item) = self.items.iter_mut().find(|item| item.message == message) {
            item.subjects.insert(subject.to_owned());
        } else {
            self.items.push(Item { message, subjects: [subject.to_owned()].into() });
        }
    }

    /// Replaces the names in each item that has `all` of them.
    fn abbreviate(&mut self, all: &BTreeSet<String>) {
        for item in self.items.iter_mut().filter(|item| all.len() > MAX_REPEATED_SUBJECTS && item.subjects == *all) {
            item.subjects = [format!("All {} planned runs", all.len())].into();
        }
    }

    pub(crate) fn row(&mut self, cells: &[&str]) {
        self.rows.push(format!("| {} |\n", cells.join(" | ")));
    }

    pub(crate) fn value(&mut self, row: &ValueRow<'_>) {
        let key = row.key;
        let step = if key.is_cpu() { 1 } else { 1 << 20 };
        let usage = |amount: Option<u64>| {
            amount.map_or_else(|| "-".to_owned(), |one| key.display(one.div_ceil(step).saturating_mul(step)))
        };
        let value = row.container.map_or_else(|| key.to_string(), |name| format!("{} {key}", code(name)));
        let cells = [
            row.workload,
            &value,
            &amount(key, row.old),
            &amount(key, row.new),
            &usage(row.p95),
            &usage(row.peak),
            &prose(row.reason),
        ];
        self.row(&cells[..self.columns.len()]);
    }

    fn lines(&self) -> Vec<String> {
        let line = |item: &Item| format!("- {}: {}\n", name_list(&item.subjects, MAX_SUBJECTS), item.message);
        self.rows.iter().cloned().chain(self.items.iter().map(line)).collect()
    }

    fn size(&self) -> usize {
        self.lines().iter().map(String::len).sum()
    }

    fn reserved(&self) -> usize {
        if self.size() == 0 { 0 } else { self.size().min(self.reserve) + self.afterword.len() + FRAME }
    }

    /// Writes lines until `out` has `limit` bytes.
    fn write(&self, out: &mut String, limit: usize) {
        self.write_as(self.title, out, limit);
    }

    fn write_as(&self, title: &str, out: &mut String, limit: usize) {
        let Self { columns, is_folded, .. } = self;
        let lines = self.lines();
        let _ = if *is_folded {
            writeln!(out, "\n<details><summary>{title}</summary>\n")
        } else {
            writeln!(out, "\n### {title}\n")
        };
        if !columns.is_empty() {
            let _ = writeln!(out, "| {} |\n|{}", columns.join(" | "), "---|".repeat(columns.len()));
        }
        for (index, line) in lines.iter().enumerate() {
            if out.len() + line.len() + self.afterword.len() > limit {
                let left_out = lines.len() - index;
                let _ = writeln!(
                    out,
                    "\n**Left out for length: {left_out} of {}.** `-o json` is not shortened.",
                    plural(lines.len(), "line")
                );
                break;
            }
            out.push_str(line);
        }
        out.push_str(&self.afterword);
        if *is_folded {
            out.push_str("\n</details>\n");
        }
    }
}

pub(crate) fn document(headline: String, sections: &[Section]) -> String {
    with_details(headline, sections, &[])
}

/// The `details` are folded together, after the `shown` sections.
fn with_details(headline: String, shown: &[Section], details: &[Section]) -> String {
    let mut out = headline;
    let sections = shown.iter().chain(details).filter(|section| section.size() > 0).collect::<Vec<_>>();
    let first_detail = shown.iter().filter(|section| section.size() > 0).count();
    for (index, section) in sections.iter().enumerate() {
        if index == first_detail {
            out.push_str("\n<details><summary>Details</summary>\n");
        }
        let reserved = sections[index + 1..].iter().map(|later| later.reserved()).sum::<usize>();
        section.write(&mut out, BUDGET.saturating_sub(reserved));
    }

    if sections.len() > first_detail {
        out.push_str("\n</details>\n");
    }
    out
}

fn amount(key: ResourceKey, amount: Option<u64>) -> String {
    amount.map_or_else(|| "none".to_owned(), |amount| key.exact(amount))
}

/// The first paragraph.
pub(crate) fn total(workloads: usize, change: &RequestsChange, prices: Option<&Prices>) -> String {
    let mut parts = vec![format!("{} to change", plural(workloads, "workload"))];
    parts.extend(changed_requests(change));
    let cost = cost_change(prices, change).map(|cost| format!(" Cost of requests each month: {}.", prose(&cost)));
    format!("**Total:** {}.{}\n", parts.join(", "), cost.unwrap_or_default())
}

fn changed_requests(change: &RequestsChange) -> Vec<String> {
    let keys = [(ResourceKey::RequestsCpu, "CPU"), (ResourceKey::RequestsMemory, "memory")];
    keys.iter().filter_map(|(key, name)| Some(format!("{name} requests {}", changed_amount(change, *key)?))).collect()
}

/// `None` if the sum stays.
fn changed_amount(change: &RequestsChange, key: ResourceKey) -> Option<String> {
    let [before, after] = [change.before, change.after].map(|amounts| amounts.get(key).unwrap_or(0));
    let (from, to) = key.display_pair(before, after);
    let sign = if after < before { '-' } else { '+' };
    (before != after).then(|| format!("{from} → {to} (**{sign}{}**)", key.display(before.abs_diff(after))))
}

/// A code span, in which no forge reads markup, mentions or links. They disagree on how a table escapes a pipe.
pub(crate) fn code(text: &str) -> String {
    code_span(&truncate_middle(&sanitize(text), MAX_TEXT).replace('|', "¦"))
}

/// One line, in which every word that a forge could interpret is a code span.
pub(crate) fn prose(text: &str) -> String {
    let quote = |word: &str| {
        let bare = word.trim_end_matches(['.', ':', ',', ';', '?']);
        let is_number = bare.parse::<f64>().is_ok();
        // GitLab takes `%1` for a milestone, and GitHub `GH-1` for an issue.
        let stem = bare.trim_end_matches(['%', ')']);
        let has_plain_characters = stem.chars().all(|c| c.is_ascii_alphanumeric() || "(+'-→".contains(c));
        let may_be_reference = bare.contains('-') && bare.contains(|c: char| c.is_ascii_digit());
        if is_number || (has_plain_characters && !may_be_reference) {
            return word.to_owned();
        }
        code(bare.trim_matches('`')) + &word[bare.len()..]
    };
    let text = sanitize(text);
    let text = truncate_middle(&text, MAX_TEXT);
    WORD.find_iter(&text).map(|word| quote(word.as_str())).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case("p95 usage 20m + 15%: it stays.", "p95 usage 20m + 15%: it stays.")]
    #[case("@all closes #1, GH-2 %3 :x:", "`@all` closes `#1`, `GH-2` `%3` `:x`:")]
    #[case("</details> [a](b) www.example.com a|b", "`</details>` `[a](b)` `www.example.com` `a¦b`")]
    #[case("is #1 right? Is @all?", "is `#1` right? Is `@all`?")]
    #[case("a`@all`b", "``a`@all`b``")]
    #[case("run `helm repo add`, or not", "run `helm repo add`, or not")]
    fn text_stays_text(#[case] text: &str, #[case] want: &str) {
        assert_eq!(prose(text), want);
        assert!(!prose(&format!("{text}\n/merge\r/close")).contains(['\n', '\r']));
    }

    #[test]
    fn a_common_risk_hides_no_rare_one() {
        let mut risks = Section::list("Risks");
        for number in 0..500 {
            risks.add(&format!("web-{number}"), ["word ".repeat(40)]);
        }
        risks.add("api", ["it was killed"]);
        assert!(document(String::new(), &[risks]).ends_with("- api: it was killed\n"));
    }

    #[test]
    fn every_section_of_a_long_text_is_shown_and_says_what_it_leaves_out() {
        let mut sections = ["Risks", "Checks", "Notes"].map(Section::folded);
        for section in &mut sections {
            section.add("web", (0..500).map(|number| format!("{number} {}", "word ".repeat(40))));
        }
        let text = document(String::new(), &sections);
        assert!(text.len() < 58_000);
        assert_eq!(["- web: 0 ", "of 500 lines", "</details>"].map(|part| text.matches(part).count()), [3; 3]);
    }
}
