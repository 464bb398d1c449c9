//! Canary steps: the share of eligible pods to resize, as a percentage or a count.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::core::base::quote::quote;

/// `25%` of the eligible pods, or `3` of them.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Share {
    /// 1 to 100.
    Percent(u8),
    /// 1 or more; more than there are pods means all of them.
    Count(u32),
}

/// A non-empty list of steps, in order.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(transparent)]
pub struct Steps(Vec<Share>);

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ShareError {
    #[error("{} is not a step: write a percentage such as 25%, or a number of pods such as 3", quote(.0))]
    Malformed(String),
    #[error("step {} is out of range: a percentage is 1% to 100%, a number of pods is 1 or more", quote(.0))]
    OutOfRange(String),
    #[error("no steps given: specify at least one, such as 10%,25%,50%,100%")]
    Empty,
    #[error("step {later} comes after {earlier} but is smaller: steps must not decrease")]
    Shrinks { earlier: Share, later: Share },
}

impl Share {
    /// How many of `n` eligible pods this share is: `ceil(n*P/100)`, never more than `n`.
    pub fn of(self, n: usize) -> usize {
        match self {
            Self::Percent(percent) => (n * usize::from(percent)).div_ceil(100).min(n),
            Self::Count(count) => usize::try_from(count).unwrap_or(usize::MAX).min(n),
        }
    }

    /// Whether this count exceeds the eligible pods and was probably meant as a percentage.
    fn lacks_percent_sign(self, eligible: usize) -> bool {
        match self {
            Self::Count(count) => count <= 100 && usize::try_from(count).is_ok_and(|count| count > eligible),
            Self::Percent(_) => false,
        }
    }
}

impl FromStr for Share {
    type Err = ShareError;

    fn from_str(text: &str) -> Result<Self, ShareError> {
        let digits = text.strip_suffix('%').unwrap_or(text);
        if digits.is_empty() || !digits.bytes().all(|b| b.is_ascii_digit()) {
            return Err(ShareError::Malformed(text.to_owned()));
        }
        let share = if text.ends_with('%') {
            digits.parse().ok().filter(|percent| (1..=100).contains(percent)).map(Self::Percent)
        } else {
            digits.parse().ok().filter(|count| *count >= 1).map(Self::Count)
        };
        share.ok_or_else(|| ShareError::OutOfRange(text.to_owned()))
    }
}

impl fmt::Display for Share {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Percent(percent) => write!(f, "{percent}%"),
            Self::Count(count) => write!(f, "{count}"),
        }
    }
}

impl Serialize for Share {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Share {
    /// Accepts `25%`, `"3"` and a bare `3`, like a Kubernetes int-or-string.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Visitor;
        impl serde::de::Visitor<'_> for Visitor {
            type Value = Share;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a step such as 25% or 3")
            }
            fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<Share, E> {
                text.parse().map_err(E::custom)
            }
            fn visit_u64<E: serde::de::Error>(self, value: u64) -> Result<Share, E> {
                value.to_string().parse().map_err(E::custom)
            }
            fn visit_i64<E: serde::de::Error>(self, value: i64) -> Result<Share, E> {
                value.to_string().parse().map_err(E::custom)
            }
        }
        deserializer.deserialize_any(Visitor)
    }
}

impl Steps {
    /// Checks that the list is not empty and that adjacent steps of the same kind do not shrink. A count and a
    /// percentage can only be compared at run time, where a step that adds no pods passes immediately.
    pub fn new(shares: Vec<Share>) -> Result<Self, ShareError> {
        if shares.is_empty() {
            return Err(ShareError::Empty);
        }
        for pair in shares.windows(2) {
            let (earlier, later) = (pair[0], pair[1]);
            let shrinks = match (earlier, later) {
                (Share::Percent(a), Share::Percent(b)) => b < a,
                (Share::Count(a), Share::Count(b)) => b < a,
                (Share::Percent(_), Share::Count(_)) | (Share::Count(_), Share::Percent(_)) => false,
            };
            if shrinks {
                return Err(ShareError::Shrinks { earlier, later });
            }
        }
        Ok(Self(shares))
    }

    pub fn shares(&self) -> &[Share] {
        &self.0
    }

    /// The steps before the zero-based `step`, and then one for all pods.
    #[must_use]
    pub(crate) fn ending_at(&self, step: usize) -> Self {
        Self(self.0.iter().copied().take(step).chain([Share::Percent(100)]).collect())
    }

    /// Prepends a one-pod step if the first step was probably meant as a percentage: `50` would resize all of 8 pods
    /// at once.
    #[must_use]
    pub(crate) fn with_safe_first_step(&self, eligible: usize) -> Self {
        let mut shares = self.0.clone();
        if self.0.first().is_some_and(|first| first.lacks_percent_sign(eligible)) && eligible > 1 {
            shares.insert(0, Share::Count(1));
        }
        Self(shares)
    }

    /// Set if a run does not begin with the first of these steps.
    pub(crate) fn first_step_note(&self, eligible: usize) -> Option<&'static str> {
        (self.with_safe_first_step(eligible) != *self).then_some("a one-pod step is added first")
    }

    /// Warnings about steps that are probably unintended for this number of eligible pods.
    pub fn warnings(&self, eligible: usize) -> Vec<String> {
        let verb = if eligible == 1 { "is" } else { "are" };
        let excessive_count = self.0.iter().find_map(|share| match share {
            Share::Count(count) if usize::try_from(*count).is_ok_and(|count| count > eligible) => Some(*count),
            Share::Count(_) | Share::Percent(_) => None,
        });
        let mut out = Vec::new();
        if let Some(count) = excessive_count.filter(|_| eligible > 0) {
            let suggestion = if Share::Count(count).lacks_percent_sign(eligible) {
                format!("; did you mean {count}%?")
            } else {
                String::new()
            };
            out.push(format!("step {count} means {count} pods, but only {eligible} {verb} eligible{suggestion}"));
        }
        out.extend(describe_uncovered(&self.0, eligible).map(|coverage| format!("the steps cover only {coverage}")));
        out
    }
}

/// Describes the pods that the last of `steps` does not cover, if any: `1 of 4 pods; 3 are not part of any step`.
pub(crate) fn describe_uncovered(steps: &[Share], eligible: usize) -> Option<String> {
    let covered = steps.last()?.of(eligible);
    let uncovered = eligible - covered;
    let verb = if uncovered == 1 { "is" } else { "are" };
    (uncovered > 0).then(|| format!("{covered} of {eligible} pods; {uncovered} {verb} not part of any step"))
}

impl Steps {
    /// One step for all pods.
    pub(crate) fn at_once() -> Self {
        Self(vec![Share::Percent(100)])
    }
}

impl Default for Steps {
    fn default() -> Self {
        Self(vec![Share::Percent(10), Share::Percent(25), Share::Percent(50), Share::Percent(100)])
    }
}

impl FromStr for Steps {
    type Err = ShareError;

    fn from_str(text: &str) -> Result<Self, ShareError> {
        let parts = text.split(',').map(str::trim).collect::<Vec<_>>();
        if parts == [""] {
            return Err(ShareError::Empty);
        }
        Self::new(parts.into_iter().map(str::parse).collect::<Result<_, _>>()?)
    }
}

impl fmt::Display for Steps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.iter().map(ToString::to_string).collect::<Vec<_>>().join(","))
    }
}

impl<'de> Deserialize<'de> for Steps {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::new(Vec::deserialize(deserializer)?).map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case("10%", 11, 2)]
    #[case("25%", 11, 3)]
    #[case("100%", 11, 11)]
    #[case("1%", 1, 1)]
    #[case("50%", 0, 0)]
    #[case("3", 11, 3)]
    #[case("30", 11, 11)]
    fn share_of_pods(#[case] share: &str, #[case] n: usize, #[case] want: usize) {
        assert_eq!(share.parse::<Share>().unwrap().of(n), want);
    }

    #[rstest]
    #[case("0%")]
    #[case("101%")]
    #[case("0")]
    #[case("-1")]
    #[case("1.5%")]
    #[case("")]
    #[case("10%,")]
    #[case("50%,25%")]
    #[case("4294967296")]
    #[case("5,3")]
    fn invalid_steps_are_rejected(#[case] text: &str) {
        assert!(text.parse::<Steps>().is_err(), "{text:?} was accepted");
    }

    #[test]
    fn mixed_steps_and_spaces_are_accepted() {
        assert_eq!("1, 25%, 100%".parse::<Steps>().unwrap().to_string(), "1,25%,100%");
    }

    #[rstest]
    #[case("10,50,100", 4, &["step 10 means 10 pods, but only 4 are eligible; did you mean 10%?"])]
    #[case("1,50", 4, &["step 50 means 50 pods, but only 4 are eligible; did you mean 50%?"])]
    #[case("1,500", 4, &["step 500 means 500 pods, but only 4 are eligible"])]
    #[case("1", 4, &["the steps cover only 1 of 4 pods; 3 are not part of any step"])]
    #[case("50%", 3, &["the steps cover only 2 of 3 pods; 1 is not part of any step"])]
    #[case("1,3,100%", 4, &[])]
    #[case("4", 4, &[])]
    #[case("10", 0, &[])]
    fn suspicious_steps_get_warnings(#[case] steps: &str, #[case] eligible: usize, #[case] want: &[&str]) {
        assert_eq!(steps.parse::<Steps>().unwrap().warnings(eligible), want);
    }

    #[rstest]
    #[case::probably_a_percentage("50", 8, "1,50")]
    #[case::single_pod("50", 1, "50")]
    #[case::not_the_first_step("2,50", 8, "2,50")]
    #[case::count_equals_eligible("8", 8, "8")]
    #[case::above_100("500", 8, "500")]
    #[case::all_at_once_on_purpose("100%", 8, "100%")]
    fn a_missing_percent_sign_adds_a_one_pod_step(#[case] steps: &str, #[case] eligible: usize, #[case] want: &str) {
        let safe = steps.parse::<Steps>().unwrap().with_safe_first_step(eligible);
        assert_eq!(safe.to_string(), want);
        assert_eq!(safe.with_safe_first_step(eligible), safe, "must be idempotent for a repeated run");
    }

    proptest! {
        #[test]
        fn arbitrary_text_does_not_panic(text in ".{0,30}") {
            let _ = text.parse::<Steps>();
        }

        #[test]
        fn a_larger_percentage_is_never_fewer_pods(n in 0usize..20_000, a in 1u8..=100, b in 1u8..=100) {
            let (small, large) = (a.min(b), a.max(b));
            prop_assert!(Share::Percent(small).of(n) <= Share::Percent(large).of(n));
        }
    }
}
