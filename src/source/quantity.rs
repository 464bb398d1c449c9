//! Parsing of a CPU or memory quantity from a file or `--set`, with hints for common unit mistakes.

use crate::core::base::quote::quote;
use crate::core::model::resources::ResourceKey;
use crate::core::model::resources::quantity::{Bytes, Millicores};

/// Maximum length of a quantity. Echoing a longer value would bury the error message.
const MAX_QUANTITY_LEN: usize = 48;

/// Less than one page of memory means a wrong or missing unit.
const MEMORY_PAGE_BYTES: u64 = 4096;

/// Parses a quantity into millicores or bytes.
pub(crate) fn parse(key: ResourceKey, text: &str) -> Result<u64, String> {
    if text.len() > MAX_QUANTITY_LEN {
        return Err(format!("{} is not a quantity: it is too long", quote(text)));
    }
    let value =
        if key.is_cpu() { Millicores::parse(text).map(Millicores::get) } else { Bytes::parse(text).map(Bytes::get) };
    let value = value.map_err(|error| error.to_string())?;
    if key.is_cpu() && text.ends_with('i') {
        let number = text.trim_end_matches(char::is_alphabetic);
        return Err(format!("{} has a memory unit, not a CPU unit; did you mean {number}m?", quote(text)));
    }
    if !key.is_cpu() && (1..MEMORY_PAGE_BYTES).contains(&value) {
        let number = text.trim_end_matches(char::is_alphabetic);
        let bytes =
            if text.ends_with(['m', 'u', 'n']) { "a fraction of a byte".to_owned() } else { format!("{value} bytes") };
        return Err(format!("{} of memory is {bytes}; did you mean {number}Mi?", quote(text)));
    }
    Ok(value)
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case(ResourceKey::RequestsCpu, "0.1", Ok(100))]
    #[case(ResourceKey::LimitsMemory, "128974848000m", Ok(128_974_848))]
    #[case(ResourceKey::LimitsMemory, "256m", Err("\"256m\" of memory is a fraction of a byte; did you mean 256Mi?"))]
    #[case(ResourceKey::LimitsMemory, "512", Err("\"512\" of memory is 512 bytes; did you mean 512Mi?"))]
    #[case(ResourceKey::LimitsMemory, "4k", Err("\"4k\" of memory is 4000 bytes; did you mean 4Mi?"))]
    #[case(ResourceKey::LimitsMemory, "4096", Ok(4096))]
    #[case(ResourceKey::RequestsCpu, "250Mi", Err("\"250Mi\" has a memory unit, not a CPU unit; did you mean 250m?"))]
    #[case(ResourceKey::RequestsMemory, "0", Ok(0))]
    #[case(ResourceKey::RequestsCpu, "-1", Err("\"-1\" is negative: an amount of CPU or memory is zero or more"))]
    fn parses_quantities_and_hints_at_unit_mistakes(
        #[case] key: ResourceKey,
        #[case] text: &str,
        #[case] want: Result<u64, &str>,
    ) {
        assert_eq!(parse(key, text), want.map_err(str::to_owned));
    }

    #[test]
    fn a_long_text_is_not_echoed_whole() {
        let error = parse(ResourceKey::RequestsCpu, &"9".repeat(5000)).unwrap_err();
        assert!(error.len() < 120, "{error}");
    }
}
