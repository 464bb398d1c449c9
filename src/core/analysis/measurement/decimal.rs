//! Fixed-point numbers with six decimals for thresholds, margins and samples. Comparisons are integer comparisons, so
//! they are exact on every machine.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::core::base::quote::quote;

const SCALE: i64 = 1_000_000;

/// The most digits on either side of the point, so that all digits together fit an `i128`.
const MAX_DIGITS: usize = 18;

/// A number in millionths. The range of 9.2e12 covers memory sizes in bytes and every ratio.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Decimal(i64);

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{} is not a number such as 0.25 or 25%", quote(.0))]
pub struct DecimalError(String);

impl Decimal {
    pub const ZERO: Self = Self(0);
    pub(crate) const ONE: Self = Self(SCALE);
    pub const MAX: Self = Self(i64::MAX);

    pub(crate) const fn millionths(millionths: i64) -> Self {
        Self(millionths)
    }

    /// Hundredths: `Decimal::percent(25)` is 0.25.
    pub const fn percent(percent: u32) -> Self {
        Self(percent as i64 * (SCALE / 100))
    }

    pub(crate) fn from_integer(n: u64) -> Self {
        Self(i64::try_from(n).unwrap_or(i64::MAX).saturating_mul(SCALE))
    }

    /// `n / d`, rounded to the nearest millionth; `None` for `d = 0`.
    pub fn ratio(n: u64, d: u64) -> Option<Self> {
        let (n, d) = (u128::from(n), u128::from(d));
        let scaled = (n * u128::from(SCALE.unsigned_abs()) + d / 2).checked_div(d)?;
        Some(Self(i64::try_from(scaled).unwrap_or(i64::MAX)))
    }

    /// The nearest decimal; `None` if the value is not finite or out of range.
    #[expect(clippy::cast_possible_truncation, reason = "the range was checked")]
    pub(crate) fn from_f64(value: f64) -> Option<Self> {
        let scaled = (value * 1e6).round();
        (scaled.is_finite() && scaled.abs() < 9e18).then_some(Self(scaled as i64))
    }

    pub const fn plus(self, other: Self) -> Self {
        Self(self.0.saturating_add(other.0))
    }

    pub(crate) const fn minus(self, other: Self) -> Self {
        Self(self.0.saturating_sub(other.0))
    }

    /// The product, rounded towards zero.
    #[must_use]
    pub fn times(self, other: Self) -> Self {
        let product = i128::from(self.0) * i128::from(other.0) / i128::from(SCALE);
        Self(i64::try_from(product).unwrap_or(if product < 0 { i64::MIN } else { i64::MAX }))
    }

    pub(crate) const fn get_millionths(self) -> i64 {
        self.0
    }

    /// For display and charts only, never for decisions.
    #[expect(clippy::cast_precision_loss, reason = "display needs fewer digits")]
    pub(crate) fn to_f64(self) -> f64 {
        self.0 as f64 / 1e6
    }

    /// The arithmetic mean, rounded towards zero; `None` if there are no values.
    pub fn mean(values: impl IntoIterator<Item = Self>) -> Option<Self> {
        let (mut sum, mut n) = (0i128, 0i128);
        for value in values {
            sum += i128::from(value.0);
            n += 1;
        }
        sum.checked_div(n).and_then(|mean| i64::try_from(mean).ok()).map(Self)
    }
}

impl fmt::Display for Decimal {
    /// Without trailing zeros: `0.25`, `1`, `-0.000001`. A precision (`{:.2}`) rounds half away from zero.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let places = u32::try_from(f.precision().unwrap_or(6).min(6)).unwrap_or(6);
        let unit = 10u64.pow(6 - places);
        let rounded = (self.0.unsigned_abs() + unit / 2) / unit;
        let whole = rounded / 10u64.pow(places);
        let fraction = rounded % 10u64.pow(places);
        let sign = if self.0 < 0 && rounded > 0 { "-" } else { "" };
        let mut digits =
            if places == 0 { String::new() } else { format!("{fraction:0width$}", width = places as usize) };
        if f.precision().is_none() {
            digits.truncate(digits.trim_end_matches('0').len());
        }
        if digits.is_empty() { write!(f, "{sign}{whole}") } else { write!(f, "{sign}{whole}.{digits}") }
    }
}

impl FromStr for Decimal {
    type Err = DecimalError;

    fn from_str(text: &str) -> Result<Self, DecimalError> {
        let invalid = || DecimalError(text.to_owned());
        let (number, scale) = text.strip_suffix('%').map_or((text, SCALE), |number| (number, SCALE / 100));
        let (negative, digits) = number.strip_prefix('-').map_or((false, number), |rest| (true, rest));
        let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
        let is_valid = |part: &str| part.len() <= MAX_DIGITS && part.bytes().all(|byte| byte.is_ascii_digit());
        let is_empty = whole.is_empty() && fraction.is_empty();
        if is_empty || !is_valid(whole) || !is_valid(fraction) {
            return Err(invalid());
        }
        let mantissa = format!("{whole}{fraction}").parse::<i128>().map_err(|_| invalid())?;
        let divisor = 10i128.pow(u32::try_from(fraction.len()).map_err(|_| invalid())?);
        let scaled = mantissa.checked_mul(i128::from(scale)).ok_or_else(invalid)?;
        // A value finer than a millionth is rejected, not rounded.
        if scaled % divisor != 0 {
            return Err(invalid());
        }
        let value = i64::try_from(scaled / divisor).map_err(|_| invalid())?;
        Ok(Self(if negative { -value } else { value }))
    }
}

impl Serialize for Decimal {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // A JSON number is easier to consume than a string, and f64 keeps six decimals at these magnitudes.
        if self.0 % SCALE == 0 {
            serializer.serialize_i64(self.0 / SCALE)
        } else {
            serializer.serialize_f64(self.to_f64())
        }
    }
}

impl<'de> Deserialize<'de> for Decimal {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Visitor;
        impl serde::de::Visitor<'_> for Visitor {
            type Value = Decimal;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a number such as 0.25 or 25%")
            }

            fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<Decimal, E> {
                text.parse().map_err(E::custom)
            }

            fn visit_f64<E: serde::de::Error>(self, value: f64) -> Result<Decimal, E> {
                Decimal::from_f64(value).ok_or_else(|| E::custom(DecimalError(value.to_string())))
            }

            fn visit_u64<E: serde::de::Error>(self, value: u64) -> Result<Decimal, E> {
                Ok(Decimal::from_integer(value))
            }

            fn visit_i64<E: serde::de::Error>(self, value: i64) -> Result<Decimal, E> {
                value.checked_mul(SCALE).map(Decimal).ok_or_else(|| E::custom(DecimalError(value.to_string())))
            }
        }
        deserializer.deserialize_any(Visitor)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case("0.25", 250_000, "0.25")]
    #[case("25%", 250_000, "0.25")]
    #[case(".5", 500_000, "0.5")]
    #[case("1", 1_000_000, "1")]
    #[case("12.5%", 125_000, "0.125")]
    #[case("-0.000001", -1, "-0.000001")]
    fn parses_and_formats(#[case] text: &str, #[case] millionths: i64, #[case] shown: &str) {
        let value = text.parse::<Decimal>().unwrap();
        assert_eq!((value.get_millionths(), value.to_string().as_str()), (millionths, shown));
    }

    #[rstest]
    #[case("")]
    #[case(".")]
    #[case("NaN")]
    #[case("0,25")]
    #[case("0.0000001")]
    #[case("1e3")]
    #[case("99999999999999999999")]
    fn invalid_numbers_are_rejected(#[case] text: &str) {
        assert!(text.parse::<Decimal>().is_err());
    }

    #[test]
    fn non_finite_and_huge_floats_are_rejected() {
        for value in [f64::NAN, f64::INFINITY, f64::NEG_INFINITY, 1e300] {
            assert_eq!(Decimal::from_f64(value), None);
        }
    }

    #[test]
    fn precision_rounds_half_away_from_zero() {
        assert_eq!(format!("{:.2}", Decimal::millionths(305_000)), "0.31");
        assert_eq!(format!("{:.0}", Decimal::millionths(999_999)), "1");
    }

    proptest! {
        #[test]
        fn json_and_text_round_trip(millionths in -1_000_000_000_000_000i64..1_000_000_000_000_000) {
            let value = Decimal::millionths(millionths);
            let text = serde_json::to_string(&value).unwrap();
            prop_assert_eq!(serde_json::from_str::<Decimal>(&text).unwrap(), value);
            prop_assert_eq!(value.to_string().parse::<Decimal>().unwrap(), value);
        }
    }
}
