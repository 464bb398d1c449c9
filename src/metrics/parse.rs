//! A streaming parser for Prometheus responses. It holds the points of one series at a time, so a response for 5,000
//! pods needs only a few megabytes.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{ErrorKind, Read};

use jiff::Timestamp;
use serde::Deserialize;
use serde::de::value::MapAccessDeserializer;
use serde::de::{DeserializeSeed, Deserializer, Error as _, IgnoredAny, MapAccess, SeqAccess, Visitor};

use crate::core::analysis::series::metric_names::Naming;
use crate::core::analysis::series::{HistorySeries, Labels, Point, QueryResult, Series, SeriesSummary};

/// Limit on the series in one response. 5,000 pods with two containers and three metrics have 30,000.
pub(super) const MAX_SERIES: usize = 400_000;

/// The kind of the error for a result beyond a limit.
pub(super) const TOO_LARGE: ErrorKind = ErrorKind::FileTooLarge;

/// A parsed success or error response.
#[derive(Debug, Default)]
pub(super) struct Body {
    pub result: QueryResult,
    /// The series of a history query, in place of those of `result`.
    pub history: Vec<HistorySeries>,
    /// A history query got the answer to an instant query.
    pub is_vector: bool,
    /// `success` or `error` from Prometheus. Other JSON, such as a Kubernetes `Status`, has another value or none.
    pub status: String,
    pub error_type: String,
    pub error: String,
    /// Set by `VictoriaMetrics` when a storage node did not respond.
    pub is_partial: bool,
    /// From a Kubernetes `Status`.
    pub kind: String,
    pub message: String,
}

/// Parses a complete response.
pub(super) fn parse(reader: impl Read, names: &Naming) -> Result<Body, serde_json::Error> {
    let mut deserializer = serde_json::Deserializer::from_reader(reader);
    let mut body = Body::default();
    let parsed = deserializer.deserialize_map(BodyVisitor(&mut body, names));
    if body.result.series.len() > MAX_SERIES {
        return Err(serde_json::Error::io(TOO_LARGE.into()));
    }

    parsed?;
    deserializer.end()?;
    Ok(body)
}

struct BodyVisitor<'a>(&'a mut Body, &'a Naming);

impl<'de> Visitor<'de> for BodyVisitor<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a Prometheus response")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let Self(body, names) = self;
        while let Some(key) = map.next_key::<String>()? {
            match key.as_str() {
                "status" => body.status = into_text(map.next_value()?),
                "errorType" => body.error_type = into_text(map.next_value()?),
                "error" => body.error = into_text(map.next_value()?),
                "kind" => body.kind = into_text(map.next_value()?),
                "message" => body.message = into_text(map.next_value()?),
                "warnings" => body.result.warnings = map.next_value::<Option<_>>()?.unwrap_or_default(),
                "isPartial" => body.is_partial = map.next_value::<serde_json::Value>()? == true,
                "data" => map.next_value_seed(DataVisitor(&mut body.result, names))?,
                _ => {
                    map.next_value::<IgnoredAny>()?;
                }
            }
        }
        Ok(())
    }
}

/// A string, or the `message` of an error object as Google returns it.
pub(super) fn into_text(mut value: serde_json::Value) -> String {
    if let Some(message) = value.get_mut("message") {
        value = message.take();
    }
    match value {
        serde_json::Value::String(text) => text,
        _ => String::new(),
    }
}

/// `data`: an object with `result`, or null.
struct DataVisitor<'a>(&'a mut QueryResult, &'a Naming);

impl<'de> DeserializeSeed<'de> for DataVisitor<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for DataVisitor<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a data object")
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        while let Some(key) = map.next_key::<String>()? {
            if key == "result" {
                map.next_value_seed(ResultVisitor(self.0, self.1))?;
            } else {
                map.next_value::<IgnoredAny>()?;
            }
        }
        Ok(())
    }
}

/// `result`: a list of series, or a scalar's timestamp and value.
struct ResultVisitor<'a>(&'a mut QueryResult, &'a Naming);

impl<'de> DeserializeSeed<'de> for ResultVisitor<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_seq(self)
    }
}

impl<'de> Visitor<'de> for ResultVisitor<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of series, or a scalar")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<(), A::Error> {
        let Self(result, names) = self;
        let mut scalar_at = None;
        while let Some(item) = seq.next_element()? {
            match item {
                ResultItem::Series(series) => series.add_to(result, names),
                ResultItem::ScalarTime(at) => scalar_at = Some(at),
                ResultItem::ScalarValue(value) => {
                    let at = scalar_at.ok_or_else(|| A::Error::custom("a scalar without a time"))?;
                    // A string result has the shape of a scalar. As NaN, it yields no series.
                    let value = value.parse().unwrap_or(f64::NAN);
                    let summary = SeriesSummary::of([point(at, value).map_err(A::Error::custom)?]);
                    result.series.extend(summary.map(|summary| Series { labels: Labels::default(), summary }));
                }
            }
            if result.series.len() > MAX_SERIES {
                return Err(A::Error::custom("too many series"));
            }
        }
        Ok(())
    }
}

/// An element of `result`. `#[serde(untagged)]` would copy every series and hide the cause of an error.
enum ResultItem {
    Series(RawSeries),
    ScalarTime(f64),
    ScalarValue(String),
}

impl<'de> Deserialize<'de> for ResultItem {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ResultItemVisitor)
    }
}

struct ResultItemVisitor;

impl<'de> Visitor<'de> for ResultItemVisitor {
    type Value = ResultItem;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a series, or a part of a scalar")
    }

    fn visit_f64<E>(self, value: f64) -> Result<ResultItem, E> {
        Ok(ResultItem::ScalarTime(value))
    }

    #[expect(clippy::cast_precision_loss, reason = "seconds since 1970 have few digits")]
    fn visit_u64<E>(self, value: u64) -> Result<ResultItem, E> {
        Ok(ResultItem::ScalarTime(value as f64))
    }

    #[expect(clippy::cast_precision_loss, reason = "seconds since 1970 have few digits")]
    fn visit_i64<E>(self, value: i64) -> Result<ResultItem, E> {
        Ok(ResultItem::ScalarTime(value as f64))
    }

    fn visit_str<E>(self, value: &str) -> Result<ResultItem, E> {
        Ok(ResultItem::ScalarValue(value.to_owned()))
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<ResultItem, A::Error> {
        RawSeries::deserialize(MapAccessDeserializer::new(map)).map(ResultItem::Series)
    }
}

/// A series of a matrix, which has `values`, or of a vector, which has one `value`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct RawSeries {
    metric: BTreeMap<String, String>,
    values: Vec<RawPoint>,
    value: Option<RawPoint>,
}

impl RawSeries {
    /// Summarizes the series, and drops it if it has no finite point.
    fn add_to(mut self, result: &mut QueryResult, names: &Naming) {
        let points = self.values.iter().chain(&self.value).map(|point| point.0);
        let Some(summary) = SeriesSummary::of(points) else { return };
        names.translate_back(&mut self.metric);
        let mut labels = Labels::default();
        for (name, value) in &self.metric {
            labels.set(&names.label_names, name, value);
        }
        result.series.push(Series { labels, summary });
    }
}

/// `[1796006790.123, "0.25"]`. The value is quoted, since JSON cannot represent `NaN` or `+Inf`.
#[derive(Deserialize)]
#[serde(try_from = "(f64, String)")]
struct RawPoint(Point);

impl TryFrom<(f64, String)> for RawPoint {
    type Error = String;

    fn try_from((at, value): (f64, String)) -> Result<Self, String> {
        let value = value.parse().map_err(|_| format!("{value:?} is not a number"))?;
        point(at, value).map(Self).map_err(|error| error.to_string())
    }
}

/// Times are seconds with up to three decimals.
#[expect(clippy::cast_possible_truncation, reason = "`as` saturates, and jiff rejects out-of-range values")]
fn point(at: f64, value: f64) -> Result<Point, jiff::Error> {
    Ok(Point { at: Timestamp::from_millisecond((at * 1e3).round() as i64)?, value })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Body {
        parse(text.as_bytes(), &Naming::default()).unwrap()
    }

    #[test]
    fn a_matrix_is_summarized_without_infinite_points_or_empty_series() {
        let body = parsed(
            r#"{"status":"success","data":{"resultType":"matrix","result":[
            {"metric":{"__name__":"x_total","pod":"web-0","container":"app","id":"/a","job":"kubelet"},
             "values":[[1796006790,"10"],[1796006805.5,"+Inf"],[1796006820,"1e2"]]},
            {"metric":{"pod":"web-1"},"values":[]}]}}"#,
        );
        assert_eq!(body.status, "success");
        let [series] = body.result.series.as_slice() else { panic!("expected exactly one series") };
        assert_eq!((&*series.labels.pod, &*series.labels.id, series.summary.samples), ("web-0", "/a", 2));
        assert_eq!((series.summary.rounded_increase(), series.summary.span_ms()), (90, 30_000));
    }

    #[test]
    fn a_vector_and_a_scalar_have_one_point() {
        let body = parsed(
            r#"{"status":"success","data":{"resultType":"vector","result":[
            {"metric":{"pod":"web-0"},"value":[1.5,"0.3333333333333333"]},{"metric":{"pod":"web-1"},"value":[1.5,"NaN"]}]},
            "warnings":["PromQL warning: x"],"infos":["PromQL info: y"]}"#,
        );
        assert_eq!(body.result.series.len(), 1);
        assert_eq!(body.result.warnings, ["PromQL warning: x"]);
        let body =
            parsed(r#"{"status":"success","data":{"resultType":"scalar","result":[1796006790.781,"1796006790.781"]}}"#);
        let [series] = body.result.series.as_slice() else { panic!("expected exactly one series") };
        assert_eq!(series.summary.last.at.as_millisecond(), 1_796_006_790_781);
        assert_eq!(series.labels, Labels::default());
    }

    #[test]
    fn prometheus_kubernetes_and_google_errors_are_parsed() {
        let body = parsed(r#"{"status":"error","errorType":"bad_data","error":"invalid parameter \"query\""}"#);
        assert_eq!((body.error_type.as_str(), body.error.as_str()), ("bad_data", "invalid parameter \"query\""));
        let body = parsed(r#"{"kind":"Status","status":"Failure","message":"no endpoints","metadata":{},"code":503}"#);
        assert_eq!((body.kind.as_str(), body.message.as_str()), ("Status", "no endpoints"));
        let body =
            parsed(r#"{"error":{"code":400,"message":"unknown name","status":"INVALID_ARGUMENT","details":[]}}"#);
        assert_eq!(body.error, "unknown name");
    }

    #[test]
    fn a_renamed_pod_label_and_the_partial_flag_are_parsed() {
        let text = r#"{"status":"success","isPartial":true,"data":{"result":[
            {"metric":{"pod":"agent","exported_pod":"web-0"},"value":[1.5,"1"]}]}}"#;
        let names = Naming { label_names: "pod=exported_pod".parse().unwrap(), ..Naming::default() };
        let body = parse(text.as_bytes(), &names).unwrap();
        assert_eq!((&*body.result.series[0].labels.pod, body.is_partial), ("web-0", true));
    }

    #[test]
    fn a_malformed_point_is_an_error() {
        for point in [r#"[1.5,"x"]"#, "[1.5,1]", "[1.5]", "[]", r#"[1e300,"1"]"#] {
            let text = r#"{"status":"success","data":{"result":[{"values":[POINT]}]}}"#.replace("POINT", point);
            assert!(parse(text.as_bytes(), &Naming::default()).is_err(), "{point}");
        }
    }

    #[test]
    fn truncated_or_non_json_input_is_an_error() {
        let parse = |text: &str| super::parse(text.as_bytes(), &Naming::default());
        assert!(parse(r#"{"status":"success","data":{"result":[{"metric":{"pod":"w"#).unwrap_err().is_eof());
        assert!(parse("<html>").is_err());
        assert!(parse("{} trailing").is_err());
    }
}
