//! CPU and memory amounts as integers, parsed from and formatted as Kubernetes quantities.
//!
//! Grammar and rounding: `k8s.io/apimachinery/pkg/api/resource/quantity.go`. A value is `sign? digits (. digits)?
//! suffix?` with a binary suffix (`Ki`..`Ei`), a decimal suffix (`n u m k M G T P E`) or an exponent (`e3`, `E-1`).
//! Fractions of a millicore or of a byte round up, as Kubernetes does. No floating point anywhere.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::core::base::quote::quote;

/// CPU in thousandths of a core.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Millicores(u64);

/// Memory in bytes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Bytes(u64);

/// A quantity parse error. The message quotes the input; the caller adds the field name.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum QuantityError {
    #[error("{} is not a quantity: write a number with an optional unit, such as 250m, 0.5 or 256Mi", quote(.0))]
    Malformed(String),
    #[error(
        "{} is not a quantity: unknown unit {} (units are n u m k M G T P E, Ki Mi Gi Ti Pi Ei, or an exponent such as e3)",
        quote(.text),
        quote(.unit)
    )]
    UnknownUnit { text: String, unit: String },
    #[error("{} is negative: an amount of CPU or memory is zero or more", quote(.0))]
    Negative(String),
    #[error("{} is too large", quote(.0))]
    TooLarge(String),
}

impl Millicores {
    pub const fn new(millicores: u64) -> Self {
        Self(millicores)
    }

    /// Thousandths of a core.
    pub const fn get(self) -> u64 {
        self.0
    }

    /// Reads a Kubernetes quantity; a fraction of a millicore rounds up (`0.1m` is `1m`).
    pub fn parse(text: &str) -> Result<Self, QuantityError> {
        Decimal::parse(text)?.scaled_ceil(3, text).map(Self)
    }

    /// Rounded for display: from ten cores up, as cores with two decimals.
    pub fn rounded(self) -> String {
        let exact = self.to_string();
        let has_too_many_digits = exact.strip_suffix('m').is_some_and(|digits| digits.len() > MAX_DISPLAY_DIGITS);
        if has_too_many_digits { format_ratio(self.0, 1000, 2) } else { exact }
    }
}

impl Bytes {
    pub const fn new(bytes: u64) -> Self {
        Self(bytes)
    }

    pub const fn get(self) -> u64 {
        self.0
    }

    /// Reads a Kubernetes quantity; a fraction of a byte rounds up.
    pub fn parse(text: &str) -> Result<Self, QuantityError> {
        Decimal::parse(text)?.scaled_ceil(0, text).map(Self)
    }

    /// Parses a quantity from a cluster object, rounding down. The flag is set if a fraction of a byte was dropped.
    pub(crate) fn parse_floor(text: &str) -> Result<(Self, bool), QuantityError> {
        let rounded_up = Self::parse(text)?;
        let decimal = Decimal::parse(text)?;
        // There is a fraction if `numerator / divisor` has a remainder. A divisor that overflows exceeds any numerator.
        let divisor = 10_u128.checked_pow((-decimal.power_of_ten).max(0).unsigned_abs());
        let numerator = decimal.mantissa.saturating_mul(1 << decimal.power_of_two);
        let has_fraction = decimal.mantissa > 0 && divisor.is_none_or(|divisor| !numerator.is_multiple_of(divisor));
        Ok((Self(rounded_up.0 - u64::from(has_fraction)), has_fraction))
    }

    /// Rounded for display: `194Mi` for 203699302.
    pub fn rounded(self) -> String {
        let exact = self.to_string();
        if exact.bytes().filter(u8::is_ascii_digit).count() <= MAX_DISPLAY_DIGITS {
            return exact;
        }
        let fits = |(size, _): &&(u64, &str)| self.0 >= *size;
        let Some((size, unit)) = BINARY.iter().find(fits) else { return exact };
        // One decimal place below 100 units, otherwise none.
        let places = u32::from(self.0 / size < 100);
        format!("{}{unit}", format_ratio(self.0, *size, places))
    }
}

/// Numbers with more digits are rounded for display.
const MAX_DISPLAY_DIGITS: usize = 4;

const BINARY: [(u64, &str); 6] =
    [(1 << 60, "Ei"), (1 << 50, "Pi"), (1 << 40, "Ti"), (1 << 30, "Gi"), (1 << 20, "Mi"), (1 << 10, "Ki")];

impl fmt::Display for Millicores {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_multiple_of(1000) { write!(f, "{}", self.0 / 1000) } else { write!(f, "{}m", self.0) }
    }
}

impl fmt::Display for Bytes {
    /// Uses the largest binary unit that divides the value, or a decimal one if that is shorter: `48M`, not `46875Ki`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const DECIMAL: [(u64, &str); 6] = [
            (10_u64.pow(18), "E"),
            (10_u64.pow(15), "P"),
            (10_u64.pow(12), "T"),
            (10_u64.pow(9), "G"),
            (10_u64.pow(6), "M"),
            (1000, "k"),
        ];
        let in_largest_unit = |units: &[(u64, &'static str)]| {
            let fits = |(size, _): &&(u64, &str)| self.0 >= *size && self.0.is_multiple_of(*size);
            units.iter().find(fits).map_or((self.0, ""), |(size, unit)| (self.0 / size, *unit))
        };
        let (binary, decimal) = (in_largest_unit(&BINARY), in_largest_unit(&DECIMAL));
        let magnitude = |value: u64| value.checked_ilog10();
        let (value, unit) = if magnitude(decimal.0) < magnitude(binary.0) { decimal } else { binary };
        write!(f, "{value}{unit}")
    }
}

/// `value / unit`, rounded to at most `places` decimals.
fn format_ratio(value: u64, unit: u64, places: u32) -> String {
    let scale = 10_u128.pow(places);
    let scaled = (u128::from(value) * scale + u128::from(unit) / 2) / u128::from(unit);
    let (whole, rest) = (scaled / scale, scaled % scale);
    let rest = format!("{rest:0width$}", width = places as usize);
    match rest.trim_end_matches('0') {
        "" => whole.to_string(),
        rest => format!("{whole}.{rest}"),
    }
}

/// A parsed quantity: `mantissa * 10^power_of_ten * 2^power_of_two`.
struct Decimal {
    mantissa: u128,
    power_of_ten: i32,
    power_of_two: u32,
}

/// More digits than this cannot be held exactly; Kubernetes itself caps a quantity at 2^63-1.
const MAX_DIGITS: usize = 36;

impl Decimal {
    fn parse(text: &str) -> Result<Self, QuantityError> {
        let malformed = || QuantityError::Malformed(text.to_owned());
        let (negative, rest) = match text.as_bytes().first() {
            Some(b'-') => (true, &text[1..]),
            Some(b'+') => (false, &text[1..]),
            _ => (false, text),
        };
        let end = rest.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(rest.len());
        let (number, unit) = rest.split_at(end);
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        if fraction.contains('.') || (whole.is_empty() && fraction.is_empty()) {
            return Err(malformed());
        }
        let fraction = fraction.trim_end_matches('0');
        let digits = format!("{}{fraction}", whole.trim_start_matches('0'));
        if digits.len() > MAX_DIGITS {
            return Err(QuantityError::TooLarge(text.to_owned()));
        }
        let mantissa = if digits.is_empty() { 0 } else { digits.parse::<u128>().map_err(|_| malformed())? };
        let (power_of_ten, power_of_two) = unit_scale(unit).ok_or_else(|| {
            if unit.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'+') {
                QuantityError::UnknownUnit { text: text.to_owned(), unit: unit.to_owned() }
            } else {
                malformed()
            }
        })?;
        if negative && mantissa != 0 {
            return Err(QuantityError::Negative(text.to_owned()));
        }
        let places = i32::try_from(fraction.len()).map_err(|_| malformed())?;
        Ok(Self { mantissa, power_of_ten: power_of_ten.saturating_sub(places), power_of_two })
    }

    /// `self * 10^extra_power`, rounded up to an integer of at most 2^63-1 (the largest quantity Kubernetes holds).
    fn scaled_ceil(&self, extra_power: i32, text: &str) -> Result<u64, QuantityError> {
        let too_large = || QuantityError::TooLarge(text.to_owned());
        if self.mantissa == 0 {
            return Ok(0);
        }
        let shifted = self.mantissa.checked_mul(1u128 << self.power_of_two).ok_or_else(too_large)?;
        let exponent = self.power_of_ten.saturating_add(extra_power);
        let power = |n: u32| 10u128.checked_pow(n);
        let value = if exponent >= 0 {
            power(exponent.unsigned_abs()).and_then(|p| shifted.checked_mul(p)).ok_or_else(too_large)?
        } else {
            // A power beyond 10^38 is larger than any mantissa: the quotient rounds up to one.
            power(exponent.unsigned_abs()).map_or(1, |p| shifted.div_ceil(p))
        };
        u64::try_from(value).ok().filter(|v| i64::try_from(*v).is_ok()).ok_or_else(too_large)
    }
}

const MAX_EXPONENT_DIGITS: usize = 4;

/// The power of ten and of two that a unit stands for.
fn unit_scale(unit: &str) -> Option<(i32, u32)> {
    Some(match unit {
        "" => (0, 0),
        "n" => (-9, 0),
        "u" => (-6, 0),
        "m" => (-3, 0),
        "k" => (3, 0),
        "M" => (6, 0),
        "G" => (9, 0),
        "T" => (12, 0),
        "P" => (15, 0),
        "E" => (18, 0),
        "Ki" => (0, 10),
        "Mi" => (0, 20),
        "Gi" => (0, 30),
        "Ti" => (0, 40),
        "Pi" => (0, 50),
        "Ei" => (0, 60),
        _ => {
            let exponent = unit.strip_prefix(['e', 'E'])?;
            let digits = exponent.strip_prefix(['+', '-']).unwrap_or(exponent);
            if digits.is_empty() || digits.len() > MAX_EXPONENT_DIGITS || !digits.bytes().all(|b| b.is_ascii_digit()) {
                return None;
            }
            (exponent.parse().ok()?, 0)
        }
    })
}

/// Serializes the type as a quantity string.
macro_rules! serde_as_quantity {
    ($type:ident) => {
        impl Serialize for $type {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }
        impl<'de> Deserialize<'de> for $type {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let text = std::borrow::Cow::<'de, str>::deserialize(deserializer)?;
                Self::parse(&text).map_err(serde::de::Error::custom)
            }
        }
    };
}
serde_as_quantity!(Millicores);
serde_as_quantity!(Bytes);

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case(250, "250m")]
    #[case(1500, "1500m")]
    #[case(12_000, "12")]
    #[case(12_500, "12.5")]
    #[case(194_769, "194.77")]
    #[case(99_999, "100")]
    fn cpu_is_rounded_for_display(#[case] millicores: u64, #[case] want: &str) {
        assert_eq!(Millicores::new(millicores).rounded(), want);
    }

    #[rstest]
    #[case(12_582_912, "12Mi")]
    #[case(48_000_000, "48M")]
    #[case(1536 << 20, "1536Mi")]
    #[case(203_699_302, "194Mi")]
    #[case(12_582_913, "12Mi")]
    #[case(13_000_001, "12.4Mi")]
    #[case(12_345 << 20, "12.1Gi")]
    #[case(100, "100")]
    #[case(0, "0")]
    fn memory_is_rounded_for_display(#[case] bytes: u64, #[case] want: &str) {
        assert_eq!(Bytes::new(bytes).rounded(), want);
    }

    #[rstest]
    #[case("250m", 250)]
    #[case("0.1", 100)]
    #[case("1", 1000)]
    #[case("1e3", 1_000_000)]
    #[case("12e-1", 1200)]
    #[case("0.1m", 1)]
    #[case("1u", 1)]
    #[case("1500000n", 2)]
    #[case(".5", 500)]
    #[case("5.", 5000)]
    #[case("+2", 2000)]
    #[case("-0", 0)]
    fn cpu_is_parsed(#[case] text: &str, #[case] millicores: u64) {
        assert_eq!(Millicores::parse(text), Ok(Millicores::new(millicores)));
    }

    #[rstest]
    #[case("1.5Gi", 1_610_612_736)]
    #[case("0.5Gi", 536_870_912)]
    #[case("100M", 100_000_000)]
    #[case("128974848", 128_974_848)]
    #[case("129e6", 129_000_000)]
    #[case("128974848000m", 128_974_848)]
    #[case("1Ei", 1 << 60)]
    #[case("1E", 1_000_000_000_000_000_000)]
    #[case("0.5", 1)]
    #[case("1e-9999", 1)]
    fn memory_is_parsed(#[case] text: &str, #[case] bytes: u64) {
        assert_eq!(Bytes::parse(text), Ok(Bytes::new(bytes)));
    }

    #[rstest]
    #[case("33554432250m", 33_554_432, true)]
    #[case("33554432000m", 33_554_432, false)]
    #[case("0.5", 0, true)]
    #[case("1.5Gi", 1_610_612_736, false)]
    #[case("0", 0, false)]
    fn parse_floor_drops_a_fraction_of_a_byte(#[case] text: &str, #[case] bytes: u64, #[case] has_fraction: bool) {
        assert_eq!(Bytes::parse_floor(text), Ok((Bytes::new(bytes), has_fraction)));
    }

    #[rstest]
    #[case("")]
    #[case(".")]
    #[case("1.2.3")]
    #[case("Mi")]
    #[case("1 Mi")]
    #[case("１")]
    #[case("0x10")]
    #[case("1e")]
    #[case("1K")]
    #[case("1mi")]
    #[case("1MiB")]
    #[case("1_000")]
    #[case("NaN")]
    #[case("--1")]
    #[case("1e99999")]
    fn malformed_quantities_are_rejected(#[case] text: &str) {
        assert!(Bytes::parse(text).is_err(), "{text:?} was accepted");
    }

    #[rstest]
    #[case("-1", QuantityError::Negative("-1".into()))]
    #[case("16Ei", QuantityError::TooLarge("16Ei".into()))]
    #[case("8Ei", QuantityError::TooLarge("8Ei".into()))]
    #[case("1e40", QuantityError::TooLarge("1e40".into()))]
    #[case("2Gb", QuantityError::UnknownUnit { text: "2Gb".into(), unit: "Gb".into() })]
    fn errors_name_the_reason(#[case] text: &str, #[case] reason: QuantityError) {
        assert_eq!(Bytes::parse(text), Err(reason));
    }

    #[rstest]
    #[case(Bytes::new(0), "0")]
    #[case(Bytes::new(1 << 30), "1Gi")]
    #[case(Bytes::new(1_610_612_736), "1536Mi")]
    #[case(Bytes::new(1001), "1001")]
    #[case(Bytes::new(48_000_000), "48M")]
    #[case(Bytes::new(1_024_000), "1000Ki")]
    #[case(Bytes::new(1_500_000_000), "1500M")]
    fn memory_is_formatted(#[case] bytes: Bytes, #[case] text: &str) {
        assert_eq!(bytes.to_string(), text);
    }

    proptest! {
        #[test]
        fn formatting_round_trips(n in 0..=(i64::MAX as u64)) {
            prop_assert_eq!(Bytes::parse(&Bytes::new(n).to_string()), Ok(Bytes::new(n)));
            let cpu = n / 1000;
            prop_assert_eq!(Millicores::parse(&Millicores::new(cpu).to_string()), Ok(Millicores::new(cpu)));
        }

        #[test]
        fn rounding_is_up_and_by_less_than_one(whole in 0u64..1_000_000_000, nanos in 0u64..1_000_000_000) {
            let got = Millicores::parse(&format!("{whole}.{nanos:09}")).unwrap().get();
            prop_assert_eq!(got, whole * 1000 + nanos.div_ceil(1_000_000));
        }

        #[test]
        fn arbitrary_text_does_not_panic(text in ".{0,40}") {
            let _ = Bytes::parse(&text);
            let _ = Millicores::parse(&text);
        }
    }
}
