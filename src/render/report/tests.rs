//! Report output for known runs, and the escaping of untrusted text.

use std::time::Duration;

use super::*;
use crate::core::analysis::compare::Fails;
use crate::core::analysis::decimal::Decimal;
use crate::core::analysis::expected::Group;
use crate::core::analysis::look::{Look, Outcome, PodLook, Tally};
use crate::core::analysis::sample::{Measured, PodSample, State};
use crate::core::analysis::verdict::Verdict;
use crate::core::journal::Entry;
use crate::core::past::Found;
use crate::core::pod::PodUid;
use crate::core::report::{Account, Live, Prices, Source};
use crate::core::rollout::cause::Cause;
use crate::core::rollout::outcome::Ending;
use crate::core::status::Operator;
use crate::core::workload::{WorkloadKind, WorkloadRef};
use crate::render::pictures::{self, Scribe};

/// Markup, a mention, a link, code and terminal control characters.
const BAD: &str =
    "<script>alert(1)</script>\"><img src=x onerror=alert(1)>' @all [a](http://evil.example) `x` |\n\u{1b}[2J\u{202e}";

fn look(evaluator: &str, name: &str, percent: u32, after: u64) -> Look {
    let measured = Measured::plain(Decimal::percent(percent), 9);
    let sample = PodSample {
        uid: PodUid::new("u"),
        name: name.into(),
        group: Group::Canary,
        container: "app".into(),
        state: State::Measured(measured),
        at_least: None,
    };
    let tally = |pods, percent| Tally { pods, mean: Some(Decimal::percent(percent)), ..Tally::default() };
    Look {
        evaluator: evaluator.to_owned(),
        at: pictures::at(after),
        lookback: Duration::from_mins(5),
        outcome: Outcome::Judged(if percent > 25 { Verdict::Fail } else { Verdict::Pass }),
        query: String::new(),
        threshold: Decimal::percent(25),
        canary: tally(2, percent),
        control: tally(9, 2),
        pods: vec![PodLook { sample, past: None, line: None, fails: Fails::No, capped: false }],
        remarks: Vec::new(),
    }
}

/// A container that once exceeded its new limit.
fn used_before(text: &str) -> Found {
    let found = serde_json::json!({
        "container": text, "span": "7d", "covered": "7d", "samples": 2016, "aboveRequest": 0, "aboveLimit": null,
        "cpu": {"value": 90, "pod": text},
        "cpuLine": {"every": "1d", "until": "2026-12-08T00:00:00Z", "highest": [10, 20, 90, null, 20, 20, 10]},
        "memory": {"value": 209_715_200, "pod": text, "at": "2026-12-03T07:00:00Z"},
        "memoryLine": {"every": "1d", "until": "2026-12-08T00:00:00Z", "highest": [1, 1, 209_715_200, null, 1, 1, 1]},
        "restarts": 1, "oomKills": null,
        "wanted": {"requests": {"cpu": "25m"}, "limits": {"memory": "128Mi"}},
    });
    serde_json::from_value(found).unwrap()
}

/// Two steps, the first with two measurements. Names and messages are `text`.
fn story(text: &str, evaluator: &str) -> Scribe {
    let (mut scribe, mut pods) = (Scribe::new(), pictures::pods(11));
    pods[0].name = text.into();
    scribe.start('3', pictures::TWO, 11, Some(text));
    let run = scribe.record.run.as_mut().unwrap();
    run.started.policy.analysis.evaluators = vec!["cpu-throttling".parse().unwrap()];
    run.started.history = vec![used_before(text)];
    scribe.take(0, &pods[..2]);
    scribe.pass(12);
    let generations = crate::core::journal::Generations::default();
    scribe.write(vec![Entry::AtTarget { step: 0, pods: 2, generations }, Entry::Analyzing { step: 0 }]);
    for percent in [3, 4] {
        scribe.pass(60);
        let looks = vec![look(evaluator, text, percent, scribe.now)];
        scribe.write(vec![Entry::Looked { step: 0, looks }]);
    }
    scribe.write(vec![Entry::Passed { step: 0 }]);
    scribe.step(1, &pods[2..], 11);
    scribe
}

fn report(scribe: &Scribe, name: &str, place: Place) -> Report {
    let workload = WorkloadRef { kind: WorkloadKind::Deployment, namespace: name.into(), name: name.into() };
    let live = Live::Unread(name.to_owned());
    let source = Source { workload: &workload, record: &scribe.record, operator: &Operator::Nobody, live: &live };
    Report {
        made_at: pictures::at(scribe.now + 60),
        context: Some(name.to_owned()),
        place,
        prices: Some(Prices { cpu: Some(Decimal::whole(25)), memory: None, currency: "EUR".to_owned() }),
        accounts: vec![Account::of(source, None, pictures::at(scribe.now)).unwrap()],
        unread: vec![(workload, name.to_owned())],
    }
}

fn hostile() -> Vec<Report> {
    let mut undone = story(BAD, BAD);
    let cause = Cause::Refused { pod: BAD.into(), message: BAD.into() };
    undone.write_as(BAD, vec![Entry::RollbackStarted { cause: cause.clone(), keeps: false }]);
    undone.end(Ending::RollbackIncomplete { cause }, &[BAD]);
    let places = [Place::Workload, Place::Namespace(BAD.to_owned()), Place::Everywhere];
    places.into_iter().map(|place| report(&undone, BAD, place)).collect()
}

#[test]
fn untrusted_text_is_escaped_in_html() {
    for report in hostile() {
        let page = html(&report).unwrap();
        assert_eq!((page.matches("<script").count(), page.matches("<img").count()), (1, 0), "{:?}", report.place);
        assert!(page.contains("&#60;script&#62;alert(1)"), "the text itself is shown");
        // Quotes are escaped, so the text cannot close an attribute.
        assert!(!page.contains("\"><img") && !page.contains("onerror=alert(1)>"));
        let bad = page.chars().find(|c| c.is_control() && *c != '\n' || *c == '\u{202e}');
        assert_eq!(bad, None);
    }
}

/// The untrusted text must appear only inside code spans and blocks.
#[test]
fn hostile_text_is_code_in_markdown() {
    for report in hostile() {
        let text = markdown(&report);
        let fence = "``";
        assert_eq!(text.matches(fence).count() % 2, 0);
        // Commands are indented code blocks.
        let outside =
            text.lines().filter(|line| !line.starts_with("    ")).flat_map(|line| line.split(fence).step_by(2));
        let outside = outside.collect::<String>();
        for word in ["<script", "<img", "@all", "](http", "\u{1b}", "\u{202e}"] {
            assert!(!outside.contains(word), "{word:?} in {outside}");
        }
    }
}

#[test]
fn the_page_loads_nothing() {
    let scribe = story("web-0", "cpu-throttling");
    for place in [Place::Workload, Place::Everywhere] {
        let page = html(&report(&scribe, "web", place)).unwrap();
        for word in ["http:", "https:", "src=", "url(", "@import", "<link", "<iframe", "style=", "onclick", "fetch("] {
            assert!(!page.contains(word), "{word}");
        }
        let links = page.match_indices("href=\"").map(|(at, word)| &page[at + word.len()..]);
        assert!(links.into_iter().all(|target| target.starts_with('#')));
        // The CSP allows exactly the inline style and script.
        for (tag, directive) in [("style", "style-src"), ("script", "script-src")] {
            let (_, rest) = page.split_once(&format!("<{tag}>")).unwrap();
            let (text, _) = rest.split_once(&format!("</{tag}>")).unwrap();
            let hash = BASE64_STANDARD.encode(Sha256::digest(text.as_bytes()));
            let allowed = format!("{directive} 'sha256-{hash}'").replace('\'', "&#39;");
            assert!(page.contains(&allowed), "{allowed}");
        }
        assert!(page.contains("default-src &#39;none&#39;"));
    }
}

#[test]
fn one_that_went_well() {
    let mut scribe = story("payments-0", "cpu-throttling");
    scribe.end(Ending::ValidatedWithoutPersistence, &[]);
    let mut report = report(&scribe, "payments", Place::Workload);
    report.unread.clear();
    insta::assert_snapshot!(markdown(&report));
}

#[test]
fn json_has_the_sums_as_numbers() {
    let mut scribe = story("payments-0", "cpu-throttling");
    scribe.end(Ending::ValidatedWithoutPersistence, &[]);
    let json = json(&report(&scribe, "payments", Place::Everywhere));
    let cpu = serde_json::json!({"before": 220, "after": 275, "difference": 55});
    assert_eq!(json["totals"]["change"]["cpuMillicores"], cpu);
    assert_eq!(json["workloads"][0]["change"], json["totals"]["change"]);
    assert_eq!((&json["totals"]["unknown"], &json["totals"]["changed"]), (&1.into(), &1.into()));
}
