//! Eviction output: the live tree, log lines, JSON lines and the summary, all rendered from the same events.
//!
//! Text from the cluster is sanitized here.

pub(crate) mod pending;
mod plain;
mod summary;
mod tree;
mod wording;

#[cfg(test)]
mod tests;

use self::plain::Plain;
pub(crate) use self::plain::notice;
use self::summary::Summary;
use self::tree::Tree;
pub(crate) use self::wording::pod_name;
use super::format::json::Json;
use super::term::mode::Mode;
use super::{Reporter, Streams, select_reporter};
use crate::core::eviction::event::Event;

/// The reporter of an eviction.
pub(crate) fn reporter(mode: Mode, streams: Streams) -> Box<dyn Reporter<Event>> {
    let (tree, flags) = (Tree::new(streams.flags.clone()), streams.flags.clone());
    let (columns, is_wide) = (streams.stdout_columns, streams.is_wide);
    let summary = |sink| Summary::new(sink, mode.color_stdout, flags).shown_at(columns, is_wide);
    select_reporter(mode, streams, tree, Plain::new, Json::new, summary)
}
