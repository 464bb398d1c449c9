//! YAML embedded in a block scalar, such as an inline patch in a kustomization.

use super::edit::Edit;
use super::tree::{Node, Quotes, Value};

/// The lines of a block scalar without their indentation.
pub(crate) struct EmbeddedYaml {
    pub text: String,
    /// The start of each line: its offset in `text` (inner), and its offset in the enclosing file (outer).
    line_starts: Vec<(usize, usize)>,
    indent: usize,
}

impl EmbeddedYaml {
    /// `None` unless the node is a block scalar.
    pub(crate) fn of(outer: &str, node: &Node) -> Option<Self> {
        let Value::Scalar { style: Quotes::Block, .. } = node.value else { return None };
        let indent = node.span.column - 1;
        let (mut inner, mut line_starts, mut at) = (String::new(), Vec::new(), node.bytes.start);
        for line in outer.get(node.bytes.clone())?.split_inclusive('\n') {
            // The node starts after the indentation of the first line.
            let spaces = if line_starts.is_empty() { 0 } else { line.len() - line.trim_start_matches(' ').len() };
            let stripped = spaces.min(indent);
            line_starts.push((inner.len(), at + stripped));
            inner.push_str(&line[stripped..]);
            at += line.len();
        }
        Some(Self { text: inner, line_starts, indent })
    }

    /// Maps an edit of the inner text to the outer text.
    pub(crate) fn to_outer(&self, edit: &Edit) -> Edit {
        let outer_offset = |byte: usize| {
            let line = self.line_starts.partition_point(|(inner_start, _)| *inner_start <= byte).saturating_sub(1);
            self.line_starts.get(line).map_or(byte, |(inner_start, outer_start)| outer_start + byte - inner_start)
        };
        let text = edit.text.replace('\n', &format!("\n{}", " ".repeat(self.indent)));
        Edit { bytes: outer_offset(edit.bytes.start)..outer_offset(edit.bytes.end), text }
    }
}
