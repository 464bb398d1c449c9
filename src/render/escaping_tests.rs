//! Tests that untrusted input cannot inject terminal escapes, forge log lines or cause a panic in any output.
//!
//! Pod names, node names and kubelet messages come from pods. User names, reasons, origins and causes come from the
//! record, which any user with ConfigMap write permission can edit.

use jiff::Timestamp;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::connection_flags::ConnectionFlags;
use super::event_fixtures::{self, EventScript, SharedBuffer};
use super::record_fixtures::{self, RecordBuilder};
use super::status::{history, list, workload};
use super::term::mode::{Mode, OutputFlag, Progress};
use super::term::text;
use super::{Streams, plan, reporter};
use crate::core::analysis::caveat::Remark;
use crate::core::model::pod::PodView;
use crate::core::model::pod::resize_errors::ResizePatchResult;
use crate::core::preflight::DryRunResult;
use crate::core::record::journal::{Append, CompactedHistory, Record};
use crate::core::record::lease::LeaseHolder;
use crate::core::record::run::cause::Cause;
use crate::core::record::run::cause::StalledState;
use crate::core::record::run::outcome::{Conclusion, RunOutcome, StopReason};
use crate::core::record::startup::StartupFailure;
use crate::core::rollout::event::Event;
use crate::core::rollout::outcome::Outcome;
use crate::core::rollout::wait_reason::WaitReason;
use crate::core::status::history::history_entries;
use crate::core::testing;
use crate::render::format::json::FailureSource;

/// Escape sequences that the live view never uses, and control characters that no output uses.
const FORBIDDEN: &[&str] =
    &["\x1b[2J", "\x1b[999", "\x1b]", "\x1bc", "\x1b[6n", "\x1b[31;7", "\x07", "\x08", "\x0b", "\0"];

fn hostile_text() -> impl Strategy<Value = String> {
    let piece = prop_oneof![
        Just("\x1b[2J".to_owned()),
        Just("\x1b[999;1H".to_owned()),
        Just("\x1b]0;title\x07".to_owned()),
        Just("\x1bc\x1b[6n".to_owned()),
        Just("\x1b[31;7m".to_owned()),
        Just("\n2026-03-01T10:00:00Z FORGED".to_owned()),
        Just("\r\nFORGED".to_owned()),
        Just("\rFORGED".to_owned()),
        Just("\u{2028}FORGED\u{2029}FORGED\u{85}FORGED\u{b}FORGED\u{c}FORGED".to_owned()),
        Just("\u{9b}2J\u{9d}0;x\u{9c}\u{90}".to_owned()),
        Just("\u{202e}gpj\u{202c}\u{2066}x\u{2069}\u{200f}".to_owned()),
        Just("\u{200b}\u{200d}\u{feff}\u{ad}\u{e0041}\u{301}".to_owned()),
        Just("\0\x08\x08\x7f".to_owned()),
        "[\\x00-\\x1f\\x7f-\\x9f\u{200b}-\u{200f}\u{2028}-\u{202e}\u{2060}-\u{206f}]{1,4}",
        "[a-z日 %{}\"'\\\\]{0,8}",
    ];
    proptest::collection::vec(piece, 1..6).prop_map(|pieces| pieces.concat())
}

/// Asserts that the output has no forbidden sequence or forged line, and that every line is valid.
#[track_caller]
fn assert_safe(label: &str, output: &str, is_valid_line: impl Fn(&str) -> bool) {
    for sequence in FORBIDDEN {
        assert!(!output.contains(sequence), "{label}: {sequence:?} in {output:?}");
    }
    let control_char =
        output.chars().find(|c| !matches!(c, '\n' | '\r' | '\x1b') && text::sanitize(&c.to_string()) != c.to_string());
    assert_eq!(control_char, None, "{label}: {output:?}");
    for line in output.lines() {
        assert!(!line.starts_with("FORGED") && is_valid_line(line), "{label}: {line:?}");
    }
}

/// Like `assert_safe`, but forbids all escape sequences.
#[track_caller]
fn assert_safe_plain_text(label: &str, output: &str) {
    assert!(!output.contains(['\x1b', '\r']), "{label}: {output:?}");
    assert_safe(label, output, |_| true);
}

fn poison_cause(cause: &mut Cause, payload: &str) {
    match cause {
        Cause::Infeasible { pod, message }
        | Cause::DeferredTooLong { pod, message, .. }
        | Cause::NotReplaced { pod, message, .. }
        | Cause::ResizeFailed { pod, message, .. }
        | Cause::Refused { pod, message }
        | Cause::NamespaceLimit { pod, message }
        | Cause::Diverged { pod, message } => (*pod, *message) = (payload.into(), payload.into()),
        Cause::ResizeTimeout { pod, state, .. } => {
            (*pod, *state) = (payload.into(), StalledState::Other(payload.into()));
        }
        Cause::NotSent { pod, .. } | Cause::NotReady { pod, .. } => *pod = payload.into(),
        Cause::Unhealthy { pod, container, message, .. }
        | Cause::StartupFailed(StartupFailure { pod, container, message, .. }) => {
            (*pod, *container, *message) = (payload.into(), payload.into(), payload.into());
        }
        Cause::Analysis { evaluator, message, query, .. } => {
            (*evaluator, *message, *query) = (payload.into(), payload.into(), payload.into());
        }
        Cause::Inconclusive { evaluator, message, .. } => (*evaluator, *message) = (payload.into(), payload.into()),
        Cause::NoPodsLeft { message }
        | Cause::UnsafeDecrease { message }
        | Cause::WorkloadGone { message }
        | Cause::StartupInconclusive { message } => {
            *message = payload.into();
        }
        Cause::Preempted { pods } => *pods = vec![payload.into()],
        Cause::Requested { by } => *by = payload.into(),
    }
}

fn poison_reason(reason: &mut WaitReason, payload: &str) {
    match reason {
        WaitReason::Resizing { pod, message, .. }
        | WaitReason::Deferred { pod, message, .. }
        | WaitReason::Restoring { pod, message, .. } => (*pod, *message) = (payload.into(), payload.into()),
        WaitReason::PatchRetry { pod, message } => (*pod, *message) = (payload.into(), payload.into()),
        WaitReason::Readiness { pod, .. }
        | WaitReason::Boosted { pod, .. }
        | WaitReason::Settling { pod }
        | WaitReason::Evicting { pod, .. }
        | WaitReason::EvictedReplacement { pod }
        | WaitReason::Startup { pod }
        | WaitReason::TrialRoom { pod }
        | WaitReason::TrialDeletion { pod }
        | WaitReason::StartupReplacement { pod } => {
            *pod = payload.into();
        }
        WaitReason::Lease { workload, holder } => (*workload, *holder) = (payload.into(), payload.into()),
        WaitReason::Budget { name } => *name = payload.into(),
        WaitReason::ApiServer { message } | WaitReason::MetricsRetry { message, .. } => *message = payload.into(),
        WaitReason::SecondMeasurement { evaluator } => *evaluator = payload.into(),
        WaitReason::RepeatMeasurement { evaluator, message } => {
            (*evaluator, *message) = (payload.into(), payload.into());
        }
        WaitReason::Metrics
        | WaitReason::StayingReady { .. }
        | WaitReason::Pause
        | WaitReason::Persistence
        | WaitReason::Resume
        | WaitReason::Unavailable { .. }
        | WaitReason::NoPods
        | WaitReason::Template
        | WaitReason::Deploy
        | WaitReason::Responses { .. } => {}
    }
}

fn poison_conclusion(conclusion: &mut Conclusion, payload: &str) {
    match conclusion {
        Conclusion::Ended(RunOutcome::RolledBack { cause } | RunOutcome::RollbackIncomplete { cause }) => {
            poison_cause(cause, payload);
        }
        Conclusion::Ended(RunOutcome::Aborted { by }) => *by = payload.into(),
        Conclusion::Stopped(StopReason::Inconclusive { evaluator, message, .. }) => {
            (*evaluator, *message) = (payload.into(), payload.into());
        }
        Conclusion::Stopped(StopReason::Refused { message } | StopReason::LostLease { holder: message, .. }) => {
            *message = payload.into();
        }
        Conclusion::Ended(_) | Conclusion::Stopped(_) => {}
    }
}

/// Replaces every free-text field of an event.
fn poison_event(event: &mut Event, payload: &str) {
    match event {
        Event::Started(started) => {
            started.workload.name = payload.into();
            started.workload.namespace = payload.into();
            started.context = Some(payload.into());
            started.operator = payload.into();
            for ineligible in &mut started.ineligible {
                (ineligible.name, ineligible.message) = (payload.into(), payload.into());
            }
            for containers in [&mut started.target, &mut started.template].into_iter().chain(&mut started.baselines) {
                *containers =
                    std::mem::take(containers).into_values().map(|resources| (payload.to_owned(), resources)).collect();
            }
        }
        Event::StepStarted { pods, .. } => pods.iter_mut().for_each(|pod| *pod = payload.into()),
        Event::Pod(pod) => {
            pod.name = format!("{payload}{}", pod.name).into();
            (pod.node, pod.message) = (Some(payload.into()), payload.into());
        }
        Event::RollbackStarted { cause, .. } => poison_cause(cause, payload),
        Event::AnalysisStarted { evaluators, .. } => evaluators.iter_mut().for_each(|name| *name = payload.into()),
        Event::Measured { measurement, .. } => {
            (measurement.evaluator, measurement.query) = (payload.into(), payload.into());
            measurement.remarks.push(Remark::Other(payload.into()));
            for pod in &mut measurement.pods {
                (pod.sample.name, pod.sample.container) = (payload.into(), payload.into());
            }
        }
        Event::Waiting { on } => {
            if let Some(on) = on {
                poison_reason(&mut on.reason, payload);
            }
        }
        Event::Notice { message, .. } => *message = payload.into(),
        Event::Result(result) => {
            poison_conclusion(&mut result.end.conclusion, payload);
            result.end.workload.name = payload.into();
            result.end.workload.namespace = payload.into();
            for pod in &mut result.end.pods {
                (pod.name, pod.message) = (payload.into(), payload.into());
            }
            result.end.new_pod_values = std::mem::take(&mut result.end.new_pod_values)
                .into_values()
                .map(|resources| (payload.to_owned(), resources))
                .collect();
            result.next.iter_mut().for_each(|next| next.flags = format!(" deployment/{payload}"));
        }
        Event::Figures { figures, .. } => figures.iter_mut().for_each(|figure| figure.evaluator = payload.into()),
        Event::StepAtTarget { .. } | Event::StepPassed { .. } => {}
    }
}

fn conclusions(payload: &str) -> Vec<Conclusion> {
    vec![
        Conclusion::Stopped(StopReason::Refused { message: payload.into() }),
        Conclusion::Stopped(StopReason::LostLease { holder: payload.into(), takeover: Some(payload.into()) }),
        Conclusion::Stopped(StopReason::SupersedeRequested { by: payload.into() }),
        Conclusion::Ended(RunOutcome::Aborted { by: payload.into() }),
        Conclusion::Ended(RunOutcome::RolledBack { cause: Cause::Requested { by: payload.into() } }),
    ]
}

/// Runs with various conclusions, with `payload` in every free-text field.
fn poisoned_scripts(payload: &str) -> Vec<EventScript> {
    let mut all = vec![
        event_fixtures::healthy(),
        event_fixtures::deferred(),
        event_fixtures::rolled_back(),
        event_fixtures::large_run_in_progress(40),
    ];
    for conclusion in conclusions(payload) {
        let mut script = EventScript::begin(2, "100%");
        script.step_until_pause(0);
        script.result(conclusion, Outcome::Refused, &["kubectl kapr resume"]);
        all.push(script);
    }
    for script in &mut all {
        script.events.iter_mut().for_each(|(_, event)| poison_event(event, payload));
    }
    all
}

/// The stdout and stderr of a reporter.
fn render_streams(script: &EventScript, progress: Progress, output: OutputFlag, color: bool) -> (String, String) {
    let (stdout, stderr) = (SharedBuffer::default(), SharedBuffer::default());
    let streams = Streams {
        failures: FailureSource::default(),
        stdout_columns: usize::MAX,
        said: crate::render::term::diagnostic::Said::default(),
        stdout: Box::new(stdout.clone()),
        stderr: Box::new(stderr.clone()),
        size: Box::new(|| Some((100, 30))),
        watching: false,
        is_wide: false,
        flags: ConnectionFlags::default(),
    };
    let mode = Mode { progress, output, color_stdout: color, color_stderr: color };
    event_fixtures::replay_events(script, &mut *reporter(mode, streams));
    (stdout.text(), stderr.text())
}

/// Replaces the container name and every string in a record write with `payload`, except for identifiers and strings
/// without which the write would not deserialize.
fn poison_append(append: &Append, payload: &str) -> Append {
    const IDENTIFIERS: [&str; 3] = ["uid", "workloadUid", "revision"];
    fn string_paths(value: &Value, at: &str, collected: &mut Vec<String>) {
        match value {
            Value::String(_) => collected.push(at.to_owned()),
            Value::Array(items) => {
                items.iter().enumerate().for_each(|(n, item)| string_paths(item, &format!("{at}/{n}"), collected));
            }
            Value::Object(fields) => fields
                .iter()
                .filter(|(name, _)| !IDENTIFIERS.contains(&name.as_str()))
                .for_each(|(name, field)| string_paths(field, &format!("{at}/{name}"), collected)),
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }
    let text = serde_json::to_string(append).unwrap();
    let text = text.replace("\"app\":", &format!("{}:", Value::from(payload)));
    let mut value: Value = serde_json::from_str(&text).unwrap();
    let mut collected = Vec::new();
    string_paths(&value, "", &mut collected);
    for path in collected {
        let before = std::mem::replace(value.pointer_mut(&path).unwrap(), payload.into());
        if serde_json::from_value::<Append>(value.clone()).is_err() {
            *value.pointer_mut(&path).unwrap() = before;
        }
    }
    serde_json::from_value(value).unwrap()
}

fn poison_pods(pods: &mut [PodView], payload: &str) {
    for pod in pods {
        pod.name = payload.into();
        pod.node = Some(payload.into());
        for condition in [&mut pod.resize_pending, &mut pod.resize_in_progress].into_iter().flatten() {
            (condition.reason, condition.message) = (payload.into(), payload.into());
        }
        pod.containers = std::mem::take(&mut pod.containers)
            .iter()
            .map(|(name, view)| (if &**name == "app" { payload.into() } else { name.clone() }, view.clone()))
            .collect();
    }
}

/// The output of the read-only commands for a record and its pods.
fn pages(
    builder: &RecordBuilder,
    mut pods: Vec<PodView>,
    payload: &str,
    now: Timestamp,
) -> Vec<(&'static str, String)> {
    let appends = builder.written.iter().map(|append| poison_append(append, payload));
    let record = Record::replay(CompactedHistory::default(), appends).unwrap();
    poison_pods(&mut pods, payload);
    let holder =
        LeaseHolder::Held { identity: format!("{payload}:1:2"), since: Some(now), renewed: None, expired_age: None };
    let mut status = record_fixtures::build_status(record.clone(), pods.clone(), holder.clone(), now);
    status.workload.name = payload.into();
    status.workload.namespace = payload.into();
    status.gone = Some(payload.into());
    let view = workload::StatusView {
        follow_up: None,
        context: Some(payload),
        status: &status,
        now,
        flags: &ConnectionFlags::default(),
    };
    let entries = history_entries(&record, &holder, now);
    let mut reference = record_fixtures::reference();
    reference.name = payload.into();
    let mut workload = record_fixtures::workload();
    workload.reference = reference.clone();
    let target = record_fixtures::containers(&[(payload, "requests.cpu=25m")]);
    let spec = testing::run_spec(&reference, &target);
    let mut report = testing::preflight_report(workload, &pods, &spec);
    let (no_capacity, refused) = (
        ResizePatchResult::NodeCapacity { message: payload.into() },
        ResizePatchResult::Refused { message: payload.into() },
    );
    report.dry_runs =
        [no_capacity, refused].map(|response| DryRunResult { pod: payload.into(), pods: vec![0, 1], response }).into();
    let denial = record.compacted.denied.values().next().cloned();
    report.record.compacted.denied.extend(denial.map(|denial| (spec.revision().to_string(), denial)));
    let (flags, company) = (&ConnectionFlags::default(), plan::Company::NONE);
    let planned = plan::PlanView { context: Some(payload), spec: &spec, preflight: &report, company, flags };
    let listed = [Ok(record.clone()), Err(payload.to_owned())].map(|record| list::StatusRow {
        context: Some(payload.to_owned()),
        workload: reference.clone(),
        record,
        holder: LeaseHolder::Unknown(payload.into()),
        uid: String::new(),
        next: None,
        final_check: None,
        follow_up: None,
    });
    let (all_namespaces, wide) = (true, true);
    let mut pages = vec![
        ("denied", history::denied_table(&record, wide, usize::MAX, now)),
        ("list", list::table(&listed, all_namespaces, wide, 120, now)),
    ];
    for (wide, columns) in [(false, 80), (true, 80), (false, usize::MAX)] {
        pages.push(("status", workload::table(&view, wide, columns)));
        pages.push(("history", history::table(&entries, wide, columns, now)));
        pages.push(("plan", plan::table(&planned, wide, columns)));
        pages.extend(
            entries.iter().map(|entry| ("detail", history::detail(&reference, entry, &record, true, columns, now))),
        );
    }
    pages
}

/// An extreme value to substitute into a record.
fn extreme_value() -> impl Strategy<Value = Value> {
    prop_oneof![
        Just(json!(0)),
        Just(json!(u64::MAX)),
        Just(json!(i64::MIN)),
        Just(json!(u32::MAX)),
        Just(json!("-009999-01-02T01:59:59Z")),
        Just(json!("9999-12-30T22:00:00Z")),
        Just(json!("0s")),
        Just(json!("584542046090years 7months")),
        Just(json!([])),
        Just(json!({})),
        Just(Value::Null),
        Just(json!("")),
    ]
}

fn every_path(value: &Value, at: &str, collected: &mut Vec<String>) {
    collected.push(at.to_owned());
    match value {
        Value::Array(items) => {
            items.iter().enumerate().for_each(|(n, item)| every_path(item, &format!("{at}/{n}"), collected));
        }
        Value::Object(fields) => {
            fields.iter().for_each(|(name, field)| every_path(field, &format!("{at}/{name}"), collected));
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

proptest! {
    // Each case renders nine runs with three reporters, so use few cases and little shrinking.
    #![proptest_config(ProptestConfig {
        cases: (ProptestConfig::default().cases * 6).div_ceil(256),
        max_shrink_iters: 16,
        ..ProptestConfig::default()
    })]

    #[test]
    fn extreme_record_values_do_not_panic(
        changes in proptest::collection::vec((any::<prop::sample::Index>(), extreme_value()), 1..12),
        at_max_time in any::<bool>(),
    ) {
        let (mut builder, pods) = record_fixtures::record_with_deferred_pod(5, record_fixtures::CPU_TARGET);
        for (at, replacement) in changes {
            let mut value = serde_json::to_value(&builder.written).unwrap();
            let mut paths = Vec::new();
            every_path(&value, "", &mut paths);
            *value.pointer_mut(&paths[at.index(paths.len())]).unwrap() = replacement;
            // Keep the change only if the record is still valid.
            if let Ok(written) = serde_json::from_value::<Vec<Append>>(value)
                && Record::replay(CompactedHistory::default(), written.clone()).is_ok()
            {
                builder.written = written;
            }
        }
        let now = if at_max_time { Timestamp::MAX } else { record_fixtures::at(builder.now) };
        pages(&builder, pods, "web", now);
    }

    #[test]
    fn reporters_escape_untrusted_text(payload in hostile_text()) {
        for script in poisoned_scripts(&payload) {
            let (summary, plain) = render_streams(&script, Progress::Plain, OutputFlag::Text, false);
            assert_safe_plain_text("summary", &summary);
            assert_safe_plain_text("plain", &plain);
            assert_safe("plain", &plain, |line| line.starts_with("2026-03-01T1"));
            let (stdout, stderr) = render_streams(&script, Progress::Json, OutputFlag::Json, false);
            for text in [stdout, stderr] {
                assert_safe_plain_text("json", &text);
                prop_assert!(text.lines().all(|line| serde_json::from_str::<Value>(line).is_ok()));
            }
            let (_, live) = render_streams(&script, Progress::Live, OutputFlag::Text, true);
            assert_safe("live", &live, |_| true);
        }
    }

    #[test]
    fn pages_escape_untrusted_text(payload in hostile_text()) {
        let (builder, pods) = record_fixtures::record_with_deferred_pod(11, record_fixtures::CPU_TARGET);
        let now = record_fixtures::at(builder.now);
        for (label, page) in pages(&builder, pods, &payload, now) {
            assert_safe_plain_text(label, &page);
        }
    }

    #[test]
    fn json_escaping_preserves_the_value(payload in hostile_text()) {
        let value = json!({ "a": payload, payload.clone(): [payload] });
        let shown = text::sanitize_json(&value.to_string()).into_owned();
        assert_safe_plain_text("json", &shown);
        prop_assert_eq!(serde_json::from_str::<Value>(&shown).unwrap(), value);
    }
}
