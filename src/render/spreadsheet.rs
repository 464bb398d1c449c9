//! The cells and rows of `-o csv`.

use super::term::text::sanitize;
use crate::core::model::recommendation::sheet_columns::{
    current_amount_title, least_plain_amount, new_amount_title, unit, used_amount_title,
};
use crate::core::model::resources::{Amounts, ResourceKey, Resources};

/// The amounts of one container.
pub(crate) struct ContainerCells {
    pub current: Resources,
    pub used: Amounts,
    /// `None` for a table without new amounts.
    pub new: Option<Resources>,
}

/// In the order of [`ContainerCells::cells`].
pub(crate) fn amount_titles(has_new_amounts: bool) -> Vec<String> {
    let mut titles = Vec::new();
    for (request, limit) in ResourceKey::PAIRS {
        titles.push(used_amount_title(request));
        for key in [request, limit] {
            titles.push(current_amount_title(key));
            titles.extend(has_new_amounts.then(|| new_amount_title(key)));
        }
    }
    titles
}

impl ContainerCells {
    pub(crate) fn cells(&self) -> Vec<String> {
        let mut cells = Vec::new();
        for (request, limit) in ResourceKey::PAIRS {
            cells.push(whole_number(request, self.used.get(request)));
            for key in [request, limit] {
                cells.push(whole_number(key, self.current.get(key)));
                cells.extend(self.new.map(|new| new.get(key).map_or_default(|amount| exact(key, amount))));
            }
        }
        cells
    }
}

/// Decimals would be read in another way in another language.
fn whole_number(key: ResourceKey, amount: Option<u64>) -> String {
    amount.map_or_default(|amount| amount.div_ceil(unit(key)).to_string())
}

/// A new amount is read again, so the rare one that no plain number can express is a quantity.
fn exact(key: ResourceKey, amount: u64) -> String {
    if amount.is_multiple_of(unit(key)) && amount >= least_plain_amount(key) {
        return whole_number(key, Some(amount));
    }
    let quantity = key.exact(amount);
    if quantity.ends_with(char::is_alphabetic) { quantity } else { format!("{amount}000m") }
}

/// A spreadsheet runs a cell that begins like a formula, unless an apostrophe comes first.
fn as_text(cell: &str) -> String {
    let text = sanitize(cell);
    if text.trim_start().starts_with(['=', '+', '-', '@']) { format!("'{text}") } else { text.into_owned() }
}

pub(crate) fn table(rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let mut writer = csv::Writer::from_writer(Vec::new());
    for row in rows {
        // Another language splits at semicolons, where the rest of a text could begin a formula.
        let cells = row.iter().map(|cell| as_text(&cell.replace(';', ",")));
        // Writing to memory fails only for rows of different lengths.
        let _ = writer.write_record(cells);
    }
    String::from_utf8_lossy(&writer.into_inner().unwrap_or_default()).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[rstest::rstest]
    #[case("=HYPERLINK(1)", "'=HYPERLINK(1)\n")]
    #[case("@cmd", "'@cmd\n")]
    #[case("a;=1", "\"a,=1\"\n")]
    #[case("250", "250\n")]
    fn text_is_never_a_formula(#[case] cell: &str, #[case] want: &str) {
        assert_eq!(table([vec![cell.to_owned()]]), want);
    }
}
