//! A section of the page, whose table has one row for each variant of an enum.

use std::fmt;

pub(super) struct Section {
    pub heading: &'static str,
    pub introduction: &'static str,
    pub columns: &'static [&'static str],
    pub rows: &'static [Row],
}

pub(super) struct Row {
    /// The variant's name in JSON, which fills the first column.
    pub name: &'static str,
    pub cells: &'static [&'static str],
}

/// The rows of an enum, each written as `Variant => [cells]`. They also become the arms of a `match`, so a variant
/// without a row does not compile.
///
/// `Variant as "name"` gives a variant's name in JSON if that differs. `Enum except Variant` leaves a variant to another
/// table.
macro_rules! rows {
    (@name $variant:ident) => { stringify!($variant) };
    (@name $variant:ident $name:literal) => { $name };
    ($kind:ident $(except $omitted:ident)? { $($variant:ident $(as $name:literal)? => $cells:expr,)+ }) => {{
        const _: fn(&$kind) = |value| match value {
            $($kind::$variant { .. })|+ $(| $kind::$omitted { .. })? => {}
        };
        &[$($crate::render::states::section::Row { name: rows!(@name $variant $($name)?), cells: &$cells }),+]
    }};
}
pub(super) use rows;

impl fmt::Display for Section {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "\n{}\n\n{}\n", self.heading, self.introduction)?;

        writeln!(f, "| {} |", self.columns.join(" | "))?;
        writeln!(f, "|{}", "---|".repeat(self.columns.len()))?;
        self.rows.iter().try_for_each(|row| writeln!(f, "| `{}` | {} |", row.name, row.cells.join(" | ")))
    }
}
