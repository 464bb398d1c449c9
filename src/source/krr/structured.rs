//! KRR's JSON and YAML formats. KRR writes its log to the same stream, so log lines may surround the report.

use std::fmt;

use serde::Deserialize;
use serde::de::{Deserializer, IgnoredAny, MapAccess, Visitor};
use serde_json::value::RawValue;
use serde_saphyr::Spanned;

use super::Scan;
use crate::core::model::resources::ResourceKey;
use crate::source::diagnostic::InputError;
use crate::source::text::{LineCounter, document_from};

#[derive(Deserialize)]
struct Report<T> {
    scans: Vec<T>,
}

#[derive(Deserialize)]
struct Entry {
    object: Object,
    #[serde(default)]
    recommended: Recommended,
}

#[derive(Deserialize)]
struct Object {
    cluster: Option<String>,
    kind: String,
    namespace: String,
    name: String,
    container: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Recommended {
    requests: Amounts,
    limits: Amounts,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Amounts {
    cpu: KrrValue,
    memory: KrrValue,
}

/// A recommended value: an object with a severity or, in older reports, a scalar.
#[derive(Default)]
struct KrrValue(String);

impl Entry {
    fn into_scan(self, line: usize) -> Scan {
        let Recommended { requests, limits } = self.recommended;
        let values = vec![
            (ResourceKey::RequestsCpu, requests.cpu.0),
            (ResourceKey::RequestsMemory, requests.memory.0),
            (ResourceKey::LimitsCpu, limits.cpu.0),
            (ResourceKey::LimitsMemory, limits.memory.0),
        ];
        let Object { cluster, kind, namespace, name, container } = self.object;
        Scan { line, cluster, kind, namespace, name, container, values, is_named: true }
    }
}

/// Parses the entries. `None` if the text is not a report.
pub(crate) fn read(content: &str) -> Result<Option<Vec<Scan>>, InputError> {
    // The text may hold several JSON reports, each with one "scans" key.
    let report_count = content.split("\"scans\"").skip(1).filter(|rest| rest.trim_start().starts_with(':')).count();
    let is_json = report_count > 0;
    if is_json && let Some(scans) = parse_json(content, report_count) {
        return Ok(Some(scans));
    }
    let starts_report = |line: &str| if is_json { line.starts_with('{') } else { line.starts_with("scans:") };
    let Some(start) = line_starts(content).find(|at| starts_report(&content[*at..])) else { return Ok(None) };
    // Fall back to the YAML parser, which accepts the NaN that Python writes in JSON.
    let document = document_from(content, start);
    let report = document.read::<Report<Spanned<Entry>>>().map_err(|error| document.explain(error))?;
    let scan = |entry: Spanned<Entry>| entry.value.into_scan(document.span(entry.referenced).line);
    Ok(Some(report.scans.into_iter().map(scan).collect()))
}

fn line_starts(content: &str) -> impl Iterator<Item = usize> {
    std::iter::once(0).chain(content.match_indices('\n').map(|(at, _)| at + 1))
}

/// Parses every JSON report in the text, skipping unused fields. `None` if fewer than `expected` are valid JSON.
fn parse_json(content: &str, expected: usize) -> Option<Vec<Scan>> {
    let (mut scans, mut lines) = (Vec::new(), LineCounter::new(content));
    let (mut parsed_count, mut parsed_end) = (0, 0);
    for start in line_starts(content) {
        if start < parsed_end || !content[start..].trim_start_matches([' ', '\t']).starts_with('{') {
            continue;
        }
        let mut stream = serde_json::Deserializer::from_str(&content[start..]).into_iter::<Report<&RawValue>>();
        let Some(Ok(report)) = stream.next() else { continue };
        parsed_count += 1;
        parsed_end = start + stream.byte_offset();
        for raw in report.scans {
            // `raw` borrows from `content`, so the difference is its byte offset.
            let at = raw.get().as_ptr().addr() - content.as_ptr().addr();
            scans.push(serde_json::from_str::<Entry>(raw.get()).ok()?.into_scan(lines.count_before(at) + 1));
        }
    }
    (parsed_count >= expected).then_some(scans)
}

impl<'de> Deserialize<'de> for KrrValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(KrrValueVisitor)
    }
}

struct KrrValueVisitor;

impl<'de> Visitor<'de> for KrrValueVisitor {
    type Value = KrrValue;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a number")
    }

    fn visit_unit<E>(self) -> Result<KrrValue, E> {
        Ok(KrrValue::default())
    }

    fn visit_f64<E>(self, value: f64) -> Result<KrrValue, E> {
        Ok(KrrValue(value.to_string()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<KrrValue, E> {
        Ok(KrrValue(value.to_string()))
    }

    fn visit_i64<E>(self, value: i64) -> Result<KrrValue, E> {
        Ok(KrrValue(value.to_string()))
    }

    fn visit_str<E>(self, value: &str) -> Result<KrrValue, E> {
        Ok(KrrValue(value.to_owned()))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<KrrValue, A::Error> {
        let mut value = KrrValue::default();
        while let Some(key) = map.next_key::<String>()? {
            if key == "value" {
                value = map.next_value()?;
            } else {
                map.next_value::<IgnoredAny>()?;
            }
        }
        Ok(value)
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_truncated_report_after_a_valid_one_is_an_error() {
        assert!(super::read("{\"scans\": []}\n{\"scans\": []}\n").is_ok_and(|scans| scans.is_some()));
        assert!(super::read("{\"scans\": []}\n{\"scans\": [{\"object\"\n").is_err());
    }
}
