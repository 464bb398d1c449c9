//! Reading and editing the hard-coded `resources:` blocks of a Helm chart template.
//!
//! A template is not valid YAML, so each block is cut out and parsed as a YAML document of its own. Blocks that contain
//! a template action (`{{ … }}`) are ignored.

use std::ops::Range;

use serde_json::Value;

use super::path::{self, Content, Segment, dotted, json_documents};
use crate::source::diagnostic::InputError;

/// The byte range of each hard-coded block: its `resources:` line and the lines nested under it.
fn block_ranges(text: &str) -> Vec<Range<usize>> {
    let indent = |line: &str| line.len() - line.trim_start().len();
    let (mut ranges, mut start) = (Vec::new(), 0);
    for line in text.split_inclusive('\n') {
        let end = start + line.len();
        if line.trim_start().starts_with("resources:") {
            let is_nested = |next: &&str| indent(next) > indent(line) && !next.trim_start().starts_with("{{");
            let body = text[end..].split_inclusive('\n').take_while(|next| next.trim().is_empty() || is_nested(next));
            ranges.push(start..end + body.map(str::len).sum::<usize>());
        }
        start = end;
    }
    ranges.retain(|range| !text[range.clone()].contains("{{"));
    ranges
}

/// Each hard-coded block as `{"resources": …}`. In a path, [`Segment::Document`] is an index into this list.
pub(crate) fn blocks(text: &str) -> Vec<Value> {
    block_ranges(text).into_iter().map(|range| json_documents(&text[range]).pop().unwrap_or_default()).collect()
}

/// Like [`path::set`], for a path that starts with the index of a block.
pub(crate) fn set(text: &str, path: &[Segment], content: Content<'_>) -> Result<String, InputError> {
    let missing = || InputError { span: None, text: format!("{} does not exist", dotted(path)) };
    let [Segment::Document(index), rest @ ..] = path else { return Err(missing()) };
    let range = block_ranges(text).into_iter().nth(*index).ok_or_else(missing)?;
    // Drop the position of an error: it is relative to the block, not to the file.
    let block = path::set(&text[range.clone()], &[&[Segment::Document(0)], rest].concat(), content)
        .map_err(|error| InputError { span: None, ..error })?;
    Ok([&text[..range.start], &block, &text[range.end..]].concat())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::core::testing::containers;
    use crate::manifest::path::Shape;

    const TEMPLATE: &str = "{{- if .Values.enabled }}
- name: a
  resources:
    limits: {cpu: {{ .Values.cpu }} }
- name: b
  resources:
    requests:
      cpu: 100m # measured

    {{- end }}
";

    #[test]
    fn only_blocks_without_template_actions_are_listed() {
        assert_eq!(blocks(TEMPLATE), [json!({"resources": {"requests": {"cpu": "100m"}}})]);
    }

    #[test]
    fn the_rest_of_the_template_is_preserved() {
        let values = containers(&[("b", "requests.cpu=250m,limits.memory=1Gi")])["b"];
        let path = [Segment::Document(0), Segment::Key("resources".to_owned())];
        let want = TEMPLATE.replace("100m # measured", "250m # measured\n    limits:\n      memory: 1Gi");
        assert_eq!(set(TEMPLATE, &path, Content::Values(Shape::Resources, &values)).unwrap(), want);
    }
}
