//! The parser for responses whose points are all kept. This is the hot path of `recommend`.
//!
//! The queries are sized for a few megabytes, so a response is parsed from memory, which is several times as fast as
//! parsing a stream. `serde_json` validates a list of points, and a plain scan then takes out its numbers.

use std::collections::BTreeMap;
use std::io::Read;

use serde::Deserialize;
use serde::de::Error as _;
use serde_json::value::RawValue;

use super::parse::{Body, TOO_LARGE, into_text};
use crate::core::analysis::series::metric_names::Naming;
use crate::core::analysis::series::{HistorySeries, Labels, QueryResult, Sample};

/// After decompression. An hour of raw samples for 10,000 containers has half of this.
const MAX_BYTES: u64 = 256 << 20;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Response<'a> {
    status: serde_json::Value,
    error: serde_json::Value,
    warnings: Option<Vec<String>>,
    is_partial: serde_json::Value,
    #[serde(borrow)]
    data: Option<Data<'a>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Data<'a> {
    result_type: String,
    #[serde(borrow)]
    result: Option<Vec<RawSeries<'a>>>,
}

#[derive(Deserialize)]
struct RawSeries<'a> {
    #[serde(default)]
    metric: BTreeMap<String, String>,
    /// The list of a matrix, or the one point of a vector.
    #[serde(borrow, alias = "value")]
    values: Option<&'a RawValue>,
}

pub(super) fn parse(reader: impl Read, names: &Naming) -> Result<Body, serde_json::Error> {
    let mut text = String::new();
    let length = reader.take(MAX_BYTES).read_to_string(&mut text).map_err(serde_json::Error::io)?;
    if length as u64 == MAX_BYTES {
        return Err(serde_json::Error::io(TOO_LARGE.into()));
    }

    let response = serde_json::from_str::<Response<'_>>(&text)?;
    let data = response.data.unwrap_or_default();
    let mut history = Vec::new();
    for series in data.result.into_iter().flatten() {
        let samples = samples(series.values.map_or("", RawValue::get));
        let samples = samples.ok_or_else(|| serde_json::Error::custom("a point is not a time and a number"))?;
        if !samples.is_empty() {
            history.push(HistorySeries { labels: labels(series.metric, names), samples });
        }
    }

    Ok(Body {
        result: QueryResult { series: Vec::new(), warnings: response.warnings.unwrap_or_default() },
        history,
        is_vector: data.result_type == "vector",
        status: into_text(response.status),
        error: into_text(response.error),
        is_partial: response.is_partial == true,
        ..Body::default()
    })
}

fn labels(mut metric: BTreeMap<String, String>, names: &Naming) -> Labels {
    names.translate_back(&mut metric);
    let mut labels = Labels::default();
    for (name, value) in &metric {
        labels.set(&names.label_names, name, value);
        labels.keep(&names.label_names, name, value);
    }
    labels
}

/// The finite points of valid JSON such as `[[1796006790.123,"0.25"],[1796006820,"NaN"]]`.
fn samples(text: &str) -> Option<Vec<Sample>> {
    let bytes = text.as_bytes();
    let mut samples = Vec::new();
    let mut index = 0;
    loop {
        index = after_punctuation(bytes, index);
        if index == bytes.len() {
            samples.shrink_to_fit();
            return Some(samples);
        }

        let time_end = end_of_number(bytes, index);
        let quote = after_punctuation(bytes, time_end);
        let value_end = end_of_number(bytes, quote + 1);
        if bytes.get(quote) != Some(&b'"') || bytes.get(value_end) != Some(&b'"') {
            return None;
        }

        let millis = millis(text.get(index..time_end)?.parse().ok()?)?;
        let value = text.get(quote + 1..value_end)?.parse::<f64>().ok()?;
        if value.is_finite() {
            samples.push(Sample { millis, value });
        }
        index = value_end + 1;
    }
}

const fn after_punctuation(bytes: &[u8], mut index: usize) -> usize {
    while index < bytes.len() && matches!(bytes[index], b'[' | b']' | b',' | ..=b' ') {
        index += 1;
    }
    index
}

const fn end_of_number(bytes: &[u8], mut index: usize) -> usize {
    while index < bytes.len() && bytes[index] > b'"' && bytes[index] != b',' {
        index += 1;
    }
    index
}

#[expect(clippy::cast_possible_truncation, reason = "the range is checked")]
fn millis(seconds: f64) -> Option<i64> {
    (seconds.abs() < 1e11).then_some((seconds * 1e3 + 0.5_f64.copysign(seconds)) as i64)
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case::matrix(r#""values":[[1796006790.123,"0.25"],[1796006820,"1e2"]]"#, Some(vec![(1_796_006_790_123, 0.25), (1_796_006_820_000, 100.0)]))]
    #[case::vector(r#""value":[1.5,"-3"]"#, Some(vec![(1500, -3.0)]))]
    #[case::indented("\"values\": [\n [ 1e3 , \"1\" ]\n]", Some(vec![(1_000_000, 1.0)]))]
    #[case::not_finite(r#""values":[[1,"NaN"],[2,"+Inf"],[3,"1"]]"#, Some(vec![(3000, 1.0)]))]
    #[case::empty(r#""values":[]"#, Some(vec![]))]
    #[case::no_number(r#""values":[[1,"é"]]"#, None)]
    #[case::unquoted(r#""values":[[1,1]]"#, None)]
    #[case::no_value(r#""values":[[1]]"#, None)]
    #[case::no_time(r#""values":[[1e300,"1"]]"#, None)]
    fn points_are_parsed(#[case] field: &str, #[case] want: Option<Vec<(i64, f64)>>) {
        let text = r#"{"status":"success","data":{"result":[{"metric":{"pod":"a"},FIELD}]}}"#.replace("FIELD", field);
        let series = parse(text.as_bytes(), &Naming::default()).ok().map(|body| body.history);
        let samples = series.map(|series| series.into_iter().flat_map(|one| one.samples));
        assert_eq!(samples.map(|all| all.map(|sample| (sample.millis, sample.value)).collect()), want);
    }
}
