//! Reads the YAML numbers that JSON cannot hold, as kubectl does. The parser has no option for them.

use serde_json::Value;
use serde_saphyr::Options;
use serde_saphyr::granit_parser::{self, Event, Parser, ScalarStyle};

/// Parses one document. Only one with such a number is parsed again.
pub(crate) fn to_json(text: &str, options: &Options) -> Option<Value> {
    let parse = |text: &str| serde_saphyr::from_str_with_options(text, options.clone()).ok();
    parse(text).or_else(|| parse(&with_huge_numbers_rewritten(text)?))
}

/// `None` if the text has no such number before its first syntax error.
pub(crate) fn with_huge_numbers_rewritten(text: &str) -> Option<String> {
    let mut options = granit_parser::Options::default();
    options.set_emit_comments(false);

    let mut rewritten = String::new();
    let mut copied = 0;
    for (event, span) in Parser::new_from_str_with_options(text, options).map_while(Result::ok) {
        let Event::Scalar { value, style: ScalarStyle::Plain { .. }, tag: None, .. } = event else { continue };
        let Some(bytes) = span.byte_range().filter(|bytes| text.get(bytes.clone()) == Some(&*value)) else { continue };
        let is_key = text[bytes.end..].starts_with(':');
        let Some(replacement) = huge_number(&value, is_key) else { continue };

        rewritten.extend([text.get(copied..bytes.start)?, &replacement]);
        copied = bytes.end;
    }
    (copied > 0).then(|| rewritten + &text[copied..])
}

/// Beyond 64 bits, a decimal integer is a float. Any other integer is text, and so is a float without a finite value, such
/// as the commit `12e4567`, which kubectl writes without quotes.
fn huge_number(scalar: &str, is_key: bool) -> Option<String> {
    let signed = scalar.replace('_', "").to_ascii_lowercase();
    let unsigned = signed.strip_prefix(['-', '+']).unwrap_or(&signed);
    let prefixed =
        [("0x", 16), ("0o", 8), ("0b", 2)].map(|(prefix, radix)| Some((unsigned.strip_prefix(prefix)?, radix)));
    let (digits, radix) = prefixed.into_iter().flatten().next().unwrap_or((unsigned, 10));

    let is_integer = !digits.is_empty() && digits.chars().all(|digit| digit.is_digit(radix));
    let largest = if signed.starts_with('-') { i64::MIN.unsigned_abs() } else { u64::MAX };
    let is_huge = is_integer && !u64::from_str_radix(digits, radix).is_ok_and(|magnitude| magnitude <= largest);
    let is_finite = signed.parse::<f64>().ok().map(f64::is_finite);
    if is_huge && is_finite == Some(true) && !is_key {
        return Some(format!("{signed}.0"));
    }

    let is_beyond_floats = is_finite == Some(false) || [".inf", ".nan"].contains(&unsigned);
    (is_huge || is_beyond_floats).then(|| format!("'{scalar}'"))
}
