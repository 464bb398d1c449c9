//! Report output for known runs, and the escaping of untrusted text.

use std::time::Duration;

use super::*;
use crate::core::analysis::measurement::decimal::Decimal;
use crate::core::analysis::measurement::expected::AnalysisGroup;
use crate::core::analysis::measurement::figure::Basis;
use crate::core::analysis::measurement::sample::{PodSample, SampleState, SampleValue};
use crate::core::analysis::measurement::{GroupStats, Measurement, MeasurementOutcome, PodMeasurement};
use crate::core::analysis::usage::UsageHistory;
use crate::core::analysis::verdict::Verdict;
use crate::core::analysis::verdict::compare::Fails;
use crate::core::model::pod::PodUid;
use crate::core::model::workload::{WorkloadKind, WorkloadRef};
use crate::core::record::journal::Entry;
use crate::core::record::lease::LeaseHolder;
use crate::core::record::run::cause::Cause;
use crate::core::record::run::outcome::RunOutcome;
use crate::core::status::report::{LiveWorkload, Prices, ReportInputs, RunReport};
use crate::render::record_fixtures::{self, RecordBuilder};

/// Markup, a mention, a link, code and terminal control characters.
const HOSTILE_TEXT: &str =
    "<script>alert(1)</script>\"><img src=x onerror=alert(1)>' @all [a](http://evil.example) `x` |\n\u{1b}[2J\u{202e}";

fn measurement(evaluator: &str, pod_name: &str, percent: u32, at_second: u64) -> Measurement {
    let sample_count = 9;
    let measured = SampleValue::plain(Decimal::percent(percent), sample_count);
    let sample = PodSample {
        uid: PodUid::new("u"),
        name: pod_name.into(),
        group: AnalysisGroup::Canary,
        container: "app".into(),
        state: SampleState::Measured(measured),
        at_least: None,
    };
    let stats = |pods, percent| GroupStats {
        pods,
        mean: Some(Decimal::percent(percent)),
        states: [("Measured".to_owned(), pods)].into(),
        ..GroupStats::default()
    };
    Measurement {
        evaluator: evaluator.to_owned(),
        at: record_fixtures::at(at_second),
        lookback: Duration::from_mins(5),
        outcome: MeasurementOutcome::Judged(if percent > 25 { Verdict::Fail } else { Verdict::Pass }),
        query: String::new(),
        threshold: Decimal::percent(25),
        canary: stats(2, percent),
        control: stats(9, 2),
        pods: vec![PodMeasurement {
            sample,
            baseline: None,
            cutoff: None,
            fails: Fails::No,
            capped: false,
            oom_kills: None,
        }],
        remarks: Vec::new(),
        severe: false,
        basis: Basis::default(),
    }
}

/// A container that once exceeded its new limit.
fn usage_history(text: &str) -> UsageHistory {
    let history = serde_json::json!({
        "container": text, "span": "7d", "covered": "7d", "samples": 2016, "aboveRequest": 0, "aboveLimit": null,
        "cpu": {"value": 90, "pod": text},
        "cpuLine": {"every": "1d", "until": "2026-12-08T00:00:00Z", "highest": [10, 20, 90, null, 20, 20, 10]},
        "memory": {"value": 209_715_200, "pod": text, "at": "2026-12-03T07:00:00Z"},
        "memoryLine": {"every": "1d", "until": "2026-12-08T00:00:00Z", "highest": [1, 1, 209_715_200, null, 1, 1, 1]},
        "restarts": 1, "oomKills": null,
        "wanted": {"requests": {"cpu": "25m"}, "limits": {"memory": "128Mi"}},
    });
    serde_json::from_value(history).unwrap()
}

/// Two steps, the first with two measurements. `text` is used for every name and message.
fn analyzed_run(text: &str, evaluator: &str) -> RecordBuilder {
    let (mut builder, mut pods) = (RecordBuilder::new(), record_fixtures::pods(11));
    pods[0].name = text.into();
    builder.start('3', record_fixtures::CPU_AND_MEMORY_TARGET, 11, Some(text));
    let run = builder.record.run.as_mut().unwrap();
    run.started.policy.analysis.evaluators = vec!["cpu-throttling".parse().unwrap()];
    run.started.history = vec![usage_history(text)];
    builder.select(0, &pods[..2]);
    builder.advance(12);
    let generations = crate::core::record::journal::Generations::default();
    builder.write(vec![
        Entry::AtTarget { has_unwell_pods: false, step: 0, pods: 2, generations },
        Entry::Analyzing { step: 0 },
    ]);
    for percent in [3, 4] {
        builder.advance(60);
        let measurements = vec![measurement(evaluator, text, percent, builder.now)];
        builder.write(vec![Entry::Measured { step: 0, measurements }]);
    }
    builder.write(vec![Entry::Passed { step: 0, throttling: None }]);
    builder.step(1, &pods[2..], 11);
    builder
}

/// A report of one run and one unreadable record. `name` is used for the workload, namespace, context and errors.
/// If it is `HOSTILE_TEXT`, the live workload is unreadable too, so that the text also appears as that error.
fn report(builder: &RecordBuilder, name: &str, scope: ReportScope) -> Report {
    let workload = WorkloadRef { kind: WorkloadKind::Deployment, namespace: name.into(), name: name.into() };
    let mut pods = record_fixtures::pods(11);
    for pod in &mut pods {
        record_fixtures::bring_to_target(pod, record_fixtures::CPU_AND_MEMORY_TARGET);
    }
    let pods = pods.into_iter().map(|pod| (pod.uid.clone(), pod)).collect();
    let live = if name == HOSTILE_TEXT {
        LiveWorkload::Unreadable(name.to_owned())
    } else {
        let mut view = record_fixtures::workload();
        view.reference.clone_from(&workload);
        LiveWorkload::Present { workload: Box::new(view), pods }
    };
    let inputs = ReportInputs {
        workload: &workload,
        record: &builder.record,
        holder: &LeaseHolder::Vacant,
        live: &live,
        next: &crate::core::testing::next_step(&builder.record, &live, jiff::Timestamp::UNIX_EPOCH),
    };
    Report {
        releases: Vec::new(),
        generated_at: record_fixtures::at(builder.now + 60),
        context: Some(name.to_owned()),
        scope,
        prices: Some(Prices { cpu: Some(Decimal::from_integer(25)), memory: None, currency: Some("EUR".to_owned()) }),
        runs: vec![RunReport::of(inputs, None, record_fixtures::at(builder.now)).unwrap()],
        not_read: None,
        unread: vec![(workload, name.to_owned())],
    }
}

fn hostile_reports() -> Vec<Report> {
    let mut rolled_back = analyzed_run(HOSTILE_TEXT, HOSTILE_TEXT);
    let cause = Cause::Refused { pod: HOSTILE_TEXT.into(), message: HOSTILE_TEXT.into() };
    rolled_back.write_as(HOSTILE_TEXT, vec![Entry::RollbackStarted { cause: cause.clone(), is_abort: false }]);
    rolled_back.end(RunOutcome::RollbackIncomplete { cause }, &[HOSTILE_TEXT]);
    let scopes = [ReportScope::Workload, ReportScope::Namespace(HOSTILE_TEXT.to_owned()), ReportScope::AllNamespaces];
    scopes.into_iter().map(|scope| report(&rolled_back, HOSTILE_TEXT, scope)).collect()
}

#[test]
fn untrusted_text_is_escaped_in_html() {
    for report in hostile_reports() {
        let page = html(&report, &ConnectionFlags::default()).unwrap();
        // The only script element is the page's own.
        assert_eq!((page.matches("<script").count(), page.matches("<img").count()), (1, 0), "{:?}", report.scope);
        assert!(page.contains("&#60;script&#62;alert(1)"), "the escaped text must appear in the page");
        // Quotes are escaped, so the text cannot close an attribute.
        assert!(!page.contains("\"><img") && !page.contains("onerror=alert(1)>"));
        let control_char = page.chars().find(|c| c.is_control() && *c != '\n' || *c == '\u{202e}');
        assert_eq!(control_char, None);
    }
}

/// The untrusted text must appear only inside code spans and blocks.
#[test]
fn hostile_text_is_code_in_markdown() {
    for report in hostile_reports() {
        let text = markdown(&report, &ConnectionFlags::default());
        // `HOSTILE_TEXT` contains single backticks, so its code spans are fenced with two.
        let fence = "``";
        assert_eq!(text.matches(fence).count() % 2, 0);
        // Commands are indented code blocks.
        let outside =
            text.lines().filter(|line| !line.starts_with("    ")).flat_map(|line| line.split(fence).step_by(2));
        let outside = outside.collect::<String>();
        for fragment in ["<script", "<img", "@all", "](http", "\u{1b}", "\u{202e}"] {
            assert!(!outside.contains(fragment), "{fragment:?} in {outside}");
        }
    }
}

#[test]
fn the_page_loads_no_external_resources() {
    let builder = analyzed_run("web-0", "cpu-throttling");
    for scope in [ReportScope::Workload, ReportScope::AllNamespaces] {
        let page = html(&report(&builder, "web", scope), &ConnectionFlags::default()).unwrap();
        for fragment in
            ["http:", "https:", "src=", "url(", "@import", "<link", "<iframe", "style=", "onclick", "fetch("]
        {
            assert!(!page.contains(fragment), "{fragment}");
        }
        let links = page.match_indices("href=\"").map(|(at, fragment)| &page[at + fragment.len()..]);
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
fn markdown_of_a_validated_run() {
    let mut builder = analyzed_run("payments-0", "cpu-throttling");
    builder.end(RunOutcome::ValidatedWithoutPersistence, &[]);
    let mut report = report(&builder, "payments", ReportScope::Workload);
    report.unread.clear();
    insta::assert_snapshot!(markdown(&report, &ConnectionFlags::default()));
}

#[test]
fn json_has_the_sums_as_numbers() {
    let mut builder = analyzed_run("payments-0", "cpu-throttling");
    builder.end(RunOutcome::ValidatedWithoutPersistence, &[]);
    let json = json(&report(&builder, "payments", ReportScope::AllNamespaces));
    let cpu = serde_json::json!({"before": 220, "after": 275, "difference": 55});
    assert_eq!(json["totals"]["change"]["cpuMillicores"], cpu);
    assert_eq!(json["workloads"][0]["change"], json["totals"]["change"]);
    assert_eq!((&json["totals"]["unknown"], &json["totals"]["changed"]), (&1.into(), &1.into()));
}

#[rstest::rstest]
#[case::reversible(false, "To restore every pod's values")]
#[case::one_way(true, "except any one-way change")]
fn only_a_reversible_run_is_promised_a_full_rollback(#[case] allow_one_way: bool, #[case] want: &str) {
    let mut builder = analyzed_run("web", "cpu-throttling");
    builder.record.run.as_mut().unwrap().started.policy.allow_one_way = allow_one_way;
    builder.end(RunOutcome::ValidatedWithoutPersistence, &[]);
    let text = markdown(&report(&builder, "web", ReportScope::Workload), &ConnectionFlags::default());
    assert!(text.contains(want), "{text}");
}
