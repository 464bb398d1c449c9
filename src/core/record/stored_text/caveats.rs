//! Caveats in records and JSON.
//!
//! Each sentence here is the code of its variant, by which earlier releases recognize it too. To reword what kapr
//! prints, change the `Display` of the type.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::core::analysis::caveat::{GapReason, GapSubject, Remark};

const SUBJECT_SEPARATOR: &str = " or ";
const NO_PROMETHEUS: &str = "no Prometheus is configured and ";
const NO_SERIES: &str = "Prometheus has no ";
const NO_SERIES_END: &str = " series for these pods";
const NO_BUCKETS: &str = "the histogram is not published: Prometheus has no ";
const NO_BUCKETS_END: &str = "_bucket series for these pods";

const FIXED_REASONS: [GapReason; 11] = [
    GapReason::NoSeriesAtAll,
    GapReason::NoSeriesWithLabels,
    GapReason::NoRequestMetrics,
    GapReason::NoPsi,
    GapReason::AppliedToNoPod,
    GapReason::QuietNodes,
    GapReason::UnknownContention,
    GapReason::NeedsMemoryShortage,
    GapReason::NoNodeForTrial,
    GapReason::NoRoomForTrial,
    GapReason::NotRequested,
];

const FIXED_REMARKS: [Remark; 4] =
    [Remark::QuietNodes, Remark::UnknownContention, Remark::NoChildKillCounter, Remark::KillsOnly];

fn encode_subject(subject: &GapSubject) -> String {
    subject.parts().collect::<Vec<_>>().join(SUBJECT_SEPARATOR)
}

fn decode_subject(text: &str) -> GapSubject {
    let mut subject = GapSubject::default();
    for part in text.split(SUBJECT_SEPARATOR).filter(|part| !part.is_empty()) {
        subject.push(part);
    }
    subject
}

fn encode_reason(reason: &GapReason) -> String {
    let text: &str = match reason {
        GapReason::NoPrometheus(reason) => return format!("{NO_PROMETHEUS}{reason}"),
        GapReason::NoSeries(metric) => return format!("{NO_SERIES}{metric}{NO_SERIES_END}"),
        GapReason::NoBuckets(histogram) => return format!("{NO_BUCKETS}{histogram}{NO_BUCKETS_END}"),
        GapReason::NoSeriesAtAll => "Prometheus has no series for these pods",
        GapReason::NoSeriesWithLabels => {
            "Prometheus has no series for these pods with the labels of --prometheus-label"
        }
        GapReason::NoRequestMetrics => {
            "Prometheus has no HTTP server metrics for these pods from OpenTelemetry, Istio, Linkerd, Spring Boot or \
             http_request_duration_seconds"
        }
        GapReason::NoPsi => "the pressure counters are always 0: the nodes have no PSI, which needs cgroup v2",
        GapReason::AppliedToNoPod => "it applied to no pod",
        GapReason::QuietNodes => "the nodes were quiet, so the CPU request was not tested under contention",
        GapReason::UnknownContention => {
            "without PSI, it is unknown whether the CPU request was tested under contention"
        }
        GapReason::NeedsMemoryShortage => "a memory request has an effect only once its node runs short of memory",
        GapReason::NoNodeForTrial => "its anti-affinity, host ports or node selection leave no node for a trial pod",
        GapReason::NoRoomForTrial => "no node has room for a trial pod",
        GapReason::NotRequested => "the run was not asked to",
        GapReason::Other(text) => text,
    };
    text.to_owned()
}

fn decode_reason(text: &str) -> GapReason {
    FIXED_REASONS
        .into_iter()
        .find(|reason| encode_reason(reason) == text)
        .or_else(|| between(text, NO_PROMETHEUS, "").map(GapReason::NoPrometheus))
        .or_else(|| between(text, NO_SERIES, NO_SERIES_END).map(GapReason::NoSeries))
        .or_else(|| between(text, NO_BUCKETS, NO_BUCKETS_END).map(GapReason::NoBuckets))
        .unwrap_or_else(|| GapReason::Other(text.to_owned()))
}

fn between(text: &str, start: &str, end: &str) -> Option<String> {
    Some(text.strip_prefix(start)?.strip_suffix(end)?.to_owned())
}

fn encode_remark(remark: &Remark) -> String {
    match remark {
        Remark::QuietNodes => encode_reason(&GapReason::QuietNodes),
        Remark::UnknownContention => encode_reason(&GapReason::UnknownContention),
        Remark::NoChildKillCounter => {
            "cannot check for OOM-killed child processes: Prometheus has no container_oom_events_total series"
                .to_owned()
        }
        Remark::KillsOnly => "memory-headroom checked only for OOM kills".to_owned(),
        Remark::Other(text) => text.clone(),
    }
}

fn decode_remark(text: &str) -> Remark {
    let fixed = FIXED_REMARKS.into_iter().find(|remark| encode_remark(remark) == text);
    fixed.unwrap_or_else(|| Remark::Other(text.to_owned()))
}

macro_rules! stored_as_text {
    ($type:ty, $encode:ident, $decode:ident) => {
        impl Serialize for $type {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(&$encode(self))
            }
        }

        impl<'de> Deserialize<'de> for $type {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                Ok($decode(&String::deserialize(deserializer)?))
            }
        }
    };
}
stored_as_text!(GapSubject, encode_subject, decode_subject);
stored_as_text!(GapReason, encode_reason, decode_reason);
stored_as_text!(Remark, encode_remark, decode_remark);

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    /// The texts are those that 0.4.0 has stored.
    #[rstest]
    #[case("Prometheus has no series for these pods", GapReason::NoSeriesAtAll)]
    #[case("Prometheus has no up series for these pods", GapReason::NoSeries("up".into()))]
    #[case("the histogram is not published: Prometheus has no h_bucket series for these pods", GapReason::NoBuckets("h".into()))]
    #[case("no Prometheus is configured and none was found", GapReason::NoPrometheus("none was found".into()))]
    #[case("no node has room for a trial pod", GapReason::NoRoomForTrial)]
    #[case("an extra pod is not safe: no node is named", GapReason::Other("an extra pod is not safe: no node is named".into()))]
    fn a_stored_reason_keeps_its_type_and_text(#[case] text: &str, #[case] reason: GapReason) {
        assert_eq!(serde_json::from_value::<GapReason>(text.into()).unwrap(), reason);
        assert_eq!(serde_json::to_value(reason).unwrap(), text);
    }

    #[rstest]
    #[case("the nodes were quiet, so the CPU request was not tested under contention", Remark::QuietNodes)]
    #[case("a server warns: the nodes were quiet", Remark::Other("a server warns: the nodes were quiet".into()))]
    fn a_stored_remark_keeps_its_type_and_text(#[case] text: &str, #[case] remark: Remark) {
        assert_eq!(serde_json::from_value::<Remark>(text.into()).unwrap(), remark);
        assert_eq!(serde_json::to_value(remark).unwrap(), text);
    }
}
