//! Eviction output: the live tree, log lines, JSON lines and the summary, all rendered from the same events.
//!
//! Text from the cluster is sanitized here.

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
use super::format::json::Json;
use super::term::live::Live;
use super::term::mode::{Mode, OutputFlag, Progress};
use super::term::sink::Sink;
use super::{Reporter, Streams, TeeReporter};
use crate::core::eviction::event::Event;

/// The reporter for a mode.
pub(crate) fn reporter(mode: Mode, streams: Streams) -> Box<dyn Reporter<Event>> {
    let context = streams.explicit_context.as_deref();
    let stdout = Sink::new(streams.stdout);
    let output: Box<dyn Reporter<Event>> = match mode.output {
        OutputFlag::Text => Box::new(Summary::new(stdout.with_context(context), mode.color_stdout)),
        OutputFlag::Json => Box::new(Json::new(stdout)),
    };
    let stderr = Sink::new(streams.stderr);
    let progress: Box<dyn Reporter<Event>> = match mode.progress {
        Progress::Live => Box::new(Live::of(Tree::default(), stderr, streams.size, mode.color_stderr)),
        Progress::Plain => Box::new(Plain::new(stderr.with_context(context))),
        Progress::Json => Box::new(Json::new(stderr)),
        Progress::Quiet => return output,
    };
    Box::new(TeeReporter(progress, output))
}
