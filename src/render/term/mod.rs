//! Terminal primitives: text, styles, tables, pages and the live view.

pub mod live;
pub mod mode;
pub mod page;
pub mod sink;
pub mod style;
pub mod table;
pub mod text;
