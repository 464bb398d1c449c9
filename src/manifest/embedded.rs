//! YAML embedded in a block scalar, such as an inline patch in a kustomization.

use super::edit::Edit;
use super::tree::{Node, Quotes, Value};

/// The lines of a block scalar without their indentation.
pub struct EmbeddedYaml {
    pub text: String,
    /// The start offset of each line, in the inner and the outer text.
    lines: Vec<(usize, usize)>,
    indent: usize,
}

impl EmbeddedYaml {
    /// `None` unless the node is a block scalar.
    pub fn of(text: &str, node: &Node) -> Option<Self> {
        let Value::Scalar { style: Quotes::Block, .. } = node.value else { return None };
        let indent = node.place.column - 1;
        let (mut inner, mut lines, mut at) = (String::new(), Vec::new(), node.bytes.start);
        for line in text.get(node.bytes.clone())?.split_inclusive('\n') {
            // The node starts after the indentation of the first line.
            let blanks = if lines.is_empty() { 0 } else { line.len() - line.trim_start_matches(' ').len() };
            let cut = blanks.min(indent);
            lines.push((inner.len(), at + cut));
            inner.push_str(&line[cut..]);
            at += line.len();
        }
        Some(Self { text: inner, lines, indent })
    }

    /// Maps an edit of the inner text to the outer text.
    pub fn to_outer(&self, edit: &Edit) -> Edit {
        let out = |byte: usize| {
            let line = self.lines.partition_point(|(inside, _)| *inside <= byte).saturating_sub(1);
            self.lines.get(line).map_or(byte, |(inside, outside)| outside + byte - inside)
        };
        let text = edit.text.replace('\n', &format!("\n{}", " ".repeat(self.indent)));
        Edit { bytes: out(edit.bytes.start)..out(edit.bytes.end), text }
    }
}
