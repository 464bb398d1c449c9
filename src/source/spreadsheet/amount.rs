//! The amount in a cell, which a spreadsheet may have written for any language.

use crate::core::base::quote::quote;
use crate::core::model::recommendation::sheet_columns::{self, least_plain_amount};
use crate::core::model::resources::ResourceKey;
use crate::source::quantity;

const SEPARATORS: [char; 2] = ['.', ','];

/// A larger plain number was probably meant in a smaller unit: a thousand cores, or 16 TiB.
const fn greatest_plain_amount(key: ResourceKey) -> u64 {
    if key.is_cpu() { 1_000_000 } else { 16 << 40 }
}

#[derive(Clone, Copy, Default)]
pub(super) struct NumberFormat {
    /// The character that groups thousands, if the table shows it.
    grouping: Option<char>,
}

/// The separator of a number such as `1,024`, which may group thousands or begin three decimals.
fn doubtful_separator(number: &str) -> Option<char> {
    let (whole, rest) = number.split_once(SEPARATORS)?;
    let is_doubtful = (1..=3).contains(&whole.len()) && !whole.starts_with('0') && rest.len() == 3;
    number[whole.len()..].chars().next().filter(|_| is_doubtful && number.matches(SEPARATORS).count() == 1)
}

impl NumberFormat {
    /// From cells that are known to have whole numbers.
    pub(super) fn of<'a>(mut whole_numbers: impl Iterator<Item = &'a str>) -> Self {
        Self { grouping: whole_numbers.find_map(|cell| doubtful_separator(cell).filter(|_| !cell.ends_with("000"))) }
    }

    /// In millicores or bytes. `None` if the cell is empty.
    pub(super) fn parse(self, key: ResourceKey, unit: Option<u64>, cell: &str) -> Result<Option<u64>, String> {
        let text = cell.replace(|c: char| c.is_whitespace() || "'’".contains(c), "");
        if ["", "-", "–"].contains(&text.as_str()) {
            return Ok(None);
        }

        let (number, suffix) =
            text.split_at(text.find(|c: char| !c.is_ascii_digit() && !SEPARATORS.contains(&c)).unwrap_or(text.len()));
        let example = if key.is_cpu() { "250m" } else { "256Mi" };
        if number.is_empty() || !suffix.chars().all(|c| c.is_ascii_alphabetic()) {
            return Err(format!("{} is no amount: write a number, or a quantity such as {example}", quote(cell)));
        }
        // Only millicores and MiB have thousands separators. In cores or GiB, `1.250` may be a decimal.
        let may_group = suffix.is_empty() && unit == Some(sheet_columns::unit(key));
        let format = if may_group { self } else { Self::default() };
        let number = format.with_decimal_point(number).ok_or_else(|| {
            format!(
                "{} is ambiguous: write it without a separator of thousands, and without three decimals",
                quote(cell)
            )
        })?;
        if !suffix.is_empty() {
            if key.is_cpu() && (suffix != "m" || number.starts_with("0.")) {
                return Err(format!("{} is no amount of CPU: write millicores, such as {example}", quote(cell)));
            }
            let suffix = suffix.strip_suffix('B').filter(|prefix| prefix.ends_with('i')).unwrap_or(suffix);
            return quantity::parse(key, &format!("{number}{suffix}")).map(Some);
        }

        let amount = unit.and_then(|unit| scaled(&number, unit));
        let is_plausible = |amount: &u64| (least_plain_amount(key)..=greatest_plain_amount(key)).contains(amount);
        let doubt = || format!("{} is ambiguous: write a quantity with its unit, such as {example}", quote(cell));
        amount.filter(is_plausible).map(Some).ok_or_else(doubt)
    }

    /// `None` if it can be read in two ways, or in none.
    fn with_decimal_point(self, number: &str) -> Option<String> {
        let separators = number.chars().filter(|c| SEPARATORS.contains(c)).collect::<Vec<_>>();
        let grouping = match (doubtful_separator(number), &separators[..]) {
            (Some(separator), _) => Some(self.grouping?).filter(|grouping| *grouping == separator),
            (None, [first, _, ..]) => Some(*first),
            (None, _) => None,
        };

        let decimal =
            SEPARATORS.into_iter().find(|separator| Some(*separator) != grouping && number.contains(*separator));
        let (whole, fraction) = decimal.and_then(|decimal| number.split_once(decimal)).unwrap_or((number, ""));
        let groups = whole.split(SEPARATORS).collect::<Vec<_>>();
        let is_valid = groups[1..].iter().all(|group| group.len() == 3) && !fraction.contains(SEPARATORS);
        let fraction = if fraction.is_empty() { String::new() } else { format!(".{fraction}") };
        is_valid.then(|| groups.concat() + &fraction)
    }
}

/// Rounded up to a millicore, or to a mebibyte. A formula's result may have many decimals.
fn scaled(number: &str, unit: u64) -> Option<u64> {
    const MAX_DECIMALS: usize = 6;
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let fraction = &fraction[..fraction.len().min(MAX_DECIMALS)];
    let scale = 10_u64.pow(fraction.len().try_into().ok()?);
    let amount = format!("{whole}{fraction}").parse::<u128>().ok()?.checked_mul(unit.into())?.div_ceil(scale.into());
    let step = if unit >= 1 << 20 { 1 << 20 } else { 1 };
    u64::try_from(amount).ok()?.checked_next_multiple_of(step)
}
