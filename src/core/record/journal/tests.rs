//! Tests of recorded settings: format 1 can read them, no secret is written, and stored secrets are removed on load.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::*;
use crate::core::analysis::source::PrometheusSource;
use crate::core::testing::run_started;

const URL_WITH_SECRETS: &str = "https://ana:hunter2@p.example/x?token=hunter2";

fn source() -> PrometheusSource {
    let pair = |name: &str, value: &str| BTreeMap::from([(name.to_owned(), value.to_owned())]);
    PrometheusSource {
        url: Some(URL_WITH_SECRETS.to_owned()),
        headers: pair("X-Api-Key", "hunter2"),
        header_files: pair("X-Other-Key", "key"),
        label_names: "pod=pod_name".parse().unwrap(),
        ..PrometheusSource::default()
    }
}

fn started() -> RunStarted {
    let mut started = run_started();
    started.policy.analysis.prometheus = source();
    started
}

#[test]
fn settings_are_redacted_and_readable_by_format_1() {
    let written = json!(started());
    assert!(!written.to_string().contains("hunter2"), "{written}");
    assert_eq!(
        (&written["headerFiles"]["X-Other-Key"], &written["labelNames"]["pod"]),
        (&json!("key"), &json!("pod_name"))
    );
    // The `prometheus` fields that format 1 accepts. It rejects any other.
    let known = ["url", "via", "headers", "insecureSkipTlsVerify"];
    let fields = written["policy"]["analysis"]["prometheus"].as_object().unwrap();
    assert!(fields.keys().all(|name| known.contains(&name.as_str())), "{fields:?}");
    let read = serde_json::from_value::<RunStarted>(written).unwrap();
    assert_eq!(read.policy.analysis.prometheus, source().redacted());
}

#[test]
fn secrets_from_an_earlier_version_are_redacted_on_load() {
    let mut stored = json!(run_started());
    stored["policy"]["analysis"] = json!({"evaluators": ["cpu-throttling"],
        "prometheus": {"url": URL_WITH_SECRETS, "headers": {"X-Api-Key": "hunter2"}}});
    let append = |started: &Value| {
        let mut started = started.clone();
        started["run"] = 1.into();
        started["entry"] = "runStarted".into();
        json!({"schema": 1, "at": "1970-01-01T00:00:00Z", "by": "ann@desk", "entries": [started]})
    };
    let read = |appends: &[Value]| {
        let appends = appends.iter().map(|append| serde_json::from_value::<Append>(append.clone()).unwrap());
        Record::replay(CompactedHistory::default(), appends.collect::<Vec<_>>()).unwrap()
    };
    let record = read(&[append(&stored)]);
    assert!(record.had_secrets);
    let prometheus = &record.run.as_ref().unwrap().started.policy.analysis.prometheus;
    assert_eq!(prometheus.url.as_deref(), Some("https://REDACTED@p.example/x?token=REDACTED"));
    // A full rewrite has no secrets.
    let rewritten = Record::replay(record.snapshot(), []).unwrap();
    assert!(!rewritten.had_secrets && rewritten.run == record.run);
    assert!(!json!(record.snapshot()).to_string().contains("hunter2"));
    assert!(!read(&[append(&json!(run_started()))]).had_secrets);
}
