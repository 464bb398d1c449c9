//! Converts times at the boundary to k8s-openapi and kube, which use an older major version of jiff.

use jiff::Timestamp;
use k8s_openapi::jiff::Timestamp as ApiTimestamp;

pub(crate) fn from_api(time: ApiTimestamp) -> Timestamp {
    Timestamp::from_nanosecond(time.as_nanosecond()).expect("both versions of jiff have the same range")
}

pub(crate) fn to_api(time: Timestamp) -> ApiTimestamp {
    ApiTimestamp::from_nanosecond(time.as_nanosecond()).expect("both versions of jiff have the same range")
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case::earliest(Timestamp::MIN, ApiTimestamp::MIN)]
    #[case::latest(Timestamp::MAX, ApiTimestamp::MAX)]
    #[case::before_the_epoch(Timestamp::constant(-1, -5), ApiTimestamp::constant(-1, -5))]
    fn a_time_is_the_same_in_both_versions(#[case] ours: Timestamp, #[case] theirs: ApiTimestamp) {
        assert_eq!(from_api(theirs), ours);
        assert_eq!(to_api(ours), theirs);
    }
}
