//! Kubernetes quantities: parsing, comparison and canonical formatting.

use serde_json::Value;

const NANOS_PER_UNIT: i128 = 1_000_000_000;
/// Suffixes for successive powers of 1000, starting at 10^-9.
const DECIMAL_SUFFIXES: [&str; 10] = ["n", "u", "m", "", "k", "M", "G", "T", "P", "E"];
/// Suffixes for successive powers of 1024, starting at 1.
const BINARY_SUFFIXES: [&str; 7] = ["", "Ki", "Mi", "Gi", "Ti", "Pi", "Ei"];

/// A quantity in billionths, rounded up; `None` when the text is not a quantity.
pub(super) fn nanos(text: &str) -> Option<i128> {
    let (number, suffix) = split_suffix(text)?;
    let (negative, digits) = match number.strip_prefix('-') {
        Some(rest) => (true, rest),
        None => (false, number.strip_prefix('+').unwrap_or(number)),
    };
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    if whole.is_empty() && fraction.is_empty() {
        return None;
    }
    let mantissa: i128 = format!("0{whole}{fraction}").parse().ok()?;
    let divisor = 10i128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    let (multiplier, divisor) = match Scale::of(suffix)? {
        Scale::Binary(power) => (1024i128.pow(power) * NANOS_PER_UNIT, divisor),
        Scale::Decimal(power) | Scale::Exponent(power) => {
            // The result is in units of 10^-9.
            let power = power.checked_add(9)?;
            let factor = 10i128.checked_pow(power.unsigned_abs())?;
            if power >= 0 { (factor, divisor) } else { (1, divisor.checked_mul(factor)?) }
        }
    };
    let value = mantissa.checked_mul(multiplier)?;
    let rounded = (value + divisor - 1) / divisor;
    Some(if negative { -rounded } else { rounded })
}

/// Thousandths, rounded up: the unit of CPU.
pub(super) fn millis(text: &str) -> Option<i64> {
    nanos(text).and_then(|n| i64::try_from((n + 999_999).div_euclid(1_000_000)).ok())
}

/// Whole units, rounded up: the unit of memory.
pub(super) fn units(text: &str) -> Option<i64> {
    nanos(text).and_then(|n| i64::try_from((n + NANOS_PER_UNIT - 1).div_euclid(NANOS_PER_UNIT)).ok())
}

/// The amount in the unit that the scheduler counts: milli for cpu, whole units for everything else.
pub(super) fn amount(resource: &str, text: &str) -> Option<i64> {
    if resource == "cpu" { millis(text) } else { units(text) }
}

/// The canonical form of a quantity: `1000m` is `1`, `1.5Gi` is `1536Mi`.
pub(super) fn canonical(text: &str) -> Option<String> {
    let value = nanos(text)?;
    let (_, suffix) = split_suffix(text)?;
    Some(match Scale::of(suffix)? {
        Scale::Binary(_) => format_binary(value),
        Scale::Exponent(_) => format_exponent(value),
        Scale::Decimal(_) => format_decimal(value),
    })
}

/// A JSON quantity, which may be a string or a bare number.
pub(super) fn text_of(value: &Value) -> Option<String> {
    match value {
        Value::String(s) => Some(s.clone()),
        Value::Number(n) => Some(n.to_string()),
        Value::Null | Value::Bool(_) | Value::Array(_) | Value::Object(_) => None,
    }
}

/// The power that a suffix stands for: of 1024 for `Binary`, otherwise of 10.
enum Scale {
    Binary(u32),
    Decimal(i32),
    Exponent(i32),
}

impl Scale {
    fn of(suffix: &str) -> Option<Self> {
        if let Some((index, _)) = (0..).zip(DECIMAL_SUFFIXES).find(|(_, known)| *known == suffix) {
            return Some(Self::Decimal(3 * index - 9));
        }
        if let Some((power, _)) = (0..).zip(BINARY_SUFFIXES).find(|(_, known)| *known == suffix) {
            return Some(Self::Binary(power));
        }
        suffix.strip_prefix(['e', 'E'])?.parse().ok().map(Self::Exponent)
    }
}

fn split_suffix(text: &str) -> Option<(&str, &str)> {
    let end = text
        .char_indices()
        .find(|&(i, c)| !(c.is_ascii_digit() || c == '.' || (i == 0 && (c == '-' || c == '+'))))
        .map_or(text.len(), |(i, _)| i);
    let (number, suffix) = text.split_at(end);
    (!number.is_empty() && number.matches('.').count() <= 1).then_some((number, suffix))
}

fn format_binary(value: i128) -> String {
    let mut units = value / NANOS_PER_UNIT;
    let has_fraction = value % NANOS_PER_UNIT != 0;
    if has_fraction || units.abs() < 1024 {
        return format_decimal(value);
    }
    let mut suffix_index = 0;
    while units % 1024 == 0 && suffix_index + 1 < BINARY_SUFFIXES.len() {
        units /= 1024;
        suffix_index += 1;
    }
    format!("{units}{}", BINARY_SUFFIXES[suffix_index])
}

fn format_decimal(value: i128) -> String {
    if value == 0 {
        return "0".to_owned();
    }
    let (mut number, mut suffix_index) = (value, 0);
    while number % 1000 == 0 && suffix_index + 1 < DECIMAL_SUFFIXES.len() {
        number /= 1000;
        suffix_index += 1;
    }
    format!("{number}{}", DECIMAL_SUFFIXES[suffix_index])
}

fn format_exponent(value: i128) -> String {
    if value == 0 {
        return "0".to_owned();
    }
    let (mut number, mut power) = (value, -9);
    while number % 1000 == 0 {
        number /= 1000;
        power += 3;
    }
    if power == 0 { number.to_string() } else { format!("{number}e{power}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn canonical_form_matches_the_api_server() {
        for (sent, expected) in [
            ("1000m", "1"),
            ("1500m", "1500m"),
            ("0.1", "100m"),
            ("1.5Gi", "1536Mi"),
            ("1.2Gi", "1288490188800m"),
            ("1024Ki", "1Mi"),
            ("1e3", "1e3"),
            ("12e-1", "1200e-3"),
            ("128M", "128M"),
            ("1000M", "1G"),
            ("0", "0"),
            ("0.5Ki", "512"),
            ("-5m", "-5m"),
        ] {
            assert_eq!(canonical(sent).as_deref(), Some(expected), "{sent}");
        }
        for invalid in ["abc", "", "1.2.3", "1x", "--1", "m"] {
            assert_eq!(canonical(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn amounts_round_up() {
        assert_eq!(millis("0.1"), Some(100));
        assert_eq!(millis("100u"), Some(1));
        assert_eq!(units("1.5Gi"), Some(1_610_612_736));
        assert_eq!(units("1m"), Some(1));
        assert_eq!(units("1Ei"), Some(1 << 60));
    }
}
