//! Reads the YAML numbers that JSON cannot hold, as kubectl does. The parser has no option for them.

use std::borrow::Cow;

use serde_json::Value;
use serde_saphyr::{Error, Options};

/// Parses one document.
pub(crate) fn to_json(text: &str, options: &Options) -> Option<Value> {
    let mut text = Cow::Borrowed(text);
    loop {
        match serde_saphyr::from_str_with_options(&text, options.clone()) {
            Ok(value) => return Some(value),
            Err(error) => text = with_huge_number_rewritten(&text, &error)?.into(),
        }
    }
}

/// `None` if the error is not at such a number.
pub(crate) fn with_huge_number_rewritten(text: &str, error: &Error) -> Option<String> {
    let span = error.without_snippet().location()?.span();
    let (start, _) = text.char_indices().nth(usize::try_from(span.offset()).ok()?)?;
    let (before, rest) = text.split_at(start);
    let (scalar, after) = rest.split_at_checked(usize::try_from(span.len()).ok()?)?;

    let rewritten = match error.without_snippet() {
        // Such as the commit `12e4567`, which kubectl writes without quotes.
        Error::NonFiniteFloat { value, .. } if value == scalar => format!("'{scalar}'"),
        Error::DuplicateMappingKey { .. } => return None,
        _ => huge_integer(scalar)?,
    };
    Some([before, &rewritten, after].concat())
}

/// Beyond 64 bits, a decimal integer is a float, and a hexadecimal one is text.
fn huge_integer(scalar: &str) -> Option<String> {
    if let Some(digits) = scalar.strip_prefix("0x") {
        let is_huge = u128::from_str_radix(digits, 16).ok()? > u64::MAX.into();
        return is_huge.then(|| format!("'{scalar}'"));
    }

    let digits = scalar.replace('_', "");
    let is_integer = digits.parse::<i128>().is_ok() || digits.parse::<u128>().is_ok();
    let fits = digits.parse::<i64>().is_ok() || digits.parse::<u64>().is_ok();
    (is_integer && !fits).then(|| format!("{digits}.0"))
}
