//! Terminal primitives: text, styles, tables, pages and the live view.

pub(crate) mod diagnostic;
pub(crate) mod live;
pub(crate) mod mode;
pub(crate) mod page;
pub(crate) mod shell;
pub(crate) mod sink;
pub(crate) mod style;
pub(crate) mod table;
pub(crate) mod text;
